//! What a check has found, in a form that a program can compare.

use super::{Blocker, Warning};
use crate::metadata::name::ClusterName;

/// The kind of a [`Check`](super::Check)'s finding. Code decides by the cause, and never by the check's
/// detail.
///
/// Results of one check with the same verdict and the same kind of cause say the same about their topics,
/// apart from names and numbers. A report on many topics may therefore show only the first. A finding that
/// names a consumer which would be stranded has the cause `Other`, so that an operator sees each name before
/// accepting that risk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Cause {
    /// A finding that only its detail describes. It is like no finding with another detail.
    #[default]
    Other,
    /// The coordinator refuses the migration.
    Refusal(Box<Blocker>),
    /// The coordinator warns.
    Warning(Box<Warning>),
    /// A request to this cluster has failed.
    FailedRead(ClusterName),
    /// A request has failed, and this cluster has not responded in time.
    Outage(ClusterName),
    /// The operator's principal lacks a right, which the migration needs for this purpose.
    MissingRight(Box<str>),
    /// The target denies these clients a right, or does not show it.
    ClientAccess(Box<str>),
    /// Partitions on this cluster lack a leader, or replicas in sync.
    UnhealthyPartitions(ClusterName),
    /// This setting of the topic differs on the target, or is unknown there.
    Setting(Box<str>),
    /// The topic's replicas on the target are too few.
    Replication,
    /// The topic on the target has records already.
    RecordsOnTarget,
    /// A group has offsets on the target already.
    OffsetsOnTarget,
    /// The topic of this name on the target may be another application's.
    ForeignTarget,
    /// The retained records stay on the source.
    HistoryStays,
    /// Topics that share a group with this one are not part of the command.
    LinkedTopics,
    /// A transaction is open on the source.
    OpenTransaction,
    /// This stopped group has unread records, which the migration would wait for.
    Backlog(Box<str>),
    /// This stopped group has no offsets, and would skip the records on the source.
    NoOffsets(Box<str>),
    /// Consumers of this SDK are members of a group, but have no registration.
    LostRegistrations,
    /// This plain group is running, and needs a restart.
    RunningPlainGroup(Box<str>),
    /// This plain group is stopped.
    StoppedPlainGroup(Box<str>),
    /// The summary of all running plain groups.
    RunningPlainGroups,
    /// The summary of all plain groups, which get new records only after a restart.
    PlainGroups,
    /// A share group may read the topic.
    ShareGroup,
    /// Java clients restart, or stay on the source.
    JavaClients,
    /// A group of Java consumers may pause for the replica lag.
    JavaPause,
}
