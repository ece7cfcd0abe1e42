//! A planned move under load.

use std::time::Duration;

use zms_integration_tests::deployment::Deployment;
use zms_integration_tests::migration::{Load, there_and_back};
use zms_integration_tests::services::require_services;

use super::program;

/// Far more than a move takes on a busy machine.
const STANDSTILL_LIMIT: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_goes_there_and_back_without_loss_duplicates_reordering_or_a_failed_send() {
    if !require_services() {
        return;
    }
    let deployment = Deployment::shared().await;
    let load = Load { senders: 4, rate: 400, groups: 2, members: 2 };
    let findings = there_and_back(program(), &deployment, load, 2).await;
    println!("{findings}");
    findings.verdict().unwrap();
    assert_eq!((findings.failed.count, findings.unknown.count, findings.repeated()), (0, 0, 0));
    let longest = findings.longest();
    assert!(longest.send < STANDSTILL_LIMIT && longest.gap < STANDSTILL_LIMIT, "{longest:?}");
}
