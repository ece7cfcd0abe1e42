//! A producer with several clients. Each client reports on a thread of its own, which shows who has sent a
//! record.

use std::thread::{self, ThreadId};

use super::*;
use crate::engine::{Connections, Partitioner};

const PARTITIONS: i32 = 12;
const IDEMPOTENT: (&str, &str) = ("enable.idempotence", "true");

struct Ack {
    number: usize,
    partition: i32,
    offset: i64,
    client: ThreadId,
}

/// Returns the callback for the record with this number.
fn report(number: usize, sender: Sender<Result<Ack, Outcome>>) -> impl Fn(Outcome) + Send + Sync {
    move |outcome| {
        let ack = match outcome {
            Outcome::Delivered { partition, offset: Some(offset), .. } => {
                Ok(Ack { number, partition, offset, client: thread::current().id() })
            }
            other => Err(other),
        };
        sender.try_send(ack).unwrap();
    }
}

/// Sends at once, and returns the acknowledgements in the order of their callbacks.
fn acks(producer: &dyn ProducerClient, messages: impl IntoIterator<Item = Message>) -> Vec<Ack> {
    let (sender, receiver) = bounded(100_000);
    let send = |(number, message)| {
        produce(producer, "orders", message, report(number, sender.clone())).unwrap();
    };
    let count = messages.into_iter().enumerate().map(send).count();
    (0..count).map(|_| receiver.recv_timeout(TIMEOUT).unwrap().unwrap()).collect()
}

fn to_each_partition() -> impl Iterator<Item = Message> {
    (0..PARTITIONS).map(|partition| Message::new("x").partition(partition))
}

fn count_clients(acks: &[Ack]) -> usize {
    acks.iter().map(|ack| ack.client).collect::<std::collections::HashSet<_>>().len()
}

fn await_clients(producer: &dyn ProducerClient, count: usize) {
    let deadline = Instant::now() + TIMEOUT;
    while count_clients(&acks(producer, to_each_partition())) != count {
        assert!(Instant::now() < deadline, "the producer does not use {count} clients");
    }
}

fn wide(cluster: &MockCluster, properties: &[(&str, &str)]) -> Arc<dyn ProducerClient> {
    let producer = producer(cluster, properties);
    producer.set_connections(Connections::Fixed(4));
    await_clients(&*producer, 4);
    producer
}

#[test]
fn keys_reach_the_same_partitions_under_every_partitioner() {
    let cluster = cluster_with("orders", PARTITIONS);
    for (name, hashes_empty_keys, hashes_absent_keys) in [
        ("murmur2_random", true, false),
        ("murmur2", true, true),
        ("consistent_random", false, false),
        ("consistent", true, true),
        ("fnv1a_random", true, false),
        ("fnv1a", true, true),
        ("custom", true, false),
    ] {
        let mut messages: Vec<_> = (0..200).map(|key| Message::new("x").key(format!("key-{key}"))).collect();
        messages.extend(hashes_empty_keys.then(|| Message::new("x").key("")));
        messages.extend(hashes_absent_keys.then(|| Message::new("x")));
        let partitions = [1, 4].map(|count| {
            let producer = if name == "custom" {
                let partitioner =
                    Partitioner::new(|key, count| key.last().map_or(3, |it| i32::from(*it) % count));
                let spec = producer_spec(spec(&cluster), Vec::new());
                KafkaEngine::new().open_producer_with_partitioner(&spec, partitioner).unwrap()
            } else {
                producer(&cluster, &[("partitioner", name)])
            };
            producer.set_connections(Connections::Fixed(count));
            await_clients(&*producer, count);
            let acks = acks(&*producer, messages.clone());
            acks.iter().map(|ack| (ack.number, ack.partition)).collect::<BTreeMap<_, _>>()
        });
        assert_eq!(partitions[0], partitions[1], "{name}");
    }
}

#[test]
fn each_partition_keeps_its_order_while_the_width_changes_at_random() {
    let cluster = MockCluster::start(2).unwrap();
    cluster.create_topic("orders", PARTITIONS).unwrap();
    cluster.round_trip_time(Duration::from_millis(20)).unwrap();
    let producer = producer(&cluster, &[IDEMPOTENT]);
    producer.set_connections(Connections::Random);
    let deadline = Instant::now() + 2 * TIMEOUT;
    let mut changes = 0;
    while changes < 40 {
        assert!(Instant::now() < deadline, "partitions have changed their client {changes} times");
        let paced = (0..1_000).map(|key| {
            thread::sleep(Duration::from_micros(500));
            if key % 5 == 0 { Message::new("x") } else { Message::new("x").key(key.to_string()) }
        });
        let mut last = BTreeMap::<i32, Ack>::new();
        for ack in acks(&*producer, paced) {
            if let Some(before) = last.get(&ack.partition) {
                assert!(
                    before.number < ack.number && before.offset + 1 == ack.offset,
                    "record {}",
                    ack.number
                );
                changes += usize::from(before.client != ack.client);
            }
            last.insert(ack.partition, ack);
        }
    }
    assert_eq!(producer.close(TIMEOUT), 0);
}

#[test]
fn a_distant_broker_gets_more_clients_until_the_load_ends() {
    let cluster = cluster_with("orders", 100);
    cluster.round_trip_time(Duration::from_millis(50)).unwrap();
    let producer = producer(&cluster, &[IDEMPOTENT]);
    producer.set_connections(Connections::Adaptive);
    let deadline = Instant::now() + TIMEOUT;
    let load = || (0..100).map(|partition| Message::new("x").partition(partition));
    while count_clients(&acks(&*producer, load())) == 1 {
        assert!(Instant::now() < deadline, "the producer does not widen");
    }
    while !format!("{producer:?}").contains("clients: 1") {
        acks(&*producer, load().take(1));
        assert!(Instant::now() < deadline + TIMEOUT, "the producer does not narrow");
    }
}

#[test]
fn a_hold_lasts_until_a_long_queue_has_emptied() {
    const MANY: i32 = 300;
    let cluster = cluster_with("orders", MANY);
    cluster.round_trip_time(Duration::from_millis(50)).unwrap();
    let producer = producer(&cluster, &[IDEMPOTENT]);
    producer.warm(&topic("orders"), TIMEOUT).unwrap();
    let (sender, receiver) = bounded(100_000);
    let send = |partition| {
        produce(&*producer, "orders", Message::new("x").partition(partition), report(0, sender.clone()))
            .unwrap();
    };
    // One client needs three seconds for these, and each acknowledgement adds a record to the queue.
    (0..MANY).for_each(send);
    let next = || receiver.recv_timeout(TIMEOUT).unwrap().inspect(|ack| send(ack.partition)).unwrap().client;
    let first = next();
    producer.set_connections(Connections::Fixed(4));
    let deadline = Instant::now() + TIMEOUT;
    while next() == first {
        assert!(Instant::now() < deadline, "no partition has changed its client");
    }
    assert_eq!(producer.close(TIMEOUT), 0);
}

#[test]
fn a_recall_and_a_close_cover_the_records_of_every_client_and_those_that_are_held() {
    for is_recalled in [true, false] {
        let cluster = cluster_with("orders", PARTITIONS);
        let producer = wide(&cluster, &[IDEMPOTENT]);
        cluster.all_brokers_down().unwrap();
        let outcomes = Outcomes::new();
        let send = |number: usize| {
            let message = Message::new("x").partition(i32::try_from(number).unwrap() % PARTITIONS);
            produce(&*producer, "orders", message, outcomes.report(number)).unwrap();
        };
        (0..24).for_each(send);
        // The records above never end, so this change holds the topic for a second.
        producer.set_connections(Connections::Fixed(1));
        for number in 24..100 {
            thread::sleep(Duration::from_millis(5));
            send(number);
        }
        assert_eq!(producer.outstanding(), 100);
        if is_recalled {
            assert_eq!(TestBlock::recall(&*producer, |_| true).len(), 100);
        } else {
            assert_eq!(producer.close(Duration::ZERO), 100);
            assert!(outcomes.all(100).values().all(|it| !matches!(it, Outcome::Delivered { .. })));
        }
    }
}

#[test]
fn a_stalled_client_keeps_its_partitions_while_the_other_clients_give_up_theirs() {
    let cluster = MockCluster::start(2).unwrap();
    cluster.create_topic("orders", PARTITIONS + 3).unwrap();
    for partition in 0..PARTITIONS + 3 {
        cluster.move_leader("orders", partition, 1 + partition / PARTITIONS).unwrap();
    }
    let producer = wide(&cluster, &[IDEMPOTENT]);
    cluster.broker_down(2).unwrap();
    let stalled = Outcomes::new();
    // The third partition of a broker belongs to the third client.
    produce(&*producer, "orders", Message::new("x").partition(PARTITIONS + 2), stalled.report(0)).unwrap();
    producer.set_connections(Connections::Fixed(1));
    await_clients(&*producer, 2);
    cluster.broker_up(2).unwrap();
    stalled.assert_delivered(1);
    await_clients(&*producer, 1);
}
