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

/// Runs `test` in a process of its own, and returns `true` there. The other tests share a process and change its state.
#[cfg(target_os = "linux")]
pub(crate) fn is_isolated(test: &str) -> bool {
    use std::{env, process::Command};

    const CHILD: &str = "HOST_TEST_CHILD";
    if env::var_os(CHILD).is_some() {
        return true;
    }
    let output = Command::new(env::current_exe().unwrap()).arg(test).env(CHILD, "1").output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains("1 passed"), "{}: {report}", output.status);
    false
}
