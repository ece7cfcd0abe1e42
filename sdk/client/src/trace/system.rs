//! The messaging system of each cluster.
//!
//! A receipt and a delivery name only their cluster, and the tracers of Go and Python see nothing else. The
//! table is therefore that of the process. The registries' clusters bound it.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::RwLock;

static SYSTEMS: RwLock<BTreeMap<Arc<str>, &'static str>> = RwLock::new(BTreeMap::new());

/// Records the kind of broker for which a client of `cluster` is opened.
pub(crate) fn note_broker_kind(cluster: &Arc<str>, kind: &str) {
    let system = if kind.eq_ignore_ascii_case("rocketmq") { "rocketmq" } else { "kafka" };
    SYSTEMS.write().insert(Arc::clone(cluster), system);
}

/// Returns OpenTelemetry's `messaging.system` for a cluster to which the process has opened a client.
pub fn messaging_system(cluster: &str) -> Option<&'static str> {
    SYSTEMS.read().get(cluster).copied()
}
