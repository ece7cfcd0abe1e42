//! What is wrong with a configuration.

use std::fmt;

use super::Feature;

/// Everything that is wrong with a configuration, so that one look mends all of it. Displayed as a line for each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigError {
    pub(super) faults: Vec<ConfigFault>,
}

impl ConfigError {
    /// At least one.
    pub fn faults(&self) -> &[ConfigFault] {
        &self.faults
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, fault) in self.faults.iter().enumerate() {
            write!(f, "{}{fault}", if index == 0 { "" } else { "\n" })?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigError {}

/// One thing that is wrong with a configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigFault {
    /// The file cannot be read.
    #[error("{file}: {reason}")]
    Unreadable {
        /// Its path, as given.
        file: String,
        /// The system's words.
        reason: String,
    },
    /// The file is not TOML.
    #[error("{place}: {reason}")]
    Syntax {
        /// File and line.
        place: String,
        /// What was expected there.
        reason: String,
    },
    /// There is no such setting.
    #[error("{place}: {key}: there is no such setting; {hint}")]
    Unknown {
        /// File and line.
        place: String,
        /// The key as found, with its section.
        key: String,
        /// The name that is near, or those that there are.
        hint: String,
    },
    /// A value is not of its kind, or out of range.
    #[error("{place}: {key} = {value:?}: expected {expected}")]
    Value {
        /// File and line, or the variable of the environment.
        place: String,
        /// The setting, with its section.
        key: String,
        /// The value found; `…` where it may be a secret.
        value: String,
        /// What is accepted, with the range.
        expected: String,
    },
    /// The setting needs a feature of this crate that the program was built without.
    #[error("{place}: {key}: {}", Feature::lack(feature))]
    Feature {
        /// File and line, or the variable of the environment.
        place: String,
        /// The setting, with its section.
        key: String,
        /// The feature's name.
        feature: &'static str,
    },
    /// Settings that are fine by themselves do not work together, or the Kafka client refuses a property.
    #[error("{place}: [{section}] {reason}")]
    Unfit {
        /// The file, or the environment.
        place: String,
        /// Where they stand.
        section: String,
        /// What must hold, with the values.
        reason: String,
    },
}

impl ConfigFault {
    /// Escapes unprintable characters from the file, which could control a terminal or forge a log line.
    pub(super) fn escape_controls(&mut self) {
        let texts = match self {
            Self::Unreadable { file: place, reason } | Self::Syntax { place, reason } => vec![place, reason],
            Self::Unknown { place, key, hint } => vec![place, key, hint],
            // `value` is escaped when it is displayed.
            Self::Value { place, key, .. } | Self::Feature { place, key, .. } => vec![place, key],
            Self::Unfit { place, section, reason } => vec![place, section, reason],
        };
        for text in texts {
            for char in std::mem::take(text).chars() {
                match char {
                    '"' | '\'' | '\\' => text.push(char),
                    _ => text.extend(char.escape_debug()),
                }
            }
        }
    }
}
