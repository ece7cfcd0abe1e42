//! Leaves a group explicitly, so that the next rebalance does not wait for this member.
//!
//! The coordinator waits for a member that disappears until its session expires, 45 seconds by default. librdkafka sends
//! `LeaveGroup` on close, except in these cases:
//!
//! - The first `JoinGroup` response is in flight, so the client does not know its member id yet (KIP-394).
//! - The group is rebalancing. The coordinator handles a member's requests in order, `LeaveGroup` waits behind `JoinGroup`,
//!   and librdkafka gives up after five seconds.
//! - The member has no partitions and the assignor is cooperative.
//!
//! Unsubscribing sends the request in time in all cases but the first, which is brief.

use std::time::{Duration, Instant};

use super::context::ConsumerContext;
use crate::kafka::{
    ffi::{self, Consumer},
    metadata::topic_info,
};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The timeout for obtaining a member id, and the interval and timeout of checks that the cluster is reachable.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A rebalance can last as long as the other members' poll interval. No caller waits this long, but the group still
/// benefits from a late `LeaveGroup`.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(60);

/// Unsubscribes and polls until the member has left. Gives up if the cluster is unreachable.
pub(super) fn leave(consumer: &Consumer<ConsumerContext>) {
    let (topic, begun) = (&consumer.context().topic, Instant::now());
    let mut has_unsubscribed = false;
    let mut next_check = begun + CHECK_INTERVAL;
    while begun.elapsed() < LEAVE_TIMEOUT && ffi::fatal_error(consumer.client()).is_none() {
        match (ffi::is_member(consumer.client()), has_unsubscribed) {
            (true, false) => {
                consumer.unsubscribe();
                has_unsubscribed = true;
            }
            (false, true) => return,
            (true, true) | (false, false) => {}
        }
        if Instant::now() >= next_check {
            if !has_unsubscribed || topic_info(consumer.client(), topic, CHECK_INTERVAL).is_err() {
                return;
            }
            next_check = Instant::now() + CHECK_INTERVAL;
        }
        // Records and errors no longer matter.
        drop(consumer.poll(POLL_INTERVAL, |_| ()));
    }
}
