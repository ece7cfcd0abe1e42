//! Committed offsets and their metadata.

use std::sync::Arc;

use zms_core::{consumer::commit_metadata::CommitMetadata, metadata::ConsumeFrom};
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{producer::FailureKind, status::PauseReason};

use crate::{
    fake::{Event, FakeCluster, failure},
    fixture::{Fixture, counts, partition},
};

#[tokio::test]
async fn everything_handled_is_committed() {
    let (fixture, cluster) = Fixture::new(3);
    (0..3).for_each(|p| cluster.fill(p, 100));
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    sub.ready().await.unwrap();
    eventually("all committed", || (0..3).all(|p| cluster.committed(p) == Some(100))).await;
    for p in 0..3 {
        assert_eq!(script.started(p), (0..100).collect::<Vec<_>>());
    }
    assert_eq!(counts(&sub).handled, 300);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn closing_with_queued_messages_commits_only_what_is_done() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    let script = Recorder::new();
    script.hold(0, 4);
    let sub = script.subscribe(fixture.subscriber().workers(1));
    eventually("the fifth message is being handled", || script.started(0).len() == 5).await;
    let stuck = sub.shutdown(std::time::Duration::from_secs(4)).await;
    assert!(stuck.is_err(), "a handler still ran");
    assert_eq!(cluster.committed(0), Some(4));

    let second = Recorder::new();
    let sub = second.subscribe(fixture.subscriber());
    eventually("the rest is committed", || cluster.committed(0) == Some(10)).await;
    assert_eq!(second.started(0), [4, 5, 6, 7, 8, 9]);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn gaps_in_the_log_do_not_stall_the_commit() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.append(0, 50, 3, 0);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("the last message is committed", || cluster.committed(0) == Some(148)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn failed_commit_is_retried_with_the_newest_offset() {
    let kinds =
        [FailureKind::Superseded, FailureKind::Other, FailureKind::Unreachable, FailureKind::Superseded];
    let (fixture, cluster) = Fixture::new(1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    sub.ready().await.unwrap();
    cluster.state().commit_errors.extend(kinds.map(failure));
    cluster.fill(0, 20);
    eventually("the newest offset is committed", || cluster.committed(0) == Some(20)).await;
    assert_eq!(counts(&sub).commit_failures, 4);
    assert_eq!(script.started(0).len(), 20, "nothing is handled twice for a failed commit");
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn commits_never_go_backwards() {
    let (fixture, cluster) = Fixture::new(2);
    (0..2).for_each(|p| cluster.fill(p, 500));
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("all committed", || (0..2).all(|p| cluster.committed(p) == Some(500))).await;
    for p in 0..2 {
        let commits: Vec<i64> = cluster.state().commits.iter().filter(|c| c.0 == p).map(|c| c.1).collect();
        assert!(commits.is_sorted_by(|a, b| a < b), "{commits:?}");
    }
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn new_group_at_latest_commits_its_start_offset() {
    let (fixture, cluster) = Fixture::new(1);
    fixture.change(|route| route.consume_from = ConsumeFrom::Latest);
    cluster.fill(0, 7);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    sub.ready().await.unwrap();
    assert_eq!(cluster.committed(0), Some(7));
    drop(sub);
    eventually("the member has left", || cluster.state().members[0].left).await;

    cluster.fill(0, 3);
    let sub = script.subscribe(fixture.subscriber());
    eventually("what came between is handled", || cluster.committed(0) == Some(10)).await;
    assert_eq!(script.started(0), [7, 8, 9]);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn out_of_range_offset_is_reset_to_the_log_start() {
    let (fixture, cluster) = Fixture::new(2);
    fixture.change(|route| route.consume_from = ConsumeFrom::Latest);
    (0..2).for_each(|p| cluster.fill(p, 20));
    cluster.truncate(0, 15);
    cluster.state().committed.extend([(0, 3), (1, 5000)]);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("the rest of one log is handled", || cluster.committed(0) == Some(20)).await;
    assert_eq!(script.started(0), [15, 16, 17, 18, 19]);
    cluster.fill(1, 1);
    eventually("the next message of the other is handled", || cluster.committed(1) == Some(21)).await;
    assert_eq!(script.started(1), (0..21).collect::<Vec<_>>());
    assert_eq!((counts(&sub).offset_resets, counts(&sub).passed_over_retention), (2, 12));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn recreated_log_is_handled_from_its_start() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 100);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("the first log is done", || cluster.committed(0) == Some(100)).await;
    cluster.recreate(0);
    cluster.fill(0, 10);
    eventually("the second log is done", || cluster.committed(0) == Some(10)).await;
    assert_eq!(script.started(0)[100..], (0..10).collect::<Vec<_>>());
    assert_eq!(counts(&sub).rewinds, 1);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn failed_start_offset_lookup_is_retried() {
    let (fixture, cluster) = Fixture::new(2);
    (0..2).for_each(|p| cluster.fill(p, 5));
    cluster.state().committed.insert(0, 2);
    cluster.state().leaderless.insert(0);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("the other partition continues", || cluster.committed(1) == Some(5)).await;
    assert_eq!(script.started(0), Vec::<i64>::new(), "nothing is handled from a guessed start");
    assert_eq!(partition(&sub, 0).position, None);
    cluster.state().leaderless.clear();
    eventually("it starts where it was committed", || cluster.committed(0) == Some(5)).await;
    assert_eq!(script.started(0), [2, 3, 4]);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn records_that_arrive_with_their_assignment_are_fetched_again() {
    let (fixture, cluster) = Fixture::new(1);
    let cluster = cluster.manual_assignment();
    cluster.state().deliver_at_assignment = true;
    cluster.fill(0, 10);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("all is done", || cluster.committed(0) == Some(10)).await;
    assert_eq!(script.started(0), (0..10).collect::<Vec<_>>());
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn records_fetched_under_an_earlier_assignment_do_not_count_in_the_next() {
    let (fixture, cluster) = Fixture::new(1);
    let cluster = cluster.manual_assignment();
    cluster.fill(0, 10);
    cluster.state().committed.insert(0, 5);
    cluster.state().stale_offsets.extend([3, 4, 7]);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("all is done", || cluster.committed(0) == Some(10)).await;
    assert_eq!(script.started(0), [5, 6, 7, 8, 9]);
    assert_eq!((counts(&sub).rewinds, counts(&sub).dropped), (0, 3));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn inspection_shows_the_oldest_unfinished_message() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    let script = Recorder::new();
    script.hold(0, 3);
    let sub = Arc::new(script.subscribe(fixture.subscriber()));
    eventually("it is being handled", || script.started(0).len() == 4).await;
    eventually("the earlier offsets are committed", || cluster.committed(0) == Some(3)).await;
    let view = partition(&sub, 0);
    assert_eq!((view.position, view.queued_messages), (Some(3), 7));
    assert_eq!(view.oldest.map(|oldest| oldest.offset), Some(3));
    script.release(0, 3);
    eventually("all is done", || cluster.committed(0) == Some(10)).await;
    eventually("nothing is left in memory", || sub.inspect().buffered_messages == 0).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

/// Commits `offset` for partition 0, with metadata that lists `done`.
fn commit(cluster: &FakeCluster, offset: i64, done: impl IntoIterator<Item = i64>) {
    let progress = CommitMetadata { start: None, done: done.into_iter().collect() };
    let mut state = cluster.state();
    state.committed.insert(0, offset);
    state.commit_metadata.insert(0, progress.encode(offset, 4000));
}

#[tokio::test]
async fn offsets_listed_as_done_are_not_redelivered() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    commit(&cluster, 2, [4, 6, 7]);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    eventually("the rest is done", || cluster.committed(0) == Some(10)).await;
    assert_eq!(script.started(0), [2, 3, 5, 8, 9]);
    assert_eq!((counts(&sub).handled, counts(&sub).already_done), (5, 3));
    assert_eq!(cluster.state().commit_metadata[&0], "zms1", "nothing is done above the committed offset");
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn offsets_listed_as_done_survive_a_second_crash() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 12);
    commit(&cluster, 2, [4, 7, 9, 11]);
    let script = Recorder::new();
    script.hold(0, 5);
    let sub = script.subscribe(fixture.subscriber());
    eventually("it is stuck", || cluster.committed(0) == Some(5)).await;
    // No commit succeeds from here on.
    cluster.state().down = true;
    script.release(0, 5);
    eventually("the first member is through", || counts(&sub).handled == 6).await;
    drop(sub);
    eventually("it has left", || cluster.state().members[0].left).await;
    cluster.state().down = false;

    let second = Recorder::new();
    let sub = second.subscribe(fixture.subscriber());
    eventually("the rest is done", || cluster.committed(0) == Some(12)).await;
    assert_eq!(script.started(0), [2, 3, 5, 6, 8, 10]);
    assert_eq!(second.started(0), [5, 6, 8, 10]);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn foreign_commit_metadata_is_ignored() {
    let of_another_offset =
        CommitMetadata { start: None, done: [4, 5].into_iter().collect() }.encode(3, 4000);
    for text in ["", "{\"host\":\"a\"}", "zms2 done:AAAA", "zms1 done:AAAAAAAAAAAA", &of_another_offset] {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill(0, 6);
        cluster.state().committed.insert(0, 2);
        cluster.state().commit_metadata.insert(0, text.to_owned());
        let script = Recorder::new();
        let sub = script.subscribe(fixture.subscriber());
        eventually("the rest is done", || cluster.committed(0) == Some(6)).await;
        assert_eq!(script.started(0), [2, 3, 4, 5], "{text}");
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn metadata_is_dropped_if_the_broker_rejects_it() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    commit(&cluster, 2, [6]);
    cluster.state().max_metadata = Some(5);
    let script = Recorder::new();
    script.hold(0, 4);
    let sub = script.subscribe(fixture.subscriber());
    eventually("what is before the held one is committed", || cluster.committed(0) == Some(4)).await;
    assert_eq!(cluster.state().commit_metadata[&0], "");
    assert_eq!(counts(&sub).commit_failures, 1);
    script.release(0, 4);
    eventually("the rest is done", || cluster.committed(0) == Some(10)).await;
    assert_eq!(counts(&sub).commit_failures, 1, "it is not tried again");
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn unanswered_commit_does_not_block_handlers() {
    let (fixture, cluster) = Fixture::new(1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    sub.ready().await.unwrap();
    cluster.state().withholds_commit_responses = true;
    for round in 1..=5 {
        cluster.fill(0, 10);
        eventually("all is handled", || script.started(0).len() == round * 10).await;
    }
    assert_eq!(cluster.committed(0), Some(0));
    cluster.state().withholds_commit_responses = false;
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(cluster.committed(0), Some(50), "the shutdown commits what was outstanding");
}

#[tokio::test]
async fn partition_pauses_when_it_is_too_far_ahead_of_a_stuck_message() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 5000);
    commit(&cluster, 0, 1..4000);
    let script = Recorder::new();
    script.hold(0, 0);
    let sub = script.subscribe(fixture.subscriber().max_ahead(100));
    eventually("it is paused", || {
        sub.inspect().partitions.iter().any(|p| p.paused == Some(PauseReason::FarAhead))
    })
    .await;
    let queued = partition(&sub, 0).queued_messages;
    assert!((100..=600).contains(&queued), "at most one fetch beyond the limit: {queued}");
    script.release(0, 0);
    eventually("all is done", || cluster.committed(0) == Some(5000)).await;
    assert_eq!((script.started(0).len(), counts(&sub).already_done), (1001, 3999));
    sub.shutdown(TIMEOUT).await.unwrap();
}
