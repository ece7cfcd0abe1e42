//! The registry transactions that the migration state machines request.

use std::fmt;

use bytes::Bytes;

use super::record::Record;
use crate::metadata::{name::TopicName, path};

/// An atomic registry transaction, which maps to one `ZooKeeper` multi.
///
/// The driver commits it and reports the outcome as [`Written`]. It never retries one: after a failure or an
/// unknown outcome it reads the state again.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Write {
    /// A description for logs, such as `pause producers, round 3`.
    pub purpose: String,
    /// The operations. At least one of them checks the version of the migration record.
    pub ops: Vec<WriteOp>,
}

impl Write {
    /// Returns the migration record of `topic` that this write stores, if it stores one.
    pub fn stored_record(&self, topic: &TopicName) -> Option<Record> {
        let path = path::migration(topic);
        self.ops.iter().filter(|op| op.path() == path).find_map(|op| match op {
            WriteOp::Create { data, .. } | WriteOp::Set { data, .. } => Record::parse(&path, data).ok()?,
            WriteOp::Check { .. } => None,
        })
    }
}

/// One operation of a [`Write`].
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum WriteOp {
    /// Requires that a znode has this version.
    Check {
        /// The znode's path.
        path: String,
        /// The expected version.
        version: i32,
    },
    /// Creates a persistent znode, which must not exist.
    Create {
        /// The znode's path. The parent must exist or be created by an earlier operation, except
        /// `/zms/migration`, which the driver creates if needed.
        path: String,
        /// The data.
        data: Bytes,
    },
    /// Replaces a znode's data.
    Set {
        /// The znode's path.
        path: String,
        /// The new data.
        data: Bytes,
        /// The expected version.
        version: i32,
    },
}

impl WriteOp {
    /// Returns the znode's path.
    pub fn path(&self) -> &str {
        match self {
            Self::Check { path, .. } | Self::Create { path, .. } | Self::Set { path, .. } => path,
        }
    }
}

impl fmt::Debug for WriteOp {
    /// Omits the data, which may contain a plaintext secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Check { path, version } => write!(f, "check {path} at {version}"),
            Self::Create { path, .. } => write!(f, "create {path}"),
            Self::Set { path, version, .. } => write!(f, "set {path} at {version}"),
        }
    }
}

/// The outcome of a [`Write`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Written {
    /// The write was committed.
    Done,
    /// The write had no effect, because of a version conflict or an existing or missing znode.
    Refused,
    /// The write may or may not have been committed.
    Unknown,
}

/// A znode's content and the version at which it was read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Versioned<T> {
    /// The content.
    pub value: T,
    /// The version for compare-and-set.
    pub version: i32,
}

impl<T> Versioned<T> {
    /// Pairs a value with its version.
    pub fn new(value: T, version: i32) -> Self {
        Self { value, version }
    }
}
