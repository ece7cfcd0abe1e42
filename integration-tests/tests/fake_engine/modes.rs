//! Start offsets, static members, broadcast, standalone consumers and tag filters.

use std::time::Duration;

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    NotReady, Subscription,
    consumer::{AssignmentStrategy, ConsumeFrom},
    producer::FailureKind,
    status::{Fault, State},
};

use crate::{
    fake::{Event, FakeCluster, failure},
    fixture::{Fixture, counts, partition},
};

const NEVER: Duration = Duration::from_secs(3600);

/// Waits until this subscription has handled every partition up to `end`.
async fn until_handled(sub: &Subscription, partitions: usize, end: i64) {
    eventually("all is handled", || {
        let held = sub.inspect().partitions;
        held.len() == partitions && held.iter().all(|p| p.position == Some(end))
    })
    .await;
}

fn property(cluster: &FakeCluster, member: usize, name: &str) -> Option<String> {
    cluster.state().members[member].properties.get(name).cloned()
}

#[tokio::test]
async fn new_group_starts_at_the_configured_timestamp() {
    for (from, first) in [(4500, 5), (0, 0), (99_000, 10)] {
        let (fixture, cluster) = Fixture::new(1);
        fixture.change(|route| route.consume_from = ConsumeFrom::Timestamp(from));
        cluster.fill(0, 10);
        let script = Recorder::new();
        let sub = script.subscribe(fixture.subscriber());
        eventually("its start is committed", || cluster.committed(0).is_some_and(|start| start >= first))
            .await;
        cluster.fill(0, 1);
        eventually("all is handled", || cluster.committed(0) == Some(11)).await;
        assert_eq!(script.started(0), (first..11).collect::<Vec<_>>());
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn failed_timestamp_lookup_is_retried() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 10);
    cluster.state().time_errors.push_back(failure(FailureKind::Unreachable));
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().consume_from(ConsumeFrom::Timestamp(7000)));
    eventually("all is handled", || cluster.committed(0) == Some(10)).await;
    assert_eq!(script.started(0), [7, 8, 9]);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn consume_from_in_code_overrides_the_registry() {
    let (fixture, cluster) = Fixture::new(1);
    fixture.change(|route| route.consume_from = ConsumeFrom::Latest);
    cluster.fill(0, 3);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().consume_from(ConsumeFrom::Earliest));
    eventually("all is handled", || cluster.committed(0) == Some(3)).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn static_member_sets_its_instance_id_and_ends_when_fenced() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let script = Recorder::new();
    let subscriber = fixture.subscriber().instance_id("pod-1").assignment(AssignmentStrategy::Range);
    let sub = script.subscribe(subscriber);
    eventually("all is handled", || cluster.committed(0) == Some(3)).await;
    assert_eq!(property(&cluster, 0, "group.instance.id").as_deref(), Some("pod-1"));
    assert_eq!(property(&cluster, 0, "partition.assignment.strategy").as_deref(), Some("range"));

    cluster.push_event(0, Event::Fail(failure(FailureKind::Fenced)));
    let ended = tokio::time::timeout(TIMEOUT, sub.ended()).await.unwrap();
    assert!(matches!(&ended, Err(Fault::Fenced { instance, .. }) if instance == "pod-1"), "{ended:?}");
    assert!(matches!(sub.ready().await, Err(NotReady::Failed(Fault::Fenced { .. }))));
    let seen = sub.inspect();
    assert_eq!(seen.state, State::Closed);
    assert!(seen.failure.unwrap().contains("pod-1"));
    assert_eq!(cluster.state().members.len(), 1, "a fenced member does not rejoin");
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn all_instances_of_a_broadcast_group_handle_every_message() {
    let (fixture, cluster) = Fixture::new(2);
    fixture.change(|route| route.broadcast = true);
    (0..2).for_each(|p| cluster.fill(p, 5));
    let scripts = [Recorder::new(), Recorder::new()];
    let subs = scripts.each_ref().map(|script| script.subscribe(fixture.subscriber()));
    for sub in &subs {
        sub.ready().await.unwrap();
        until_handled(sub, 2, 5).await;
    }
    (0..2).for_each(|p| cluster.fill(p, 5));
    for (sub, script) in subs.iter().zip(&scripts) {
        until_handled(sub, 2, 10).await;
        (0..2).for_each(|p| assert_eq!(script.started(p), (0..10).collect::<Vec<_>>()));
        assert_eq!(counts(sub).commit_failures, 0);
    }
    for sub in subs {
        sub.shutdown(TIMEOUT).await.unwrap();
    }
    assert_eq!(cluster.state().commits, [], "nothing is committed");
    assert!(cluster.state().members.iter().all(|member| member.alone));
}

#[tokio::test]
async fn named_broadcast_instance_resumes_at_its_offsets() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 5);
    let script = Recorder::new();
    let subscriber = || fixture.subscriber().broadcast().instance_id("pod-1");
    let first = script.subscribe(subscriber());
    eventually("all is handled", || cluster.committed(0) == Some(5)).await;
    assert_eq!(cluster.state().members[0].group, "billing.pod-1");
    assert_eq!(property(&cluster, 0, "group.instance.id"), None);
    first.shutdown(TIMEOUT).await.unwrap();
    cluster.fill(0, 5);
    let second = script.subscribe(subscriber());
    eventually("the rest is handled", || cluster.committed(0) == Some(10)).await;
    assert_eq!(script.started(0), (0..10).collect::<Vec<_>>());
    second.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn broadcast_group_keeps_its_offsets_across_a_rebuild_and_a_switch() {
    let (fixture, old) = Fixture::new(2);
    let new = fixture.engine.cluster("b", 2);
    fixture.change(|route| (route.broadcast, route.consume_from) = (true, ConsumeFrom::Latest));
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().switch_limit(NEVER));
    until_handled(&sub, 2, 0).await;
    old.fill(0, 5);
    eventually("all is handled and kept", || partition(&sub, 0).committed == Some(5)).await;
    old.push_event(0, Event::Fail(failure(FailureKind::Fatal)));
    eventually("the client is replaced", || old.state().members.len() == 2).await;
    (0..2).for_each(|p| old.fill(p, 5));
    eventually("the new client resumes at the same offsets", || counts(&sub).handled == 15).await;
    assert_eq!(script.started(0), (0..10).collect::<Vec<_>>());

    script.hold(1, 7);
    old.fill(1, 5);
    (0..2).for_each(|p| new.fill(p, 3));
    eventually("one message is stuck", || script.started(1).contains(&7)).await;
    fixture.switch_to("b");
    eventually("it is switching", || sub.inspect().state == State::Switching).await;
    assert!(new.state().members.is_empty());
    script.release(1, 7);
    eventually("the new cluster is handled from its beginning", || counts(&sub).handled == 15 + 5 + 6).await;
    let history = script.history();
    assert!(history[..20].iter().all(|call| call.0 == "a"), "the old cluster comes first: {history:?}");
    assert_eq!((counts(&sub).switches, counts(&sub).forced_switches), (1, 0));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn running_group_becomes_broadcast_and_keeps_its_offsets() {
    for from in [ConsumeFrom::Earliest, ConsumeFrom::Latest] {
        let (fixture, cluster) = Fixture::new(2);
        fixture.change(|route| route.consume_from = from);
        let script = Recorder::new();
        let sub = script.subscribe(fixture.subscriber());
        eventually("the subscription has started", || (0..2).all(|p| cluster.committed(p) == Some(0))).await;
        cluster.fill(0, 3);
        eventually("all is handled", || cluster.committed(0) == Some(3)).await;
        fixture.change(|route| route.suspended = true);
        eventually("nothing is fetched", || partition(&sub, 0).paused.is_some()).await;
        (0..2).for_each(|p| cluster.fill(p, 2));
        fixture.change(|route| (route.broadcast, route.suspended) = (true, false));
        eventually("the rest is handled", || counts(&sub).handled == 7).await;
        assert_eq!((script.started(0), script.started(1)), ((0..5).collect(), (0..2).collect()));
        let members = |cluster: &FakeCluster| {
            cluster.state().members.iter().map(|member| (member.alone, member.left)).collect::<Vec<_>>()
        };
        assert_eq!(members(&cluster), [(false, true), (true, false)]);
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn standalone_consumer_starts_at_the_given_offsets_and_commits_nothing() {
    let (fixture, cluster) = Fixture::new(3);
    (0..3).for_each(|p| cluster.fill(p, 5));
    let script = Recorder::new();
    let subscriber = fixture.subscriber().standalone().partitions([0, 2]);
    let subscriber = subscriber.consume_from(ConsumeFrom::Latest).start_at("a", [(0, 3)]);
    let sub = script.subscribe(subscriber);
    until_handled(&sub, 2, 5).await;
    cluster.fill(2, 1);
    eventually("what is sent is handled", || counts(&sub).handled == 3).await;
    assert_eq!([script.started(0), script.started(1), script.started(2)], [vec![3, 4], vec![], vec![5]]);
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(cluster.state().commits, []);
}

#[tokio::test]
async fn standalone_consumer_can_commit_under_a_name() {
    let (fixture, cluster) = Fixture::new(2);
    (0..2).for_each(|p| cluster.fill(p, 5));
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().standalone().positions_as("replay"));
    eventually("all is handled", || (0..2).all(|p| cluster.committed(p) == Some(5))).await;
    assert_eq!(cluster.state().members[0].group, "replay");
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn start_offsets_of_another_cluster_are_ignored() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 5);
    let script = Recorder::new();
    let subscriber = fixture.subscriber().standalone().consume_from(ConsumeFrom::Latest);
    let sub = script.subscribe(subscriber.start_at("elsewhere", [(0, 4)]));
    until_handled(&sub, 1, 5).await;
    assert_eq!(script.started(0), (0..5).collect::<Vec<_>>());
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn missing_partition_is_reported_and_the_others_are_read() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 5);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().standalone().partitions([0, 4]));
    until_handled(&sub, 1, 5).await;
    eventually("the other one is named", || {
        sub.inspect().failure.is_some_and(|failure| failure.contains("no partition 4"))
    })
    .await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn messages_with_other_tags_are_filtered_and_count_as_done() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.tagged(0, &[Some("paid"), Some("lost"), None, Some("sent"), Some("lost"), Some("lost")]);
    let script = Recorder::new();
    script.hold(0, 0);
    let sub = script.subscribe(fixture.subscriber().tags(["paid", "sent"]));
    eventually("the first one runs", || script.started(0).len() == 1).await;
    eventually("the others are passed over", || counts(&sub).filtered == 4).await;
    assert_eq!(cluster.committed(0), Some(0), "the commit does not pass a running message");
    script.release(0, 0);
    eventually("all of it is done", || cluster.committed(0) == Some(6)).await;
    assert_eq!(script.started(0), [0, 3]);
    let counts = counts(&sub);
    assert_eq!((counts.handled, counts.filtered, counts.dropped), (2, 4, 0));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn switch_drains_a_log_of_only_filtered_messages() {
    let (fixture, old) = Fixture::new(1);
    let new = fixture.engine.cluster("b", 1);
    old.tagged(0, &[Some("lost"); 700]);
    new.tagged(0, &[Some("paid")]);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().tags(["paid"]).switch_limit(NEVER));
    sub.ready().await.unwrap();
    fixture.switch_to("b");
    eventually("the new cluster is handled", || new.committed(0) == Some(1)).await;
    assert_eq!((old.committed(0), counts(&sub).filtered), (Some(700), 700));
    assert_eq!(script.clones(), 2, "no call is left");
    sub.shutdown(TIMEOUT).await.unwrap();
}
