//! Metadata codecs: the registry's cluster, topic and group nodes, in ZMS's `.properties` text and in JSON.
//!
//! A node is read by `ClusterMeta::parse`, `TopicMeta::parse` or `GroupMeta::parse`; its fields may then be changed and
//! it is written by `encode`. What this crate does not know of a node survives that: unknown fields, comments, the
//! order of lines, the spelling of values that were not changed, and the format itself. A node that was not changed
//! is written byte for byte as it was read. A UTF-8 byte order mark is skipped, and removed by the first change.

mod cluster;
mod cluster_spec;
mod consume_from;
mod convert;
mod document;
mod edit;
mod error;
mod gate;
mod group;
pub mod input;
mod java;
mod json;
pub(crate) mod json_tree;
pub mod name;
pub mod path;
mod properties;
pub mod property;
mod repair;
mod rfc3339;
pub mod settings;
#[cfg(test)]
mod tests;
mod topic;
mod warning;

pub use cluster::{BrokerKind, ClusterMeta};
pub use cluster_spec::{ChangeId, ClusterSpec, SecretsMark};
pub use consume_from::{ConsumeFrom, NotAStart};
pub use document::{Format, MAX_SIZE};
pub use error::MetaError;
pub use gate::GrayRelease;
pub use group::GroupMeta;
pub use java::JavaFault;
#[doc(hidden)]
pub use repair::{PLACEHOLDER_NAMES, Repairable};
pub use topic::{StatisticsLogger, TopicMeta};
pub use warning::MetaWarning;

pub(crate) use document::{Document, Key};

// Names of version 0.1.0.
#[doc(hidden)]
pub use self::GrayRelease as Gate;
