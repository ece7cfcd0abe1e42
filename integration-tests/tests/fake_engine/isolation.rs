//! Subscriptions share poll threads, and none waits for another.

use std::sync::Arc;

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::Subscription;

use crate::{
    fake::{Event, FakeCluster},
    fixture::{Fixture, counts},
};

/// More than the scheduler runs at once on any machine.
const GROUPS: usize = 12;

/// Starts a subscription on a cluster of its own, which `prepare` sets up.
fn start(script: &Recorder, prepare: impl Fn(&FakeCluster)) -> (Subscription, Arc<FakeCluster>) {
    let (fixture, cluster) = Fixture::new(1);
    prepare(&cluster);
    (script.subscribe(fixture.subscriber().drain_limit(TIMEOUT * 2)), cluster)
}

/// Takes another group through its whole life: it joins, handles messages, commits and shuts down.
async fn run_another_group() {
    let (subscription, cluster) = start(&Recorder::new(), |_| ());
    for count in 1..=3 {
        cluster.fill(0, 1);
        eventually("the other group commits", || cluster.committed(0) == Some(count)).await;
    }
    subscription.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn revocations_that_wait_for_handlers_do_not_stop_another_group() {
    let script = Recorder::new();
    script.hold(0, 0);
    let groups: Vec<_> = (0..GROUPS).map(|_| start(&script, |cluster| cluster.fill(0, 1))).collect();
    eventually("every handler is running", || script.count() == GROUPS).await;
    for (subscription, cluster) in &groups {
        cluster.push_event(0, Event::Revoke(vec![0]));
        eventually("the revocation has begun", || counts(subscription).revocations == 1).await;
    }

    run_another_group().await;

    assert!(groups.iter().all(|(subscription, _)| counts(subscription).drain_timeouts == 0));
    script.release(0, 0);
    for (subscription, cluster) in groups {
        eventually("the revocation has committed", || cluster.committed(0) == Some(1)).await;
        subscription.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn requests_to_dead_clusters_do_not_stop_another_group() {
    let script = Recorder::new();
    let hang = |cluster: &FakeCluster| {
        let mut state = cluster.state();
        (state.down, state.hangs) = (true, true);
    };
    let groups: Vec<_> = (0..GROUPS).map(|_| start(&script, hang)).collect();
    eventually("every group waits", || {
        groups.iter().all(|(_, cluster)| cluster.state().hanging_requests > 0)
    })
    .await;

    run_another_group().await;

    for (_, cluster) in &groups {
        cluster.fill(0, 1);
        let mut state = cluster.state();
        (state.down, state.hangs) = (false, false);
    }
    for (subscription, cluster) in groups {
        eventually("the group has recovered", || cluster.committed(0) == Some(1)).await;
        subscription.shutdown(TIMEOUT).await.unwrap();
    }
}
