//! An operator switches a topic and its group to another cluster manually, under load.

use std::time::Duration;

use zms_integration_tests::{
    deployment::{Deployment, Traffic},
    wait::eventually,
};
use zms_sdk::consumer::Ordering;

/// The longest allowed pause of a send or of the group. A switch takes far less, even on a busy machine.
const MAX_PAUSE: Duration = Duration::from_secs(45);

#[tokio::test(flavor = "multi_thread")]
async fn switch_causes_no_loss_duplicates_or_reordering() {
    switch_through(&["b"], Ordering::Partition).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_follow_a_switch_and_its_reversal() {
    switch_through(&["b", "a"], Ordering::Partition).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_ordered_group_follows_a_switch_and_its_reversal() {
    switch_through(&["b", "a"], Ordering::Key).await;
}

async fn switch_through(clusters: &[&str], ordering: Ordering) {
    let deployment = Deployment::shared().await;
    let mut traffic = Traffic::start(&deployment, ordering).await;
    for &cluster in clusters {
        deployment.set_topic_cluster(traffic.workload.topic(), cluster).await;
        deployment.set_group_cluster(traffic.workload.group(), cluster).await;
        // A member that is still on the old cluster at the next change might never switch.
        let switched = || traffic.members.iter().all(|member| member.inspect().cluster.as_str() == cluster);
        eventually(&format!("all members are on {cluster}"), switched).await;
        traffic.until_handled_on(cluster).await;
    }

    assert!(traffic.stop_sending(&format!("a to {clusters:?} by {ordering:?}")).await < MAX_PAUSE);
    for member in &traffic.members {
        let counts = member.inspect().counts;
        assert_eq!((counts.switches, counts.forced_switches), (clusters.len() as u64, 0), "{counts:?}");
    }
    for zms in &traffic.handles {
        let stats = zms.status().sends;
        assert_eq!((stats.late_switches, stats.left_behind, stats.unusable), (0, 0, 0), "{stats:?}");
    }
    traffic.close().await;
}
