//! A record counts as not sent only if no request can have stored it.

use super::*;
use crate::kafka::ffi::ErrorCode;

const UNKNOWN_SERVER_ERROR: ErrorCode = ErrorCode(-1);
const NOT_LEADER: ErrorCode = ErrorCode(6);
const TOO_LARGE: ErrorCode = ErrorCode(10);
const STORAGE_ERROR: ErrorCode = ErrorCode(56);

#[test]
fn an_error_that_can_follow_an_append_leaves_the_record_in_doubt() {
    for (errors, timeout_ms) in [
        (&[NOT_LEADER; 500][..], "5000"),
        (&[UNKNOWN_SERVER_ERROR], "60000"),
        (&[NOT_LEADER, TOO_LARGE], "60000"),
        (&[STORAGE_ERROR, TOO_LARGE], "60000"),
    ] {
        let (cluster, producer) = with_producer(1, &[("message.timeout.ms", timeout_ms)]);
        producer.meet(&topic("orders"), TIMEOUT);
        cluster.native().push_errors(Api::Produce.key(), errors);
        let outcome = Outcomes::of(&*producer, 1).next();
        assert!(matches!(outcome, Outcome::Unknown(_)), "{}: {outcome:?}", errors[0]);
    }
}

#[test]
fn an_earlier_retry_casts_no_doubt_on_a_rejected_record() {
    let (cluster, producer) = with_producer(1, &[("enable.idempotence", "true")]);
    cluster.native().push_errors(Api::Produce.key(), &[NOT_LEADER, ErrorCode::NO_ERROR, TOO_LARGE]);
    assert!(matches!(Outcomes::of(&*producer, 1).next(), Outcome::Delivered { .. }));
    assert!(matches!(Outcomes::of(&*producer, 1).next(), Outcome::Returned(..)));
}

#[test]
fn a_record_for_a_dead_leader_is_not_sent_although_other_records_are() {
    let cluster = MockCluster::start(2).unwrap();
    cluster.create_topic("orders", 2).unwrap();
    cluster.move_leader("orders", 0, 2).unwrap();
    cluster.move_leader("orders", 1, 1).unwrap();
    cluster.broker_down(2).unwrap();
    let producer = producer(&cluster, &[]);
    let outcomes = Outcomes::new();
    produce(&*producer, "orders", Message::new("x").partition(0), outcomes.report(0)).unwrap();
    send_all(&*producer, numbered(1, 0..10));
    assert_eq!(producer.close(Duration::ZERO), 1);
    assert!(matches!(outcomes.next(), Outcome::NotSent(_)));
}
