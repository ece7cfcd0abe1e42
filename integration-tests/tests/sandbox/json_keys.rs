//! JSON keys and enum values of health, status, inspection and migration progress.

use std::time::SystemTime;

use serde_json::{Value, json};
use zms_integration_tests::{
    json_keys::missing_keys,
    sandbox::sandbox,
    wait::{TIMEOUT, eventually, eventually_within},
};
use zms_sdk::{
    ClusterName, Message, Outcome, RetryPolicy,
    consumer::Ordering,
    migration::{DrainProgress, MigrationOptions, MigrationOutcome, TopicDrain, TopicState},
    status::{Cause, Health, MigrationWait, PauseReason, PersistentFailureKind, State},
};
use zms_sdk_client::registry::port::{Registry, SessionState};
use zms_sdk_operator::migration::{AckStatus, ClientRole, FailoverState, ReopenOutcome};

/// Returns a sample of the previous release's JSON.
fn sample(name: &str) -> Value {
    std::fs::read_to_string(format!("tests/fixtures/json_keys/{name}.json")).unwrap().parse().unwrap()
}

/// Waits until `current` returns every key of the sample `name`.
async fn assert_keys(name: &str, current: impl Fn() -> Value) {
    let sample = sample(name);
    let mut reported = Vec::new();
    eventually_within(2 * TIMEOUT, &format!("{name} has the keys of the previous release"), || {
        let missing = missing_keys(&sample, &current());
        if missing != reported {
            println!("{name} lacks {missing:?}");
            reported = missing;
        }
        reported.is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn inspection_and_progress_keep_their_keys() {
    let sandbox = sandbox(1, &[("orders", "a")]).await;
    sandbox.group("billing", "orders").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    zms.send("orders", Message::new("paid").key("order-1")).await.unwrap();
    // A message that keeps failing holds the migration in its drain phase, where the optional fields are set.
    let billing = zms.subscribe("billing").ordering(Ordering::Key).retry(RetryPolicy::new().attempts(1));
    let billing = billing.handle_blocking(|_| Outcome::Retry).await.unwrap();
    billing.ready().await.unwrap();
    let topic = "orders".parse().unwrap();
    let _migration = sandbox.migrator().start(&topic, MigrationOptions::to("b".parse().unwrap()));
    eventually("the group drains", || billing.inspect().moving.is_some_and(|view| view.phase == "drain"))
        .await;
    assert_keys("inspection", || json!(billing.inspect())).await;

    let progress = sandbox.migrator().status(&topic).await.unwrap().unwrap();
    let states = [TopicState::Waiting, TopicState::Moving(Box::new(progress))];
    let drain =
        DrainProgress { topics: states.map(|state| TopicDrain { topic: topic.clone(), state }).into() };
    assert_keys("drain-progress", || json!(drain)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_keeps_its_keys() {
    let sandbox = sandbox(1, &[("orders", "a"), ("held", "a")]).await;
    let unknown_phase = r#"{"schema":1,"phase":"unknown"}"#;
    sandbox.registry().create("/zms/migration/held", unknown_phase.into()).await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    zms.send("orders", Message::new("paid")).await.unwrap();
    tokio::select! {
        result = zms.send("held", Message::new("paid")) => panic!("the send ended: {result:?}: {:#}", json!(zms.status())),
        () = assert_keys("status", || json!(zms.status())) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn health_keeps_its_keys() {
    let sandbox = sandbox(1, &[("orders", "a")]).await;
    sandbox.group("billing", "orders").await.unwrap();
    // No client can be opened for this cluster, so that the topic is unusable and the subscription fails.
    let node = sandbox.registry().read("/zms/cluster/a").await.unwrap().unwrap();
    let mut cluster: Value = serde_json::from_slice(&node.data).unwrap();
    cluster["properties"] = json!({ "sasl.password": "${env:ZMS_NO_SUCH_PASSWORD}" });
    sandbox.registry().set("/zms/cluster/a", cluster.to_string().into(), node.version).await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    let _billing = zms.subscribe("billing").handle_blocking(|_| ()).await.unwrap();
    zms.send("orders", Message::new("paid")).await.unwrap_err();
    sandbox.registry_down();
    assert_keys("health", || json!(zms.health())).await;
    sandbox.registry_up();
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_with_several_topics_keeps_its_keys() {
    let sandbox = sandbox(1, &[("orders", "a"), ("payments", "a")]).await;
    sandbox.group("ledger", "orders,payments").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    let ledger = zms.subscribe("ledger").handle_blocking(|_| ()).await.unwrap();
    ledger.ready().await.unwrap();
    assert_keys("inspection-of-topics", || json!(ledger.inspect())).await;
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stale_routes_of_health_keep_their_keys() {
    let sandbox = sandbox(1, &[("orders", "a")]).await;
    sandbox.group("billing", "orders").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    zms.send("orders", Message::new("paid")).await.unwrap();
    zms.subscribe("billing").handle_blocking(|_| ()).await.unwrap();
    let node = sandbox.registry().read("/zms/topic/orders").await.unwrap().unwrap();
    sandbox.registry().set("/zms/topic/orders", "{".into(), node.version).await.unwrap();
    eventually("the route is stale", || !zms.health().stale.is_empty()).await;
    let missing = missing_keys(&sample("health-lists")["stale"], &json!(zms.health())["stale"]);
    assert_eq!(missing, Vec::<String>::new());
}

#[tokio::test]
async fn variants_with_fields_keep_their_keys() {
    let (since, cluster) = (SystemTime::UNIX_EPOCH, ClusterName::new("a").unwrap());
    let variants = json!({
        "Health::Starting": Health::Starting { causes: Vec::new() },
        "Health::Healthy": Health::Healthy,
        "Health::Degraded": Health::Degraded { causes: Vec::new() },
        "Health::Stopped": Health::Stopped { fault: None },
        "Cause::Broker": Cause::Broker { reason: String::new(), since },
        "Cause::Blocked": Cause::Blocked { partitions: vec![0] },
        "Cause::Move": Cause::Move { cluster: cluster.clone(), reason: String::new() },
        "Cause::Joining": Cause::Joining { since },
        "Cause::RegistryAway": Cause::RegistryAway { since },
        "Cause::Stalled": Cause::Stalled { since },
        "Cause::DeadLetterTopic": Cause::DeadLetterTopic { reason: String::new() },
        "Cause::StuckHandler": Cause::StuckHandler { partitions: vec![0], since },
        "Cause::Settings": Cause::Settings { reason: String::new() },
        "Cause::StaleRoute": Cause::StaleRoute { reason: String::new() },
        "Cause::AssignmentCallback": Cause::AssignmentCallback { partitions: vec![0], reason: String::new() },
        "MoveWait": [MigrationWait::Nothing, MigrationWait::Target],
        "Ending": [MigrationOutcome::Moved(cluster), MigrationOutcome::Aborted(Some(String::new()))],
    });
    assert_keys("variants", || variants.clone()).await;
}

#[test]
fn unit_variants_keep_their_names() {
    use {PauseReason as Pause, PersistentFailureKind as Kind};

    assert_eq!(
        json!([
            State::Opening,
            State::Joining,
            State::Running,
            State::Switching,
            State::Stopping,
            State::Closed
        ]),
        json!(["opening", "joining", "running", "switching", "stopping", "closed"])
    );
    assert_eq!(
        json!([Kind::Refused, Kind::Denied, Kind::Unsuited, Kind::UnknownTopic, Kind::Fatal, Kind::Ended]),
        json!(["refused", "denied", "unsuited", "unknownTopic", "fatal", "ended"])
    );
    assert_eq!(
        json!([Pause::Starting, Pause::Leaving, Pause::Ahead, Pause::Suspended, Pause::Requested]),
        json!(["starting", "leaving", "ahead", "suspended", "requested"])
    );
    assert_eq!(
        json!([Pause::BufferFull, Pause::ShareFull, Pause::FarAhead]),
        json!(["bufferFull", "shareFull", "farAhead"])
    );
    assert_eq!(
        json!([SessionState::Disconnected, SessionState::Connected, SessionState::Closed]),
        json!(["disconnected", "connected", "closed"])
    );
    assert_eq!(
        json!([AckStatus::Given, AckStatus::Awaited, AckStatus::NotNeeded, AckStatus::Impossible]),
        json!(["given", "awaited", "notNeeded", "impossible"])
    );
    assert_eq!(json!([Kind::Undecodable, Pause::Barrier]), json!(["undecodable", "barrier"]));
    assert_eq!(
        json!([ClientRole::Producer, MigrationOutcome::NothingToDo]),
        json!(["producer", "nothingToDo"])
    );
}

#[test]
fn the_states_of_failover_and_reopening_keep_their_names() {
    use FailoverState::{Draining, FailingBack, FailingOver, Protected, Unprotected, Waiting};

    assert_eq!(
        json!([Protected, Unprotected, Waiting, FailingOver, Draining, FailingBack]),
        json!(["protected", "unprotected", "waiting", "failingOver", "draining", "failingBack"])
    );
    assert_eq!(
        json!([ReopenOutcome::Reopened, ReopenOutcome::AlreadyOpen, ReopenOutcome::TopicMissing]),
        json!(["reopened", "alreadyOpen", "topicMissing"])
    );
}

#[test]
fn the_variants_of_retries_keep_their_names() {
    assert_eq!(json!(PauseReason::NotDue), "notDue");
    assert_eq!(json!(PauseReason::FormerCopy), "formerCopy");
    let cause = json!(Cause::RetryTopic { reason: "unreadable".to_owned() });
    assert_eq!(cause["cause"], "retryTopic");
    assert_eq!(cause["reason"], "unreadable");
}
