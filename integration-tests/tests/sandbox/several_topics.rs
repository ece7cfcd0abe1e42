//! One subscription to a group that has several topics.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use futures_util::StreamExt;
use tokio::sync::Semaphore;
use zms_integration_tests::{
    recorder::Recorder,
    sandbox::sandbox,
    wait::{TIMEOUT, eventually, within},
};
use zms_sdk::{
    Delivery, GroupName, Message, Subscription, TopicName, Zms,
    admin::{AdminError, Format, GroupMeta, Safety},
    consumer::{AssignmentChange, AssignmentKind, AssignmentStrategy, SeekError, SeekTo},
    status::{Cause, Health},
    testing::Sandbox,
};

const TOPICS: [&str; 2] = ["orders", "payments"];

/// Starts a sandbox in which the group `ledger` has `topics`.
async fn ledger(partitions: i32, topics: &str) -> (Sandbox, Zms) {
    let all = [("orders", "a"), ("payments", "a"), ("refunds", "a")];
    let sandbox = sandbox(partitions, &all).await;
    sandbox.group("ledger", topics).await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    (sandbox, zms)
}

async fn send(zms: &Zms, topic: &str, partition: i32, count: usize) {
    let messages = (0..count).map(|number| Message::new(number.to_string()).partition(partition));
    assert!(zms.send_batch(topic, messages.collect()).await.iter().all(Result::is_ok));
}

async fn set_topics(sandbox: &Sandbox, topics: &[&str], safety: Safety) -> Result<GroupMeta, AdminError> {
    let topics: Vec<_> = topics.iter().map(|topic| TopicName::new(topic).unwrap()).collect();
    sandbox
        .admin()
        .set_group(&GroupName::new("ledger").unwrap(), safety, |group| group.set_topics(&topics))
        .await
}

/// Returns the number of handled messages of a topic on a cluster.
fn count(handled: &Recorder, topic: &str, cluster: &str) -> usize {
    handled.count_where(|it| it.topic().as_str() == topic && it.cluster().as_str() == cluster)
}

fn stale_reason(subscription: &Subscription) -> String {
    let Health::Degraded { causes } = subscription.health() else { return String::new() };
    let reasons = causes.into_iter().filter_map(|cause| match cause {
        Cause::StaleRoute { reason } => Some(reason),
        _ => None,
    });
    reasons.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn inspection_pause_seek_and_shutdown_cover_every_topic() {
    let (_sandbox, zms) = ledger(1, "orders,payments").await;
    let handled = Recorder::new();
    let subscription = handled.join(zms.subscribe("ledger")).await;
    send(&zms, "orders", 0, 3).await;
    send(&zms, "payments", 0, 5).await;
    eventually("all are handled", || subscription.inspect().counts.handled == 8).await;
    eventually("it is healthy", || subscription.health() == Health::Healthy).await;
    let inspection = subscription.inspect();
    let topics: Vec<_> = inspection.topics.iter().map(|it| (it.topic.as_str(), it.counts.handled)).collect();
    assert_eq!(topics, [("orders", 3), ("payments", 5)]);
    assert_eq!(inspection.partitions.iter().map(|it| it.topic.as_str()).collect::<Vec<_>>(), TOPICS);
    assert_eq!(zms.health().subscriptions.len(), 1);

    let paused = || subscription.inspect().partitions.iter().filter(|it| it.paused.is_some()).count();
    subscription.pause();
    eventually("both topics are paused", || paused() == 2).await;
    subscription.resume();
    eventually("both topics are resumed", || paused() == 0).await;

    assert!(matches!(subscription.seek(0, SeekTo::Earliest).await, Err(SeekError::SeveralTopics { .. })));
    let unknown = subscription.seek_topic("refunds", 0, SeekTo::Earliest).await;
    assert!(matches!(unknown, Err(SeekError::UnknownTopic { .. })));
    assert_eq!(subscription.seek_topic("payments", 0, SeekTo::Offset(3)).await, Ok(3));
    eventually("two payments are repeated", || count(&handled, "payments", "a") == 7).await;
    assert_eq!(count(&handled, "orders", "a"), 3);

    let mut failures = subscription.failures();
    subscription.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(within("the end of the failures", failures.next()).await, None);
    assert_eq!(zms.status().groups, 0);
    let ambiguous = zms.subscribe("ledger").standalone().partitions([0]).handle_blocking(|_| ()).await;
    assert!(ambiguous.unwrap_err().to_string().contains("the group has several"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_yields_every_topic() {
    let (_sandbox, zms) = ledger(1, "orders,payments").await;
    let (subscription, mut stream) = zms.subscribe("ledger").stream().await.unwrap();
    within("the first assignments", subscription.ready()).await.unwrap();
    for topic in TOPICS {
        send(&zms, topic, 0, 1).await;
        let delivery = within("a delivery", stream.next()).await.unwrap();
        assert_eq!(delivery.topic().as_str(), topic);
        delivery.ack();
    }
    drop(stream);
    within("the end of both topics", subscription.ended()).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_assignment_callbacks_of_different_topics_do_not_wait_for_each_other() {
    let (_sandbox, zms) = ledger(1, "orders,payments").await;
    let calls = Arc::<Mutex<Vec<AssignmentChange>>>::default();
    let callback = move |change: AssignmentChange| {
        let calls = Arc::clone(&calls);
        async move {
            calls.lock().unwrap().push(change.clone());
            let is_peer = |it: &AssignmentChange| it.kind == change.kind && it.topic != change.topic;
            eventually("the other topic is called", || {
                change.kind == AssignmentKind::Lost || calls.lock().unwrap().iter().any(is_peer)
            })
            .await;
        }
    };
    let subscription = Recorder::new().join(zms.subscribe("ledger").on_assignment(callback)).await;
    tokio::join!(send(&zms, "orders", 0, 1), send(&zms, "payments", 0, 1));
    eventually("both are handled", || subscription.inspect().counts.handled >= 2).await;
    subscription.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(subscription.inspect().counts.callback_failures, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_topic_stays_in_the_group_until_the_others_have_drained() {
    let (_sandbox, zms) = ledger(1, "orders,payments").await;
    let subscriber = zms.subscribe("ledger").assignment(AssignmentStrategy::Range);
    let (subscription, mut stream) =
        subscriber.drain_limit(Duration::from_millis(50)).stream().await.unwrap();
    within("the first assignments", subscription.ready()).await.unwrap();
    send(&zms, "payments", 0, 1).await;
    let payment = within("a delivery", stream.next()).await.unwrap();
    let slow = async {
        assert!(stream.next().await.is_none());
        // Many heartbeats, any of which would report a rebalance.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        payment.ack();
    };
    tokio::join!(subscription.shutdown(TIMEOUT), slow).0.unwrap();
    let counts = subscription.inspect().counts;
    assert_eq!((counts.handled, counts.drain_timeouts), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topics_share_the_workers() {
    let (_sandbox, zms) = ledger(2, "orders,payments").await;
    let (gate, running, most) =
        (Arc::new(Semaphore::new(0)), Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let shared = (Arc::clone(&gate), Arc::clone(&running), Arc::clone(&most));
    let handler = move |_| {
        let (gate, running, most) = shared.clone();
        async move {
            most.fetch_max(running.fetch_add(1, SeqCst) + 1, SeqCst);
            gate.acquire().await.unwrap().forget();
            running.fetch_sub(1, SeqCst);
        }
    };
    let subscription = zms.subscribe("ledger").workers(2).handle(handler).await.unwrap();
    within("the first assignments", subscription.ready()).await.unwrap();
    for (topic, partition) in [("orders", 0), ("orders", 1), ("payments", 0), ("payments", 1)] {
        send(&zms, topic, partition, 1).await;
    }
    eventually("all are fetched", || {
        subscription.inspect().buffered_messages == 4 && running.load(SeqCst) >= 2
    })
    .await;
    assert_eq!(most.load(SeqCst), 2);
    subscription.resize(3).unwrap();
    eventually("a third call runs", || running.load(SeqCst) >= 3).await;
    gate.add_permits(4);
    eventually("all are handled", || subscription.inspect().counts.handled == 4).await;
    assert_eq!(most.load(SeqCst), 3);
    subscription.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topics_share_the_rate_limit() {
    let (_sandbox, zms) = ledger(1, "orders,payments").await;
    let subscription = Recorder::new().join(zms.subscribe("ledger").workers(1).rate_limit(20, 1)).await;
    let started = Instant::now();
    tokio::join!(send(&zms, "orders", 0, 11), send(&zms, "payments", 0, 11));
    eventually("all are handled", || subscription.inspect().counts.handled == 22).await;
    // A lower bound, which a loaded machine cannot violate.
    assert!(started.elapsed() >= Duration::from_secs(1));
    subscription.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_topic_fills_only_its_part_of_the_buffer() {
    let (_sandbox, zms) = ledger(1, "orders,payments").await;
    let handler =
        |delivery: Delivery| if delivery.topic().as_str() == "orders" { Err("not now") } else { Ok(()) };
    let subscriber = zms.subscribe("ledger").workers(1).max_buffered_messages(200);
    let subscription = subscriber.handle_blocking(handler).await.unwrap();
    within("the first assignments", subscription.ready()).await.unwrap();
    send(&zms, "orders", 0, 1000).await;
    eventually("orders is paused", || {
        let orders = subscription.inspect().topics.remove(0);
        orders.buffered_messages > 0 && orders.partitions.iter().any(|it| it.paused.is_some())
    })
    .await;
    send(&zms, "payments", 0, 1000).await;
    eventually("the payments are handled", || subscription.inspect().counts.handled >= 1000).await;
    let buffered = subscription.inspect().topics[0].buffered_messages;
    assert!(buffered <= 100, "{buffered}");
    subscription.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_list_is_reported_until_the_service_subscribes_again() {
    let (sandbox, zms) = ledger(1, "payments").await;
    let handled = Recorder::new();
    let subscription = handled.join(zms.subscribe("ledger")).await;
    assert!(matches!(
        set_topics(&sandbox, &["orders"], Safety::Checked).await,
        Err(AdminError::InUse { .. })
    ));
    set_topics(&sandbox, &TOPICS, Safety::Checked).await.unwrap();
    eventually("it reports the list", || stale_reason(&subscription).contains("orders, payments; restart"))
        .await;
    assert_eq!(subscription.inspect().topic.as_str(), "payments");
    subscription.shutdown(TIMEOUT).await.unwrap();

    let subscription = handled.join(zms.subscribe("ledger")).await;
    send(&zms, "orders", 0, 1).await;
    eventually("the new topic is handled", || count(&handled, "orders", "a") >= 1).await;
    for topics in [&["orders", "payments", "refunds"][..], &["orders"]] {
        set_topics(&sandbox, topics, Safety::Forced).await.unwrap();
        let expected = format!("changed to {};", topics.join(", "));
        eventually("it reports the list", || stale_reason(&subscription).contains(&expected)).await;
    }
    set_topics(&sandbox, &["payments", "orders"], Safety::Forced).await.unwrap();
    eventually("it is healthy", || subscription.health() == Health::Healthy).await;
    subscription.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_gains_and_loses_a_topic_while_a_version_without_it_runs() {
    let (sandbox, zms) = ledger(1, "payments").await;
    let handled = Recorder::new();
    let deploy = async |topics: &[&str]| {
        handled.join(sandbox.connect().await.unwrap().subscribe("ledger").topics(topics.to_vec())).await
    };
    let refused = zms.subscribe("ledger").topics(["orders"]).handle_blocking(drop).await.unwrap_err();
    assert!(refused.to_string().contains("group set ledger --topic orders,payments"), "{refused}");

    let old = deploy(&["payments"]).await;
    set_topics(&sandbox, &TOPICS, Safety::Checked).await.unwrap();
    send(&zms, "orders", 0, 2).await;
    let new = deploy(&TOPICS).await;
    old.shutdown(TIMEOUT).await.unwrap();
    eventually("the new topic is handled", || count(&handled, "orders", "a") >= 2).await;

    let rolled_back = deploy(&["payments"]).await;
    assert!(matches!(
        set_topics(&sandbox, &["payments"], Safety::Checked).await,
        Err(AdminError::InUse { .. })
    ));
    new.shutdown(TIMEOUT).await.unwrap();
    send(&zms, "payments", 0, 3).await;
    eventually("the old version goes on", || count(&handled, "payments", "a") >= 3).await;
    eventually("it is healthy", || rolled_back.health() == Health::Healthy).await;
    set_topics(&sandbox, &["payments"], Safety::Checked).await.unwrap();
    rolled_back.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sandbox_migrates_linked_topics_only_together() {
    let (sandbox, zms) = ledger(1, "orders,payments").await;
    let handled = Recorder::new();
    let subscription = handled.attach_blocking(zms.subscribe("ledger")).await;
    within("the first assignment", subscription.ready()).await.unwrap();
    send(&zms, "orders", 0, 1).await;
    let refused = sandbox.migrate("orders", "b").await.unwrap_err().to_string();
    assert!(refused.contains("together with payments"), "{refused}");
    assert_eq!(within("the migrations", sandbox.migrate_together(&TOPICS, "b")).await.unwrap().len(), 2);
    for topic in TOPICS {
        send(&zms, topic, 0, 2).await;
        eventually("the target is consumed", || count(&handled, topic, "b") >= 2).await;
    }
    assert_eq!(count(&handled, "orders", "a"), 1);
    subscription.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn edits_check_every_topic() {
    let (sandbox, _zms) = ledger(1, "orders,payments").await;
    let (admin, ledger) = (sandbox.admin(), GroupName::new("ledger").unwrap());
    let [orders, payments] = TOPICS.map(|topic| TopicName::new(topic).unwrap());
    assert!(matches!(admin.remove_topic(&payments, Safety::Checked).await, Err(AdminError::InUse { .. })));

    sandbox.topic("audits", 1, "b").await.unwrap();
    let elsewhere = set_topics(&sandbox, &["orders", "audits"], Safety::Checked).await;
    assert!(matches!(elsewhere, Err(AdminError::Misplaced { .. })));
    let both = |group: &mut GroupMeta| group.set_topics(&[orders.clone(), payments.clone()]);
    let for_java = admin.add_group(&GroupName::new("java").unwrap(), Format::Properties, &orders, both).await;
    assert!(for_java.unwrap_err().to_string().contains("holds one topic"));

    sandbox.switch_topic("payments", "b").await.unwrap();
    let entry = admin.group(&ledger).await.unwrap();
    assert_eq!(entry.topic_clusters().iter().map(|it| it.as_str()).collect::<Vec<_>>(), ["a", "b"]);
}
