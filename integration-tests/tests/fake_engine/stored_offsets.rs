//! Start offsets that the application supplies, and seeks while two clusters are read.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, OnceLock},
};

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Subscriber, Subscription,
    consumer::{AssignmentChange, AssignmentKind, ConsumeFrom, Ordering, SeekError, SeekTo},
    status::{Cause, Health},
};

use crate::{
    fake::FakeCluster,
    fixture::{Fixture, counts, now},
    migration::cutover,
};

/// The offsets by partition, or `None` while the database is down.
#[derive(Clone, Default)]
struct Database(Arc<Mutex<Option<HashMap<i32, i64>>>>);

impl Database {
    fn with(offsets: &[(i32, i64)]) -> Self {
        let database = Self::default();
        database.set(offsets);
        database
    }

    fn set(&self, offsets: &[(i32, i64)]) {
        *self.0.lock().unwrap() = Some(offsets.iter().copied().collect());
    }

    fn supply(&self, subscriber: Subscriber) -> Subscriber {
        let database = self.clone();
        subscriber.start_offsets(move |AssignmentChange { partitions, log_ids, .. }| {
            let stored = database.0.lock().unwrap().clone().ok_or("the database is down");
            let by_log = |stored: HashMap<i32, i64>| {
                let logs = log_ids.into_iter().zip(partitions);
                logs.filter_map(|(log, partition)| Some((log, *stored.get(&partition)?))).collect::<Vec<_>>()
            };
            std::future::ready(stored.map(by_log))
        })
    }
}

async fn await_problem(sub: &Subscription, words: &str) {
    let names_it =
        |cause: &Cause| matches!(cause, Cause::AssignmentCallback { reason, .. } if reason.contains(words));
    eventually(words, || matches!(sub.health(), Health::Degraded { causes } if causes.iter().any(names_it)))
        .await;
}

async fn await_commits(cluster: &FakeCluster, offsets: &[i64]) {
    let is_committed =
        || (0..).zip(offsets).all(|(partition, end)| cluster.committed(partition) == Some(*end));
    eventually(&format!("{offsets:?} are committed"), is_committed).await;
}

#[tokio::test]
async fn a_new_group_commits_nothing_before_the_callback_succeeds() {
    let (fixture, cluster) = Fixture::new(2);
    (0..2).for_each(|partition| cluster.fill(partition, 5));
    let (database, calls) = (Database::default(), Recorder::new());
    let sub = calls.subscribe(database.supply(fixture.subscriber().consume_from(ConsumeFrom::Latest)));
    await_problem(&sub, "the database is down").await;
    assert_eq!((cluster.committed(0), cluster.committed(1), calls.count()), (None, None, 0));

    database.set(&[(0, 3)]);
    await_commits(&cluster, &[5, 5]).await;
    assert_eq!((calls.started(0), calls.started(1)), (vec![3, 4], vec![]));
    eventually("it is healthy", || sub.health() == Health::Healthy).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_stored_offset_overrides_the_commit_in_both_directions() {
    let (fixture, cluster) = Fixture::new(3);
    (0..3).for_each(|partition| cluster.fill(partition, 3));
    let first = Recorder::new().subscribe(fixture.subscriber());
    await_commits(&cluster, &[3, 3, 3]).await;
    first.shutdown(TIMEOUT).await.unwrap();
    (0..3).for_each(|partition| cluster.fill(partition, 2));

    let calls = Recorder::new();
    let sub = calls.subscribe(Database::with(&[(0, 2), (1, 4)]).supply(fixture.subscriber()));
    await_commits(&cluster, &[5, 5, 5]).await;
    assert_eq!([0, 1, 2].map(|partition| calls.started(partition)), [vec![2, 3, 4], vec![4], vec![3, 4]]);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn an_offset_below_the_log_is_counted_and_one_beyond_it_stops_the_partition() {
    let (fixture, cluster) = Fixture::new(2);
    (0..2).for_each(|partition| cluster.fill(partition, 5));
    cluster.truncate(0, 4);
    let (database, calls) = (Database::with(&[(0, 1), (1, 7)]), Recorder::new());
    let sub = calls.subscribe(database.supply(fixture.subscriber()));
    await_problem(&sub, "beyond the log's end at 5").await;
    await_commits(&cluster, &[5]).await;
    assert_eq!((calls.started(0), counts(&sub).passed_over_retention), (vec![4], 3));

    cluster.fill(1, 4);
    let failures = counts(&sub).callback_failures;
    eventually("the grown log is refused too", || counts(&sub).callback_failures > failures + 1).await;
    database.set(&[(1, 5)]);
    await_commits(&cluster, &[5, 9]).await;
    assert_eq!(calls.started(1), [5, 6, 7, 8]);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn options_that_one_offset_cannot_describe_are_refused() {
    let (fixture, _cluster) = Fixture::new(1);
    for (subscriber, reason) in [
        (fixture.subscriber().ordering(Ordering::Key), "partition order"),
        (fixture.subscriber().ordering(Ordering::Unordered), "partition order"),
        (fixture.subscriber().retry(zms_sdk::RetryPolicy::new().via_retry_topic()), "retry topic"),
        (fixture.subscriber().broadcast(), "a group without broadcast"),
        (fixture.subscriber().standalone(), "a group without broadcast"),
    ] {
        let error =
            now(Database::default().supply(subscriber).handle_blocking(drop)).unwrap_err().to_string();
        assert!(error.contains("start_offsets") && error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn a_callback_seeks_on_its_own_cluster_and_any_other_seek_is_ambiguous() {
    let (fixture, source) = Fixture::new(1);
    let target = fixture.engine.cluster("b", 1);
    let (calls, own) = (Recorder::new(), Arc::new(OnceLock::<Subscription>::new()));
    let seeker = Arc::clone(&own);
    let subscriber = fixture.subscriber().on_assignment(move |change: AssignmentChange| {
        let own = Arc::clone(&seeker);
        async move {
            let is_source = change.kind == AssignmentKind::Assigned && change.cluster.as_str() == "a";
            match own.get().filter(|_| is_source) {
                Some(sub) => sub.seek(0, SeekTo::Offset(2)).await.map(drop),
                None => Ok(()),
            }
        }
    });
    let sub = calls.subscribe(subscriber);
    await_commits(&source, &[0]).await;
    fixture.set_migration("prepare", &cutover(&[], &[0]));
    await_commits(&target, &[0]).await;
    assert_eq!(sub.seek(0, SeekTo::Earliest).await, Ok(0), "the target is not read yet");
    target.fill(0, 4);
    calls.hold(0, 0);
    fixture.switch_to("b");
    fixture.set_migration("drain", &cutover(&[0], &[0]));
    eventually("the target is read", || calls.count() == 1).await;

    let sub = own.get_or_init(|| sub);
    source.fill(0, 3);
    await_commits(&source, &[3]).await;
    assert!(matches!(sub.seek(0, SeekTo::Latest).await, Err(SeekError::SeveralClusters { .. })));
    calls.release(0, 0);
    await_commits(&target, &[4]).await;
    assert_eq!(calls.started(0), [0, 2, 1, 2, 3]);
    sub.shutdown(TIMEOUT).await.unwrap();
}
