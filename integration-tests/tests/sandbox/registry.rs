//! A running service survives invalid registry data, session loss and outages.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::task::JoinHandle;
use zms_integration_tests::{
    kafka::read_log,
    sandbox::orders_and_billing,
    wait::{TIMEOUT, eventually, eventually_async},
};
use zms_sdk::{
    ClusterName, Delivery, Message, Outcome, Receipt, SendError, Subscription, Zms,
    status::{Cause, Health},
    testing::{Fault, MemoryRegistry, Sandbox},
};
use zms_sdk_client::registry::port::Registry;

type Sending = JoinHandle<Result<Receipt, SendError>>;

async fn write(registry: &MemoryRegistry, path: &str, data: impl Into<Bytes>) {
    let data = data.into();
    match registry.read(path).await.unwrap() {
        None => registry.create(path, data).await.unwrap(),
        Some(node) => {
            registry.set(path, data, node.version).await.unwrap();
        }
    }
}

async fn start_service() -> (Sandbox, MemoryRegistry, Zms, Subscription) {
    let sandbox = orders_and_billing(2).await;
    let session = sandbox.registry().connect();
    let zms = Zms::builder()
        .registry(session.shared())
        .resolve_timeout(Duration::from_secs(10))
        .connect()
        .await
        .unwrap();
    let subscription =
        zms.subscribe("billing").workers(1).handle(|_: Delivery| async { Outcome::Done }).await.unwrap();
    subscription.ready().await.unwrap();
    (sandbox, session, zms, subscription)
}

async fn sent(zms: &Zms) -> String {
    let sent =
        tokio::time::timeout(TIMEOUT, zms.send("orders", Message::new("x"))).await.expect("a send hangs");
    sent.unwrap().cluster.to_string()
}

async fn sent_to(zms: &Zms, cluster: &str) {
    eventually_async(&format!("sends go to {cluster}"), async || sent(zms).await == cluster).await;
}

fn sending(zms: &Zms) -> Sending {
    let zms = zms.clone();
    tokio::spawn(async move { zms.send("orders", Message::new("x")).await })
}

async fn receipt(sending: Sending) -> Receipt {
    tokio::time::timeout(TIMEOUT, sending).await.expect("a held send hangs").unwrap().unwrap()
}

/// Waits until the producer has applied the registry's current state, even if that has no visible effect.
///
/// It corrupts and then restores the topic's entry. The read that clears the error started after this call, and it read
/// the migration record before the topic's entry.
async fn until_applied(registry: &MemoryRegistry, zms: &Zms) {
    let path = "/zms/topic/orders";
    let good = registry.read(path).await.unwrap().unwrap().data;
    write(registry, path, "{").await;
    eventually("the error is reported", || !zms.status().troubles.is_empty()).await;
    write(registry, path, good).await;
    eventually("the error is cleared", || zms.status().troubles.is_empty()).await;
}

fn garbage() -> Vec<Bytes> {
    let mut nested = "{\"a\":".repeat(5_000);
    nested.push('1');
    nested.push_str(&"}".repeat(5_000));
    let mut deep = "[".repeat(100_000);
    deep.push_str(&"]".repeat(100_000));
    let mut random = Vec::new();
    let mut state = 88_172_645_463_325_252_u64;
    for _ in 0..4096 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        random.push(state.to_le_bytes()[0]);
    }
    vec![
        Bytes::from(random),
        Bytes::from(vec![b'x'; 1_000_000]),
        Bytes::from(format!("clusterName={}", "y".repeat(900_000))),
        Bytes::from_static(b"\0\0\0"),
        Bytes::from_static(b"\xff\xfe\xfd"),
        Bytes::from_static(b"{"),
        Bytes::from_static(b"[]"),
        Bytes::from_static(b"null"),
        Bytes::from_static(b"42"),
        Bytes::from_static(b"\"text\""),
        Bytes::from_static(b"{}"),
        Bytes::from_static(br#"{"clusterName":7,"bootAddr":[],"bindingCluster":{},"bindingTopic":null,"phase":1}"#),
        Bytes::from_static(br#"{"clusterName":["a"],"bootAddr":{"a":1},"clusterDataVo":{"clusterName":{}},"schema":"x"}"#),
        Bytes::from_static(br#"{"clusterName":"../../etc","bindingTopic":"a/b","bindingCluster":"\u0000","phase":""}"#),
        Bytes::from_static(br#"{"clusterName":"nowhere","bindingTopic":"orders,other","bindingCluster":"a","bootAddr":"","phase":"warp","schema":99}"#),
        Bytes::from_static(br#"{"bindingTopic":"orders,other","bindingCluster":"a"}"#),
        Bytes::from_static(br#"{"clusterName":"a","bootAddr":",,, ","clusterType":"KAFKA","schema":-1}"#),
        Bytes::from_static(br#"{"schema":1,"cluster":7,"bootstrap":[],"topic":null,"phase":1}"#),
        Bytes::from_static(br#"{"schema":1,"cluster":["a"],"bootstrap":{"a":1},"topic":{"topic":{}},"phase":["idle"]}"#),
        Bytes::from_static(br#"{"schema":1,"cluster":"../../etc","topic":"a/b","bootstrap":""}"#),
        Bytes::from_static(br#"{"schema":1,"cluster":"nowhere","topic":"orders,other","bootstrap":",,, "}"#),
        Bytes::from_static(br#"{"schema":1,"cluster":"a","topic":"orders,orders","bootstrap":""}"#),
        Bytes::from_static(br#"{"schema":99,"cluster":"a","topic":"orders"}"#),
        Bytes::from_static(b"bindingTopic=orders,other\nbindingCluster=a\nclusterName=a\nbootAddr=\n"),
        Bytes::from_static(b"clusterName=\\u12\nbindingTopic=\\uZZZZ\n"),
        Bytes::from(nested),
        Bytes::from(deep),
        Bytes::new(),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_in_an_entry_stops_nothing_and_valid_data_is_applied_again() {
    let (sandbox, _session, zms, subscription) = start_service().await;
    let registry = sandbox.registry();
    sent(&zms).await;
    let paths = ["/zms/topic/orders", "/zms/cluster/a", "/zms/consumergroup/billing"];
    for path in paths {
        let good = registry.read(path).await.unwrap().unwrap().data;
        for (number, bad) in garbage().into_iter().enumerate() {
            write(registry, path, bad.clone()).await;
            tokio::time::sleep(Duration::from_millis(15)).await;
            let cluster = tokio::time::timeout(TIMEOUT, zms.send("orders", Message::new("x"))).await;
            assert!(cluster.is_ok(), "garbage {number} in {path} holds sends; {:?}", zms.status());
            // A new handle either fails or works, but does not hang.
            let newcomer =
                sandbox.builder().resolve_timeout(Duration::from_millis(30)).connect().await.unwrap();
            let fresh = tokio::time::timeout(
                TIMEOUT,
                newcomer.subscribe("billing").handle(|_: Delivery| async { Outcome::Done }),
            )
            .await;
            let fresh = fresh.unwrap_or_else(|_| panic!("garbage {number} in {path} hangs a newcomer"));
            drop((fresh, newcomer));
        }
        write(registry, path, good).await;
    }
    eventually("the error is cleared", || zms.status().troubles.is_empty()).await;
    sandbox.switch_topic("orders", "b").await.unwrap();
    sent_to(&zms, "b").await;
    eventually("the group switches too", || subscription.inspect().cluster.as_str() == "b").await;
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_in_the_migration_record_stops_nothing() {
    let (sandbox, _session, zms, _subscription) = start_service().await;
    sent(&zms).await;
    for bad in garbage() {
        // Garbage is ignored, but a record with an unknown schema or phase would hold sends.
        if bad.windows(4).any(|text| text == b"warp" || text == b"\":99") {
            continue;
        }
        write(sandbox.registry(), "/zms/migration/orders", bad).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert_eq!(sent(&zms).await, "a");
    }
    write(sandbox.registry(), "/zms/migration/orders", r#"{"schema":1,"phase":"idle"}"#).await;
    sandbox.switch_topic("orders", "b").await.unwrap();
    sent_to(&zms, "b").await;
    zms.close(TIMEOUT).await.unwrap();
}

fn record(phase: &str) -> String {
    format!(
        r#"{{"schema":1,"id":"m1","phase":"{phase}","mode":"ordered","round":1,"from":"a","to":"b","tail":"a"}}"#
    )
}

/// In each phase, sends either go to the expected cluster or are held until the next phase that allows them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producer_follows_a_migration_phase_by_phase() {
    let (sandbox, _session, zms, _subscription) = start_service().await;
    sent(&zms).await;
    let mut held = Vec::new();
    for (phase, target) in [
        ("init", Some("a")),
        ("prepare", Some("a")),
        ("fence", None),
        ("cut", None),
        ("settle", Some("b")),
        ("drain", Some("b")),
        ("closing", Some("b")),
        ("warp", None),
        ("idle", Some("a")),
        ("fence", None),
        ("idle", Some("a")),
    ] {
        write(sandbox.registry(), "/zms/migration/orders", record(phase)).await;
        until_applied(sandbox.registry(), &zms).await;
        let Some(cluster) = target else {
            held.push(sending(&zms));
            eventually(phase, || {
                zms.status().sends.held == held.len() || held.iter().any(JoinHandle::is_finished)
            })
            .await;
            assert!(!held.iter().any(JoinHandle::is_finished), "{phase} does not hold");
            continue;
        };
        assert_eq!(sent(&zms).await, cluster, "{phase}");
        for sending in held.drain(..) {
            assert_eq!(receipt(sending).await.cluster.as_str(), cluster, "held until {phase}");
        }
    }
    assert_eq!(zms.status().sends.held, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_send_held_by_a_fence_is_released_by_the_next_phase() {
    let (sandbox, _s, _zms, _sub) = start_service().await;
    write(sandbox.registry(), "/zms/migration/orders", record("fence")).await;
    let zms = sandbox.connect().await.unwrap();
    let sending = sending(&zms);
    eventually("held", || zms.status().sends.held == 1 || sending.is_finished()).await;
    assert!(!sending.is_finished());
    write(sandbox.registry(), "/zms/migration/orders", record("settle")).await;
    assert_eq!(receipt(sending).await.cluster.as_str(), "b");
}

async fn registrations(sandbox: &Sandbox) -> (usize, usize) {
    let count = |children: Option<Vec<String>>| children.map_or(0, |c| c.len());
    let registry = sandbox.registry();
    (
        count(registry.children("/zms/topic/orders").await.unwrap()),
        count(registry.children("/zms/consumergroup/billing").await.unwrap()),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exactly_one_registration_survives_session_faults() {
    let (sandbox, session, zms, _subscription) = start_service().await;
    let mut at = ["b", "a"].into_iter().cycle();
    sent(&zms).await;
    for round in 0..12 {
        let to = at.next().unwrap();
        match round % 6 {
            0 => session.expire_session(),
            1 => {
                session.disconnect();
                session.expire_session();
            }
            2 => {
                session.fail_next(Fault::AnswerLost);
                session.fail_next(Fault::RequestLost);
                session.expire_session();
            }
            3 => session.disconnect(),
            4 => {
                for _ in 0..4 {
                    session.fail_next(Fault::AnswerLost);
                }
            }
            _ => {}
        }
        let moving = sandbox.switch_topic("orders", to);
        if round % 2 == 0 {
            session.expire_session();
        }
        moving.await.unwrap();
        if matches!(round % 6, 1 | 3) {
            tokio::time::sleep(Duration::from_millis(100)).await;
            session.reconnect();
        }
        sent_to(&zms, to).await;
        let what = format!("round {round}: one producer and one member are registered");
        eventually_async(&what, async || registrations(&sandbox).await == (1, 1)).await;
    }
    zms.close(TIMEOUT).await.unwrap();
    assert_eq!(registrations(&sandbox).await, (0, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sends_continue_through_an_outage_and_the_change_is_applied_afterwards() {
    let (sandbox, session, zms, _subscription) = start_service().await;
    sent(&zms).await;
    session.disconnect();
    sandbox.switch_topic("orders", "b").await.unwrap();
    for _ in 0..100 {
        assert_eq!(sent(&zms).await, "a");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let unknown = zms.send("elsewhere", Message::new("x")).await;
    assert!(matches!(unknown, Err(SendError::Unresolved { .. })), "{unknown:?}");
    session.reconnect();
    sent_to(&zms, "b").await;
    session.disconnect();
    let started = Instant::now();
    let _ = zms.close(Duration::from_secs(4)).await;
    assert!(started.elapsed() < TIMEOUT, "{:?}", started.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_a_new_address_is_followed() {
    let (sandbox, _session, zms, _subscription) = start_service().await;
    sent(&zms).await;
    let a = ClusterName::new("a").unwrap();
    let address = sandbox.cluster("b").unwrap().bootstrap().to_owned();
    let old = sandbox.cluster("a").unwrap().bootstrap().to_owned();
    for (round, to) in [address, old].iter().cycle().take(4).enumerate() {
        sandbox.admin().set_cluster(&a, |meta| meta.bootstrap = to.clone()).await.unwrap();
        let payload = format!("round {round}");
        eventually_async("a send reaches the new address", async || {
            zms.send("orders", Message::new(payload.clone())).await.unwrap();
            let to = to.clone();
            let log = tokio::task::spawn_blocking(move || read_log(&to, "orders")).await.unwrap();
            log.unwrap().iter().any(|record| record.payload == payload)
        })
        .await;
    }
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn health_reports_an_invalid_entry_until_it_is_fixed() {
    let (_sandbox, registry, zms, subscription) = start_service().await;
    sent_to(&zms, "a").await;
    let is_stale = || {
        let Health::Degraded { causes } = subscription.health() else { return false };
        causes
            .iter()
            .any(|cause| matches!(cause, Cause::StaleRoute { reason } if reason.contains("cannot be read")))
    };
    for (path, expected) in [
        ("/zms/consumergroup/billing", (true, 0)),
        ("/zms/cluster/a", (true, 1)),
        ("/zms/topic/orders", (false, 1)),
    ] {
        let valid = registry.read(path).await.unwrap().unwrap().data;
        write(&registry, path, "{").await;
        eventually(path, || (is_stale(), zms.health().stale.len()) == expected).await;
        assert!(zms.health().is_ready());
        write(&registry, path, valid).await;
        eventually("healthy", || subscription.health() == Health::Healthy && zms.health().stale.is_empty())
            .await;
    }
}
