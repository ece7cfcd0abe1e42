//! Migrations run by the sandbox's coordinator, as in a service's own tests.

use zms_integration_tests::{
    recorder::Recorder,
    sandbox::orders_and_billing,
    wait::{TIMEOUT, eventually, eventually_async},
};
use zms_sdk::{
    ClusterName, Delivery, GroupName, Message, TopicName, Zms,
    admin::{GroupMeta, Safety},
    consumer::ConsumeFrom,
    migration::{MigrationOptions, MigrationOutcome, Mode},
    testing::Sandbox,
};

/// Returns the cluster and payload of each handled message, once there are at least `count`.
async fn arrivals(handled: &Recorder, count: usize) -> Vec<(String, String)> {
    let text = |it: &Delivery| String::from_utf8_lossy(it.payload().unwrap_or_default()).into_owned();
    handled.at_least(count).await.iter().map(|it| (it.cluster().to_string(), text(it))).collect()
}

async fn send(zms: &Zms, payload: &str) -> String {
    let message = Message::new(payload.to_owned()).key("one and the same");
    zms.send("orders", message).await.unwrap().cluster.to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_mode_delivers_each_message_once_and_in_order() {
    let sandbox = orders_and_billing(2).await;
    let zms = sandbox.connect().await.unwrap();
    let handled = Recorder::new();
    let _subscription = handled.join(zms.subscribe("billing")).await;
    let mut sent = Vec::new();
    for (mode, to) in [(Mode::Ordered, "b"), (Mode::Strict, "a"), (Mode::Fast, "b"), (Mode::Ordered, "a")] {
        for _ in 0..5 {
            let payload = sent.len().to_string();
            sent.push((send(&zms, &payload).await, payload));
        }
        let options = MigrationOptions::to(ClusterName::new(to).unwrap()).mode(mode);
        let run = sandbox.migrator().start(&TopicName::new("orders").unwrap(), options);
        let report = tokio::time::timeout(TIMEOUT, run.end()).await.expect("it ends").unwrap();
        assert_eq!(report.ending, MigrationOutcome::Moved(ClusterName::new(to).unwrap()));
        let payload = sent.len().to_string();
        let cluster = send(&zms, &payload).await;
        assert_eq!(cluster, to);
        sent.push((cluster, payload));
    }
    assert_eq!(arrivals(&handled, sent.len()).await, sent);
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_group_migrates_and_resumes_at_its_offsets() {
    let sandbox = orders_and_billing(2).await;
    let service = sandbox.connect().await.unwrap();
    let handled = Recorder::new();
    let subscription = handled.join(service.subscribe("billing")).await;
    send(&service, "before").await;
    handled.at_least(1).await;
    subscription.shutdown(TIMEOUT).await.unwrap();
    service.close(TIMEOUT).await.unwrap();

    let moved = tokio::time::timeout(TIMEOUT, sandbox.migrate("orders", "b")).await;
    moved.expect("it ends").unwrap();
    let service = sandbox.connect().await.unwrap();
    send(&service, "meanwhile").await;
    let _subscription = handled.join(service.subscribe("billing")).await;
    assert_eq!(arrivals(&handled, 2).await[1], ("b".to_owned(), "meanwhile".to_owned()));
    service.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn group_that_first_starts_during_the_drain_skips_the_source() {
    let sandbox = orders_and_billing(1).await;
    sandbox.group("audit", "orders").await.unwrap();
    let audit = GroupName::new("audit").unwrap();
    let set = |meta: &mut GroupMeta| meta.consume_from = ConsumeFrom::Latest;
    sandbox.admin().set_group(&audit, Safety::Checked, set).await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    send(&zms, "old").await;

    // The stopped group `billing` keeps the migration in `drain`.
    let options = MigrationOptions::to(ClusterName::new("b").unwrap());
    let run = sandbox.migrator().start(&TopicName::new("orders").unwrap(), options);
    let has_switched = async || sandbox.admin().group(&audit).await.unwrap().cluster.as_str() == "b";
    eventually_async("the new group has switched", has_switched).await;
    assert_eq!(send(&zms, "new").await, "b");
    let handled = Recorder::new();
    let _audit = handled.join(zms.subscribe("audit")).await;
    let _billing = Recorder::new().join(zms.subscribe("billing")).await;
    tokio::time::timeout(TIMEOUT, run.end()).await.expect("it ends").unwrap();

    send(&zms, "last").await;
    let expected = ["new", "last"].map(|payload| ("b".to_owned(), payload.to_owned()));
    assert_eq!(arrivals(&handled, 2).await, expected);
    zms.close(TIMEOUT).await.unwrap();
}

async fn migrate(sandbox: &Sandbox, to: &str) {
    tokio::time::timeout(TIMEOUT, sandbox.migrate("orders", to)).await.expect("it ends").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn group_that_is_broadcast_only_in_code_migrates() {
    let sandbox = orders_and_billing(2).await;
    let services = [sandbox.connect().await.unwrap(), sandbox.connect().await.unwrap()];
    let handled = [Recorder::new(), Recorder::new()];
    let subscriber = |zms: &Zms| zms.subscribe("billing").broadcast();
    let _one = handled[0].join(subscriber(&services[0])).await;
    let _two = handled[1].join(subscriber(&services[1]).instance_id("two")).await;
    let mut sent = Vec::new();
    for to in ["b", "a", "b"] {
        let payload = sent.len().to_string();
        sent.push((send(&services[0], &payload).await, payload));
        migrate(&sandbox, to).await;
    }
    for handled in handled {
        assert_eq!(arrivals(&handled, sent.len()).await, sent);
    }
    for zms in services {
        zms.close(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn group_migrates_after_changing_to_broadcast_and_back() {
    let sandbox = orders_and_billing(2).await;
    let zms = sandbox.connect().await.unwrap();
    let handled = Recorder::new();
    let subscription = handled.join(zms.subscribe("billing")).await;
    send(&zms, "as a member").await;
    handled.at_least(1).await;
    let group = GroupName::new("billing").unwrap();
    for (number, broadcast, to) in [(1, true, "b"), (2, false, "a")] {
        let set = |meta: &mut GroupMeta| meta.broadcast = broadcast;
        sandbox.admin().set_group(&group, Safety::Checked, set).await.unwrap();
        eventually("the client is rebuilt", || subscription.inspect().counts.rebuilds >= number).await;
        migrate(&sandbox, to).await;
    }
    send(&zms, "at the end").await;
    let is_last = |it: &Delivery| it.cluster().as_str() == "a" && it.payload() == Some(b"at the end");
    eventually("it is handled", || handled.deliveries().last().is_some_and(is_last)).await;
    zms.close(TIMEOUT).await.unwrap();
}
