//! An ordered migration and its reversal under load.

use std::time::Duration;

use zms_integration_tests::deployment::Deployment;
use zms_integration_tests::migration::{Load, migrate_back_and_forth};
use zms_integration_tests::resources::HEAVY;

use super::program;

/// The longest allowed pause. A migration takes far less, even on a busy machine.
const MAX_PAUSE: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
async fn round_trip_has_no_loss_duplicates_reordering_or_failed_sends() {
    let _turn = HEAVY.lock().await;
    let deployment = Deployment::shared().await;
    let load = Load { producers: 4, rate: 400, groups: 2, members: 2 };
    let report = migrate_back_and_forth(program(), &deployment, load, 2).await;
    println!("{report}");
    report.verdict().unwrap();
    assert_eq!((report.failed.count, report.unknown.count, report.duplicates()), (0, 0, 0));
    let longest = report.longest();
    assert!(longest.send < MAX_PAUSE && longest.gap < MAX_PAUSE, "{longest:?}");
}
