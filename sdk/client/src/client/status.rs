//! The status report of a handle.

use std::{sync::Arc, time::Duration};

use serde::Serialize;

use super::handle::Inner;
use crate::{
    consumer::SubscriptionControl,
    producer::ProducerStats,
    registry::port::Session,
    routing::RoutingCounters,
    telemetry::metrics::{Member, MetricsSample},
    util::serialize,
};

/// The state and counters of a handle.
///
/// Serializes with field names in `camelCase`. The names are stable, and fields may be added.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Status {
    /// The connection to the registry.
    pub registry: Session,
    /// The number of topics that this handle sends to.
    pub topics: usize,
    /// The number of subscriptions, including standalone ones.
    pub groups: usize,
    /// The number of routes that come from the snapshot on disk because the registry has not responded yet.
    pub routes_from_snapshot: usize,
    /// The age of the snapshot on disk, if there is one. In JSON: `snapshotAgeMs`.
    #[serde(rename = "snapshotAgeMs", serialize_with = "serialize::some_millis")]
    pub snapshot_age: Option<Duration>,
    /// A message for each entry that cannot be applied. The last valid route stays in use.
    pub troubles: Vec<String>,
    /// Routing counters.
    pub routing: RoutingCounters,
    /// Producer statistics.
    pub sends: ProducerStats,
}

/// Returns a function that samples the handle for its metrics, and returns `None` once the handle is dropped.
pub(super) fn metrics_sampler(inner: &Arc<Inner>) -> impl Fn() -> Option<MetricsSample> + Send + use<> {
    let inner = Arc::downgrade(inner);
    let member = |control: &SubscriptionControl| Member {
        figures: control.figures_by_topic().collect(),
        inspection: control.inspect(),
        is_ready: control.health().is_ready(),
    };
    move || {
        let inner = inner.upgrade()?;
        Some(MetricsSample {
            session: *inner.registry.session().borrow(),
            routing: inner.router.inspect(),
            sends: inner.producers.stats(),
            waited: inner.producers.wait_histograms(),
            topics: inner.producers.topic_metrics(),
            members: inner.subscriptions.members().iter().map(member).collect(),
        })
    }
}
