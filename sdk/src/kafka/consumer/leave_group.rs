//! Leaving a group so that it waits for nobody.
//!
//! The coordinator keeps a member that does not say that it leaves, and with it the whole group from its next rebalance, until
//! the member's session ends: 45 seconds by default. librdkafka says it when it closes a client, except when
//!
//! - the first answer to its wish to join is on its way: the coordinator knows the member by an id that the client does not
//!   know yet (KIP-394);
//! - the group is forming: the coordinator answers a member's requests in order, joining is one of them, and the library gives
//!   up telling after five seconds;
//! - the member holds nothing, and partitions change hands one by one.
//!
//! A client that unsubscribes says it in time in all of them but the first, which is over within a moment.

use std::time::{Duration, Instant};

use super::context::ConsumerContext;
use crate::kafka::{
    ffi::{self, Consumer},
    metadata::topic_info,
};

/// How long the client is served before it is looked at again.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Limit on joining, and on the answer to whether the cluster is there at all.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The group may wait for other members for as long as they may take between two polls. Nobody waits for this call for that
/// long, but the group is better off the sooner it knows.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(60);

/// Leaves the group and serves the client until it has. Gives up when the cluster is not there.
pub(super) fn leave(consumer: &Consumer<ConsumerContext>, topic: &str) {
    let begun = Instant::now();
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
        // What it has to say concerns nobody any more.
        drop(consumer.poll(POLL_INTERVAL, |_| ()));
    }
}
