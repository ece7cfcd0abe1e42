//! Start offsets, offset resets and the records that they pass over.

use zms_core::metadata::{ConsumeFrom, name::TopicName};
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::consumer::SeekTo;
use zms_sdk_client::engine::TopicId;

use crate::{
    fake::Event,
    fixture::{Fixture, counts, partition},
};

#[tokio::test]
async fn the_second_member_of_a_new_group_does_not_replay_the_topic() {
    let (fixture, cluster) = Fixture::new(2);
    let cluster = cluster.manual_assignment();
    let script = Recorder::new();
    let mut subs = Vec::new();
    for (member, number) in [(0, 0), (1, 1)] {
        cluster.fill(number, 5);
        subs.push(script.subscribe(fixture.subscriber().consume_from(ConsumeFrom::Latest)));
        eventually("the member has joined", || cluster.state().members.len() > member).await;
        cluster.push_event(member, Event::Assign(vec![number]));
        eventually("its start is committed", || cluster.committed(number) == Some(5)).await;
    }
    for sub in subs {
        sub.shutdown(TIMEOUT).await.unwrap();
        assert_eq!((script.count(), counts(&sub).passed_over_at_start), (0, 5));
    }
}

#[tokio::test]
async fn a_group_with_offsets_from_another_client_starts_a_new_partition_at_its_beginning() {
    let (fixture, cluster) = Fixture::new(2);
    (0..2).for_each(|p| cluster.fill(p, 5));
    cluster.state().committed.insert(0, 5);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().consume_from(ConsumeFrom::Latest));
    eventually("the new partition is committed", || cluster.committed(1) == Some(5)).await;
    assert_eq!(script.started(1), [0, 1, 2, 3, 4]);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn an_unchanged_offset_is_committed_on_close() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 5);
    cluster.state().committed.insert(0, 5);
    let sub = Recorder::new().subscribe(fixture.subscriber().standalone().positions_as("reader"));
    sub.ready().await.unwrap();
    cluster.state().committed.clear();
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(cluster.committed(0), Some(5));
}

#[tokio::test]
async fn a_topic_recreated_between_two_assignments_is_read_from_its_beginning() {
    let (fixture, cluster) = Fixture::new(1);
    let cluster = cluster.manual_assignment();
    let script = Recorder::new();
    cluster.state().topic_id = TopicId::new(1);
    let sub = script.subscribe(fixture.subscriber().consume_from(ConsumeFrom::Latest));
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0]));
    cluster.push_event(0, Event::Lose(vec![0]));
    eventually("the partition is lost", || {
        counts(&sub).losses == 1 && cluster.state().members[0].held.is_empty()
    })
    .await;
    cluster.state().topic_id = TopicId::new(2);
    cluster.state().committed.clear();
    cluster.fill(0, 3);
    cluster.push_event(0, Event::Assign(vec![0]));
    let replacement = || cluster.state().members.iter().rposition(|member| !member.alone).unwrap();
    eventually("the client is replaced", || replacement() > 0).await;
    cluster.push_event(replacement(), Event::Assign(vec![0]));
    eventually("the new log is committed", || cluster.committed(0) == Some(3)).await;
    assert_eq!((script.started(0), counts(&sub).offset_resets), (vec![0, 1, 2], 1));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn retention_and_seeks_are_counted_but_compaction_is_not() {
    let (fixture, cluster) = Fixture::new(1);
    let sub = Recorder::new().subscribe(fixture.subscriber());
    sub.ready().await.unwrap();
    sub.pause();
    eventually("it is paused", || partition(&sub, 0).paused.is_some()).await;
    cluster.fill(0, 10);
    cluster.append(0, 3, 5, 0);
    sub.seek(0, SeekTo::Offset(2)).await.unwrap();
    cluster.truncate(0, 8);
    sub.resume();
    eventually("the rest is handled", || cluster.committed(0) == Some(21)).await;
    let counts = counts(&sub);
    assert_eq!((counts.passed_over_seek, counts.passed_over_retention, counts.offset_resets), (2, 6, 1));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn queued_records_below_a_truncation_point_are_handled() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    let script = Recorder::new();
    script.hold(0, 2);
    let sub = script.subscribe(fixture.subscriber());
    eventually("a handler is blocked", || script.count() == 3).await;
    cluster.truncate_end(0, 6);
    cluster.fill(0, 1);
    eventually("the offset is reset", || counts(&sub).rewinds == 1).await;
    script.release(0, 2);
    eventually("the log is handled", || cluster.committed(0) == Some(7)).await;
    assert_eq!((script.started(0), counts(&sub).passed_over_truncated), (vec![0, 1, 2, 2, 3, 4, 5, 6], 4));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn offsets_kept_in_memory_do_not_carry_over_to_another_topic() {
    // The fake cluster serves the same log under every topic name.
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().broadcast());
    eventually("the first topic is handled", || script.count() == 3).await;
    fixture.change(|route| route.topic = TopicName::new("refunds").unwrap());
    eventually("the second topic is handled", || script.count() == 6).await;
    assert_eq!(script.started(0), [0, 1, 2, 0, 1, 2]);
    sub.shutdown(TIMEOUT).await.unwrap();
}
