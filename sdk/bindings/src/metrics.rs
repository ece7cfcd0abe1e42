//! Records the SDK's metrics, and renders them for Prometheus.

use std::{sync::OnceLock, time::Duration};

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

use crate::{failure::Failure, process::check_process};

/// Histogram buckets in seconds, as in `examples/prometheus.rs`.
const BUCKETS: [f64; 12] = [0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 5.0, 30.0];
/// The recorder keeps each value of a histogram until it is rendered, or until this upkeep.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(10);

static RECORDER: OnceLock<Option<PrometheusHandle>> = OnceLock::new();

/// Installs the recorder, once. It must be called on the runtime.
pub(crate) fn install() {
    RECORDER.get_or_init(|| {
        let builder = PrometheusBuilder::new().with_recommended_naming(true).set_buckets(&BUCKETS);
        let installed = builder.and_then(PrometheusBuilder::install_recorder);
        let handle = installed.inspect_err(|error| tracing::error!(%error, "cannot record metrics")).ok()?;
        let kept = handle.clone();
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(UPKEEP_INTERVAL).await;
                kept.run_upkeep();
            }
        });
        Some(handle)
    });
}

/// Returns the metrics of all clients of the process in Prometheus's text format.
///
/// # Errors
/// Fails in the child of a process that has connected.
pub fn render_metrics() -> Result<String, Failure> {
    let Some(Some(handle)) = RECORDER.get() else { return Ok(String::new()) };
    check_process().map(|()| handle.render())
}
