//! Producers in a migration: the fence, the cutover and a closed source.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::task::JoinHandle;
use zms_core::migration::{AckPhase, Record};
use zms_sdk::{
    ClusterName, Delivery, Message, Receipt, SendError, TopicName, Zms,
    admin::Safety,
    spi::Registry,
    testing::{Api, BrokerError, MemoryRegistry},
};

use super::fixture::{Fixture, Migration, RECORD, TOPIC, until};
use crate::support::TIMEOUT;

async fn start() -> (Fixture, MemoryRegistry, Zms) {
    let fixture = Fixture::start([]).await;
    let (session, zms) = fixture.connect_with_session(Duration::from_secs(10)).await;
    (fixture, session, zms)
}

/// Points the topic at the target and enters `phase`, in one transaction.
async fn switch_topic(fixture: &Fixture, migration: Migration, phase: &str, round: u64) {
    if fixture.sandbox.registry().read(RECORD).await.unwrap().is_none() {
        fixture.phase(migration, "idle", 0).await;
    }
    let topic = format!(r#"{{"schema":1,"cluster":"{}"}}"#, migration.to);
    fixture.write([(TOPIC.to_owned(), topic), (RECORD.to_owned(), migration.record(phase, round))]).await;
}

/// Takes the producers through the prepare and fence phases, and cuts over.
async fn migrate_producers(fixture: &Fixture, migration: Migration) {
    fixture.phase(migration, "prepare", 0).await;
    fixture.until_acknowledged(TOPIC, migration, AckPhase::Prepare, 0).await;
    fixture.phase(migration, "fence", 1).await;
    fixture.until_acknowledged(TOPIC, migration, AckPhase::Fence, 1).await;
    switch_topic(fixture, migration, "drain", 1).await;
}

/// Sends until the fence holds a send, and returns that send.
async fn held_send(zms: &Zms) -> JoinHandle<Result<Receipt, SendError>> {
    let mut last = spawn_send(zms);
    until("a send is held", || {
        let (finished, held) = (last.is_finished(), zms.status().sends.held);
        if held == 0 && finished {
            last = spawn_send(zms);
        }
        async move { held > 0 }
    })
    .await;
    last
}

fn spawn_send(zms: &Zms) -> JoinHandle<Result<Receipt, SendError>> {
    let zms = zms.clone();
    tokio::spawn(async move { zms.send("orders", Message::new("x")).await })
}

async fn receipt(sending: JoinHandle<Result<Receipt, SendError>>) -> Receipt {
    tokio::time::timeout(TIMEOUT, sending).await.expect("a send hangs").unwrap().unwrap()
}

/// Receipts of each key, in the order of the sends.
type Receipts = BTreeMap<usize, Vec<Receipt>>;

/// 64 tasks that each keep several sends in flight until they are stopped.
struct Load {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<[AtomicUsize; TASKS]>,
    tasks: Vec<JoinHandle<Vec<Receipt>>>,
}

const TASKS: usize = 64;

impl Load {
    fn start(zms: &Zms) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let acknowledged = Arc::new([const { AtomicUsize::new(0) }; TASKS]);
        let tasks = (0..TASKS).map(|key| {
            let (zms, stop, acknowledged) = (zms.clone(), stop.clone(), acknowledged.clone());
            tokio::spawn(async move {
                let producer = zms.producer("orders").await.unwrap();
                let mut receipts = Vec::new();
                while !stop.load(Ordering::SeqCst) {
                    let sendings: Vec<_> = (0..4)
                        .map(|_| producer.try_send(Message::new("x").key(key.to_string())).unwrap())
                        .collect();
                    for sending in sendings {
                        receipts.push(sending.await.unwrap());
                        acknowledged[key].fetch_add(1, Ordering::SeqCst);
                    }
                }
                receipts
            })
        });
        let tasks = tasks.collect();
        Self { stop, acknowledged, tasks }
    }

    /// Waits until every task has a receipt for a message that it sent after this call.
    async fn until_progress(&self) {
        let before = self.acknowledged.each_ref().map(|count| count.load(Ordering::SeqCst));
        for (count, before) in self.acknowledged.iter().zip(before) {
            until("sends continue", || async { count.load(Ordering::SeqCst) > before + 4 }).await;
        }
    }

    async fn end(self) -> Receipts {
        self.stop.store(true, Ordering::SeqCst);
        let mut receipts = Receipts::new();
        for (key, task) in self.tasks.into_iter().enumerate() {
            receipts.insert(key, task.await.unwrap());
        }
        receipts
    }
}

/// Asserts that offsets increase on each cluster, and returns how often the cluster changed.
fn changes_in_order(receipts: &[Receipt]) -> usize {
    let mut last = BTreeMap::<ClusterName, i64>::new();
    let mut changes = 0;
    for (before, receipt) in std::iter::once(None).chain(receipts.iter().map(Some)).zip(receipts) {
        let offset = receipt.offset.expect("acknowledged with an offset");
        let earlier = last.insert(receipt.cluster.clone(), offset);
        assert!(earlier < Some(offset), "{earlier:?} before {receipt:?}");
        changes += usize::from(before.is_some_and(|before| before.cluster != receipt.cluster));
    }
    changes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_migrations_under_load_lose_and_reorder_nothing() {
    const MOVES: u64 = 10;
    let (fixture, _session, zms) = start().await;
    let load = Load::start(&zms);
    load.until_progress().await;
    for number in 1..=MOVES {
        let (from, to) = if number % 2 == 1 { ("a", "b") } else { ("b", "a") };
        let migration = Migration::new(number, from, to);
        migrate_producers(&fixture, migration).await;
        load.until_progress().await;
        for phase in ["closing", "idle"] {
            fixture.phase(migration, phase, 1).await;
        }
        load.until_progress().await;
    }
    let receipts = load.end().await;
    for (key, receipts) in &receipts {
        assert_eq!(changes_in_order(receipts), usize::try_from(MOVES).unwrap(), "key {key}");
    }
    let sends = zms.status().sends;
    let all: usize = receipts.values().map(Vec::len).sum();
    assert_eq!((sends.delivered, sends.not_sent, sends.unknown), (u64::try_from(all).unwrap(), 0, 0));
    assert_eq!((sends.late_switches, sends.ended_rounds, sends.held), (0, 0, 0));
    assert!(sends.longest_stall > Duration::ZERO, "sends were held, if only briefly");
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fence_waits_for_a_slow_source_but_not_for_linger() {
    let (fixture, _session, zms) = start().await;
    let admin = fixture.sandbox.admin();
    let topic = TopicName::new("orders").unwrap();
    let lingers = |meta: &mut zms_sdk::admin::TopicMeta| {
        meta.producer.insert("linger".to_owned(), "20s".to_owned());
    };
    admin.set_topic(&topic, Safety::Forced, lingers).await.unwrap();
    let migration = Migration::new(1, "a", "b");
    fixture.phase(migration, "prepare", 0).await;
    zms.producer("orders").await.unwrap();
    fixture.until_acknowledged(TOPIC, migration, AckPhase::Prepare, 0).await;
    fixture.sandbox.cluster("a").unwrap().round_trip_time(Duration::from_millis(300)).unwrap();
    let slow = spawn_send(&zms);
    until("in flight", || async { zms.status().sends.waits.broker.now == 1 }).await;
    fixture.phase(migration, "fence", 1).await;
    let held = held_send(&zms).await;
    let began = std::time::Instant::now();
    fixture.until_acknowledged(TOPIC, migration, AckPhase::Fence, 1).await;
    assert!(zms.status().sends.waits.broker.ended > 0, "it is reported before the fence is acknowledged");
    assert!(began.elapsed() < Duration::from_secs(15), "the linger was waited for: {:?}", began.elapsed());
    switch_topic(&fixture, migration, "drain", 1).await;
    assert_eq!(receipt(slow).await.cluster.as_str(), "a");
    assert_eq!(receipt(held).await.cluster.as_str(), "b");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sends_rejected_by_a_closed_source_reach_the_target_after_a_reconnect() {
    let (fixture, session, zms) = start().await;
    zms.producer("orders").await.unwrap();
    session.disconnect();
    switch_topic(&fixture, Migration::new(1, "a", "b"), "closing", 1).await;
    fixture.sandbox.cluster("a").unwrap().fail_requests(Api::Produce, &[BrokerError::MessageTooLarge; 100]);
    let strays: Vec<_> = (0..8).map(|_| spawn_send(&zms)).collect();
    until("the sends are rejected and held", || async {
        let sends = zms.status().sends;
        sends.returned > 0 && sends.held == strays.len()
    })
    .await;
    session.reconnect();
    for stray in strays {
        assert_eq!(receipt(stray).await.cluster.as_str(), "b");
    }
    assert_eq!(zms.status().sends.not_sent, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accidentally_closed_topic_is_distinguished_from_a_migrated_one() {
    let (fixture, _session, zms) = start().await;
    zms.producer("orders").await.unwrap();
    let source = fixture.sandbox.cluster("a").unwrap();
    source.fail_requests(Api::Produce, &[BrokerError::MessageTooLarge]);
    let error =
        tokio::time::timeout(TIMEOUT, spawn_send(&zms)).await.expect("a send hangs").unwrap().unwrap_err();
    let words = error.to_string();
    assert!(words.contains("cluster a") && words.contains("fenced by mistake"), "{words}");
    assert_eq!(error.into_message(), Some(Message::new("x")));
    source.heal_requests(Api::Produce);
    assert_eq!(receipt(spawn_send(&zms)).await.cluster.as_str(), "a");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forced_migration_from_a_dead_cluster_delivers_the_stuck_sends() {
    let (fixture, _session, zms) = start().await;
    zms.producer("orders").await.unwrap();
    fixture.sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
    let stuck: Vec<_> = (0..8).map(|_| spawn_send(&zms)).collect();
    until("in flight", || async { zms.status().sends.waits.broker.now == stuck.len() }).await;
    switch_topic(&fixture, Migration { mode: "forced", ..Migration::new(1, "a", "b") }, "closing", 0).await;
    for sending in stuck {
        assert_eq!(receipt(sending).await.cluster.as_str(), "b");
    }
    let sends = zms.status().sends;
    assert_eq!((sends.recalled, sends.unknown, sends.not_sent), (8, 0, 0));
    let _late =
        tokio::time::timeout(TIMEOUT, zms.close(Duration::from_secs(5))).await.expect("a close hangs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn process_that_produces_and_consumes_a_topic_migrates_both() {
    let (fixture, _session, zms) = start().await;
    fixture.sandbox.group("billing", "orders").await.unwrap();
    let handled = Arc::<AtomicUsize>::default();
    let counted = handled.clone();
    let answering = zms.clone();
    let subscription = zms.subscribe("billing").workers(2).handle(move |delivery: Delivery| {
        let (counted, zms) = (counted.clone(), answering.clone());
        async move {
            // The handler sometimes waits for a send to the migrating topic itself.
            if delivery.payload() == Some(&b"x"[..]) && delivery.offset() % 50 == 0 {
                zms.send("orders", Message::new("answer")).await.unwrap();
            }
            counted.fetch_add(1, Ordering::SeqCst);
            zms_sdk::Outcome::Done
        }
    });
    let subscription = subscription.await.unwrap();
    subscription.ready().await.unwrap();
    let load = Load::start(&zms);
    load.until_progress().await;
    let migration = Migration::new(1, "a", "b");
    migrate_producers(&fixture, migration).await;
    load.until_progress().await;
    let group = "/zms/consumergroup/billing";
    let node = fixture.sandbox.registry().read(group).await.unwrap().unwrap();
    let moved =
        String::from_utf8(node.data.to_vec()).unwrap().replace(r#""cluster":"a""#, r#""cluster":"b""#);
    fixture.sandbox.registry().set(group, moved.into(), node.version).await.unwrap();
    load.until_progress().await;
    let receipts = load.end().await;
    assert!(receipts.values().all(|receipts| changes_in_order(receipts) == 1));
    until("everything is handled", || async {
        let delivered = zms.status().sends.delivered;
        u64::try_from(handled.load(Ordering::SeqCst)).unwrap() >= delivered
    })
    .await;
    assert_eq!(zms.status().sends.not_sent, 0);
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_during_a_fence_returns_in_time_and_unregisters() {
    let (fixture, _session, zms) = start().await;
    zms.producer("orders").await.unwrap();
    let migration = Migration::new(1, "a", "b");
    fixture.phase(migration, "fence", 1).await;
    let held = held_send(&zms).await;
    let limit = Duration::from_secs(3);
    let _late = tokio::time::timeout(TIMEOUT, zms.close(limit)).await.expect("a close hangs");
    assert!(matches!(held.await.unwrap(), Err(SendError::Closed { .. })));
    assert!(fixture.registrations(TOPIC).await.is_empty(), "the producer is unregistered");
    let node = fixture.sandbox.registry().read(RECORD).await.unwrap().unwrap();
    let record = Record::parse(RECORD, &node.data).unwrap().unwrap();
    assert_eq!(
        record.phase,
        zms_core::migration::Phase::Fence,
        "a producer that closes does not end the round"
    );
}
