//! Copies under traffic.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use tokio::{runtime::Runtime, task::JoinHandle};
use zms_integration_tests::{
    cli::{Deployment, block_on},
    wait::{TIMEOUT, await_that},
};
use zms_sdk::{Delivery, Message, Outcome, Subscriber, Subscription, Zms};

use super::HistorySteps as _;
use super::faults::MigrateAtOnce as _;
use super::{COMPACT, FAST, Record, deployment, faults::to, producer};

/// Live messages overwrite this many of the topic's keys. Must be even, so that a key keeps its partition.
const LIVE_KEYS: usize = 1000;

/// Sends numbered messages, and records the numbers that each of its consumers handles.
pub(super) struct Service {
    pub(super) zms: Zms,
    topic: String,
    consumers: Vec<(Subscription, Arc<Mutex<Handled>>)>,
    producer_task: Option<JoinHandle<()>>,
    sent: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    runtime: Runtime,
}

#[derive(Default)]
struct Handled {
    /// Records that the service did not send.
    others: usize,
    by_partition: [Vec<usize>; 2],
}

/// Every seventh record is a tombstone.
fn numbered(number: usize, keys: usize, prefix: &str) -> Record {
    let record = Record::new(
        (number % 2).try_into().unwrap(),
        &format!("key-{}", number % keys),
        format!("{prefix}-{number}"),
    );
    Record { value: record.value.filter(|_| !number.is_multiple_of(7)), ..record }
}

impl Service {
    pub(super) fn connect(fixture: &Deployment<'_>) -> Self {
        let runtime = Runtime::new().unwrap();
        let zms = runtime.block_on(Zms::connect(&fixture.operator.registry)).unwrap();
        let (topic, sent, stop) = (fixture.topic.clone(), Arc::default(), Arc::default());
        Self { zms, topic, consumers: Vec::new(), producer_task: None, sent, stop, runtime }
    }

    pub(super) fn consume(&mut self, subscriber: Subscriber) {
        let handled = Arc::<Mutex<Handled>>::default();
        let shared = Arc::clone(&handled);
        let subscription = self.subscribe(subscriber, move |delivery| {
            let mut handled = shared.lock().unwrap();
            match delivery
                .header("number")
                .map(|number| str::from_utf8(number).unwrap().parse::<usize>().unwrap())
            {
                Some(number) => handled.by_partition[number % 2].push(number),
                None => handled.others += 1,
            }
        });
        self.consumers.push((subscription, handled));
    }

    fn subscribe(
        &self,
        subscriber: Subscriber,
        handle: impl Fn(&Delivery) + Send + Sync + 'static,
    ) -> Subscription {
        self.runtime.block_on(async {
            let handler = move |delivery: Delivery| {
                handle(&delivery);
                async { Outcome::Done }
            };
            let subscription = subscriber.handle(handler).await.unwrap();
            subscription.ready().await.unwrap();
            subscription
        })
    }

    pub(super) fn produce(&mut self, per_second: u32) {
        let (zms, topic) = (self.zms.clone(), self.topic.clone());
        let (sent, stop) = (Arc::clone(&self.sent), Arc::clone(&self.stop));
        self.producer_task = Some(self.runtime.spawn(async move {
            let producer = zms.producer(&topic).await.unwrap();
            let (mut ticks, mut pending) =
                (tokio::time::interval(Duration::from_secs(1) / per_second), Vec::new());
            while !stop.load(SeqCst) {
                ticks.tick().await;
                let number = sent.fetch_add(1, SeqCst);
                let record = numbered(number, LIVE_KEYS, "live");
                let message = record
                    .value
                    .into_iter()
                    .fold(Message::tombstone(record.key.unwrap()), Message::with_payload);
                pending.push(
                    producer
                        .try_send(message.partition(record.partition).header("number", number.to_string()))
                        .unwrap(),
                );
            }
            for sending in pending {
                sending.await.unwrap();
            }
        }));
    }

    fn await_handled(&self, count: usize) {
        for (_, handled) in &self.consumers {
            await_that("a consumer catches up", || {
                handled.lock().unwrap().by_partition.iter().map(Vec::len).sum::<usize>() >= count
            });
        }
    }

    /// Asserts that every consumer has handled each sent message once and in order, and so many `others`. Returns the
    /// number of messages, all of which were acknowledged.
    pub(super) fn finish(&mut self, others: usize) -> usize {
        self.await_handled(self.sent.load(SeqCst) + 10);
        self.stop.store(true, SeqCst);
        self.runtime.block_on(self.producer_task.take().unwrap()).unwrap();
        let sent = self.sent.load(SeqCst);
        self.await_handled(sent);
        for (consumer, (_, handled)) in self.consumers.iter().enumerate() {
            let handled = handled.lock().unwrap();
            assert_eq!(handled.others, others, "consumer {consumer}");
            for (partition, numbers) in handled.by_partition.iter().enumerate() {
                assert!(
                    numbers.iter().copied().eq((partition..sent).step_by(2)),
                    "consumer {consumer}: {numbers:?}"
                );
            }
        }
        sent
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.runtime.block_on(self.zms.close(TIMEOUT));
    }
}

#[test]
fn a_million_compacted_records_migrate_under_load_although_the_coordinator_is_killed() {
    // Both clusters compact the day-old history, but not the live messages.
    let fixture = deployment(&[COMPACT, ("segment.bytes", "4000000"), ("min.compaction.lag.ms", "3600000")]);
    let history = || (0..1_000_000).map(|number| numbered(number, 900_000, "old"));
    fixture.send(&producer(fixture.source(), &[]), history());
    let mut service = Service::connect(&fixture);
    service.consume(service.zms.subscribe(&fixture.add_group("--consume-from latest")));
    service.produce(1000);

    let killed = fixture.copy("--copy-rate 512KiB");
    fixture.await_copied(200_000);
    drop(killed);
    assert!(fixture.status()["copy"]["copied"].as_u64().unwrap() < 1_000_000);
    let ended = fixture.copy(FAST).wait().expect(0);
    println!("{}{}", ended.stderr, ended.stdout);
    let sent = service.finish(0);

    let live = (0..sent).map(|number| numbered(number, LIVE_KEYS, "live"));
    let expected: HashMap<_, _> = history().chain(live).map(|record| (record.key, record.value)).collect();
    let copied = fixture.read(fixture.target());
    let mut values = std::collections::HashSet::new();
    assert!(
        copied.iter().filter_map(|record| record.value.as_ref()).all(|value| values.insert(value)),
        "a duplicate"
    );
    let latest: HashMap<_, _> = copied.into_iter().map(|record| (record.key, record.value)).collect();
    assert!(latest == expected, "the target's latest values differ from the acknowledged ones");

    let (table, live_seen) = (Arc::new(Mutex::new(HashMap::new())), Arc::new(AtomicUsize::new(0)));
    let (shared, counter) = (Arc::clone(&table), Arc::clone(&live_seen));
    let _new_group = service.subscribe(service.zms.subscribe(&fixture.add_group("")), move |delivery| {
        shared.lock().unwrap().insert(delivery.key().map(Vec::from), delivery.payload().map(Vec::from));
        counter.fetch_add(delivery.header("number").is_some().into(), SeqCst);
    });
    await_that("the new group reaches the end", || live_seen.load(SeqCst) == sent);
    assert!(*table.lock().unwrap() == expected, "the new group did not read the whole history");
}

#[test]
fn every_kind_of_consumer_handles_each_message_once_there_and_back() {
    let fixture = deployment(&[]);
    fixture.fill();
    let mut service = Service::connect(&fixture);
    service.consume(service.zms.subscribe(&fixture.add_group("")));
    service.consume(service.zms.subscribe(&fixture.add_group("--broadcast")));
    service.consume(service.zms.standalone(&fixture.topic));
    service.produce(100);
    println!("{}", fixture.copy("--mode strict").wait().expect(0).stdout);
    service.await_handled(service.sent.load(SeqCst) + 10);
    fixture.source().delete_topic(&fixture.topic).unwrap();
    fixture.migrate_at_once(to("a").copy_history());
    let sent = service.finish(1000);
    assert_eq!(fixture.read(fixture.source()).len(), 1000 + sent);
}

#[test]
fn groups_without_members_and_groups_bound_late_start_behind_the_copy() {
    let fixture = deployment(&[]);
    let (operator, topic) = (&fixture.operator, &fixture.topic);
    let groups = [fixture.add_group(""), format!("{topic}-late")];
    drop(fixture.start_slow_copy(""));
    // As the ZMS console does: `zmsctl group add` refuses during a migration.
    block_on(async {
        use zms_sdk::{
            registry::{ZooKeeper, ZooKeeperOptions},
            spi::Registry,
        };
        let registry = ZooKeeper::connect(ZooKeeperOptions::new(&operator.registry)).await.unwrap();
        let [first, late] =
            groups.each_ref().map(|group| format!("{}/{group}", zms_core::metadata::path::GROUPS));
        registry.create(&late, registry.read(&first).await.unwrap().unwrap().data).await.unwrap();
    });
    for group in &groups {
        operator.done(&["consume", group, "--max", "1000"]);
    }
    fixture.resume(FAST).wait().expect(0);
    fixture
        .send(&producer(fixture.target(), &[]), [Record::new(0, "key", "new"), Record::new(1, "key", "new")]);
    for group in &groups {
        assert_eq!(operator.done(&["consume", group, "--max", "2"]).matches("new").count(), 2);
    }
}
