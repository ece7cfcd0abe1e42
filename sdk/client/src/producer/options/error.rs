//! The error for invalid producer settings.

/// An invalid producer configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProducerConfigError {
    /// A value has the wrong type or is out of range.
    #[error("{name}={value}: expected {expected}")]
    Invalid {
        /// The setting.
        name: String,
        /// The value found.
        value: String,
        /// A description of the valid values.
        expected: &'static str,
    },
    /// The SDK sets this property itself, or cannot work with it.
    #[error("{name} cannot be set: {reason}")]
    Reserved {
        /// The property.
        name: String,
        /// Why it cannot be set.
        reason: &'static str,
    },
    /// The client library does not know a property, or does not accept its value.
    #[error("{reason}")]
    Unknown {
        /// The client library's message. It names the property, and omits a value that may be a secret.
        reason: String,
    },
    /// Two settings contradict each other.
    #[error("{rule}: {left} is {left_value}, {right} is {right_value}")]
    Conflict {
        /// The rule that they violate.
        rule: &'static str,
        /// The first setting.
        left: &'static str,
        /// Its value, with its unit.
        left_value: String,
        /// The second setting.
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
