//! Editing the registry: what operators do, as an API.
//!
//! Every write is a compare-and-set on what was read, so that two operators, or an operator and ZMS's console, never
//! overwrite one another unseen, and a node keeps its format and all that this version does not know of it.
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
mod edits;
mod entry_name;
mod error;
mod format;
mod group;
pub(crate) mod java;
pub(crate) mod membership;
mod repair;
mod settings;
mod store;
#[cfg(test)]
mod tests;
mod topic;

use std::sync::Arc;

pub use client::LiveClient;
#[doc(hidden)]
pub use cluster::shown_properties;
pub use entry_name::EntryName;
pub use error::AdminError;
pub use membership::absent_consumers;
pub use settings::{BackupState, UnsyncedEntry};
pub use zms_core::metadata::{
    BrokerKind, ClusterMeta, Format, GrayRelease, GroupMeta, JavaFault, MetaError, StatisticsLogger,
    TopicMeta,
};
// Documented in `consumer`.
#[doc(hidden)]
pub use zms_core::metadata::ConsumeFrom;

use self::store::Store;
use crate::registry::port::SharedRegistry;

// Names of version 0.1.0.
#[doc(hidden)]
pub use self::GrayRelease as Gate;

/// Edits a registry. Clones share its connection.
///
/// Dropping one of its futures abandons the wait, not the request: a write may still take effect.
#[derive(Debug, Clone)]
pub struct Admin {
    store: Arc<Store>,
}

impl Admin {
    /// Edits this registry.
    pub fn new(registry: SharedRegistry) -> Self {
        Self { store: Arc::new(Store::new(registry)) }
    }
}

/// Whether an operation that could harm running services is refused or done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Safety {
    /// Refused with [`AdminError::InUse`] or [`AdminError::Misplaced`].
    #[default]
    Checked,
    /// Done. A running migration is respected even so.
    Forced,
}

/// One entry of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry<M> {
    /// Its name.
    pub name: String,
    /// What it says; `None` while its node is empty, an error if it cannot be understood.
    pub meta: Result<Option<M>, MetaError>,
}
