//! Router counters and inspection data.

use std::time::Duration;

use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::Phase,
    routing::route::Source,
};

/// Routing counters since the handle was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RoutingCounters {
    /// Routes pushed to producers and subscriptions.
    pub adoptions: u64,
    /// Reads that were ignored because they were older than the adopted route.
    pub stale_reads: u64,
    /// Node versions that were invalid or unsupported. The last valid route stayed in use.
    pub unreadable_nodes: u64,
    /// Times that an entry in use, or its cluster, was missing. The last valid route stayed in use.
    pub missing_in_use: u64,
    /// Registry reads that failed.
    pub failed_reads: u64,
    /// Reconnections to the registry.
    pub reconnects: u64,
    /// Periodic re-reads of all entries.
    pub rereads: u64,
    /// Registrations that the registry rejected. The client keeps running unregistered.
    pub failed_registrations: u64,
    /// Route changes that failed because the client panicked.
    pub failed_adoptions: u64,
    /// Snapshot writes that failed.
    pub failed_snapshots: u64,
}

/// The state of the router at one point in time.
#[derive(Debug, Clone)]
pub(crate) struct RoutingInspection {
    /// All entries in use.
    pub(crate) entries: Vec<EntryInspection>,
    pub(crate) counters: RoutingCounters,
    /// The age of the latest snapshot, if there is one.
    pub(crate) snapshot_age: Option<Duration>,
}

/// The state of one topic or group in use.
#[derive(Debug, Clone)]
pub(crate) struct EntryInspection {
    /// `topic orders` or `group billing`.
    pub(crate) entry: String,
    /// The cluster and the origin of the route. `None` before the first route.
    pub(crate) route: Option<(ClusterName, Source)>,
    /// Why there is no route yet, or why the latest read was rejected.
    pub(crate) trouble: Option<String>,
    /// The topic and phase of the running migration, if any.
    pub(crate) moving: Option<(TopicName, Phase)>,
}

impl RoutingInspection {
    /// Returns the number of routes from the registry and the number from the snapshot.
    pub(crate) fn routes_by_source(&self) -> (usize, usize) {
        let sources = || self.entries.iter().filter_map(|entry| Some(entry.route.as_ref()?.1));
        let live = sources().filter(|source| *source == Source::Registry).count();
        (live, sources().count() - live)
    }
}
