//! A consumer's part in a migration, driven through its route.

use zms_core::migration::CutoverOffsets;
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{consumer::SeekTo, status::State};

use crate::{fake::Event, fixture::Fixture};

pub(crate) fn cutover(drain_to: &[i64], base_start: &[i64]) -> CutoverOffsets {
    CutoverOffsets {
        id: "m1".to_owned(),
        drain_to: drain_to.to_vec(),
        base_start: base_start.to_vec(),
        ..CutoverOffsets::default()
    }
}

#[tokio::test]
async fn owner_commits_the_cutover_offset_across_a_gap() {
    let (fixture, source) = Fixture::new(3);
    fixture.engine.cluster("b", 3);
    source.append(0, 5, 2, 0);
    source.append(1, 5, 2, 0);
    source.truncate(2, 7);
    let script = Recorder::new();
    script.hold(1, 8);
    let sub = script.subscribe(fixture.subscriber());
    eventually("the last message is stuck", || script.started(1).len() == 5).await;
    eventually("the last message of another is done", || source.committed(0) == Some(9)).await;
    fixture.set_migration("drain", &cutover(&[10, 10, 7], &[0, 0, 0]));
    eventually("a gap is passed", || source.committed(0) == Some(10)).await;
    assert_eq!((source.committed(1), source.committed(2)), (Some(7), Some(7)));
    script.release(1, 8);
    eventually("the other one too", || source.committed(1) == Some(10)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn target_is_joined_early_and_stays_paused() {
    let (fixture, source) = Fixture::new(2);
    let target = fixture.engine.cluster("b", 2).manual_assignment();
    (0..2).for_each(|p| source.fill(p, 5));
    (0..2).for_each(|p| target.fill(p, 20));
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    fixture.set_migration("prepare", &cutover(&[], &[10, 15]));
    eventually("the target is joined", || !target.state().members.is_empty()).await;
    target.push_event(0, Event::Assign(vec![0]));
    eventually("the start is committed", || target.committed(0) == Some(10)).await;
    assert_eq!(target.state().commit_metadata[&0], "zms1 start:m1");
    target.push_event(0, Event::Assign(vec![1]));
    eventually("the next one too", || target.committed(1) == Some(15)).await;
    source.fill(0, 5);
    eventually("the source flows", || source.committed(0) == Some(10)).await;
    assert!(script.history().iter().all(|(cluster, _)| cluster == "a"));
    assert_eq!(target.state().members[0].paused.len(), 2);
    // The group cuts over.
    fixture.switch_to("b");
    fixture.set_migration("drain", &cutover(&[10, 5], &[10, 15]));
    eventually("the target flows", || target.committed(0) == Some(20) && target.committed(1) == Some(20))
        .await;
    assert_eq!(script.started(0), [(0..10).collect::<Vec<_>>(), (10..20).collect()].concat());
    assert_eq!(target.state().members.len(), 1, "the waiting client is reused");
    source.fill(1, 1);
    eventually("late writes to the source are handled", || source.committed(1) == Some(6)).await;
    fixture.set_migration("idle", &cutover(&[], &[]));
    eventually("the source is left", || source.state().members[0].left).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn offsets_are_read_on_connections_that_were_opened_before_the_cutover() {
    let (fixture, source) = Fixture::new(1);
    let target = fixture.engine.cluster("b", 1);
    source.fill(0, 5);
    fixture.change(|route| route.session = Some(1));
    let sub = Recorder::new().subscribe(fixture.subscriber());
    eventually("the source is handled", || source.committed(0) == Some(5)).await;
    fixture.set_migration("prepare", &cutover(&[], &[0]));
    eventually("both clusters are connected", || target.state().admin_reads == 1).await;
    eventually("the target is joined", || target.committed(0) == Some(0)).await;
    eventually("its partitions are known", || target.state().partition_requests == 1).await;

    fixture.set_migration("drain", &cutover(&[5], &[0]));
    eventually("the group's offsets are read", || target.state().admin_reads > 1).await;
    assert_eq!([&source, &target].map(|cluster| cluster.state().admin_clients), [1, 1]);
    assert_eq!(target.state().partition_requests, 1);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn secondary_takes_new_settings_that_the_source_rejects() {
    let (fixture, source) = Fixture::new(1);
    let target = fixture.engine.cluster("b", 1);
    let sub = Recorder::new().subscribe(fixture.subscriber());
    sub.ready().await.unwrap();
    fixture.set_migration("prepare", &cutover(&[], &[0]));
    eventually("the start is committed", || target.committed(0) == Some(0)).await;
    source.state().rejects_probes = true;
    fixture.change(|route| route.consumer = [("sessionTimeout".to_owned(), "7000".to_owned())].into());
    eventually("the target is joined again", || target.state().members.len() == 2).await;
    assert_eq!(target.state().members[1].properties["session.timeout.ms"], "7000");
    assert_eq!(source.state().members.len(), 1);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn secondary_client_is_replaced_after_a_panic() {
    let (fixture, source) = Fixture::new(1);
    let target = fixture.engine.cluster("b", 1);
    source.fill(0, 5);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    fixture.set_migration("prepare", &cutover(&[], &[0]));
    eventually("the target is joined", || target.committed(0) == Some(0)).await;
    target.push_event(0, Event::Panic);
    eventually("it is joined again", || target.state().members.len() == 2).await;
    target.fill(0, 3);
    fixture.switch_to("b");
    fixture.set_migration("drain", &cutover(&[5], &[0]));
    eventually("the target flows", || target.committed(0) == Some(3)).await;
    // The source is now the secondary cluster.
    source.push_event(0, Event::Panic);
    eventually("the source is joined again", || source.state().members.len() == 2).await;
    source.fill(0, 1);
    eventually("late writes to the source are handled", || source.committed(0) == Some(6)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn standalone_consumer_drains_the_source_first() {
    let (fixture, old) = Fixture::new(1);
    let new = fixture.engine.cluster("b", 1);
    old.fill(0, 100);
    new.fill(0, 10);
    let script = Recorder::new();
    script.hold(0, 20);
    let sub = script.subscribe(fixture.subscriber().standalone().switch_limit(TIMEOUT));
    eventually("a message is stuck", || script.started(0).len() == 21).await;
    fixture.set_standalone_migration("drain", &cutover(&[100], &[0]));
    eventually("it is on its way", || sub.inspect().state == State::Switching).await;
    script.release(0, 20);
    eventually("the new cluster is handled", || script.count() == 110).await;
    let clusters: Vec<_> = script.history().into_iter().map(|(cluster, _)| cluster).collect();
    assert!(clusters[..100].iter().all(|cluster| cluster == "a"), "{clusters:?}");
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn standalone_consumer_started_during_a_migration_reads_both_clusters() {
    let (fixture, old) = Fixture::new(1);
    let new = fixture.engine.cluster("b", 1);
    old.fill(0, 10);
    new.fill(0, 8);
    fixture.set_standalone_migration("closing", &cutover(&[10], &[3]));
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().standalone().start_at("a", [(0, 5)]));
    eventually("all is handled", || script.count() == 10).await;
    let expected =
        (5..10).map(|offset| ("a".to_owned(), offset)).chain((3..8).map(|it| ("b".to_owned(), it)));
    assert_eq!(script.history(), expected.collect::<Vec<_>>());
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn finished_migration_does_not_undo_a_seek_on_reassignment() {
    let (fixture, source) = Fixture::new(1);
    let target = fixture.engine.cluster("b", 1).manual_assignment();
    source.fill(0, 5);
    target.fill(0, 20);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    fixture.set_migration("prepare", &cutover(&[], &[15]));
    eventually("the target is joined", || !target.state().members.is_empty()).await;
    target.push_event(0, Event::Assign(vec![0]));
    eventually("the start is committed", || target.committed(0) == Some(15)).await;
    eventually("the source is handled", || source.committed(0) == Some(5)).await;
    fixture.switch_to("b");
    fixture.set_migration("drain", &cutover(&[5], &[15]));
    eventually("the target flows", || target.committed(0) == Some(20)).await;
    fixture.set_migration("idle", &cutover(&[], &[]));
    eventually("the source is left", || source.state().members[0].left).await;

    script.hold(0, 3);
    assert_eq!(sub.seek(0, SeekTo::Offset(3)).await, Ok(3));
    eventually("the seek is committed", || target.committed(0) == Some(3)).await;
    target.push_event(0, Event::Assign(vec![0]));
    script.release(0, 3);
    eventually("all is handled again", || target.committed(0) == Some(20)).await;
    let again = script.started(0);
    assert_eq!(again[again.len() - 17..], (3..20).collect::<Vec<_>>(), "{again:?}");
    sub.shutdown(TIMEOUT).await.unwrap();
}
