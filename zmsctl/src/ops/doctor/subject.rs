//! What a finding is about.

use std::fmt::{self, Display};

use serde::{Serialize, Serializer};

/// The registry, or the kind and name of an entry. It is shown as `registry` or `topic orders`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Subject {
    pub(crate) kind: String,
    /// Empty for the registry.
    pub(crate) name: String,
}

impl Subject {
    pub(crate) fn new(kind: &str, name: &impl Display) -> Self {
        Self { kind: kind.to_owned(), name: name.to_string() }
    }

    pub(crate) fn registry() -> Self {
        Self::new("registry", &"")
    }
}

impl From<&Self> for Subject {
    fn from(subject: &Self) -> Self {
        subject.clone()
    }
}

impl Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.name.is_empty() { "" } else { " " };
        write!(f, "{}{separator}{}", self.kind, self.name)
    }
}

impl Serialize for Subject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
