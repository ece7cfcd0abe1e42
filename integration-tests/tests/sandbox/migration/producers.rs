//! Producers in a migration: the fence, the cutover and a closed source.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::task::JoinHandle;
use zms_core::migration::{AckPhase, Record};
use zms_integration_tests::{
    deployment::{LoadProducer, Pace, Workload},
    guarantees::Check,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, Message, Receipt, SendError, TopicName, Zms,
    admin::Safety,
    testing::{Api, BrokerError, MemoryRegistry},
};
use zms_sdk_client::registry::port::Registry;

use super::fixture::{Fixture, Migration, RECORD, TOPIC};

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
    eventually("a send is held", || {
        let (finished, held) = (last.is_finished(), zms.status().sends.held);
        if held == 0 && finished {
            last = spawn_send(zms);
        }
        held > 0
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

/// More than a task has in flight, so that the wait includes a message of each key that is sent after it
/// begins.
const PROGRESS: u64 = 5;

/// Starts 64 tasks that each keep several sends of their key in flight.
async fn start_load(workload: &Workload, zms: &Zms) -> LoadProducer {
    let pace = Pace::Pipelined { in_flight: 4, pause: Duration::ZERO };
    workload.load("busy").keys(64).pace(pace).start(&[zms]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_migrations_under_load_lose_and_reorder_nothing() {
    const MOVES: u64 = 10;
    let (fixture, _session, zms) = start().await;
    let stored = Check::StoredInOrder { switches: usize::try_from(MOVES).unwrap() };
    let workload = Workload::named(&["orders"], "none", &[stored]);
    let load = start_load(&workload, &zms).await;
    load.until_progress(PROGRESS).await;
    for number in 1..=MOVES {
        let (from, to) = if number % 2 == 1 { ("a", "b") } else { ("b", "a") };
        let migration = Migration::new(number, from, to);
        migrate_producers(&fixture, migration).await;
        load.until_progress(PROGRESS).await;
        for phase in ["closing", "idle"] {
            fixture.phase(migration, phase, 1).await;
        }
        load.until_progress(PROGRESS).await;
    }
    let sent = load.finish_without_failures().await;
    workload.assert_holds();
    let sends = zms.status().sends;
    assert_eq!((sends.delivered, sends.not_sent, sends.unknown), (sent.acknowledged(), 0, 0));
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
    eventually("in flight", || zms.status().sends.waits.broker.now == 1).await;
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
    eventually("the sends are rejected and held", || {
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
    eventually("in flight", || zms.status().sends.waits.broker.now == stuck.len()).await;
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
            if delivery.payload() != Some(&b"answer"[..]) && delivery.offset() % 50 == 0 {
                zms.send("orders", Message::new("answer")).await.unwrap();
            }
            counted.fetch_add(1, Ordering::SeqCst);
            zms_sdk::Outcome::Done
        }
    });
    let subscription = subscription.await.unwrap();
    subscription.ready().await.unwrap();
    let workload = Workload::named(&["orders"], "billing", &[Check::StoredInOrder { switches: 1 }]);
    let load = start_load(&workload, &zms).await;
    load.until_progress(PROGRESS).await;
    let migration = Migration::new(1, "a", "b");
    migrate_producers(&fixture, migration).await;
    load.until_progress(PROGRESS).await;
    let group = "/zms/consumergroup/billing";
    let node = fixture.sandbox.registry().read(group).await.unwrap().unwrap();
    let moved =
        String::from_utf8(node.data.to_vec()).unwrap().replace(r#""cluster":"a""#, r#""cluster":"b""#);
    fixture.sandbox.registry().set(group, moved.into(), node.version).await.unwrap();
    load.until_progress(PROGRESS).await;
    load.finish_without_failures().await;
    workload.assert_holds();
    eventually("everything is handled", || {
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
