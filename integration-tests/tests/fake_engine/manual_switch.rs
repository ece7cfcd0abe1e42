//! Manual switches of a group to another cluster.

use std::{sync::Arc, time::Duration};

use zms_core::metadata::ConsumeFrom;
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Subscription,
    status::{Cause, Health, State},
};

use crate::{
    fake::Event,
    fixture::{Fixture, counts},
};

const NEVER: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn old_cluster_is_drained_before_the_new_one_starts() {
    let (fixture, old) = Fixture::new(3);
    let new = fixture.engine.cluster("b", 3);
    fixture.change(|route| route.consume_from = ConsumeFrom::Latest);
    old.state().committed.extend([(0, 0), (1, 0), (2, 0)]);
    (0..3).for_each(|p| old.fill(p, 20));
    (0..3).for_each(|p| new.fill(p, 10));
    let script = Recorder::new();
    script.hold(1, 12);
    let sub = script.subscribe(fixture.subscriber().switch_limit(NEVER));
    eventually("one message is stuck", || script.started(1).len() == 13).await;
    fixture.switch_to("b");
    eventually("it is switching", || sub.inspect().state == State::Switching).await;
    eventually("the others are done", || [0, 2].iter().all(|p| old.committed(*p) == Some(20))).await;
    old.fill(0, 5);
    eventually("what still comes is handled", || old.committed(0) == Some(25)).await;
    assert!(new.state().members.is_empty());

    script.release(1, 12);
    eventually("the new cluster is handled", || (0..3).all(|p| new.committed(p) == Some(10))).await;
    let history = script.history();
    let boundary = history.iter().position(|call| call.0 == "b").unwrap();
    assert_eq!(boundary, 65, "everything on the old cluster comes first");
    assert_eq!(history.len(), 65 + 30, "each once, and the new cluster from its beginning");
    assert_eq!((counts(&sub).switches, counts(&sub).forced_switches), (1, 0));
    eventually("the old client is closed", || old.state().members[0].left).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_member_waits_for_the_partitions_of_others() {
    let (fixture, old) = Fixture::new(2);
    let new = fixture.engine.cluster("b", 2);
    (0..2).for_each(|p| old.fill(p, 5));
    (0..2).for_each(|p| new.fill(p, 5));
    let one = Recorder::new();
    let two = Recorder::new();
    (0..2).for_each(|p| two.hold(p, 7));
    let first = one.subscribe(fixture.subscriber().switch_limit(NEVER).workers(1));
    eventually("the first messages are done", || (0..2).all(|p| old.committed(p) == Some(5))).await;
    let second = two.subscribe(fixture.subscriber().switch_limit(NEVER).workers(1));
    eventually("partitions are shared", || {
        first.inspect().partitions.len() == 1 && second.inspect().partitions.len() == 1
    })
    .await;
    (0..2).for_each(|p| old.fill(p, 5));
    eventually("one member is stuck and the other has nothing left", || {
        let stuck = second.inspect().partitions.iter().all(|p| p.oldest.is_some_and(|o| o.offset == 7));
        stuck && (0..2).any(|p| old.committed(p) == Some(10))
    })
    .await;
    fixture.switch_to("b");
    eventually("both are switching", || {
        [&first, &second].iter().all(|sub| sub.inspect().state == State::Switching)
    })
    .await;
    // Long enough for the idle member to probe the group's offsets several times.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(new.state().members.is_empty(), "no member has joined the new cluster");
    (0..2).for_each(|p| two.release(p, 7));
    eventually("the new cluster is handled", || (0..2).all(|p| new.committed(p) == Some(5))).await;
    first.shutdown(TIMEOUT).await.unwrap();
    second.shutdown(TIMEOUT).await.unwrap();
}

fn waits_for(subscription: &Subscription, name: &str, words: &str) -> bool {
    let Health::Degraded { causes } = subscription.health() else { return false };
    causes.iter().any(|it| matches!(it, Cause::Move { cluster, reason } if cluster.as_str() == name && reason.contains(words)))
}

#[tokio::test]
async fn a_stalled_drain_is_reported_and_loses_nothing() {
    let (fixture, old) = Fixture::new(1);
    let new = fixture.engine.cluster("b", 1);
    old.fill(0, 5);
    new.fill(0, 5);
    let script = Recorder::new();
    script.hold(0, 2);
    let sub = script.subscribe(fixture.subscriber().switch_limit(Duration::from_millis(500)));
    eventually("one message is stuck", || script.started(0).len() == 3).await;
    fixture.switch_to("b");
    eventually("the health names the old cluster", || waits_for(&sub, "a", "no progress")).await;
    assert!(new.state().members.is_empty());
    script.release(0, 2);
    eventually("the new cluster is handled", || new.committed(0) == Some(5)).await;
    assert_eq!((old.committed(0), counts(&sub).forced_switches), (Some(5), 0));
    eventually("it is healthy", || sub.health() == Health::Healthy).await;
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn an_unreachable_old_cluster_is_awaited_until_an_operator_gives_it_up() {
    let (fixture, old) = Fixture::new(1);
    let new = fixture.engine.cluster("b", 1);
    old.fill(0, 5);
    new.fill(0, 5);
    let sub = Recorder::new().subscribe(fixture.subscriber().unreachable_limit(Duration::from_millis(500)));
    eventually("the old cluster is handled", || old.committed(0) == Some(5)).await;
    old.state().down = true;
    old.state().slow = Duration::from_millis(200);
    fixture.switch_to("b");
    eventually("the health names the old cluster", || waits_for(&sub, "a", "does not respond")).await;
    assert!(new.state().members.is_empty());
    fixture.remove_cluster("a");
    eventually("the new cluster is handled", || new.committed(0) == Some(5)).await;
    assert_eq!(counts(&sub).forced_switches, 1);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_log_whose_last_records_are_compacted_is_finished() {
    let (fixture, old) = Fixture::new(1);
    let new = fixture.engine.cluster("b", 1);
    old.fill(0, 5);
    old.compact_from(0, 3);
    new.fill(0, 5);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber());
    script.at_least(3).await;
    fixture.switch_to("b");
    eventually("the new cluster is handled", || new.committed(0) == Some(5)).await;
    assert_eq!(counts(&sub).forced_switches, 0);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn reverted_route_keeps_the_member_on_its_cluster() {
    let (fixture, old) = Fixture::new(1);
    let new = fixture.engine.cluster("b", 1);
    old.fill(0, 5);
    let script = Recorder::new();
    script.hold(0, 2);
    let sub = script.subscribe(fixture.subscriber().switch_limit(NEVER));
    eventually("one message is stuck", || script.started(0).len() == 3).await;
    fixture.switch_to("b");
    eventually("it is switching", || sub.inspect().state == State::Switching).await;
    fixture.switch_to("a");
    eventually("it is back", || sub.inspect().state == State::Running).await;
    script.release(0, 2);
    old.fill(0, 5);
    eventually("handling continues", || old.committed(0) == Some(10)).await;
    assert!(new.state().members.is_empty());
    assert_eq!((old.state().members.len(), counts(&sub).switches), (1, 0));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn every_intermediate_cluster_is_drained() {
    let (fixture, a) = Fixture::new(1);
    let (b, c) = (fixture.engine.cluster("b", 1), fixture.engine.cluster("c", 1));
    for cluster in [&a, &b, &c] {
        cluster.fill(0, 5);
    }
    let script = Recorder::new();
    script.hold(0, 2);
    let sub = script.subscribe(fixture.subscriber().switch_limit(NEVER));
    eventually("one message is stuck", || script.started(0).len() == 3).await;
    for cluster in ["b", "c"] {
        fixture.switch_to(cluster);
        eventually("the member has the new route", || sub.inspect().route.as_str() == cluster).await;
    }
    script.release(0, 2);
    eventually("the last cluster is handled", || c.committed(0) == Some(5)).await;
    let clusters: Vec<String> = script.history().into_iter().map(|call| call.0).collect();
    assert_eq!(clusters, [["a"; 5], ["b"; 5], ["c"; 5]].concat());
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn changed_cluster_settings_rebuild_the_client_at_the_same_offsets() {
    let (fixture, cluster) = Fixture::new(2);
    (0..2).for_each(|p| cluster.fill(p, 100));
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().commit_interval(NEVER));
    eventually("all is handled", || counts(&sub).handled == 200).await;
    fixture.change(|route| Arc::make_mut(&mut route.cluster).bootstrap = "elsewhere:9092".to_owned());
    eventually("the client is replaced", || cluster.state().members.len() == 2).await;
    assert_eq!(cluster.state().members[1].bootstrap, "elsewhere:9092");
    (0..2).for_each(|p| cluster.fill(p, 10));
    eventually("handling continues", || counts(&sub).handled == 220).await;
    for p in 0..2 {
        assert_eq!(script.started(p), (0..110).collect::<Vec<_>>(), "each once");
    }
    assert_eq!((counts(&sub).rebuilds, counts(&sub).switches), (1, 0));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn client_that_fails_during_a_switch_is_rebuilt_on_the_old_cluster() {
    let (fixture, old) = Fixture::new(1);
    let new = fixture.engine.cluster("b", 1);
    old.fill(0, 5);
    new.fill(0, 5);
    let script = Recorder::new();
    script.hold(0, 2);
    let sub = script.subscribe(fixture.subscriber().switch_limit(NEVER));
    eventually("one message is stuck", || script.started(0).len() == 3).await;
    fixture.switch_to("b");
    eventually("it is switching", || sub.inspect().state == State::Switching).await;
    let fatal = zms_sdk::producer::FailureKind::Fatal;
    old.push_event(0, Event::Fail(crate::fake::failure(fatal)));
    eventually("the client is replaced", || old.state().members.len() == 2).await;
    script.release(0, 2);
    eventually("both are handled", || old.committed(0) == Some(5) && new.committed(0) == Some(5)).await;
    assert_eq!(counts(&sub).forced_switches, 0);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_switch_reverted_between_two_polls_is_drained_while_producers_keep_sending() {
    let (fixture, a) = Fixture::new(1);
    let b = fixture.engine.cluster("b", 1);
    let script = Recorder::new();
    let sub = script.subscribe(fixture.subscriber().switch_limit(NEVER));
    sub.ready().await.unwrap();
    fixture.switch_to("b");
    b.fill(0, 5);
    fixture.route_received().await;
    fixture.switch_to("a");
    let mut sent = 0;
    eventually("the member has drained b and returned", || {
        a.fill(0, 1);
        sent += 1;
        counts(&sub).switches == 2
    })
    .await;
    eventually("a is handled", || a.committed(0) == Some(sent)).await;
    let on =
        |name| script.history().iter().filter(|call| call.0 == name).map(|call| call.1).collect::<Vec<_>>();
    assert_eq!((on("a"), on("b")), ((0..sent).collect(), (0..5).collect()));
    assert_eq!(counts(&sub).forced_switches, 0);
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_reverted_switch_ends_although_producers_stay_on_the_other_cluster() {
    let (fixture, _a) = Fixture::new(1);
    let b = fixture.engine.cluster("b", 1);
    let sub = Recorder::new().subscribe(fixture.subscriber().switch_limit(NEVER));
    sub.ready().await.unwrap();
    fixture.switch_to("b");
    b.fill(0, 5);
    fixture.route_received().await;
    fixture.switch_to("a");
    eventually("the member has returned", || {
        b.fill(0, 1);
        counts(&sub).switches == 2
    })
    .await;
    assert!(b.committed(0) >= Some(5));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn a_reverted_switch_to_an_unreachable_cluster_is_reported_and_the_member_stays() {
    let (fixture, a) = Fixture::new(1);
    fixture.engine.cluster("b", 1).state().down = true;
    let sub = Recorder::new().subscribe(fixture.subscriber().unreachable_limit(Duration::from_millis(500)));
    sub.ready().await.unwrap();
    fixture.switch_to("b");
    fixture.route_received().await;
    fixture.switch_to("a");
    eventually("the health names b", || waits_for(&sub, "b", "does not respond")).await;
    a.fill(0, 5);
    eventually("a is handled", || a.committed(0) == Some(5)).await;
    fixture.remove_cluster("b");
    eventually("b is given up", || counts(&sub).forced_switches == 1).await;
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!((a.state().members.len(), counts(&sub).forced_switches), (1, 1));
}

#[tokio::test]
async fn a_shutdown_during_a_drain_counts_the_backlog() {
    for _ in 0..10 {
        let (fixture, a) = Fixture::new(1);
        fixture.engine.cluster("b", 1);
        fixture.change(|route| route.suspended = true);
        a.fill(0, 5);
        let sub = Recorder::new().subscribe(fixture.subscriber());
        sub.ready().await.unwrap();
        fixture.switch_to("b");
        eventually("it is switching", || sub.inspect().state == State::Switching).await;
        sub.shutdown(TIMEOUT).await.unwrap();
        let backlog = counts(&sub).passed_over_abandoned;
        // A shutdown waits only briefly for the first reading. If that stalls, nothing is counted and the run is repeated.
        if backlog != 0 {
            assert_eq!(backlog, 5);
            return;
        }
    }
    panic!("no shutdown got a reading of the backlog");
}
