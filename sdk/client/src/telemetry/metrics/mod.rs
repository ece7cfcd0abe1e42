//! Publishes metrics to the service's `metrics` recorder, if it has installed one.
//!
//! Nothing is recorded per message. A task samples the SDK's own counters at an interval and publishes the changes.

mod catalogue;
mod sampler;
mod view;

use std::{sync::Once, time::Duration};

use sampler::Sampler;
pub(crate) use view::{Member, MetricsSample};

/// The version of `metrics` that the SDK is built with.
const VERSION: &str = "0.25";

/// Publishes metrics at an interval until `sample` returns `None`, which means that the handle was dropped.
pub(crate) async fn publish(every: Duration, sample: impl Fn() -> Option<MetricsSample>) {
    let mut sampler = Sampler::default();
    loop {
        tokio::time::sleep(every).await;
        let sample = sample();
        let is_closed = sample.is_none();
        // The service may install its recorder late, so the metrics are described every time.
        metrics::with_recorder(|recorder| {
            report_once_if_absent(recorder);
            sampler::describe(recorder);
            let mut round = sampler.round(recorder);
            if let Some(sample) = sample {
                sample.publish(&mut round);
            }
        });
        if is_closed {
            return;
        }
    }
}

/// A recorder for another version of `metrics` is invisible to this one, and nothing else would reveal that.
fn report_once_if_absent(recorder: &dyn metrics::Recorder) {
    static REPORT: Once = Once::new();
    // The crate cannot tell whether a recorder is installed. Its default is the only usual one without any state.
    if size_of_val(recorder) == 0 {
        REPORT.call_once(|| {
            tracing::info!("no recorder is installed for version {VERSION} of the crate `metrics`, so the SDK's metrics are not exported");
        });
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_log_and_the_manual_name_the_version_in_use() {
        let version = super::VERSION;
        assert!(include_str!("../../../../../Cargo.toml").contains(&format!("\nmetrics = \"{version}\"")));
        assert!(include_str!("../../../../../docs/monitoring.md").contains(&format!("version {version} of")));
        assert_eq!(metrics::with_recorder(|recorder| size_of_val(recorder)), 0);
    }
}
