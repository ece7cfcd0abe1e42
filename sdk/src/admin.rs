//! Edits clusters, topics and groups in the registry. Needs the feature `operator`.
//!
//! Every write is a compare-and-set, so concurrent edits by operators or the ZMS console never overwrite each
//! other. An edited node keeps its format and any fields that this version does not know.
//!
//! ```
//! # tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
//! use zms_sdk::{
//!     ClusterName, GroupName, TopicName,
//!     admin::{Admin, Format, Safety},
//!     testing::MemoryRegistry,
//! };
//!
//! let admin = Admin::new(MemoryRegistry::new().shared());
//! let a = ClusterName::new("a")?;
//! let (orders, billing) = (TopicName::new("orders")?, GroupName::new("billing")?);
//! admin.add_cluster(&a, Format::Json, |cluster| cluster.bootstrap = "kafka-a:9092".to_owned()).await?;
//! admin.add_topic(&orders, Format::Json, &a, |_| ()).await?;
//! admin.add_group(&billing, Format::Json, &orders, |group| group.suspend = true).await?;
//! assert_eq!(admin.group(&billing).await?.cluster, a);
//!
//! admin.set_group(&billing, Safety::Checked, |group| group.suspend = false).await?;
//! assert!(admin.remove_topic(&orders, Safety::Checked).await.is_err(), "billing is bound to it");
//! # Ok::<(), Box<dyn std::error::Error>>(()) })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#[doc(inline)]
pub use zms_core::metadata::{ClusterMeta, Format, GroupMeta, TopicMeta};
use zms_sdk_client::registry::port::SharedRegistry;
use zms_sdk_operator::admin as inner;
#[doc(inline)]
pub use zms_sdk_operator::admin::{AdminError, Safety};

use crate::{ClusterName, GroupName, TopicName};

/// A handle for editing the registry. It creates and deletes nothing on the brokers. Clones share the
/// connection.
///
/// Dropping one of its futures does not cancel the request, so a write may still be applied. A closure that
/// changes an entry is called again after a concurrent write.
///
/// # Errors
/// Each method fails if the registry is unavailable, or if an entry that it needs is missing or unreadable.
/// An edit also fails if its result is invalid, or conflicts with a running migration. With
/// [`Safety::Checked`] it fails if it could disrupt a running service.
#[derive(Debug, Clone)]
pub struct Admin(inner::Admin);

#[expect(clippy::missing_errors_doc, reason = "the type's documentation has them")]
impl Admin {
    /// Creates a handle for a [`ZooKeeper`](crate::registry::ZooKeeper) registry in an `Arc`.
    pub fn new(registry: SharedRegistry) -> Self {
        Self(inner::Admin::new(registry))
    }

    /// Returns a cluster's entry.
    pub async fn cluster(&self, name: &ClusterName) -> Result<ClusterMeta, AdminError> {
        self.0.cluster(name).await
    }

    /// Adds a cluster. `fill` sets its fields, and must set `bootstrap`.
    pub async fn add_cluster(
        &self,
        name: &ClusterName,
        format: Format,
        fill: impl FnOnce(&mut ClusterMeta),
    ) -> Result<ClusterMeta, AdminError> {
        self.0.add_cluster(name, format, fill).await
    }

    /// Updates a cluster, which makes its clients reconnect.
    pub async fn set_cluster(
        &self,
        name: &ClusterName,
        change: impl FnMut(&mut ClusterMeta),
    ) -> Result<ClusterMeta, AdminError> {
        self.0.set_cluster(name, change).await
    }

    /// Removes a cluster from the registry.
    pub async fn remove_cluster(&self, name: &ClusterName, safety: Safety) -> Result<(), AdminError> {
        self.0.remove_cluster(name, safety).await
    }

    /// Returns a topic's entry.
    pub async fn topic(&self, name: &TopicName) -> Result<TopicMeta, AdminError> {
        self.0.topic(name).await
    }

    /// Adds a topic on `cluster`. `fill` sets its other fields.
    pub async fn add_topic(
        &self,
        name: &TopicName,
        format: Format,
        cluster: &ClusterName,
        fill: impl FnOnce(&mut TopicMeta),
    ) -> Result<TopicMeta, AdminError> {
        self.0.add_topic(name, format, cluster, fill).await
    }

    /// Updates a topic. A change of its cluster is a manual switch, which takes effect at once and copies no
    /// messages.
    pub async fn set_topic(
        &self,
        name: &TopicName,
        safety: Safety,
        change: impl FnMut(&mut TopicMeta),
    ) -> Result<TopicMeta, AdminError> {
        self.0.set_topic(name, safety, change).await
    }

    /// Removes a topic from the registry. Its records and the history of its migrations remain.
    pub async fn remove_topic(&self, name: &TopicName, safety: Safety) -> Result<(), AdminError> {
        self.0.remove_topic(name, safety).await
    }

    /// Returns a group's entry.
    pub async fn group(&self, name: &GroupName) -> Result<GroupMeta, AdminError> {
        self.0.group(name).await
    }

    /// Adds a group that reads `topic`, on the topic's cluster. `fill` sets its other fields. For a group
    /// with several topics, use [`Format::Json`] and call [`GroupMeta::set_topics`] in `fill`.
    pub async fn add_group(
        &self,
        name: &GroupName,
        format: Format,
        topic: &TopicName,
        fill: impl FnMut(&mut GroupMeta),
    ) -> Result<GroupMeta, AdminError> {
        self.0.add_group(name, format, topic, fill).await
    }

    /// Updates a group. Its running members pick up the change.
    pub async fn set_group(
        &self,
        name: &GroupName,
        safety: Safety,
        change: impl FnMut(&mut GroupMeta),
    ) -> Result<GroupMeta, AdminError> {
        self.0.set_group(name, safety, change).await
    }

    /// Removes a group from the registry. Its committed offsets remain.
    pub async fn remove_group(&self, name: &GroupName, safety: Safety) -> Result<(), AdminError> {
        self.0.remove_group(name, safety).await
    }

    /// Returns the whole interface, for the sandbox and the project's own tests.
    #[doc(hidden)]
    pub fn inner(&self) -> &inner::Admin {
        &self.0
    }
}
