//! The warnings that a migration reports to the operator.

use std::{fmt, time::Duration};

use super::{
    AclGrant,
    blocker::{OutdatedClient, short},
};
use crate::{
    metadata::name::{ClusterName, GroupName},
    migration::{Check, Record},
    text::plural,
};

/// A consequence of a migration that the operator should know about.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Warning {
    /// The topic is compacted, and the latest records of inactive keys stay on the source.
    Compacted,
    /// A strict migration released producers onto the target without confirmation that the source was closed.
    Downgraded,
    /// A topic configuration property differs between the clusters.
    SettingDiffers {
        /// The property.
        name: String,
        /// The value on the source.
        from: String,
        /// The value on the target.
        to: String,
    },
    /// A principal has access to the topic on the source but not on the target.
    AccessLost {
        /// The missing grant.
        right: AclGrant,
    },
    /// The target enforces ACLs and the source does not.
    AccessChecked {
        /// The target.
        cluster: ClusterName,
    },
    /// A cluster's ACLs could not be read.
    UnknownAccess {
        /// The cluster.
        cluster: ClusterName,
        /// The failure.
        reason: String,
    },
    /// The target has more partitions. Keys map to different partitions, and the topic cannot migrate back.
    MorePartitions {
        /// The source's partition count.
        from: usize,
        /// The target's partition count.
        to: usize,
    },
    /// The topic does not exist on the target and will be created.
    WillBeCreated {
        /// The target.
        cluster: ClusterName,
        /// The partition count.
        partitions: usize,
    },
    /// One of ZMS's Java clients is registered, so the order of its records is not guaranteed.
    LegacyClient {
        /// The path of the topic or group.
        path: String,
        /// The client's registration name.
        client: String,
    },
    /// A failover goes ahead beside a client that any other migration would refuse.
    OutdatedClient(OutdatedClient),
    /// A group has no SDK consumer. It switches only after the source is closed and fully consumed.
    NobodyAtGroup {
        /// The group.
        group: GroupName,
    },
    /// An earlier migration closed the topic on the target. It will be reopened.
    WillBeOpened {
        /// The target.
        cluster: ClusterName,
    },
    /// The Kafka cluster id is unknown, so a change of the cluster behind its address would go unnoticed.
    UnknownIdentity {
        /// The cluster.
        cluster: ClusterName,
    },
    /// A group is suspended. The migration waits until it is resumed and has caught up.
    Suspended {
        /// The group.
        group: GroupName,
    },
    /// The migration waits for the cooldown after the last one.
    WillRest {
        /// The remaining time.
        left: Duration,
    },
    /// A preflight check warns, or could not read a fact.
    Check(Box<Check>),
    /// The copied history differs from the source's.
    CopyDeviates {
        /// The difference and its cause.
        reason: &'static str,
    },
    /// Some clients have delayed the cutover.
    #[non_exhaustive]
    Delayed {
        /// The first few of their instances.
        instances: Vec<String>,
    },
}

impl Warning {
    /// Returns the warning about the clients that have delayed the migration of `record`, if any has.
    pub fn of_delays(record: &Record) -> Option<Self> {
        let instances = record.delayed_by(&record.id);
        (!instances.is_empty()).then_some(Self::Delayed { instances })
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Check(check) => f.write_str(&check.detail),
            Self::CopyDeviates { reason } => f.write_str(reason),
            Self::Delayed { instances } => write!(f, "the cutover was delayed by {}", instances.join(", ")),
            Self::Compacted => f.write_str(
                "the topic is compacted: the newest message of a key that is not sent again stays on the source",
            ),
            Self::Downgraded => f.write_str(
                "the source could be neither confirmed closed nor reopened, so producers cut over in ordered mode: \
                 messages of Java and unregistered producers may be out of order",
            ),
            Self::SettingDiffers { name, from, to } => {
                write!(f, "{name} is {from} on the source and {to} on the target")
            }
            Self::AccessLost { right } => write!(f, "{right} on the source and not on the target"),
            Self::AccessChecked { cluster } => write!(
                f,
                "the source does not restrict access to the topic, but {cluster} enforces ACLs"
            ),
            Self::UnknownAccess { cluster, reason } => {
                write!(f, "cannot read the topic's ACLs on cluster {cluster}: {reason}")
            }
            Self::MorePartitions { from, to } => write!(
                f,
                "{} on the source, {to} on the target: keys change partitions, and the \
                 topic cannot migrate back",
                plural(from, "partition")
            ),
            Self::WillBeCreated { cluster, partitions } => {
                write!(f, "the topic will be created on {cluster} with {}", plural(partitions, "partition"))
            }
            Self::LegacyClient { path, client } => {
                write!(f, "{client} at {path} does not take part in migrations: the order of its messages is not guaranteed")
            }
            Self::OutdatedClient(client) => write!(f, "{client}: it may not follow the failover"),
            Self::NobodyAtGroup { group } => write!(
                f,
                "group {group} has no SDK consumer: it switches once the source is closed and fully \
                 consumed"
            ),
            Self::WillBeOpened { cluster } => write!(f, "the topic is closed on {cluster} and will be opened"),
            Self::UnknownIdentity { cluster } => write!(f, "the id of cluster {cluster} is not known"),
            Self::Suspended { group } => write!(f, "group {group} is suspended: the migration will wait for any backlog"),
            Self::WillRest { left } => {
                write!(f, "the last migration has just ended: this one will wait {} before it starts", short(*left))
            }
        }
    }
}
