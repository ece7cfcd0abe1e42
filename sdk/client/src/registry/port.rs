//! The [`Registry`] trait: the operations that the SDK needs from a metadata store.

use std::{fmt, future::Future, pin::Pin, sync::Arc};

use bytes::Bytes;
use tokio::sync::watch;
use zms_core::metadata::ChangeId;

pub use super::rights::{AnonymousRights, Right};

/// A boxed future, which keeps [`Registry`] usable as a trait object.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The data and version of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// The data, which may be empty.
    pub data: Bytes,
    /// The version for compare-and-set. It restarts at 0 when a node is recreated.
    pub version: i32,
    /// The position of the last modification in the store's total order, like `ZooKeeper`'s `mzxid`.
    pub changed: ChangeId,
}

/// An operation in a [`Registry::commit`] transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Checks that a node has the expected version.
    Check {
        /// The node's path.
        path: String,
        /// The expected version.
        version: i32,
    },
    /// Creates a persistent node. Its parent must exist.
    ///
    /// On `ZooKeeper` 3.4 the node may appear without data before the transaction, stay so if the transaction fails, and
    /// have version 1 if it succeeds. There, an empty node at version 0 counts as absent.
    Create {
        /// The node's path.
        path: String,
        /// The initial data.
        data: Bytes,
    },
    /// Replaces a node's data.
    Set {
        /// The node's path.
        path: String,
        /// The new data.
        data: Bytes,
        /// The expected version.
        version: i32,
    },
    /// Deletes a node without children.
    Delete {
        /// The node's path.
        path: String,
        /// The expected version.
        version: i32,
    },
}

impl Op {
    pub(crate) fn path(&self) -> &str {
        let (Op::Check { path, .. }
        | Op::Create { path, .. }
        | Op::Set { path, .. }
        | Op::Delete { path, .. }) = self;
        path
    }
}

/// An error from a registry call.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum RegistryError {
    /// The request timed out or the connection was lost. A write may or may not have been applied; read the node to
    /// find out.
    #[error("registry unavailable: {reason}")]
    Unavailable {
        /// The cause.
        reason: String,
    },
    /// The node, or the parent of a node to create, does not exist.
    #[error("{path} does not exist in the registry")]
    Missing {
        /// The missing path.
        path: String,
    },
    /// The node to create already exists.
    #[error("{path} already exists")]
    Exists {
        /// The requested path.
        path: String,
    },
    /// The node does not have the expected version because another client modified it. Read it again before retrying.
    #[error("{path} was modified concurrently")]
    Conflict {
        /// The requested path. In a transaction, the path of the operation that failed.
        path: String,
    },
    /// The node to delete has children.
    #[error("{path} has children")]
    NotEmpty {
        /// The requested path.
        path: String,
    },
    /// Authentication failed: the credentials are missing or wrong.
    #[error("registry authentication failed: {reason}")]
    Unauthenticated {
        /// The cause. Never contains the password.
        reason: String,
    },
    /// The node's ACL does not permit the request.
    #[error(
        "no permission for {path} in the registry; check its ACL, that ZMS_ZK_AUTH or ZMS_ZK_SASL is set, \
         and the ZooKeeper password (spaces in a password file count)"
    )]
    Denied {
        /// The requested path.
        path: String,
    },
    /// The request is invalid, for example because of a bad path, oversized data or a bad connect string.
    #[error("registry request refused: {reason}")]
    Invalid {
        /// The cause.
        reason: String,
    },
    /// The registry handle was closed.
    #[error("registry handle is closed")]
    Closed,
}

/// The state of the registry session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Session {
    /// Whether the client is connected.
    pub state: SessionState,
    /// The session number, counted from 1, or 0 before the first session. When it changes, the ephemeral nodes of
    /// earlier sessions are gone or about to be deleted.
    pub epoch: u64,
    /// The number of connections so far, across sessions. When it changes, events may have been missed and all watched
    /// nodes must be read again.
    pub connection: u64,
}

/// The connection state of a [`Session`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub enum SessionState {
    /// Not yet connected, or reconnecting.
    #[default]
    Disconnected,
    /// Connected.
    Connected,
    /// Permanently closed by [`Registry::close`].
    Closed,
}

/// Receives watch events. It is called on the registry's own task, so it must not block or call the registry.
pub trait ChangeListener: Send + Sync {
    /// Called when the node at `path` was created, modified or deleted. The watch is one-shot: call [`Registry::watch`]
    /// again to renew it.
    fn changed(&self, path: &str);
}

/// A hierarchical, versioned metadata store with one-shot watches and sessions.
///
/// A call that exceeds the request timeout fails with [`RegistryError::Unavailable`]. Dropping a future does not cancel
/// its request, so a write may still be applied.
pub trait Registry: Send + Sync + fmt::Debug + 'static {
    /// Reads a node. Returns `None` if it does not exist.
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>>;

    /// Reads a node and sets a one-shot watch on it, even if the node does not exist.
    ///
    /// The next creation, modification or deletion calls [`ChangeListener::changed`] once, however many watches were
    /// set on the path. Watches may be lost when [`Session::connection`] changes, so set them again then.
    fn watch<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>>;

    /// Returns the sorted names of a node's children, or `None` if the node does not exist.
    fn children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Vec<String>>, RegistryError>>;

    /// Creates a persistent node together with its data. Missing parents are created empty.
    fn create<'a>(&'a self, path: &'a str, data: Bytes) -> BoxFuture<'a, Result<(), RegistryError>>;

    /// Creates an empty persistent node with the ACL of the node at `model`. If `model` does not exist, or
    /// the store has no ACLs, it behaves like [`create`](Self::create).
    fn create_like<'a>(&'a self, path: &'a str, model: &'a str) -> BoxFuture<'a, Result<(), RegistryError>>;

    /// Gives a node the ACL that [`create_like`](Self::create_like) would, if its own grants more access to its data.
    /// Does nothing if the node is missing, or the store has no ACLs.
    fn restrict_like<'a>(&'a self, path: &'a str, model: &'a str)
    -> BoxFuture<'a, Result<(), RegistryError>>;

    /// Returns the change that created a node; `None` if the node is missing or the store cannot tell.
    /// Without it, an entry that ZMS's console deletes and creates again inherits the settings of the deleted one.
    fn created<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<ChangeId>, RegistryError>>;

    /// Returns when a node was created, in Unix milliseconds by the store's clock; `None` if the node is
    /// missing or the store cannot tell.
    fn created_at_ms<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<u64>, RegistryError>>;

    /// Returns the last change that created or deleted one of a node's children, or else the node itself;
    /// `None` if the node is missing or the store cannot tell.
    fn children_changed<'a>(
        &'a self,
        path: &'a str,
    ) -> BoxFuture<'a, Result<Option<ChangeId>, RegistryError>>;

    /// Returns whether a node has ever had a child; `false` if the store cannot tell.
    fn has_had_children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<bool, RegistryError>>;

    /// Replaces a node's data if it has the given `version`, and returns the new version.
    fn set<'a>(
        &'a self,
        path: &'a str,
        data: Bytes,
        version: i32,
    ) -> BoxFuture<'a, Result<i32, RegistryError>>;

    /// Deletes a node if it has the given `version`.
    fn delete<'a>(&'a self, path: &'a str, version: i32) -> BoxFuture<'a, Result<(), RegistryError>>;

    /// Applies all operations atomically.
    fn commit(&self, ops: Vec<Op>) -> BoxFuture<'_, Result<(), RegistryError>>;

    /// Ensures that the *current* session has an ephemeral node at `path` with `data`, and returns the session's epoch.
    ///
    /// A node left by an earlier session is replaced. Within a session, the node is created once and then only updated.
    /// The parent must exist.
    fn register<'a>(&'a self, path: &'a str, data: Bytes) -> BoxFuture<'a, Result<u64, RegistryError>>;

    /// Deletes an ephemeral node. Succeeds if the node does not exist.
    fn unregister<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<(), RegistryError>>;

    /// Returns the rights of clients without credentials on a node; `None` if the node is missing or the store has no ACLs.
    fn anonymous_rights<'a>(
        &'a self,
        path: &'a str,
    ) -> BoxFuture<'a, Result<Option<AnonymousRights>, RegistryError>>;

    /// Gives every client these rights on a node, and keeps the rest of its ACL.
    fn grant_anonymous<'a>(
        &'a self,
        path: &'a str,
        rights: &'a [Right],
    ) -> BoxFuture<'a, Result<(), RegistryError>>;

    /// Gives the services of a registry with two identities the right to write a node, or takes it away. Does
    /// nothing in any other registry, or if the node is missing.
    fn let_services_write<'a>(
        &'a self,
        path: &'a str,
        may_write: bool,
    ) -> BoxFuture<'a, Result<(), RegistryError>>;

    /// Returns a handle of the same session that keeps what it reads until a watch fires, so that a repeated
    /// read costs no request. A result can lag by the latency of that event, even behind the handle's own
    /// writes. `None` if the store has no such cache.
    fn cached(&self) -> Option<SharedRegistry>;

    /// Adds a listener for watch events. It is removed when its last strong reference is dropped.
    fn listen(&self, listener: std::sync::Weak<dyn ChangeListener>);

    /// Returns a receiver for the session state.
    fn session(&self) -> watch::Receiver<Session>;

    /// Closes the session, which deletes its ephemeral nodes. Later calls fail with [`RegistryError::Closed`].
    /// Idempotent.
    fn close(&self) -> BoxFuture<'_, ()>;
}

/// A shared registry handle.
pub type SharedRegistry = Arc<dyn Registry>;
