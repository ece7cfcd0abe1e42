//! Migrations run by the sandbox's coordinator, as in a service's own tests.

use std::sync::{Arc, Mutex};

use zms_sdk::{
    ClusterName, Delivery, GroupName, Message, Subscriber, Subscription, TopicName, Zms,
    admin::{GroupMeta, Safety},
    migration::{MigrationOptions, MigrationOutcome, Mode},
    testing::Sandbox,
};

use crate::support::{TIMEOUT, orders_and_billing, until};

/// The cluster and payload of each handled message, in order.
type Handled = Arc<Mutex<Vec<(String, String)>>>;

async fn subscribe(zms: &Zms, handled: &Handled) -> Subscription {
    handle(zms.subscribe("billing"), handled).await
}

async fn handle(subscriber: Subscriber, handled: &Handled) -> Subscription {
    let handled = Arc::clone(handled);
    let handle = move |delivery: Delivery| {
        let payload = String::from_utf8_lossy(delivery.payload().unwrap_or_default()).into_owned();
        handled.lock().unwrap().push((delivery.cluster().to_string(), payload));
        std::future::ready(())
    };
    let subscription = subscriber.handle(handle).await.unwrap();
    subscription.ready().await.unwrap();
    subscription
}

async fn send(zms: &Zms, payload: &str) -> String {
    let message = Message::new(payload.to_owned()).key("one and the same");
    zms.send("orders", message).await.unwrap().cluster.to_string()
}

async fn until_handled(handled: &Handled, count: usize) {
    until(&format!("{count} are handled"), || handled.lock().unwrap().len() >= count).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_mode_delivers_each_message_once_and_in_order() {
    let sandbox = orders_and_billing(2).await;
    let zms = sandbox.connect().await.unwrap();
    let handled = Handled::default();
    let _subscription = subscribe(&zms, &handled).await;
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
    until_handled(&handled, sent.len()).await;
    assert_eq!(*handled.lock().unwrap(), sent);
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_group_migrates_and_resumes_at_its_offsets() {
    let sandbox = orders_and_billing(2).await;
    let service = sandbox.connect().await.unwrap();
    let handled = Handled::default();
    let subscription = subscribe(&service, &handled).await;
    send(&service, "before").await;
    until_handled(&handled, 1).await;
    drop(subscription);
    service.close(TIMEOUT).await.unwrap();

    let moved = tokio::time::timeout(TIMEOUT, sandbox.migrate("orders", "b")).await;
    moved.expect("it ends").unwrap();
    let service = sandbox.connect().await.unwrap();
    send(&service, "meanwhile").await;
    let _subscription = subscribe(&service, &handled).await;
    until_handled(&handled, 2).await;
    assert_eq!(handled.lock().unwrap()[1], ("b".to_owned(), "meanwhile".to_owned()));
    service.close(TIMEOUT).await.unwrap();
}

async fn migrate(sandbox: &Sandbox, to: &str) {
    tokio::time::timeout(TIMEOUT, sandbox.migrate("orders", to)).await.expect("it ends").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn group_that_is_broadcast_only_in_code_migrates() {
    let sandbox = orders_and_billing(2).await;
    let services = [sandbox.connect().await.unwrap(), sandbox.connect().await.unwrap()];
    let handled = [Handled::default(), Handled::default()];
    let subscriber = |zms: &Zms| zms.subscribe("billing").broadcast();
    let _one = handle(subscriber(&services[0]), &handled[0]).await;
    let _two = handle(subscriber(&services[1]).instance_id("two"), &handled[1]).await;
    let mut sent = Vec::new();
    for to in ["b", "a", "b"] {
        let payload = sent.len().to_string();
        sent.push((send(&services[0], &payload).await, payload));
        migrate(&sandbox, to).await;
    }
    for handled in handled {
        until_handled(&handled, sent.len()).await;
        assert_eq!(*handled.lock().unwrap(), sent);
    }
    for zms in services {
        zms.close(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn group_migrates_after_changing_to_broadcast_and_back() {
    let sandbox = orders_and_billing(2).await;
    let zms = sandbox.connect().await.unwrap();
    let handled = Handled::default();
    let subscription = subscribe(&zms, &handled).await;
    send(&zms, "as a member").await;
    until_handled(&handled, 1).await;
    let group = GroupName::new("billing").unwrap();
    for (number, broadcast, to) in [(1, true, "b"), (2, false, "a")] {
        let set = |meta: &mut GroupMeta| meta.broadcast = broadcast;
        sandbox.admin().set_group(&group, Safety::Checked, set).await.unwrap();
        until("the client is rebuilt", || subscription.inspect().counts.rebuilds >= number).await;
        migrate(&sandbox, to).await;
    }
    send(&zms, "at the end").await;
    let last = || handled.lock().unwrap().last().cloned();
    until("it is handled", || last() == Some(("a".to_owned(), "at the end".to_owned()))).await;
    zms.close(TIMEOUT).await.unwrap();
}
