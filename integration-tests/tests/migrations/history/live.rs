//! Copies under traffic.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use zms_integration_tests::{
    cli::block_on,
    deployment::{Deployment, LoadProducer, Pace, Workload},
    guarantees::Check,
    wait::{TIMEOUT, eventually_drained, within},
};
use zms_sdk::{Delivery, Message, Subscriber, Subscription, Zms, ZmsBuilder};

use super::{
    COMPACT, FAST, HistorySteps as _, Record, deployment,
    faults::{MigrateAtOnce as _, to},
    producer,
};

/// Live messages overwrite this many of the topic's keys. Must be even, so that a key keeps its partition.
const LIVE_KEYS: usize = 1000;
/// Beside other tests under load, a debug build can take two minutes to copy a million records.
const LARGE_COPY_TIMEOUT: Duration = Duration::from_mins(10);

/// Sends numbered messages, and checks each of its consumers.
pub(super) struct Service {
    pub(super) zms: Zms,
    topic: String,
    consumers: Vec<(Subscription, Workload)>,
    producer: Option<LoadProducer>,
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

/// Returns a live message. The two partitions take turns, so the messages are those of `numbered` from 0 on.
fn live_message(partition: u16, number: u64) -> Message {
    let number = usize::try_from(number).unwrap() * 2 + usize::from(partition);
    let record = numbered(number, LIVE_KEYS, "live");
    let message =
        record.value.into_iter().fold(Message::tombstone(record.key.unwrap()), Message::with_payload);
    message.header("number", number.to_string())
}

impl Service {
    pub(super) fn connect(fixture: &Deployment) -> Self {
        Self::connect_with(fixture, Zms::builder())
    }

    pub(super) fn connect_with(fixture: &Deployment, builder: ZmsBuilder) -> Self {
        let zms = block_on(builder.zookeeper(&fixture.operator.registry).connect()).unwrap();
        Self { zms, topic: fixture.topic.clone(), consumers: Vec::new(), producer: None }
    }

    pub(super) fn consume(&mut self, subscriber: Subscriber) {
        // The load numbers its messages by partition, so the check of key order covers whole partitions.
        let name = format!("consumer-{}", self.consumers.len());
        let workload = Workload::named(&[&self.topic], &name, Check::CLEAN_BY_KEY);
        let subscription = block_on(workload.attach(subscriber));
        block_on(within("the first assignment", subscription.ready())).unwrap();
        self.consumers.push((subscription, workload));
    }

    pub(super) fn produce(&mut self, per_second: u32) {
        let load = self.consumers[0]
            .1
            .load("live")
            .partitions(2)
            .content(live_message)
            .pace(Pace::PerSecond(per_second));
        let load = self.consumers[1..].iter().fold(load, |load, (_, workload)| load.also_for(workload));
        self.producer = Some(block_on(load.start(&[&self.zms])));
    }

    /// Waits until every consumer has handled messages that were sent after this call.
    fn await_traffic(&self) {
        let count = self.producer.as_ref().unwrap().sent().started + 10;
        for (_, workload) in &self.consumers {
            block_on(eventually_drained("a consumer catches up", || {
                count.saturating_sub(workload.handled().count())
            }));
        }
    }

    /// Asserts that every consumer has handled each sent message once and in order, and so many `others`.
    /// Returns the number of messages, all of which were acknowledged.
    pub(super) fn finish(&mut self, others: u64) -> usize {
        self.await_traffic();
        let sent = block_on(self.producer.take().unwrap().finish_without_failures());
        for (_, workload) in &mut self.consumers {
            workload.expect_foreign(others);
            block_on(workload.assert_handled_once());
        }
        sent.acknowledged().try_into().unwrap()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = block_on(self.zms.close(TIMEOUT));
    }
}

#[test]
fn a_million_compacted_records_migrate_under_load_although_the_coordinator_is_killed() {
    // Both clusters compact the day-old history, but not the live messages.
    let fixture = deployment(&[COMPACT, ("segment.bytes", "4000000"), ("min.compaction.lag.ms", "3600000")]);
    let history = || (0..1_000_000).map(|number| numbered(number, 900_000, "old"));
    fixture.send(&producer(fixture.source(), &[]), history());
    let mut service = Service::connect(&fixture);
    service.consume(service.zms.subscribe(&fixture.new_group("--consume-from latest")));
    service.produce(1000);

    let killed = fixture.copy("--copy-rate 512KiB");
    fixture.await_copied(200_000);
    drop(killed);
    assert!(fixture.status()["copy"]["copied"].as_u64().unwrap() < 1_000_000);
    let ended = fixture.copy(FAST).wait_within(LARGE_COPY_TIMEOUT).expect(0);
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
    let new_group = service.zms.subscribe(&fixture.new_group("")).handle(move |delivery: Delivery| {
        shared.lock().unwrap().insert(delivery.key().map(Vec::from), delivery.payload().map(Vec::from));
        counter.fetch_add(delivery.header("number").is_some().into(), SeqCst);
        async {}
    });
    let new_group = block_on(new_group).unwrap();
    block_on(within("the first assignment", new_group.ready())).unwrap();
    block_on(eventually_drained("the new group reaches the end", || {
        (expected.len() - table.lock().unwrap().len() + sent - live_seen.load(SeqCst)) as u64
    }));
    assert!(*table.lock().unwrap() == expected, "the new group did not read the whole history");
}

#[test]
fn every_kind_of_consumer_handles_each_message_once_there_and_back() {
    let fixture = deployment(&[]);
    fixture.fill();
    let mut service = Service::connect(&fixture);
    service.consume(service.zms.subscribe(&fixture.new_group("")));
    service.consume(service.zms.subscribe(&fixture.new_group("--broadcast")));
    service.consume(service.zms.standalone(&fixture.topic));
    service.produce(100);
    println!("{}", fixture.copy("--mode strict").wait().expect(0).stdout);
    service.await_traffic();
    fixture.source().delete_topic(&fixture.topic).unwrap();
    fixture.migrate_at_once(to("a").copy_history());
    let sent = service.finish(1000);
    assert_eq!(fixture.read(fixture.source()).len(), 1000 + sent);
}

#[test]
fn groups_without_members_and_groups_bound_late_start_behind_the_copy() {
    let fixture = deployment(&[]);
    let (operator, topic) = (&fixture.operator, &fixture.topic);
    let groups = [fixture.new_group(""), format!("{topic}-late")];
    drop(fixture.start_slow_copy(""));
    // As the ZMS console does: `zmsctl group add` refuses during a migration.
    block_on(async {
        use zms_sdk::registry::{ZooKeeper, ZooKeeperOptions};
        use zms_sdk_client::registry::port::Registry;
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
