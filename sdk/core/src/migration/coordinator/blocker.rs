//! What stands in a move's way, by name: an operator reads it at three in the morning.

use std::{fmt, time::Duration};

use super::{AclGrant, BrokerQuery};
use crate::{
    metadata::name::{ClusterName, GroupName},
    migration::Check,
};

/// Something that a move waits for, or that refuses it. Each says what, where and how much; [`fmt::Display`] says it
/// in a sentence with what to do.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Blocker {
    // Refusals: nothing begins.
    /// Another move of the topic is running.
    #[error("another migration of this topic ({id}) is in phase {phase}, and has to end first")]
    AnotherMove {
        /// Its id.
        id: String,
        /// Its phase.
        phase: String,
    },
    /// The topic has no node.
    #[error("the topic is not in the registry")]
    NoTopic,
    /// The topic is there already.
    #[error("the topic is on cluster {cluster} already")]
    AlreadyThere {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Both names mean the same Kafka cluster.
    #[error(
        "clusters {from} and {to} are the same Kafka cluster, {kafka_id}; change the names in the registry instead"
    )]
    SameCluster {
        /// One name.
        from: ClusterName,
        /// The other.
        to: ClusterName,
        /// Kafka's id.
        kafka_id: String,
    },
    /// A name means another Kafka cluster than when the move was created.
    #[error("cluster {cluster} is Kafka cluster {found}; when the migration started it was {stated}")]
    AnotherKafka {
        /// The name.
        cluster: ClusterName,
        /// The id in the record.
        stated: String,
        /// The id found.
        found: String,
    },
    /// A bound group is on another cluster than the topic.
    #[error("group {group} is on cluster {cluster}, the topic on {topic_on}; all have to be on one")]
    GroupElsewhere {
        /// The group.
        group: GroupName,
        /// Its cluster.
        cluster: ClusterName,
        /// The topic's.
        topic_on: ClusterName,
    },
    /// The topic's producers do not register, so that nobody can know that all of them hold.
    #[error("producers of this topic do not register, so that order cannot be promised; choose another mode")]
    NotRegistered,
    /// Gray release is on.
    #[error("{path} has gray release on; end it first")]
    Gated {
        /// The node.
        path: String,
    },
    /// A client is registered that takes no part in moves.
    #[error(
        "{client} at {path} does not take part in migrations: update it, or choose strict mode or --legacy"
    )]
    Legacy {
        /// The node that it is registered at.
        path: String,
        /// Its own node's name.
        client: String,
    },
    /// Some members of a group handle every message, and others share them.
    #[error(
        "group {group}: {handles_all} handles every message, as its code says, while {shares} shares them with others; \
         give one of them a group of its own, or make it a broadcast group (zmsctl group set {} --broadcast)",
        crate::metadata::name::shell_quoted(group)
    )]
    MixedGroup {
        /// The group.
        group: GroupName,
        /// The node of a member that handles every message.
        handles_all: String,
        /// The node of one that does not.
        shares: String,
    },
    /// The topic does not exist on a cluster.
    #[error("the topic does not exist on cluster {cluster}")]
    NoSuchTopic {
        /// The cluster.
        cluster: ClusterName,
    },
    /// The target has fewer partitions.
    #[error(
        "the topic has {to_count} partitions on {to} and {from_count} on {from}; it needs at least as many"
    )]
    FewerPartitions {
        /// The source.
        from: ClusterName,
        /// Its partitions.
        from_count: usize,
        /// The target.
        to: ClusterName,
        /// Its partitions.
        to_count: usize,
    },
    /// The last move ended just now.
    #[error("the last migration ended just now; another can begin in {} s", left.as_secs().max(1))]
    TooSoon {
        /// How long to wait.
        left: Duration,
    },
    /// A node cannot be understood.
    #[error("{path} cannot be understood: {reason}")]
    Unreadable {
        /// The node.
        path: String,
        /// Why.
        reason: String,
    },
    /// The record is from a newer version.
    #[error("the topic's record has {what}; a newer version may understand it")]
    NotUnderstood {
        /// The phase or schema found.
        what: String,
    },
    /// The record lacks what a move in its phase must have.
    #[error("the topic's record is in phase {phase}, but lacks {what}")]
    Incomplete {
        /// The phase.
        phase: String,
        /// What it lacks.
        what: &'static str,
    },
    /// The task is not possible in this phase.
    #[error(
        "the migration is in phase {phase}: it cannot be aborted any more; migrate the topic back once it has ended"
    )]
    TooLate {
        /// The phase.
        phase: String,
    },
    /// A preflight check blocks the migration.
    #[error("{}", .0.detail)]
    Check(Box<Check>),

    /// A request that the migration needs was refused permanently.
    #[error("{0}")]
    Stopped(Box<super::StoppedMigration>),

    /// The migration was aborted, but the source neither reported its state nor acknowledged a request to reopen it.
    #[error(
        "the migration was aborted, but the topic may still be closed for writes on {cluster}, which did not confirm that it is open; the settings to restore remain saved"
    )]
    SourceUnconfirmed {
        /// The source.
        cluster: ClusterName,
    },

    // Waits.
    /// A strict cutover is being rolled back.
    #[error("rolling the cutover back: waiting {} for broker requests in flight", short(*left))]
    RollingBack {
        /// How long to wait.
        left: Duration,
    },
    /// Brokers did not answer.
    #[error("cluster {}: no answer about {}: {reason}", fact.cluster(), asked(fact))]
    NoAnswer {
        /// What was asked.
        fact: BrokerQuery,
        /// What happened.
        reason: String,
    },
    /// A broker did not do what it was asked.
    #[error("cluster {cluster}: {what} failed: {reason}")]
    Failed {
        /// Where.
        cluster: ClusterName,
        /// What was asked.
        what: String,
        /// What happened.
        reason: String,
    },
    /// A group has members on the target that are none of this move.
    #[error(
        "group {group} has {count} live members on {cluster}, of which {expected} belong to the migration: {names}"
    )]
    ForeignMembers {
        /// The group.
        group: GroupName,
        /// The target.
        cluster: ClusterName,
        /// Members there.
        count: usize,
        /// Members that have joined for the move.
        expected: usize,
        /// Who they are.
        names: String,
    },
    /// A producer has not got ready for the target.
    #[error("producer {client} is not ready for the target yet")]
    ProducerNotReady {
        /// The producer's node.
        client: String,
    },
    /// A member has not joined the target.
    #[error("consumer {client} of group {group} has not joined the target yet")]
    MemberNotReady {
        /// The group.
        group: GroupName,
        /// The member's node.
        client: String,
    },
    /// A producer's sends take long.
    #[error(
        "producer {client} has a send in flight for {}; the cutover would exceed the hold limit of {}",
        short(*age), short(*limit)
    )]
    SlowProducer {
        /// The producer's node.
        client: String,
        /// Age of its oldest send.
        age: Duration,
        /// The hold limit.
        limit: Duration,
    },
    /// The last fence ended without a flip.
    #[error("cutover attempt {failed} did not complete; retrying in {}", short(*left))]
    BackOff {
        /// How many.
        failed: u32,
        /// How long to wait.
        left: Duration,
    },
    /// A producer does not hold yet.
    #[error("producer {client} still has sends in flight (cutover attempt {round})")]
    ProducerNotQuiet {
        /// The producer's node.
        client: String,
        /// The fence.
        round: u64,
    },
    /// A partition of the source grows although everybody holds.
    #[error(
        "cluster {cluster}, partition {partition}: the end offset went from {was} to {is} although every registered producer \
         is paused; an unregistered producer is writing to it"
    )]
    UnknownWriter {
        /// The source.
        cluster: ClusterName,
        /// The partition.
        partition: usize,
        /// The end before.
        was: i64,
        /// The end now.
        is: i64,
    },
    /// The ends have not stood still for long enough yet.
    #[error("cluster {cluster}: the end offsets must stay unchanged for another {}", short(*left))]
    EndsYoung {
        /// The cluster.
        cluster: ClusterName,
        /// How long to wait.
        left: Duration,
    },
    /// A producer has not left the source.
    #[error("producer {client} still has sends in flight on the source (cutover attempt {round})")]
    ProducerNotLeft {
        /// The producer's node.
        client: String,
        /// The round.
        round: u64,
    },
    /// The topic cannot be closed or opened.
    #[error("cluster {cluster}: the topic is not {wanted} yet at every leader")]
    NotYet {
        /// The cluster.
        cluster: ClusterName,
        /// `closed` or `open`.
        wanted: &'static str,
    },
    /// The migration needs a write fence that the cluster does not permit.
    #[error("cannot fence cluster {cluster}: {reason}")]
    NoFence {
        /// The source.
        cluster: ClusterName,
        /// The missing version, right or authorizer.
        reason: String,
    },
    /// A write fence was not removed.
    #[error("cannot reopen the topic on cluster {cluster}: {reason}")]
    NotReopened {
        /// The cluster.
        cluster: ClusterName,
        /// The cause.
        reason: String,
    },
    /// A Java producer still has its registration from before the cutover.
    #[error("Java producer {client} has not left cluster {cluster} yet")]
    JavaProducerNotLeft {
        /// The producer's node.
        client: String,
        /// The source.
        cluster: ClusterName,
    },
    /// An unfenced cluster still receives records after the cutover.
    #[error("cluster {cluster} is unfenced, and a producer still writes to partition {partition} there")]
    UnfencedWriter {
        /// The cluster that the topic has left.
        cluster: ClusterName,
        /// The partition.
        partition: usize,
    },
    /// An open transaction.
    #[error("cluster {cluster}, partition {partition}: waiting for an open transaction at offset {stable}")]
    OpenTransaction {
        /// The cluster.
        cluster: ClusterName,
        /// The partition.
        partition: usize,
        /// Where it begins.
        stable: i64,
    },
    /// A group has not handled a partition up to its mark.
    #[error("group {group} has {} in partition {partition} on {cluster}{}", unread(*position, *mark),
        if *suspended { "; the group is suspended" } else { "" })]
    GroupBehind {
        /// The group.
        group: GroupName,
        /// The cluster.
        cluster: ClusterName,
        /// The partition.
        partition: usize,
        /// Its position.
        position: Option<i64>,
        /// Where it has to get to.
        mark: i64,
        /// The group is suspended.
        suspended: bool,
    },
    /// The offsets that a group has not committed cannot be read, so they count as unread records.
    #[error("cannot check the backlog of group {group} on {cluster}: {reason}")]
    #[non_exhaustive]
    BacklogUnchecked {
        /// The group.
        group: GroupName,
        /// The cluster.
        cluster: ClusterName,
        /// The failure.
        reason: String,
        /// The group may have consumers on the cluster, so it can still catch up.
        has_members: bool,
    },
    /// A group has handled the source, and its members have yet to move it.
    #[error("group {group} has handled the source and is about to go to {cluster}")]
    GroupAboutToMove {
        /// The group.
        group: GroupName,
        /// The target.
        cluster: ClusterName,
    },
    /// The positions of a group without members of this SDK cannot be committed on the target.
    #[error(
        "group {group} has {count} live members on {cluster}, so its start offsets cannot be committed: {names}"
    )]
    GroupBusy {
        /// The group.
        group: GroupName,
        /// The target.
        cluster: ClusterName,
        /// Members there.
        count: usize,
        /// Who they are.
        names: String,
    },
    /// A broadcast member has not handled a cluster up to its marks.
    #[error(
        "consumer {client} of broadcast group {group} has not reached the cutover offsets on {cluster} yet"
    )]
    BroadcastBehind {
        /// The group.
        group: GroupName,
        /// The member's node.
        client: String,
        /// The cluster.
        cluster: ClusterName,
    },
    /// The cluster left behind is kept in closing for a while.
    #[error("checking the old cluster for late messages for another {}", short(*left))]
    Linger {
        /// How long.
        left: Duration,
    },
    /// The topic has migrated, but the target does not accept writes yet, or a consumer has not joined it.
    #[error("{reason}")]
    Unverified {
        /// The failed check's finding.
        reason: String,
    },
    /// Somebody else wrote a node that the move depends on.
    #[error(
        "{path} was changed outside the migration: it says {found}, the migration needs {needed}; correct it manually"
    )]
    Conflict {
        /// The node.
        path: String,
        /// The cluster found there, or what else is wrong.
        found: String,
        /// What has to stand there.
        needed: String,
    },
    /// The history copy has not caught up with the source.
    #[error("copying history: {copied} of {total} offsets")]
    Copying {
        /// The source offsets that have been copied, over all partitions.
        copied: u64,
        /// The offsets that the source retains, including those of compacted records and transaction markers.
        total: u64,
    },
    /// The history copy failed and is being retried.
    #[error("the history copy restarts from its last checkpoint: {reason}")]
    CopyInterrupted {
        /// The failure.
        reason: String,
    },
    /// The history copy needs a fix by an operator. The migration stays in `prepare`.
    #[error("the history copy has stopped, and clients keep using the source: {reason}")]
    CopyRefused {
        /// The failure, with its fix where one is known.
        reason: String,
    },
    /// The target can no longer become a correct copy, so the migration was aborted.
    #[error("the history copy is invalid: {reason}; delete the topic on {cluster} and migrate again")]
    CopyInvalid {
        /// The target.
        cluster: ClusterName,
        /// The cause.
        reason: String,
    },
    /// A registered client cannot take part in a migration that copies history.
    #[error("{client} is too old for --copy-history")]
    TooOldToCopy {
        /// The client's role and registration name.
        client: String,
    },
}

/// `0.2 s`, `35 s`: nobody reads more of it.
fn short(duration: Duration) -> String {
    if duration < Duration::from_secs(1) {
        format!("{:.1} s", duration.as_secs_f32())
    } else {
        format!("{:.0} s", duration.as_secs_f32())
    }
}

fn unread(committed: Option<i64>, cutover: i64) -> String {
    let count = cutover.saturating_sub(committed.unwrap_or(0));
    let messages =
        if count == 1 { "1 unread message".to_owned() } else { format!("{count} unread messages") };
    match committed {
        Some(committed) => format!("{messages} (committed offset {committed}, cutover offset {cutover})"),
        // The log may start above offset 0.
        None => format!("up to {messages} (no committed offset)"),
    }
}

pub(super) fn asked(fact: &BrokerQuery) -> String {
    match fact {
        BrokerQuery::Identity { .. } => "its id".to_owned(),
        BrokerQuery::Topic { .. } => "the topic".to_owned(),
        BrokerQuery::Access { .. } => "who may use the topic".to_owned(),
        BrokerQuery::Ends { .. } => "the end offsets".to_owned(),
        BrokerQuery::Writes { .. } => "whether the topic is closed".to_owned(),
        BrokerQuery::Committed { group, .. } => format!("the committed offsets of group {group}"),
        BrokerQuery::Members { group, .. } => format!("the members of group {group}"),
        BrokerQuery::Remainder { partition, from, to, .. } => {
            format!("messages of partition {partition} from {from} to {to}")
        }
    }
}

/// What an operator should know before a move.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Warning {
    /// The topic is compacted: old keys stay behind.
    Compacted,
    /// A strict migration released producers onto the target without confirmation that the source was closed.
    Downgraded,
    /// A setting differs.
    SettingDiffers {
        /// Its name.
        name: String,
        /// On the source.
        from: String,
        /// On the target.
        to: String,
    },
    /// Somebody may read or write the topic on the source, by its ACLs, and not on the target.
    AccessLost {
        /// What he may there.
        right: AclGrant,
    },
    /// The target checks who uses the topic, and the source does not.
    AccessChecked {
        /// The target.
        cluster: ClusterName,
    },
    /// A cluster does not say who may use the topic.
    UnknownAccess {
        /// The cluster.
        cluster: ClusterName,
        /// Why.
        reason: String,
    },
    /// The target has more partitions: keys change partitions, and the topic cannot go back.
    MorePartitions {
        /// On the source.
        from: usize,
        /// On the target.
        to: usize,
    },
    /// The topic does not exist on the target and will be created.
    WillBeCreated {
        /// The target.
        cluster: ClusterName,
        /// With so many partitions.
        partitions: usize,
    },
    /// A client acknowledges nothing; it has to be right by itself.
    LegacyClient {
        /// The node that it is registered at.
        path: String,
        /// Its own node's name.
        client: String,
    },
    /// Nobody is registered at a group: it moves only once the source is closed, and if it has handled all of it.
    NobodyAtGroup {
        /// The group.
        group: GroupName,
    },
    /// The target was left by an earlier move and is closed; it will be opened.
    WillBeOpened {
        /// The target.
        cluster: ClusterName,
    },
    /// Kafka's id of a cluster is not known, so that nothing tells if another cluster stands at its address.
    UnknownIdentity {
        /// The cluster.
        cluster: ClusterName,
    },
    /// A group is suspended: it handles nothing until it is resumed, and the move waits for it.
    Suspended {
        /// The group.
        group: GroupName,
    },
    /// The last move ended just now: this one waits before it begins.
    WillRest {
        /// How long.
        left: Duration,
    },
    /// A preflight check warns, or could not read a fact.
    Check(Box<Check>),
    /// The copied history differs from the source's.
    CopyDeviates {
        /// The difference and its cause.
        reason: &'static str,
    },
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Check(check) => f.write_str(&check.detail),
            Self::CopyDeviates { reason } => f.write_str(reason),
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
                write!(f, "who may use the topic on cluster {cluster} is not known: {reason}")
            }
            Self::MorePartitions { from, to } => write!(
                f,
                "{from} partitions on the source, {to} on the target: keys change partitions, and the topic cannot go back"
            ),
            Self::WillBeCreated { cluster, partitions } => {
                write!(f, "the topic will be created on {cluster} with {partitions} partitions")
            }
            Self::LegacyClient { path, client } => {
                write!(f, "{client} at {path} does not take part in migrations: the order of its messages is not guaranteed")
            }
            Self::NobodyAtGroup { group } => write!(
                f,
                "group {group} has no member of this SDK: it moves once the source is closed and it has handled all of it"
            ),
            Self::WillBeOpened { cluster } => write!(f, "the topic is closed on {cluster} and will be opened"),
            Self::UnknownIdentity { cluster } => write!(f, "the Kafka id of cluster {cluster} is not known"),
            Self::Suspended { group } => write!(f, "group {group} is suspended: the migration will wait for it"),
            Self::WillRest { left } => {
                write!(f, "the last migration ended just now: this one will wait for {} before it begins", short(*left))
            }
        }
    }
}
