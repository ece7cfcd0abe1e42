//! Keeps librdkafka's own offset lookups from undoing a seek.
//!
//! 1. A fetch is out of range, or a partition starts at an end of its log, so librdkafka looks up an offset.
//! 2. A seek succeeds while that request is in flight.
//! 3. librdkafka ignores the outdated response, but repeats the lookup 500 ms later and moves to its result.
//!
//! A seek does cancel a lookup that is waiting for its timer. So the seek is repeated until the leader has
//! answered a later request, and with that every earlier one on the same connection.
//!
//! The upstream report is <https://github.com/confluentinc/librdkafka/issues/2256>.

use std::{
    sync::mpsc::{RecvTimeoutError, sync_channel},
    thread,
    time::Duration,
};

use rdkafka::Offset;

use super::member_fetcher::Member;
use crate::kafka::{ffi::ErrorCode, offsets::partition_list};

/// Shorter than librdkafka's timers: 100 ms before the lookup of a reset, and 500 ms before a repetition.
const REPEAT_INTERVAL: Duration = Duration::from_millis(50);

/// Seeks to `offset`, and cancels any lookup. It takes a round trip to the leader, or `timeout` if the leader
/// does not respond, which does not fail the seek.
pub(super) fn seek_and_cancel_lookup(
    member: &Member,
    partition: i32,
    offset: i64,
    timeout: Duration,
) -> Result<(), ErrorCode> {
    let context = member.context();
    let seek = || member.seek(&context.topic, partition, Offset::Offset(offset), timeout);
    seek()?;
    thread::scope(|scope| {
        let (answered, answer) = sync_channel(1);
        let round_trip = move || {
            await_leader(member, partition, timeout);
            let _ = answered.send(());
        };
        if let Err(error) = thread::Builder::new().name("zms-seek".into()).spawn_scoped(scope, round_trip) {
            context
                .log
                .warn("seek", &format!("cannot start a thread, so an offset reset may undo a seek: {error}"));
        }
        while answer.recv_timeout(REPEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            seek()?;
        }
        seek()
    })
}

/// Asks the leader for the log end offset. Only the time of the response matters.
fn await_leader(member: &Member, partition: i32, timeout: Duration) {
    let mut list = partition_list(&member.context().topic, &[partition]);
    if list.set_all_offsets(Offset::End).is_ok() {
        drop(member.offsets_for_times(&mut list, timeout));
    }
}
