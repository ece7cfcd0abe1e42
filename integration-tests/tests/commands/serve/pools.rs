//! The load of pooled clusters on the page and in the metrics.

use zms_integration_tests::{
    cli::{Server, assert_contains, pool_with_a_full_cluster},
    wait::await_that,
};

use super::browser::Browser;

#[test]
fn a_cluster_shows_its_replicas_peak_rate_and_headroom() {
    let fixture = pool_with_a_full_cluster();
    let server = Server::start(&fixture.operator);
    let status =
        server.await_json("/api/status", |status| status["clusters"][0]["placement"]["headroom"] == 0.0);
    let placement = &status["clusters"][0]["placement"];
    assert!(placement["replicas"].as_u64() >= Some(2) && placement["peakRate"].is_number(), "{placement}");
    let metrics = || server.request("GET /metrics", "localhost").body;
    await_that("the load is a metric", || {
        metrics().contains(r#"zmsctl_cluster_load_ratio{pool="main",cluster="a"}"#)
    });
    assert_contains(&metrics(), r#"zmsctl_source_stale{source="pools"}"#);
    if let Some(browser) = Browser::start() {
        browser.open(&server.url);
        browser.await_text("dt", "Headroom %");
    }
}
