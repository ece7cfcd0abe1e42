//! Validated, cheaply cloned names of clusters, topics, consumer groups and clients.

use std::{borrow::Borrow, fmt, sync::Arc};

/// Kafka's limit on the length of a topic name, in bytes.
pub const MAX_TOPIC_LENGTH: usize = 249;
/// The maximum length of the name of a cluster or an instance, in bytes.
pub const MAX_NAME_LENGTH: usize = 255;
/// The maximum length of a group name, in bytes. The names of all groups must fit into one `ZooKeeper` response.
pub const MAX_GROUP_LENGTH: usize = 1_024;
/// The maximum length of a client id, in bytes. It leaves room for what the SDK appends to an instance's
/// name.
pub const MAX_CLIENT_ID_LENGTH: usize = 1_024;

/// Returns whether `ZooKeeper` accepts a character in the name of a node. It refuses surrogates, and with
/// them every character beyond U+FFFF.
pub fn fits_a_node(char: char) -> bool {
    !(char.is_control() || matches!(char, '/' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..))
}

/// An error from parsing a name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// The name is empty.
    #[error("{what} name is empty")]
    Empty {
        /// The kind of name, such as `topic`.
        what: &'static str,
    },
    /// The name is longer than the limit.
    #[error("{what} name has {length} bytes, more than the {limit} allowed")]
    TooLong {
        /// The kind of name, such as `topic`.
        what: &'static str,
        /// The actual length in bytes.
        length: usize,
        /// The maximum length in bytes.
        limit: usize,
    },
    /// The name holds a character that Kafka or `ZooKeeper` does not accept, or is `.` or `..`.
    #[error("{what} name {name:?} has characters that are not allowed; {allowed}")]
    Invalid {
        /// The kind of name, such as `topic`.
        what: &'static str,
        /// The rejected name.
        name: String,
        /// A description of the allowed characters.
        allowed: &'static str,
    },
}

impl NameError {
    /// Returns the same error for another kind of name that follows the same rules.
    pub(super) fn of_kind(mut self, kind: &'static str) -> Self {
        let (Self::Empty { what } | Self::TooLong { what, .. } | Self::Invalid { what, .. }) = &mut self;
        *what = kind;
        self
    }
}

macro_rules! name {
    ($(#[$doc:meta])* $type:ident, $what:literal, $limit:expr, $valid:expr, $allowed:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $type(Arc<str>);

        impl $type {
            /// Parses a name.
            ///
            /// # Errors
            /// [`NameError`] when the text is empty, too long, or has a character that is not allowed.
            pub fn new(name: impl AsRef<str>) -> Result<Self, NameError> {
                let name = name.as_ref();
                if name.is_empty() {
                    return Err(NameError::Empty { what: $what });
                }
                if name.len() > $limit {
                    return Err(NameError::TooLong { what: $what, length: name.len(), limit: $limit });
                }
                let valid: fn(char) -> bool = $valid;
                // librdkafka trims leading spaces from `group.id`, and would join a different group.
                if name == "." || name == ".." || name.starts_with(' ') || !name.chars().all(valid) {
                    return Err(NameError::Invalid { what: $what, name: name.to_owned(), allowed: $allowed });
                }
                Ok(Self(name.into()))
            }

            /// Returns the name as a string slice.
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// Returns the shared string that holds the name.
            pub fn as_arc(&self) -> &Arc<str> {
                &self.0
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }

        impl PartialEq<str> for $type {
            fn eq(&self, other: &str) -> bool {
                self.as_str() == other
            }
        }

        impl std::ops::Deref for $type {
            type Target = str;
            fn deref(&self) -> &str {
                &self.0
            }
        }

        impl AsRef<str> for $type {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl Borrow<str> for $type {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl std::str::FromStr for $type {
            type Err = NameError;
            fn from_str(name: &str) -> Result<Self, NameError> {
                Self::new(name)
            }
        }
    };
}

name!(
    /// The name of a cluster in the registry.
    ClusterName,
    "cluster",
    MAX_NAME_LENGTH,
    |c| fits_a_node(c) && !c.is_whitespace(),
    "no '/', white space, control characters or emoji"
);
name!(
    /// A topic's name, the same in the registry and on every cluster.
    TopicName,
    "topic",
    MAX_TOPIC_LENGTH,
    |c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'),
    "ASCII letters, digits, '.', '_' and '-' are"
);
name!(
    /// A consumer group's name, the same in the registry and on every cluster.
    GroupName,
    "group",
    MAX_GROUP_LENGTH,
    fits_a_node,
    "no '/', no control characters, no emoji and no leading space"
);
name!(
    /// The name or the id of one instance of a service.
    InstanceName,
    "instance",
    MAX_NAME_LENGTH,
    |c| !c.is_control(),
    "no control characters and no leading space"
);
name!(
    /// The name by which brokers know a client.
    ClientId,
    "client",
    MAX_CLIENT_ID_LENGTH,
    |c| !c.is_control(),
    "no control characters and no leading space"
);

impl GroupName {
    /// Wraps a name that brokers have reported, for a request to them. It must not become part of a path.
    pub fn of_brokers(name: &str) -> Self {
        Self(name.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_follow_kafkas_rules() {
        assert_eq!(TopicName::new("orders.v1_A-2").unwrap().as_str(), "orders.v1_A-2");
        assert_eq!(TopicName::new(""), Err(NameError::Empty { what: "topic" }));
        assert!(matches!(TopicName::new("a b"), Err(NameError::Invalid { .. })));
        assert!(matches!(TopicName::new(".."), Err(NameError::Invalid { .. })));
        assert!(TopicName::new("x".repeat(249)).is_ok());
        assert!(matches!(TopicName::new("x".repeat(250)), Err(NameError::TooLong { length: 250, .. })));
    }

    #[test]
    fn group_names_accept_what_kafka_and_zookeeper_accept() {
        for name in ["order service", "billing ", "计费\u{3000}服务", "a:b (c)", &"x".repeat(1_024)] {
            assert_eq!(GroupName::new(name).unwrap().as_str(), name);
        }
        for name in [" billing", " ", "a\tb", "a\n", &"x".repeat(1_025)] {
            assert!(GroupName::new(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn names_stay_one_path_segment() {
        assert!(matches!(GroupName::new("a/b"), Err(NameError::Invalid { .. })));
        assert!(matches!(ClusterName::new("a\0"), Err(NameError::Invalid { .. })));
        assert!(GroupName::new("计费").is_ok());
        assert!(GroupName::new("shipping 🚚").is_err() && ClusterName::new("\u{e000}").is_err());
    }
}
