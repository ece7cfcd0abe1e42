//! The operator API for editing clusters, topics and groups in the registry.
//!
//! Every write is a compare-and-set, so concurrent edits by operators or the ZMS console never overwrite each other. An
//! edited node keeps its format and any fields that this version does not know.
//!
//! ```
//! # tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
//! use zms_sdk::{
//!     ClusterName, GroupName, TopicName,
//!     admin::{Admin, Safety},
//!     registry::MemoryRegistry,
//! };
//!
//! let admin = Admin::new(MemoryRegistry::new().shared());
//! let (a, orders, billing) = (ClusterName::new("a")?, TopicName::new("orders")?, GroupName::new("billing")?);
//! let format = admin.default_format(None).await?;
//! admin.add_cluster(&a, format, |cluster| cluster.bootstrap = "kafka-a:9092".to_owned()).await?;
//! admin.add_topic(&orders, format, &a, |_| ()).await?;
//! admin.add_group(&billing, format, &orders, |group| group.suspend = true).await?;
//! assert_eq!(admin.group(&billing).await?.cluster, a);
//!
//! admin.set_group(&billing, Safety::Checked, |group| group.suspend = false).await?;
//! assert!(admin.remove_topic(&orders, Safety::Checked).await.is_err(), "billing is bound to it");
//! # Ok::<(), Box<dyn std::error::Error>>(()) })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod client;
mod cluster;
#[cfg(test)]
mod console_tests;
mod entry_name;
mod error;
mod format;
mod group;
mod group_links;
pub(crate) mod java;
mod link_rules;
pub(crate) mod membership;
mod restore;
mod settings;
mod store;
#[cfg(test)]
mod tests;
mod topic;
mod topic_updates;
mod validate;

pub use client::LiveClient;
#[doc(hidden)]
pub use cluster::shown_properties;
pub use entry_name::EntryName;
pub use error::AdminError;
#[doc(hidden)]
pub use group_links::{GroupLinks, Link};
#[doc(hidden)]
pub use membership::absent_consumers;
#[doc(hidden)]
pub use restore::{StrayClient, TopicRepair};
pub use settings::{BackupState, UnsyncedEntry};
pub use zms_core::metadata::{
    BrokerKind, ClusterMeta, Format, GrayRelease, GroupMeta, MetaError, StatisticsLogger, TopicMeta,
};
// `ConsumeFrom` is documented in `consumer`. `JavaFault` is only used by zmsctl.
#[doc(hidden)]
pub use zms_core::metadata::{ConsumeFrom, JavaFault};

use zms_sdk_client::registry::port::SharedRegistry;

use self::store::Store;

/// A handle for editing the registry. Clones share the connection.
///
/// Dropping one of its futures does not cancel the request, so a write may still be applied.
#[derive(Debug, Clone)]
pub struct Admin {
    store: Store,
}

impl Admin {
    /// Creates a handle for `registry`.
    pub fn new(registry: SharedRegistry) -> Self {
        Self { store: Store { registry } }
    }

    /// Returns the registry.
    #[doc(hidden)]
    pub fn registry(&self) -> &SharedRegistry {
        &self.store.registry
    }
}

/// Whether to refuse operations that could disrupt running services.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Safety {
    /// Refuse them with [`AdminError::InUse`] or [`AdminError::Misplaced`].
    #[default]
    Checked,
    /// Perform them. Edits that conflict with a running migration are still refused.
    Forced,
}

/// An item in a list of clusters, topics or groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry<M> {
    /// The entry's name.
    pub name: String,
    /// The parsed entry, `None` if its node is empty, or the parse error.
    pub meta: Result<Option<M>, MetaError>,
}
