//! Router configuration.

use std::{path::PathBuf, time::Duration};

use tokio::time::Instant;
use zms_core::metadata::BrokerKind;

use crate::config::secret_policy::SecretPolicy;

/// Settings of a [`Router`](super::router::Router). The caller has already applied environment variables.
#[derive(Debug, Clone)]
pub(crate) struct RoutingConfig {
    /// The connect string, which identifies the snapshot of this registry.
    pub(crate) registry: String,
    /// The name of this instance in registrations.
    pub(crate) instance: String,
    /// The language of a binding, which registrations add to the version.
    pub(crate) language: Option<String>,
    /// Local addresses, for gray release. Registrations use the first one.
    pub(crate) addresses: Vec<String>,
    /// The kinds of broker that have an engine. A cluster of any other kind is refused.
    pub(crate) broker_kinds: Vec<BrokerKind>,
    /// How long to wait for a name that does not resolve.
    pub(crate) resolve_timeout: Duration,
    /// How long the registry may be unreachable before the snapshot is used.
    pub(crate) offline_grace: Duration,
    /// The start of the outage, if the registry was already unreachable before the router started.
    pub(crate) unreachable_since: Option<Instant>,
    /// The mean interval between full re-reads, which cover for lost watch events.
    pub(crate) reread_every: Duration,
    /// The maximum number of concurrent registry calls.
    pub(crate) concurrent_calls: usize,
    /// The snapshot file. `None` disables the snapshot.
    pub(crate) snapshot: Option<PathBuf>,
    /// Limits the files that the router reads to detect new credentials.
    pub(crate) secrets: SecretPolicy,
}

impl RoutingConfig {
    /// Returns the defaults, with the detected local address and the default snapshot path.
    ///
    /// Blocks while it resolves host names.
    pub(crate) fn detect(connect: &str, instance: &str) -> Self {
        Self {
            addresses: vec![super::address::own_address(connect).to_string()],
            snapshot: super::snapshot::default_path(connect),
            ..Self::new(connect, instance)
        }
    }

    /// Returns the defaults, without local addresses or a snapshot.
    pub(crate) fn new(connect: &str, instance: &str) -> Self {
        Self {
            registry: connect.to_owned(),
            instance: instance.to_owned(),
            language: None,
            addresses: Vec::new(),
            broker_kinds: vec![BrokerKind::Kafka],
            resolve_timeout: Duration::from_secs(10),
            offline_grace: Duration::from_secs(3),
            unreachable_since: None,
            reread_every: Duration::from_secs(60),
            concurrent_calls: 64,
            snapshot: None,
            secrets: SecretPolicy::default(),
        }
    }

    /// Stores the snapshot in `directory`, under a file name derived from the connect string.
    pub(crate) fn keep_snapshot_in(&mut self, directory: &std::path::Path) {
        self.snapshot = Some(super::snapshot::path_in(directory, &self.registry));
    }
}
