//! Names an entry of any kind.

use std::fmt;

use zms_core::{
    command::Command,
    metadata::{
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    zmsctl,
};

/// The kind and name of a registry entry. Displayed as `topic orders`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum EntryName {
    /// A cluster.
    Cluster(ClusterName),
    /// A topic.
    Topic(TopicName),
    /// A consumer group.
    Group(GroupName),
}

impl EntryName {
    /// Returns the name without the kind.
    pub fn name(&self) -> &str {
        match self {
            Self::Cluster(name) => name.as_str(),
            Self::Topic(name) => name.as_str(),
            Self::Group(name) => name.as_str(),
        }
    }

    /// Returns `cluster`, `topic` or `group`.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Cluster(_) => "cluster",
            Self::Topic(_) => "topic",
            Self::Group(_) => "group",
        }
    }

    pub(super) fn path(&self) -> String {
        match self {
            Self::Cluster(name) => path::cluster(name),
            Self::Topic(name) => path::topic(name),
            Self::Group(name) => path::group(name),
        }
    }

    /// Returns the command line that applies `subcommand` to this entry.
    pub(super) fn command(&self, subcommand: &str) -> Command {
        zmsctl!("{} {} {}", self.kind(), subcommand, self.name())
    }
}

impl fmt::Display for EntryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.name())
    }
}
