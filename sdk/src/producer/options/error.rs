//! Settings that are refused.

/// Settings that cannot work, and why.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProducerConfigError {
    /// A value is not of its kind.
    #[error("{name}={value}: expected {expected}")]
    Invalid {
        /// The setting.
        name: String,
        /// The value found.
        value: String,
        /// What it should be.
        expected: &'static str,
    },
    /// A property that the SDK sets itself, or that does not fit how it works.
    #[error("{name} cannot be set: {reason}")]
    Reserved {
        /// The property.
        name: String,
        /// Why not.
        reason: &'static str,
    },
    /// A property that the client library does not know, such as one misspelt, or a value that it does not take.
    #[error("{reason}")]
    Unknown {
        /// The client library's words, with the property's name; without its value where that may be a secret.
        reason: String,
    },
    /// Two settings contradict each other.
    #[error("{rule}: {left} is {left_value}, {right} is {right_value}")]
    Conflict {
        /// What must hold.
        rule: &'static str,
        /// One setting.
        left: &'static str,
        /// Its value, with its unit.
        left_value: String,
        /// The other.
        right: &'static str,
        /// Its value, with its unit.
        right_value: String,
    },
}

pub(crate) fn invalid(name: &str, value: &str, expected: &'static str) -> ProducerConfigError {
    ProducerConfigError::Invalid { name: name.to_owned(), value: value.to_owned(), expected }
}

pub(crate) fn conflict(
    rule: &'static str,
    (left, left_value): (&'static str, String),
    (right, right_value): (&'static str, String),
) -> ProducerConfigError {
    ProducerConfigError::Conflict { rule, left, left_value, right, right_value }
}
