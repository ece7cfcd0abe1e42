//! A cluster is emptied.

use std::time::Duration;

use zms_integration_tests::deployment::{Deployment, Sent};
use zms_integration_tests::migration::drain;
use zms_integration_tests::services::require_services;
use zms_sdk::migration::CoordinatorConfig;

#[tokio::test(flavor = "multi_thread")]
async fn all_topics_leave_a_cluster_and_busy_ones_notice_nothing() {
    if !require_services() {
        return;
    }
    let deployment = Deployment::shared().await;
    let second = Duration::from_secs(1);
    let settings = CoordinatorConfig { lag: second, linger: second, ..CoordinatorConfig::default() };
    let drained = drain(&deployment, 16, 4, settings).await;
    println!("{drained}");
    let none = Vec::<String>::new();
    let failed: Vec<_> = drained.sent.iter().flat_map(|Sent { failed, .. }| failed.clone()).collect();
    assert_eq!((drained.left, drained.broken, failed), (none.clone(), none.clone(), none));
}
