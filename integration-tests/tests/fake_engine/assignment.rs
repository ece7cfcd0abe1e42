//! The assignment callback.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, ShutdownError, Subscriber, Subscription,
    consumer::{
        AssignmentChange,
        AssignmentKind::{self, Assigned, Revoked},
        SeekTo,
    },
    producer::FailureKind,
    status::{Cause, Health},
};

use crate::{
    fake::{Event, FakeCluster, failure},
    fixture::{Fixture, counts, now},
    migration::cutover,
};

/// Records callbacks as they start and handler calls as they end, and makes callbacks wait or panic.
#[derive(Default)]
struct Journal {
    events: Mutex<Vec<String>>,
    handler: Recorder,
    held: Mutex<Option<AssignmentKind>>,
    panics: AtomicBool,
}

impl Journal {
    fn subscribe(self: &Arc<Self>, subscriber: Subscriber) -> Subscription {
        let (changes, messages) = (Arc::clone(self), Arc::clone(self));
        let subscriber = subscriber.on_assignment(move |change| Arc::clone(&changes).record_change(change));
        now(subscriber.handle(move |delivery| Arc::clone(&messages).record_message(delivery))).unwrap()
    }

    async fn record_change(self: Arc<Self>, change: AssignmentChange) {
        let AssignmentChange { kind, cluster, partitions, .. } = change;
        self.events.lock().unwrap().push(format!("{kind:?} {cluster} {partitions:?}"));
        assert!(!self.panics.load(SeqCst), "no database");
        eventually("the callback is released", || *self.held.lock().unwrap() != Some(kind)).await;
    }

    async fn record_message(self: Arc<Self>, delivery: Delivery) {
        self.handler.call(&delivery).await;
        let event = format!("{} {}@{}", delivery.cluster(), delivery.partition(), delivery.offset());
        self.events.lock().unwrap().push(event);
    }

    fn hold(&self, kind: Option<AssignmentKind>) {
        *self.held.lock().unwrap() = kind;
    }

    /// Waits for the next events, and checks that there are no others.
    async fn expect(&self, expected: &[&str]) {
        eventually(&format!("{expected:?}"), || self.events.lock().unwrap().len() >= expected.len()).await;
        assert_eq!(std::mem::take(&mut *self.events.lock().unwrap()), expected);
    }
}

/// Starts a subscription that makes no periodic commits, and assigns it `partitions`.
async fn assign(
    journal: &Arc<Journal>,
    subscriber: Subscriber,
    cluster: &FakeCluster,
    partitions: &[i32],
) -> Subscription {
    let sub = journal.subscribe(subscriber.commit_interval(Duration::from_secs(3600)));
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(partitions.to_vec()));
    sub
}

fn setup(partitions: i32) -> (Fixture, Arc<FakeCluster>, Arc<Journal>) {
    let (fixture, cluster) = Fixture::new(partitions);
    (fixture, cluster.manual_assignment(), Arc::default())
}

fn problem(sub: &Subscription) -> Option<String> {
    let Health::Degraded { causes } = sub.health() else { return None };
    causes.into_iter().find_map(|cause| match cause {
        Cause::AssignmentCallback { partitions, reason } => Some(format!("{partitions:?}: {reason}")),
        _ => None,
    })
}

#[tokio::test]
async fn a_slow_assigned_callback_delays_only_its_partitions() {
    let (fixture, cluster, journal) = setup(2);
    cluster.state().deliver_at_assignment = true;
    cluster.fill(1, 1);
    let sub =
        assign(&journal, fixture.subscriber().stuck_after(Duration::from_millis(50)), &cluster, &[0]).await;
    journal.expect(&["Assigned a [0]"]).await;
    cluster.fill(0, 1);
    journal.expect(&["a 0@0"]).await;

    journal.hold(Some(Assigned));
    cluster.push_event(0, Event::Assign(vec![1]));
    eventually("it is reported", || {
        problem(&sub).is_some_and(|it| it.starts_with("[1]: it has not returned"))
    })
    .await;
    cluster.fill(0, 1);
    journal.expect(&["Assigned a [1]", "a 0@1"]).await;
    journal.hold(None);
    journal.expect(&["a 1@0"]).await;
    assert_eq!(problem(&sub), None);
    sub.shutdown(TIMEOUT).await.unwrap();
    journal.expect(&["Revoked a [0, 1]"]).await;
    assert_eq!((cluster.committed(0), cluster.committed(1)), (Some(2), Some(1)));
}

#[tokio::test]
async fn a_seek_during_the_assigned_callback_sets_the_first_message() {
    let (fixture, cluster, journal) = setup(1);
    cluster.fill(0, 3);
    journal.hold(Some(Assigned));
    let sub = assign(&journal, fixture.subscriber(), &cluster, &[0]).await;
    journal.expect(&["Assigned a [0]"]).await;
    assert_eq!(sub.seek(0, SeekTo::Offset(2)).await, Ok(2));
    journal.hold(None);
    journal.expect(&["a 0@2"]).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_revocation_waits_for_handlers_and_then_for_the_callback() {
    let (fixture, cluster, journal) = setup(1);
    cluster.fill(0, 2);
    journal.handler.hold(0, 0);
    journal.hold(Some(Revoked));
    let sub = assign(&journal, fixture.subscriber(), &cluster, &[0]).await;
    eventually("a handler runs", || journal.handler.count() == 1).await;
    cluster.push_event(0, Event::Revoke(vec![0]));
    eventually("the revocation has begun", || counts(&sub).revocations == 1).await;
    journal.handler.release(0, 0);
    journal.expect(&["Assigned a [0]", "a 0@0", "Revoked a [0]"]).await;
    assert_eq!((cluster.committed(0), cluster.state().members[0].held.len()), (Some(0), 1));
    journal.hold(None);
    eventually("the partition is released", || cluster.state().members[0].held.is_empty()).await;
    assert_eq!(cluster.committed(0), Some(1));
    sub.shutdown(TIMEOUT).await.unwrap();
    journal.expect(&[]).await;
}

#[tokio::test]
async fn a_panicking_assigned_callback_is_reported_and_retried() {
    let (fixture, cluster, journal) = setup(1);
    cluster.fill(0, 1);
    journal.panics.store(true, SeqCst);
    let sub = assign(&journal, fixture.subscriber(), &cluster, &[0]).await;
    eventually("it has failed twice", || counts(&sub).callback_failures >= 2).await;
    assert_eq!(
        (problem(&sub).as_deref(), journal.handler.count()),
        (Some("[0]: it panicked: no database"), 0)
    );
    journal.panics.store(false, SeqCst);
    eventually("the message is handled", || counts(&sub).handled == 1).await;
    assert_eq!(sub.health(), Health::Healthy);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn messages_are_redelivered_if_the_revoked_callback_panics_or_hangs() {
    let (fixture, cluster, journal) = setup(1);
    cluster.fill(0, 1);
    journal.hold(Some(Revoked));
    // The callback is cancelled at this limit even if it has not started, so the limit must outlast a stalled runtime.
    let sub =
        assign(&journal, fixture.subscriber().drain_limit(Duration::from_secs(3)), &cluster, &[0]).await;
    for (failures, panics) in [(1, true), (2, false)] {
        journal.expect(&["Assigned a [0]", "a 0@0"]).await;
        journal.panics.store(panics, SeqCst);
        cluster.push_event(0, Event::Revoke(vec![0]));
        journal.expect(&["Revoked a [0]"]).await;
        eventually("it has failed", || counts(&sub).callback_failures == failures).await;
        journal.panics.store(false, SeqCst);
        cluster.push_event(0, Event::Assign(vec![0]));
    }
    journal.expect(&["Assigned a [0]", "a 0@0"]).await;
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!((cluster.committed(0), counts(&sub).callback_failures), (Some(0), 3));
}

#[tokio::test]
async fn partitions_are_lost_by_eviction_by_a_failed_client_and_before_they_are_loaded() {
    let (fixture, cluster, journal) = setup(3);
    (0..3).for_each(|partition| cluster.fill(partition, 1));
    journal.hold(Some(Assigned));
    let sub = assign(&journal, fixture.subscriber(), &cluster, &[0, 1, 2]).await;
    journal.expect(&["Assigned a [0, 1, 2]"]).await;
    cluster.push_event(0, Event::Revoke(vec![0]));
    journal.expect(&["Lost a [0]", "Assigned a [1, 2]"]).await;
    journal.hold(None);
    eventually("both are handled", || counts(&sub).handled == 2).await;
    journal.events.lock().unwrap().clear();

    cluster.push_event(0, Event::Lose(vec![1]));
    journal.expect(&["Lost a [1]"]).await;
    cluster.push_event(0, Event::Fail(failure(FailureKind::Fatal)));
    journal.expect(&["Lost a [2]"]).await;
    sub.shutdown(TIMEOUT).await.unwrap();
    journal.expect(&[]).await;
}

#[tokio::test]
async fn a_late_record_on_the_source_of_a_migration_is_announced() {
    let (fixture, source, journal) = setup(2);
    let target = fixture.engine.cluster("b", 2).manual_assignment();
    source.fill(0, 1);
    let sub = assign(&journal, fixture.subscriber(), &source, &[0, 1]).await;
    journal.expect(&["Assigned a [0, 1]", "a 0@0"]).await;
    fixture.set_migration("prepare", &cutover(&[], &[0, 0]));
    eventually("the target is joined", || !target.state().members.is_empty()).await;
    target.push_event(0, Event::Assign(vec![0, 1]));
    eventually("its start is committed", || target.committed(1) == Some(0)).await;
    eventually("the source is drained", || counts(&sub).handled == 1).await;
    target.fill(0, 1);

    journal.hold(Some(Revoked));
    fixture.switch_to("b");
    fixture.set_migration("drain", &cutover(&[1, 0], &[0, 0]));
    journal.expect(&["Revoked a [0, 1]"]).await;
    let polls = target.state().members[0].polls;
    eventually("the target is still polled", || target.state().members[0].polls > polls + 3).await;
    journal.expect(&[]).await;
    journal.hold(None);
    journal.expect(&["Assigned b [0, 1]", "b 0@0"]).await;

    source.fill(1, 1);
    journal.expect(&["Assigned a [1]", "a 1@0"]).await;
    fixture.set_migration("idle", &cutover(&[], &[]));
    journal.expect(&["Revoked a [1]"]).await;
    sub.shutdown(TIMEOUT).await.unwrap();
    journal.expect(&["Revoked b [0, 1]"]).await;
    assert_eq!(source.committed(1), Some(1));
}

#[tokio::test]
async fn a_manual_switch_of_a_standalone_reader_revokes_and_assigns() {
    let (fixture, old) = Fixture::new(1);
    let (new, journal) = (fixture.engine.cluster("b", 1), Arc::<Journal>::default());
    old.fill(0, 1);
    new.fill(0, 1);
    let sub = journal.subscribe(fixture.subscriber().standalone());
    journal.expect(&["Assigned a [0]", "a 0@0"]).await;
    fixture.switch_to("b");
    journal.expect(&["Revoked a [0]", "Assigned b [0]", "b 0@0"]).await;
    sub.shutdown(TIMEOUT).await.unwrap();
    journal.expect(&["Revoked b [0]"]).await;
}

#[tokio::test]
async fn revoked_follows_the_cancellation_of_a_call() {
    let (fixture, cluster, journal) = setup(1);
    cluster.fill(0, 1);
    journal.handler.hold(0, 0);
    let sub =
        assign(&journal, fixture.subscriber().drain_limit(Duration::from_millis(50)), &cluster, &[0]).await;
    eventually("a handler runs", || journal.handler.count() == 1).await;
    cluster.push_event(0, Event::Revoke(vec![0]));
    eventually("the partition is released", || cluster.state().members[0].held.is_empty()).await;
    // The handler has used up the limit. That leaves `Revoked` one second, in which a stalled runtime may not start it.
    let is_cancelled = counts(&sub).callback_failures == 1 && journal.events.lock().unwrap().len() == 1;
    journal
        .expect(if is_cancelled { &["Assigned a [0]"] } else { &["Assigned a [0]", "Revoked a [0]"] })
        .await;
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!((journal.handler.finished().len(), counts(&sub).order_breaks), (0, 0));
}

#[tokio::test]
async fn a_shutdown_reports_a_handler_that_has_outlasted_its_revocation() {
    let (fixture, cluster, journal) = setup(1);
    cluster.fill(0, 1);
    journal.handler.hold(0, 0);
    let sub = journal.handler.subscribe_blocking(fixture.subscriber().drain_limit(Duration::from_millis(50)));
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("a handler runs", || journal.handler.count() == 1).await;
    cluster.push_event(0, Event::Revoke(vec![0]));
    eventually("the partition is released", || cluster.state().members[0].held.is_empty()).await;
    // The first call sets the deadline. The second waits for the same shutdown, however long closing takes.
    let first = sub.shutdown(Duration::from_secs(1)).await;
    assert!(first.is_err());
    let ended = sub.shutdown(TIMEOUT).await;
    assert!(matches!(ended, Err(ShutdownError::HandlersRunning { running: 1, .. })), "{ended:?}");
}
