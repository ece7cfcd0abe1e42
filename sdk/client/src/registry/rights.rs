//! The rights of clients without credentials, such as ZMS's Java client and console.

/// A right on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// Read its data and list its children.
    Read,
    /// Replace its data.
    Write,
    /// Create children.
    Create,
    /// Delete children.
    Delete,
}

/// The rights that a node's ACL gives to clients without credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AnonymousRights {
    /// The rights of every client.
    pub granted: Vec<Right>,
    /// Rights that depend on the client's environment: its address, or a JAAS or TLS configuration of its JVM.
    pub conditional: Vec<Right>,
}
