//! Moves that promise more or less than the order of keys without closing anything first, there and back.

use zms_integration_tests::deployment::Deployment;
use zms_integration_tests::services::require_services;
use zms_sdk::migration::Mode;

use super::support::Running;

#[tokio::test(flavor = "multi_thread")]
async fn services_notice_nothing_of_a_move_that_closes_the_source_first() {
    there_and_back(Mode::Strict).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn services_notice_nothing_of_a_move_that_holds_nobody() {
    there_and_back(Mode::Fast).await;
}

async fn there_and_back(mode: Mode) {
    if !require_services() {
        return;
    }
    let deployment = Deployment::shared().await;
    let running = Running::start(&deployment).await;
    running.until_handled_on("a").await;
    for to in ["b", "a"] {
        running.go(&deployment, (to, mode.clone())).await;
    }
    running.finish(&format!("there and back, {mode}")).await;
}
