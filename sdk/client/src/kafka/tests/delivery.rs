//! Every record gets exactly one outcome: delivered, not sent, or unknown.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use super::*;
use crate::engine::{BlockRecords, PackedRecords};

fn not_sent(outcome: &Outcome, kind: FailureKind) -> bool {
    matches!(outcome, Outcome::NotSent(error) | Outcome::Returned(error, _) if error.kind == kind)
}

fn unknown(outcome: &Outcome, kind: FailureKind) -> bool {
    matches!(outcome, Outcome::Unknown(error) if error.kind == kind)
}

#[test]
fn closing_flushes_lingering_records() {
    let (_cluster, producer) = with_producer(1, &[("linger.ms", "60000")]);
    let outcomes = Outcomes::of(&*producer, 10);
    assert_eq!(producer.close(TIMEOUT), 0);
    let ended = outcomes.taken();
    assert_eq!(ended.len(), 10, "completed before close returns");
    assert!(ended.values().all(|it| matches!(it, Outcome::Delivered { .. })), "{ended:?}");
    assert_eq!(producer.outstanding(), 0);
}

#[test]
fn a_record_purged_from_the_queue_is_not_sent() {
    let (cluster, producer) = with_producer(1, &[]);
    producer.warm(&topic("orders"), TIMEOUT).unwrap();
    cluster.all_brokers_down().unwrap();
    let outcomes = Outcomes::of(&*producer, 10);
    assert_eq!(producer.close(Duration::from_millis(300)), 10);
    let ended = outcomes.taken();
    assert_eq!(ended.len(), 10, "completed before close returns");
    assert!(ended.values().all(|it| not_sent(it, FailureKind::Purged)), "{ended:?}");
}

#[test]
fn a_record_purged_in_flight_is_unknown() {
    let (cluster, producer) = with_producer(1, &[("linger.ms", "0")]);
    send_all(&*producer, numbered(0, 0..1));
    cluster.round_trip_time(TIMEOUT).unwrap();
    let outcomes = Outcomes::of(&*producer, 1);
    assert_eq!(producer.close(Duration::from_secs(5)), 1);
    let ended = outcomes.taken();
    assert!(unknown(&ended[&0], FailureKind::Purged), "{ended:?}");
}

/// The mock checks no sequence numbers, like a broker that has expired the producer.
#[test]
fn a_rejected_record_is_not_delivered_by_the_success_of_the_next() {
    let (cluster, producer) =
        with_producer(1, &[("enable.idempotence", "true"), ("batch.num.messages", "1")]);
    send_all(&*producer, numbered(0, 0..1));
    cluster.round_trip_time(Duration::from_secs(2)).unwrap();
    cluster.fail_requests(Api::Produce, &[BrokerError::NotEnoughReplicas]);
    let ended = Outcomes::of(&*producer, 2).all(2);
    assert!(matches!(ended[&1], Outcome::Delivered { offset: Some(1), .. }), "{ended:?}");
    assert!(unknown(&ended[&0], FailureKind::Other), "{ended:?}");
}

#[test]
fn the_shortest_of_several_closes_counts() {
    let (cluster, producer) = with_producer(1, &[]);
    cluster.all_brokers_down().unwrap();
    let outcomes = Outcomes::of(&*producer, 1);
    let started = Instant::now();
    thread::scope(|scope| {
        scope.spawn(|| assert_eq!(producer.close(TIMEOUT * 60), 1));
        assert_eq!(producer.close(Duration::from_millis(300)), 1);
    });
    assert!(started.elapsed() < TIMEOUT);
    assert!(not_sent(&outcomes.next(), FailureKind::Purged));
}

#[test]
fn a_record_that_times_out_in_the_queue_is_not_sent() {
    let (cluster, producer) = with_producer(1, &[("message.timeout.ms", "500")]);
    cluster.all_brokers_down().unwrap();
    let outcome = Outcomes::of(&*producer, 1).next();
    assert!(not_sent(&outcome, FailureKind::Unreachable), "{outcome:?}");
    producer.close(TIMEOUT);
}

#[test]
fn a_record_whose_response_is_lost_is_unknown() {
    let (cluster, producer) = with_producer(1, &[("message.timeout.ms", "10000"), ("linger.ms", "0")]);
    send_all(&*producer, numbered(0, 0..1));
    cluster.round_trip_time(TIMEOUT).unwrap();
    let outcome = Outcomes::of(&*producer, 1).next();
    assert!(unknown(&outcome, FailureKind::Unreachable), "{outcome:?}");
    producer.close(Duration::ZERO);
}

#[test]
fn only_the_oversized_message_is_refused() {
    let (_cluster, producer) = with_producer(1, &[("message.max.bytes", "2000")]);
    let outcomes = Outcomes::of(&*producer, 3);
    let large = Message::new(vec![7_u8; 3000]).key("k").header("h", "v");
    let refused = produce(&*producer, "orders", large, outcomes.report(99)).unwrap_err();
    assert_eq!(refused.kind, FailureKind::TooLarge);
    let ended = outcomes.all(3);
    assert!(ended.values().all(|it| matches!(it, Outcome::Delivered { .. })), "{ended:?}");
    producer.close(TIMEOUT);
}

#[test]
fn each_record_of_a_batch_that_the_broker_finds_too_large_has_its_own_outcome() {
    let (cluster, producer) = with_producer(1, &[("linger.ms", "60000"), ("enable.idempotence", "false")]);
    producer.warm(&topic("orders"), TIMEOUT).unwrap();
    cluster.fail_requests(Api::Produce, &[BrokerError::MessageTooLarge]);
    let outcomes = Outcomes::of(&*producer, 5);
    producer.close(TIMEOUT);
    let ended = outcomes.taken();
    assert_eq!(ended.len(), 5);
    assert!(ended.values().all(|it| not_sent(it, FailureKind::Other)), "none is too large: {ended:?}");
}

#[test]
fn a_refused_record_is_the_same_when_it_is_sent_again() {
    let cluster = cluster_with("orders", 2);
    let limit = [("queue.buffering.max.messages", "1"), ("linger.ms", "0")];
    let producer = producer(&cluster, &limit);
    cluster.all_brokers_down().unwrap();
    let outcomes = Outcomes::new();
    produce(&*producer, "orders", Message::new("first").partition(0), outcomes.report(0)).unwrap();
    let message = Message::tombstone("key")
        .header("b", "1")
        .null_header("a")
        .header("b", "")
        .timestamp_ms(1_600_000_000_000)
        .partition(1);
    let report = outcomes.report(1);
    let block = TestBlock::shared(BlockRecords::One(message.clone()), move |_, outcome| report(outcome));
    let refusal = || producer.produce_block(&topic("orders"), &block).pop().map(|(_, error)| error.kind);
    // Repeated so that a leak or a double free of the headers would show.
    for _ in 0..10_000 {
        assert_eq!(refusal(), Some(FailureKind::QueueFull));
    }
    assert_eq!(producer.outstanding(), 1);
    cluster.all_brokers_up().unwrap();
    assert!(matches!(outcomes.next(), Outcome::Delivered { .. }));
    // The queue has space only after the first record's whole report has been served.
    let deadline = Instant::now() + TIMEOUT;
    while let Some(kind) = refusal() {
        assert_eq!(kind, FailureKind::QueueFull);
        assert!(Instant::now() < deadline, "the queue stays full");
        thread::yield_now();
    }
    assert!(matches!(outcomes.next(), Outcome::Delivered { partition: 1, .. }));
    producer.close(TIMEOUT);

    let member = Member::receiving(&cluster, 2);
    let record = member.records.iter().find(|record| record.partition == 1).unwrap();
    assert_eq!(record.key, message.key);
    assert_eq!(record.payload, None);
    assert_eq!(record.headers, message.headers);
    assert_eq!(record.timestamp_ms, Some(1_600_000_000_000));
    member.client.close();
}

#[test]
fn refused_records_do_not_disturb_the_order_of_the_others() {
    let (cluster, producer) = with_producer(2, &[("message.max.bytes", "2000")]);
    let outcomes = Outcomes::new();
    let message = |number: usize| {
        let message = Message::new(number.to_string()).partition(i32::from(number.is_multiple_of(5)));
        match number {
            7 | 21 => Message::new(vec![7_u8; 3000]),
            13 => message.partition(9),
            14 => message.timestamp_ms(-1),
            _ if number.is_multiple_of(3) => message.key("k").header("h", "v"),
            _ if number.is_multiple_of(11) => message.timestamp_ms(1_600_000_000_000),
            _ => message,
        }
    };
    // With metadata, the missing partition is refused at once.
    producer.warm(&topic("orders"), TIMEOUT).unwrap();
    for number in 0..1000 {
        if let Err(error) = produce(&*producer, "orders", message(number), outcomes.report(number)) {
            outcomes.report(number)(Outcome::NotSent(error));
        }
    }
    for (number, outcome) in outcomes.all(1000) {
        let as_expected = match number {
            7 | 21 => not_sent(&outcome, FailureKind::TooLarge),
            13 => not_sent(&outcome, FailureKind::UnknownTopic),
            14 => not_sent(&outcome, FailureKind::Rejected),
            _ => {
                matches!(outcome, Outcome::Delivered { partition, .. } if partition == i32::from(number.is_multiple_of(5)))
            }
        };
        assert!(as_expected, "record {number}: {outcome:?}");
    }
    producer.close(TIMEOUT);
    let mut late = PackedRecords::default();
    (0..3).for_each(|number| late.push(&(&message(number)).into()));
    let late = TestBlock::shared(BlockRecords::Packed(late), |_, _| {});
    let refused = producer.produce_block(&topic("orders"), &late);
    let refused: Vec<_> = refused.into_iter().map(|(index, error)| (index, error.kind)).collect();
    assert_eq!(refused, [0, 1, 2].map(|index| (index, FailureKind::Purged)));

    let member = Member::receiving(&cluster, 996);
    for partition in 0..2 {
        let of_partition = member.records.iter().filter(|record| record.partition == partition);
        let numbers: Vec<usize> = of_partition.map(|record| text(record).parse().unwrap()).collect();
        assert!(numbers.is_sorted() && numbers.len() >= 199, "{numbers:?}");
    }
    member.client.close();
}

#[test]
fn a_partition_that_does_not_exist_fails_the_record_alone() {
    let (_cluster, producer) = with_producer(1, &[]);
    let outcomes = Outcomes::new();
    let away = Message::new("x").partition(9);
    if let Err(error) = produce(&*producer, "orders", away, outcomes.report(0)) {
        outcomes.report(0)(Outcome::NotSent(error));
    }
    let outcome = outcomes.next();
    assert!(not_sent(&outcome, FailureKind::UnknownTopic), "{outcome:?}");
    send_all(&*producer, numbered(0, 0..1));
    producer.close(TIMEOUT);
}

#[test]
fn sending_to_an_unknown_topic_creates_none() {
    let (cluster, producer) = with_producer(1, &[("topic.metadata.propagation.max.ms", "500")]);
    let outcomes = Outcomes::new();
    produce(&*producer, "ordesr", Message::new("x"), outcomes.report(0)).unwrap();
    let outcome = outcomes.next();
    assert!(not_sent(&outcome, FailureKind::UnknownTopic), "{outcome:?}");
    assert_eq!(admin(&cluster).topic(&topic("ordesr"), TIMEOUT).unwrap(), None);
    assert_eq!(producer.warm(&topic("ordesr"), TIMEOUT).unwrap_err().kind, FailureKind::UnknownTopic);
    producer.close(TIMEOUT);
}

#[test]
fn a_closing_producer_refuses_records_and_every_close_waits() {
    let (_cluster, producer) = with_producer(1, &[]);
    let closed = AtomicBool::new(false);
    let (taken, outcomes) = thread::scope(|scope| {
        let threads: Vec<_> = (0..3)
            .map(|_| {
                scope.spawn(|| {
                    let outcomes = Outcomes::new();
                    for number in 0.. {
                        // Read before the produce call: no record may be accepted after `close` has returned.
                        let late = closed.load(Ordering::SeqCst);
                        match produce(&*producer, "orders", Message::new("x"), outcomes.report(number)) {
                            Ok(()) => assert!(!late, "taken after close"),
                            Err(refused) if refused.kind == FailureKind::QueueFull => {
                                outcomes.report(number)(Outcome::NotSent(refused));
                                thread::yield_now();
                            }
                            Err(refused) => {
                                assert_eq!(refused.kind, FailureKind::Purged);
                                outcomes.report(number)(Outcome::NotSent(refused));
                                return (number + 1, outcomes);
                            }
                        }
                        if number > 90_000 {
                            thread::sleep(Duration::from_millis(1));
                        }
                    }
                    unreachable!("the loop ends when the producer is closed")
                })
            })
            .collect();
        let closers: Vec<_> = (0..2)
            .map(|_| {
                scope.spawn(|| {
                    // The other closer may finish before this one starts.
                    // The senders end only with the close, so it also follows a timeout.
                    let deadline = Instant::now() + TIMEOUT;
                    let is_too_early = || producer.outstanding() == 0 && !closed.load(Ordering::SeqCst);
                    while is_too_early() && Instant::now() < deadline {
                        thread::yield_now();
                    }
                    producer.close(TIMEOUT);
                    closed.store(true, Ordering::SeqCst);
                })
            })
            .collect();
        for closer in closers {
            closer.join().unwrap();
        }
        let ended: Vec<_> = threads.into_iter().map(|sender| sender.join().unwrap()).collect();
        ended.into_iter().unzip::<_, _, Vec<usize>, Vec<Outcomes>>()
    });
    assert_eq!(producer.outstanding(), 0);
    for (count, outcomes) in taken.into_iter().zip(outcomes) {
        assert_eq!(outcomes.taken().len(), count, "each record and the refused one ended once");
    }
    assert_eq!(producer.close(TIMEOUT), 0);
    assert_eq!(producer.warm(&topic("orders"), TIMEOUT).unwrap_err().kind, FailureKind::Purged);
}

#[test]
fn a_producer_dropped_without_a_close_still_reports_on_everything() {
    let cluster = cluster_with("orders", 1);
    let producer = producer(&cluster, &[("linger.ms", "60000")]);
    let outcomes = Outcomes::of(&*producer, 10);
    drop(producer);
    outcomes.assert_delivered(10);
}

#[test]
fn a_completion_that_panics_or_closes_harms_no_other_record() {
    let (_cluster, producer) = with_producer(1, &[]);
    let outcomes = Outcomes::new();
    let closing = Arc::clone(&producer);
    let closes = move |_| {
        closing.close(TIMEOUT);
    };
    produce(&*producer, "orders", Message::new("x"), |_| panic!("a completion of the test panics")).unwrap();
    produce(&*producer, "orders", Message::new("x"), closes).unwrap();
    // The second record's completion may already have closed the producer.
    let third = produce(&*producer, "orders", Message::new("x"), outcomes.report(0));
    if let Err(error) = third {
        outcomes.report(0)(Outcome::NotSent(error));
    }
    outcomes.next();
    producer.close(TIMEOUT);
    assert_eq!(producer.outstanding(), 0);
}

#[test]
fn success_without_an_offset_is_success() {
    let (_cluster, producer) = with_producer(1, &[("acks", "0")]);
    let outcome = Outcomes::of(&*producer, 1).next();
    assert!(matches!(outcome, Outcome::Delivered { offset: None, .. }), "{outcome:?}");
    producer.close(TIMEOUT);
}

#[test]
fn recalled_blocks_are_in_order_and_the_others_are_delivered() {
    let (_cluster, producer) = with_producer(4, &[("linger.ms", "60000")]);
    let outcomes = Outcomes::new();
    for number in 0..100 {
        let message = Message::new(number.to_string()).key(number.to_string()).header("n", "v");
        produce(&*producer, "orders", message, outcomes.report(number)).unwrap();
    }
    let number =
        |message: &Message| -> usize { str::from_utf8(message.payload().unwrap()).unwrap().parse().unwrap() };
    let is_odd = |message: &Message| number(message) % 2 == 1;
    let recalled = TestBlock::recall(&*producer, is_odd);
    assert_eq!(recalled.iter().map(number).collect::<Vec<_>>(), (1..100).step_by(2).collect::<Vec<_>>());
    assert_eq!(producer.close(TIMEOUT), 0, "the rest was sent, and what was taken back too");
    let ended = outcomes.taken();
    assert!(ended.keys().copied().eq((0..100).step_by(2)), "{ended:?}");
    assert!(ended.values().all(|it| matches!(it, Outcome::Delivered { .. })), "{ended:?}");
}

#[test]
fn a_recall_that_races_with_reports_completes_each_record_once() {
    let (_cluster, producer) = with_producer(4, &[("linger.ms", "0")]);
    let outcomes = Outcomes::new();
    let recalled: usize = thread::scope(|scope| {
        let sending = scope.spawn(|| {
            for number in 0..5_000 {
                produce(&*producer, "orders", Message::new("x"), outcomes.report(number)).unwrap();
            }
        });
        let mut recalled = 0;
        while !sending.is_finished() {
            recalled += TestBlock::recall(&*producer, |_| true).len();
        }
        recalled
    });
    producer.close(TIMEOUT);
    let ended = outcomes.taken();
    assert_eq!(ended.len() + recalled, 5_000);
}

#[test]
fn blocks_keep_their_order_and_contents_and_are_freed_with_their_last_report() {
    let (cluster, producer) = with_producer(2, &[]);
    producer.warm(&topic("orders"), TIMEOUT).unwrap();
    let message = |number: usize| match (Message::new(number.to_string()), number % 100) {
        (message, 13) => message.partition(9),
        (message, 30..35) => message.partition(1),
        (message, 60) => message.key("k").header("h", "v").null_header("n").timestamp_ms(1_600_000_000_000),
        (message, _) => message.key(number.to_string()),
    };
    let (outcomes, mut blocks) = (Outcomes::new(), Vec::new());
    for numbers in (0..10).map(|block| block * 200..(block + 1) * 200) {
        let mut records = PackedRecords::default();
        numbers.clone().for_each(|number| records.push(&(&message(number)).into()));
        let reports: Vec<_> = numbers.map(|number| outcomes.report(number)).collect();
        let block =
            TestBlock::shared(BlockRecords::Packed(records), move |index, outcome| reports[index](outcome));
        for (index, error) in producer.produce_block(&topic("orders"), &block) {
            block.clone().complete(&[(index, Outcome::NotSent(error))]);
        }
        blocks.push(Arc::downgrade(&block));
    }
    let ended = outcomes.all(2_000);
    assert!(ended.iter().all(|(number, it)| not_sent(it, FailureKind::UnknownTopic) == (number % 100 == 13)));
    assert!(producer.recall_blocks(&|_| true).is_empty());
    assert_eq!(producer.close(TIMEOUT), 0);
    assert!(blocks.iter().all(|block| block.strong_count() == 0));

    let member = Member::receiving(&cluster, 1_980);
    let mut last = [None; 2];
    for record in &member.records {
        let number = text(record).parse().unwrap();
        assert!(last[usize::try_from(record.partition).unwrap()].replace(number) < Some(number));
        assert_eq!((&record.key, &record.headers), (&message(number).key, &message(number).headers));
        let Outcome::Delivered { partition, offset, .. } = ended[&number] else { panic!("{number}") };
        assert_eq!((partition, offset), (record.partition, Some(record.offset)));
    }
    member.client.close();
}
