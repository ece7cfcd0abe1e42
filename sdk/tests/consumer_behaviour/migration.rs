//! Moves that a record plans, as routes tell them.

use zms_core::migration::CutoverOffsets;
use zms_sdk::{consumer::SeekTo, status::State};

use crate::{
    fake::Event,
    fixture::{Fixture, Script, TIMEOUT, until},
};

fn marks(drain_to: &[i64], base_start: &[i64]) -> CutoverOffsets {
    CutoverOffsets {
        id: "m1".to_owned(),
        drain_to: drain_to.to_vec(),
        base_start: base_start.to_vec(),
        ..CutoverOffsets::default()
    }
}

#[tokio::test]
async fn the_owner_of_a_partition_commits_its_mark_where_no_message_leads_there() {
    let (fixture, source) = Fixture::new(3);
    fixture.engine.cluster("b", 3);
    source.append(0, 5, 2, 0);
    source.append(1, 5, 2, 0);
    source.truncate(2, 7);
    let script = Script::new();
    script.hold(1, 8);
    let sub = script.subscribe(fixture.subscriber());
    until("the last message is stuck", || script.begun(1).len() == 5).await;
    until("the last message of another is done", || source.committed(0) == Some(9)).await;
    fixture.planned("drain", &marks(&[10, 10, 7], &[0, 0, 0]));
    until("a gap is passed", || source.committed(0) == Some(10)).await;
    assert_eq!((source.committed(1), source.committed(2)), (Some(7), Some(7)));
    script.release(1, 8);
    until("the other one too", || source.committed(1) == Some(10)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn the_target_is_joined_ahead_and_stays_still_whatever_is_given_there() {
    let (fixture, source) = Fixture::new(2);
    let target = fixture.engine.cluster("b", 2).scripted();
    (0..2).for_each(|p| source.fill(p, 5));
    (0..2).for_each(|p| target.fill(p, 20));
    let script = Script::new();
    let sub = script.subscribe(fixture.subscriber());
    fixture.planned("prepare", &marks(&[], &[10, 15]));
    until("the target is joined", || !target.state().members.is_empty()).await;
    target.tell(0, Event::Assign(vec![0]));
    until("the start is committed", || target.committed(0) == Some(10)).await;
    assert_eq!(target.state().texts[&0], "zms1 start:m1");
    target.tell(0, Event::Assign(vec![1]));
    until("the next one too", || target.committed(1) == Some(15)).await;
    source.fill(0, 5);
    until("the source flows", || source.committed(0) == Some(10)).await;
    assert!(script.history().iter().all(|(cluster, _)| cluster == "a"));
    assert_eq!(target.state().members[0].paused.len(), 2);
    // The group goes over.
    fixture.move_to("b");
    fixture.planned("drain", &marks(&[10, 5], &[10, 15]));
    until("the target flows", || target.committed(0) == Some(20) && target.committed(1) == Some(20)).await;
    assert_eq!(script.begun(0), [(0..10).collect::<Vec<_>>(), (10..20).collect()].concat());
    assert_eq!(target.state().members.len(), 1, "the client that waited goes on");
    source.fill(1, 1);
    until("what still comes to the source is handled", || source.committed(1) == Some(6)).await;
    fixture.planned("idle", &marks(&[], &[]));
    until("the source is left", || source.state().members[0].left).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_client_on_the_second_cluster_that_panics_is_replaced() {
    let (fixture, source) = Fixture::new(1);
    let target = fixture.engine.cluster("b", 1);
    source.fill(0, 5);
    let script = Script::new();
    let sub = script.subscribe(fixture.subscriber());
    fixture.planned("prepare", &marks(&[], &[0]));
    until("the target is joined", || target.committed(0) == Some(0)).await;
    target.tell(0, Event::Panic);
    until("it is joined again", || target.state().members.len() == 2).await;
    target.fill(0, 3);
    fixture.move_to("b");
    fixture.planned("drain", &marks(&[5], &[0]));
    until("the target flows", || target.committed(0) == Some(3)).await;
    // What was home is the second one now.
    source.tell(0, Event::Panic);
    until("the source is joined again", || source.state().members.len() == 2).await;
    source.fill(0, 1);
    until("what still comes to the source is handled", || source.committed(0) == Some(6)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_standalone_reader_handles_the_cluster_to_its_end_that_a_planned_move_leaves() {
    let (fixture, old) = Fixture::new(1);
    let new = fixture.engine.cluster("b", 1);
    old.fill(0, 100);
    new.fill(0, 10);
    let script = Script::new();
    script.hold(0, 20);
    let sub = script.subscribe(fixture.subscriber().standalone().switch_limit(TIMEOUT));
    until("a message is stuck", || script.begun(0).len() == 21).await;
    fixture.planned_for_readers("drain", &marks(&[100], &[0]));
    until("it is on its way", || sub.inspect().state == State::Switching).await;
    script.release(0, 20);
    until("the new cluster is handled", || script.calls() == 110).await;
    let clusters: Vec<_> = script.history().into_iter().map(|(cluster, _)| cluster).collect();
    assert!(clusters[..100].iter().all(|cluster| cluster == "a"), "{clusters:?}");
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_standalone_reader_that_starts_during_a_move_reads_what_it_has_not_read_before() {
    let (fixture, old) = Fixture::new(1);
    let new = fixture.engine.cluster("b", 1);
    old.fill(0, 10);
    new.fill(0, 8);
    fixture.planned_for_readers("closing", &marks(&[10], &[3]));
    let script = Script::new();
    let sub = script.subscribe(fixture.subscriber().standalone().start_at("a", [(0, 5)]));
    until("all is handled", || script.calls() == 10).await;
    let expected =
        (5..10).map(|offset| ("a".to_owned(), offset)).chain((3..8).map(|it| ("b".to_owned(), it)));
    assert_eq!(script.history(), expected.collect::<Vec<_>>());
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_move_that_is_over_undoes_no_seek_when_partitions_are_given_anew() {
    let (fixture, source) = Fixture::new(1);
    let target = fixture.engine.cluster("b", 1).scripted();
    source.fill(0, 5);
    target.fill(0, 20);
    let script = Script::new();
    let sub = script.subscribe(fixture.subscriber());
    fixture.planned("prepare", &marks(&[], &[15]));
    until("the target is joined", || !target.state().members.is_empty()).await;
    target.tell(0, Event::Assign(vec![0]));
    until("the start is committed", || target.committed(0) == Some(15)).await;
    until("the source is handled", || source.committed(0) == Some(5)).await;
    fixture.move_to("b");
    fixture.planned("drain", &marks(&[5], &[15]));
    until("the target flows", || target.committed(0) == Some(20)).await;
    fixture.planned("idle", &marks(&[], &[]));
    until("the source is left", || source.state().members[0].left).await;

    script.hold(0, 3);
    assert_eq!(sub.seek(0, SeekTo::Offset(3)).await, Ok(3));
    until("the seek is committed", || target.committed(0) == Some(3)).await;
    target.tell(0, Event::Assign(vec![0]));
    script.release(0, 3);
    until("all is handled again", || target.committed(0) == Some(20)).await;
    let again = script.begun(0);
    assert_eq!(again[again.len() - 17..], (3..20).collect::<Vec<_>>(), "{again:?}");
    sub.shutdown(TIMEOUT).await.unwrap();
}
