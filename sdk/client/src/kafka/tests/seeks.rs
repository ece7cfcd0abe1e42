//! Seeks that meet one of librdkafka's own offset lookups.

use std::thread;

use rdkafka::types::RDKafkaErrorCode;

use super::*;
use crate::kafka::ffi::ErrorCode;

/// Keeps a lookup in flight for longer than the 500 ms after which librdkafka repeats an outdated one.
const SLOW_ROUND_TRIP: Duration = Duration::from_secs(1);
/// librdkafka sends its lookup 100 ms after an offset was out of range, and does not show when it has.
const LOOKUP_IS_SENT: Duration = Duration::from_millis(300);
/// Kafka leaves the log start offset out of a failed fetch, so that librdkafka must look it up. The mock does
/// that only in this version.
const FETCH_WITHOUT_LOG_START: i16 = 4;

/// Returns a member that has just been assigned the partition. From then on, the broker responds slowly.
fn join_slowly(cluster: &Arc<MockCluster>, start: Start) -> Member {
    let slowed = Arc::clone(cluster);
    let on_assign: OnAssign = Box::new(move |control, _| {
        // With a known and connected leader, the assignment sends its first request at once.
        control.topic_metadata(TIMEOUT).unwrap();
        control.log_ranges(&[0], TIMEOUT).unwrap();
        slowed.round_trip_time(SLOW_ROUND_TRIP).unwrap();
        vec![(0, start)]
    });
    let mut member = Member::join_steady(cluster, Listener::starting(on_assign));
    member.hold(1);
    member
}

/// Seeks to offset 7 of 10, and asserts that the member continues from there and does not go back.
fn assert_seek_holds(cluster: &MockCluster, mut member: Member) {
    member.client.seek(0, Start::At(7), TIMEOUT).unwrap();
    member.records.clear();
    member.receive(3);
    cluster.round_trip_time(Duration::ZERO).unwrap();
    // librdkafka may complete a fetch before it acts on the lookup, so only later records show the outcome.
    for offset in 10..12 {
        fill(cluster, 0, offset..offset + 1);
        member.poll_until("a later record", |member| member.texts().contains(&offset.to_string()));
    }
    assert_eq!(member.texts(), ["7", "8", "9", "10", "11"]);
    member.client.close();
}

#[test]
fn a_seek_holds_while_the_start_offset_is_looked_up() {
    let cluster = Arc::new(filled(1, 10));
    assert_seek_holds(&cluster, join_slowly(&cluster, Start::Earliest));
}

#[test]
fn a_seek_holds_while_an_offset_that_is_out_of_range_is_reset() {
    let cluster = Arc::new(filled(1, 10));
    cluster.native().limit_version(Api::Fetch.key(), FETCH_WITHOUT_LOG_START).unwrap();
    cluster.native().push_errors(Api::Fetch.key(), &[ErrorCode(RDKafkaErrorCode::OffsetOutOfRange as i32)]);
    let mut member = join_slowly(&cluster, Start::At(0));
    member.poll_until("the first fetch has failed", |member| member.client.known_end(0).is_some());
    thread::sleep(LOOKUP_IS_SENT);
    assert_seek_holds(&cluster, member);
}
