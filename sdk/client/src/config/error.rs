//! Configuration errors.

use super::key::Feature;

/// All errors found in a configuration. Displayed as one line per error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
pub struct ConfigError {
    pub(super) faults: Vec<ConfigFault>,
}

impl ConfigError {
    /// Returns the individual errors. There is at least one.
    pub fn faults(&self) -> &[ConfigFault] {
        &self.faults
    }
}

/// A single error in a configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigFault {
    /// The file cannot be read.
    #[error("{file}: {reason}")]
    Unreadable {
        /// The path, as given.
        file: String,
        /// The I/O error.
        reason: String,
    },
    /// The file is not valid TOML.
    #[error("{place}: {reason}")]
    Syntax {
        /// The file and line.
        place: String,
        /// The parser's message.
        reason: String,
    },
    /// A key is not a known setting.
    #[error("{place}: {key}: unknown setting; {hint}")]
    Unknown {
        /// The file and line.
        place: String,
        /// The key, including its section.
        key: String,
        /// The closest known name, or a list of valid ones.
        hint: String,
    },
    /// A value has the wrong type or is out of range.
    #[error("{place}: {key} = {value:?}: expected {expected}")]
    Value {
        /// The file and line, or the environment variable.
        place: String,
        /// The setting, with its section.
        key: String,
        /// The value, or `…` if it may be a secret.
        value: String,
        /// The accepted values.
        expected: String,
    },
    /// The setting requires a Cargo feature that is not enabled.
    #[error("{place}: {key}: {}", Feature::missing_message(feature))]
    Feature {
        /// The file and line, or the environment variable.
        place: String,
        /// The setting, with its section.
        key: String,
        /// The feature's name.
        feature: &'static str,
    },
    /// Individually valid settings conflict, or the Kafka client rejects a property.
    #[error("{place}: [{section}] {reason}")]
    Unfit {
        /// The file, or `environment`.
        place: String,
        /// The section that contains the settings.
        section: String,
        /// The violated rule, with the values.
        reason: String,
    },
}

impl ConfigFault {
    /// Escapes unprintable characters from the file, which could control a terminal or forge a log line, and shortens
    /// long text.
    pub(super) fn make_printable(&mut self) {
        if let Self::Value { value, .. } = self {
            shorten(value, MAX_VALUE_BYTES);
        }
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
            shorten(text, MAX_TEXT_BYTES);
        }
    }
}

const MAX_VALUE_BYTES: usize = 256;
/// Fits the longest list of valid settings.
const MAX_TEXT_BYTES: usize = 1024;

/// Removes the middle, because a place ends with its line number and a reason with the accepted values.
fn shorten(text: &mut String, max_bytes: usize) {
    if text.len() > max_bytes {
        let start = (0..=max_bytes / 2).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0);
        let end =
            (text.len() - max_bytes / 2..=text.len()).find(|at| text.is_char_boundary(*at)).unwrap_or(start);
        text.replace_range(start..end, "…");
    }
}

impl ConfigError {
    /// Returns the error for a section's settings that the builder has been given.
    pub(crate) fn in_code(section: &str, reason: String) -> Self {
        Self::unfit("the builder", section, reason)
    }

    pub(crate) fn unfit(place: &str, section: &str, reason: String) -> Self {
        Self {
            faults: vec![ConfigFault::Unfit { place: place.to_owned(), section: section.to_owned(), reason }],
        }
    }
}
