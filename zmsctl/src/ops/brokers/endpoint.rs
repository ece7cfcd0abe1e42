//! The one place that opens clients for a cluster's brokers.

use std::sync::Arc;

use zms_core::{metadata::ClusterSpec, routing::resolve::ClusterFault};
use zms_sdk_client::{
    ClusterName,
    engine::{
        ClusterAdmin, Engine, Engines, OpenError,
        migration::{MigrationClient, MigrationEngine},
    },
};
use zms_sdk_operator::admin::{Admin, ClusterMeta};

use crate::error::CommandError;

/// A cluster's entry, resolved for its engine.
pub(crate) struct Endpoint {
    engines: Engines,
    pub(crate) spec: Arc<ClusterSpec>,
}

impl Endpoint {
    /// Reads the cluster's entry. Fails if a connection would be a downgrade to plaintext.
    pub(crate) async fn read(admin: &Admin, name: &ClusterName) -> Result<Self, CommandError> {
        Self::of(admin, name, &admin.connectable_cluster(name).await?)
    }

    /// For a caller that has read `meta` with [`Admin::connectable_cluster`].
    pub(crate) fn of(admin: &Admin, name: &ClusterName, meta: &ClusterMeta) -> Result<Self, CommandError> {
        // The entries of unit tests name hosts that do not exist, and looking those up would take time.
        #[cfg(test)]
        if !meta.bootstrap.starts_with("127.0.0.1:") {
            return Err(CommandError::Other("an in-memory registry has no brokers".to_owned()));
        }
        let engines = Engines::default().using(admin.registry());
        let spec = engines.resolve(name, meta).map_err(|fault| CommandError::Refused(fault.to_string()))?;
        Ok(Self { engines, spec: Arc::new(spec) })
    }

    /// Opens a client for topics and offsets. It connects at its first request.
    pub(crate) fn admin(&self) -> Result<Arc<dyn ClusterAdmin>, CommandError> {
        self.open_admin().map_err(|error| CommandError::Refused(error.to_string()))
    }

    /// Like [`admin`](Self::admin), for a caller that tells the reasons of a failure apart.
    pub(crate) fn open_admin(&self) -> Result<Arc<dyn ClusterAdmin>, OpenError> {
        self.engines.open_admin(&self.spec)
    }

    /// Opens a client that can also list the cluster's groups, and a topic's replicas and own settings.
    pub(crate) fn inspector(&self) -> Result<Arc<dyn MigrationClient>, CommandError> {
        self.engines.open_for_moves(&self.spec).map_err(|error| CommandError::Refused(error.to_string()))
    }
}

/// Returns `false` for a kind of broker that only a service's own engine supports.
pub(crate) fn has_engine(name: &ClusterName, meta: &ClusterMeta) -> bool {
    !matches!(Engines::default().resolve(name, meta), Err(ClusterFault::UnsupportedBroker { .. }))
}
