//! Codecs for the registry's cluster, topic and group nodes, in ZMS's `.properties` format and in JSON.
//!
//! Read a node with `ClusterMeta::parse`, `TopicMeta::parse` or `GroupMeta::parse`, change its fields, and write it
//! with `encode`. The round trip preserves the format, unknown fields, comments, line order and the spelling of
//! unchanged values. An unchanged node is written back byte for byte. A UTF-8 byte order mark is skipped, and removed
//! by the first change.

mod cluster;
mod cluster_spec;
mod consume_from;
mod convert;
mod document;
mod edit;
mod error;
mod gray_release;
mod group;
mod group_topics;
pub mod input;
mod java;
mod json;
pub(crate) mod json_tree;
pub mod name;
pub mod path;
mod pool;
mod properties;
pub mod property;
mod repair;
mod rfc3339;
pub mod settings;
#[cfg(test)]
mod tests;
mod topic;
mod unknown_fields;
pub mod unregistered;
mod warning;

pub use cluster::{BrokerKind, ClusterMeta};
pub use cluster_spec::{ChangeId, ClusterSpec, SecretsMark};
pub use consume_from::{ConsumeFrom, NotAStart};
pub use document::{Format, MAX_SIZE};
pub use error::MetaError;
pub use gray_release::GrayRelease;
pub use group::GroupMeta;
pub use java::JavaFault;
pub use pool::PoolSettings;
pub use repair::{PLACEHOLDER_NAMES, Repairable};
pub use topic::{StatisticsLogger, TopicMeta};
pub use unknown_fields::{unknown_fields, with_unknown_fields};
pub use warning::MetaWarning;

pub(crate) use document::{Document, Key};
