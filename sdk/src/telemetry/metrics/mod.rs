//! Publishes metrics to the service's `metrics` recorder, if it has installed one.
//!
//! Nothing is recorded per message. A task samples the SDK's own counters at an interval and publishes the changes.

mod catalogue;
mod sampler;
mod view;

use std::time::Duration;

use sampler::Sampler;
pub(crate) use view::{Member, MetricsSample};

/// Publishes metrics at an interval until `sample` returns `None`, which means that the handle was dropped.
pub(crate) async fn publish(every: Duration, sample: impl Fn() -> Option<MetricsSample>) {
    let mut sampler = Sampler::default();
    loop {
        tokio::time::sleep(every).await;
        let sample = sample();
        let is_closed = sample.is_none();
        // The service may install its recorder late, so the metrics are described every time.
        metrics::with_recorder(|recorder| {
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
