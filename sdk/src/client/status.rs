//! What a handle shows of itself.

use std::{sync::Arc, time::Duration};

use serde::Serialize;

use super::handle::Inner;
use crate::{
    consumer::Ending,
    producer::ProducerStats,
    registry::port::Session,
    routing::RoutingCounters,
    telemetry::metrics::{Member, View},
    util::serialize,
};

/// A handle at one moment.
///
/// It can be serialised; names are those of the fields in `camelCase` and stay, fields may be added.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Status {
    /// The connection to the registry.
    pub registry: Session,
    /// Topics that this handle sends to.
    pub topics: usize,
    /// Its subscriptions, those without a group included.
    pub groups: usize,
    /// Routes in use that come from the snapshot on disk, because the registry has not answered yet.
    pub routes_from_snapshot: usize,
    /// Age of the snapshot on disk, when there is one; as JSON `snapshotAgeMs`, in milliseconds.
    #[serde(rename = "snapshotAgeMs", serialize_with = "serialize::some_millis")]
    pub snapshot_age: Option<Duration>,
    /// Entries that cannot be followed now, with the reason; their last good route stands.
    pub troubles: Vec<String>,
    /// Counts of following the registry.
    pub routing: RoutingCounters,
    /// Sends.
    pub sends: ProducerStats,
}

/// What the metrics are read from, for as long as the handle is there.
pub(super) fn view(inner: &Arc<Inner>) -> impl Fn() -> Option<View> + Send + use<> {
    let inner = Arc::downgrade(inner);
    let member = |ending: &Ending| Member {
        figures: ending.figures(),
        inspection: ending.inspect(),
        is_ready: ending.health().is_ready(),
    };
    move || {
        let inner = inner.upgrade()?;
        Some(View {
            session: *inner.registry.session().borrow(),
            routing: inner.router.inspect(),
            sends: inner.producers.stats(),
            waited: inner.producers.waited(),
            topics: inner.producers.figures(),
            members: inner.subscriptions.members().iter().map(member).collect(),
        })
    }
}
