//! Errors from parsing a node.

use super::document::Format;

/// An error from parsing a node. It never contains the value of a librdkafka property, which may be a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MetaError {
    /// The data is larger than [`MAX_SIZE`](super::MAX_SIZE).
    #[error("{path}: {size} bytes, more than the {limit} accepted")]
    TooLarge {
        /// The node's path.
        path: String,
        /// The actual size in bytes.
        size: usize,
        /// The maximum size in bytes.
        limit: usize,
    },
    /// The data is neither valid `.properties` text nor a JSON object.
    #[error("{path}: not readable as {format}: {reason}")]
    Syntax {
        /// The node's path.
        path: String,
        /// The detected format. Data that starts with `{` is JSON.
        format: Format,
        /// The syntax error and its location.
        reason: String,
    },
    /// The JSON schema is newer than this version supports.
    #[error("{path}: schema {found} is not supported; this version reads schema {supported}")]
    Schema {
        /// The node's path.
        path: String,
        /// The schema found.
        found: String,
        /// The highest schema supported.
        supported: u64,
    },
    /// A required field is missing or empty.
    #[error("{path}: field {field} is missing or empty; expected {accepted}")]
    Missing {
        /// The node's path.
        path: String,
        /// The field.
        field: String,
        /// The accepted values.
        accepted: String,
    },
    /// A field has an invalid value.
    #[error("{path}: field {field} {found}; expected {accepted}")]
    Invalid {
        /// The node's path.
        path: String,
        /// The field.
        field: String,
        /// The problem as a verb phrase, such as `is "maybe"`. Omits a value that may be a secret.
        found: String,
        /// The accepted values.
        accepted: String,
    },
    /// The data is in an encoding that neither this SDK nor ZMS reads.
    #[error("{path}: the data is encoded as UTF-16 or UTF-32; save it as UTF-8")]
    Encoding {
        /// The node's path.
        path: String,
    },
    /// ZMS's console may have erased settings of the entry, and they cannot be recovered.
    #[error("{path}: {reason}")]
    SettingsLost {
        /// The entry.
        path: String,
        /// Why its backup cannot be used.
        reason: String,
    },
}

impl MetaError {
    /// Returns the path of the node.
    pub fn path(&self) -> &str {
        match self {
            Self::TooLarge { path, .. }
            | Self::Syntax { path, .. }
            | Self::Schema { path, .. }
            | Self::Missing { path, .. }
            | Self::Invalid { path, .. }
            | Self::Encoding { path }
            | Self::SettingsLost { path, .. } => path,
        }
    }
}

/// Quotes and truncates a value for an error message.
pub(super) fn shown(value: &str) -> String {
    const LONGEST: usize = 60;
    let short: String = value.chars().take(LONGEST).collect();
    if short.len() < value.len() { format!("is {short:?}…") } else { format!("is {short:?}") }
}
