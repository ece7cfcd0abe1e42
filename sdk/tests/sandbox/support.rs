//! Helpers for the sandbox tests. The timeout is shorter than that of `common`.

use std::time::{Duration, Instant};

use zms_sdk::testing::Sandbox;

/// Only a failing test reaches this timeout.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `condition` holds, and panics with `what` on timeout.
pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Starts clusters `a` and `b`, with topic `orders` and its group `billing` on `a`.
pub(crate) async fn orders_and_billing(partitions: i32) -> Sandbox {
    let sandbox = crate::common::sandbox(partitions, &[("orders", "a")]).await;
    sandbox.group("billing", "orders").await.unwrap();
    sandbox
}
