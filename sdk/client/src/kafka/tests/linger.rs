//! The adaptive linger. `linger.ms` is longer than any test waits, so only its suspension delivers a record.

use super::*;

const NEVER: [(&str, &str); 2] = [("linger.ms", "200000"), ("enable.idempotence", "true")];

fn adaptive(partitions: i32) -> (MockCluster, Arc<dyn ProducerClient>) {
    let (cluster, producer) = with_producer(partitions, &NEVER);
    producer.adapt_linger().unwrap();
    (cluster, producer)
}

#[test]
fn a_caller_that_awaits_each_send_does_not_wait_for_the_linger() {
    let (_cluster, producer) = adaptive(1);
    let outcomes = Outcomes::new();
    for offset in 0..2_000 {
        produce(&*producer, "orders", Message::new("x"), outcomes.report(0)).unwrap();
        let outcome = outcomes.next();
        assert!(
            matches!(outcome, Outcome::Delivered { offset: Some(it), .. } if it == offset),
            "{outcome:?}"
        );
    }
    assert_eq!(producer.close(TIMEOUT), 0);
}

#[test]
fn the_end_of_a_burst_does_not_wait_for_the_linger() {
    let (_cluster, producer) = adaptive(4);
    for _ in 0..3 {
        Outcomes::of(&*producer, 5_000).assert_delivered(5_000);
        Outcomes::of(&*producer, 1).assert_delivered(1);
    }
    assert_eq!(producer.close(TIMEOUT), 0);
}

#[test]
fn a_record_is_delivered_when_its_broker_returns() {
    let (cluster, producer) = adaptive(1);
    Outcomes::of(&*producer, 1).assert_delivered(1);
    cluster.broker_down(1).unwrap();
    let outcomes = Outcomes::of(&*producer, 3);
    cluster.broker_up(1).unwrap();
    outcomes.assert_delivered(3);
    assert_eq!(producer.close(TIMEOUT), 0);
}
