//! How the routing driver behaves.

use std::{path::PathBuf, time::Duration};

use tokio::time::Instant;
use zms_core::metadata::BrokerKind;

/// Settings of a [`Router`](super::Router), complete: whoever builds it has read the environment.
#[derive(Debug, Clone)]
pub(crate) struct RoutingConfig {
    /// The connect string: tells whether a snapshot belongs to this registry.
    pub(crate) registry: String,
    /// Name of this instance in registrations.
    pub(crate) instance: String,
    /// Own addresses, for gray release; the first one stands in registrations.
    pub(crate) addresses: Vec<String>,
    /// The kinds of broker that have an engine. A cluster of any other kind is refused.
    pub(crate) broker_kinds: Vec<BrokerKind>,
    /// How long a name that leads nowhere is waited for.
    pub(crate) resolve_timeout: Duration,
    /// How long the registry may be silent before the snapshot is used.
    pub(crate) offline_grace: Duration,
    /// Since when it has been, if it was asked before.
    pub(crate) silent_since: Option<Instant>,
    /// Mean time between re-reads of everything behind the watches.
    pub(crate) reread_every: Duration,
    /// Registry calls under way at once.
    pub(crate) concurrent_calls: usize,
    /// The snapshot's file; `None`: no snapshot.
    pub(crate) snapshot: Option<PathBuf>,
    /// How long changes are gathered before the snapshot is written.
    pub(crate) snapshot_debounce: Duration,
}

impl RoutingConfig {
    /// The defaults for the registry that `connect` leads to, with what the system says: the own address on the way to
    /// the registry, and the state directory for the snapshot.
    ///
    /// Blocking: may resolve host names.
    pub(crate) fn found(connect: &str, instance: &str) -> Self {
        Self {
            addresses: vec![super::address::own_address(connect).to_string()],
            snapshot: super::snapshot::default_path(connect),
            ..Self::new(connect, instance)
        }
    }

    /// The defaults, without own addresses and without a snapshot.
    pub(crate) fn new(connect: &str, instance: &str) -> Self {
        Self {
            registry: connect.to_owned(),
            instance: instance.to_owned(),
            addresses: Vec::new(),
            broker_kinds: vec![BrokerKind::Kafka],
            resolve_timeout: Duration::from_secs(10),
            offline_grace: Duration::from_secs(3),
            silent_since: None,
            reread_every: Duration::from_secs(60),
            concurrent_calls: 64,
            snapshot: None,
            snapshot_debounce: Duration::from_secs(1),
        }
    }

    /// Keeps the snapshot in this directory, under a name that belongs to the registry.
    pub(crate) fn keep_snapshot_in(&mut self, directory: &std::path::Path) {
        self.snapshot = Some(super::snapshot::path_in(directory, &self.registry));
    }
}
