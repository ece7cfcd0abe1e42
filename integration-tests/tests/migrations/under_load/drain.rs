//! Draining a cluster.

use std::time::Duration;

use zms_integration_tests::deployment::{Deployment, SendStats};
use zms_integration_tests::migration::drain;
use zms_sdk_operator::migration::CoordinatorConfig;

#[tokio::test(flavor = "multi_thread")]
async fn drain_migrates_all_topics_without_affecting_clients() {
    let deployment = Deployment::shared().await;
    let second = Duration::from_secs(1);
    let settings = CoordinatorConfig { lag: second, linger: second, ..CoordinatorConfig::default() };
    let report = drain(&deployment, 16, 4, settings).await;
    println!("{report}");
    let none = Vec::<String>::new();
    let failed: Vec<_> = report.sent.iter().flat_map(|SendStats { failed, .. }| failed.clone()).collect();
    assert_eq!((report.left_behind, report.violations, failed), (none.clone(), none.clone(), none));
}
