//! The operator API for editing clusters, topics and groups in the registry.
//!
//! Every write is a compare-and-set, so concurrent edits by operators or the ZMS console never overwrite each other. An
//! edited node keeps its format and any fields that this version does not know.

mod client;
mod cluster;
#[cfg(test)]
mod console_tests;
mod entry_name;
mod error;
mod format;
mod group;
mod group_links;
mod history;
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
pub use cluster::shown_properties;
pub use entry_name::EntryName;
pub use error::AdminError;
pub use group_links::{GroupLinks, Link};
pub use history::SwitchOffsets;
pub use membership::absent_consumers;
pub use restore::{StrayClient, TopicRepair};
pub use settings::{BackupState, UnsyncedEntry};
pub use zms_core::metadata::{
    BrokerKind, ClusterMeta, Format, GrayRelease, GroupMeta, MetaError, StatisticsLogger, TopicMeta,
};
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
