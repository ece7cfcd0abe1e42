//! The blockers that a migration reports to the operator.

use std::{fmt, time::Duration};

use super::BrokerQuery;
use crate::{
    metadata::name::{ClusterName, GroupName},
    migration::{Check, registration::RegistrationName},
    text::plural,
};

/// A condition that prevents a migration from starting or advancing.
///
/// The [`fmt::Display`] text is meant for operators, and includes the remedy where there is one.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Blocker {
    // Conditions that prevent the start.
    /// Another migration of the topic is in progress.
    #[error("another migration of this topic ({id}) is in phase {phase} and must end first")]
    AnotherMove {
        /// The other migration's id.
        id: String,
        /// The other migration's phase.
        phase: String,
    },
    /// The topic is not in the registry.
    #[error("the topic is not in the registry")]
    NoTopic,
    /// The topic is already on the target.
    #[error("the topic is already on cluster {cluster}")]
    AlreadyThere {
        /// The cluster.
        cluster: ClusterName,
    },
    /// The source and the target are names for the same Kafka cluster.
    #[error(
        "clusters {from} and {to} are the same cluster, {kafka_id}; change the names in the registry instead"
    )]
    SameCluster {
        /// The source.
        from: ClusterName,
        /// The target.
        to: ClusterName,
        /// The Kafka cluster id.
        kafka_id: String,
    },
    /// A cluster name refers to a different Kafka cluster than when the migration started.
    #[error("cluster {cluster} is Kafka cluster {found}; when the migration started it was {stated}")]
    AnotherKafka {
        /// The cluster name.
        cluster: ClusterName,
        /// The cluster id in the migration record.
        stated: String,
        /// The cluster id that the brokers report.
        found: String,
    },
    /// A group of the topic is on a different cluster than the topic.
    #[error(
        "group {group} is on cluster {cluster} but the topic is on {topic_on}; they must be on the same cluster"
    )]
    GroupElsewhere {
        /// The group.
        group: GroupName,
        /// The group's cluster.
        cluster: ClusterName,
        /// The topic's cluster.
        topic_on: ClusterName,
    },
    /// The topic's producers do not register, so the coordinator cannot confirm that all of them are paused.
    #[error("producers of this topic do not register, so order cannot be guaranteed; choose another mode")]
    NotRegistered,
    /// A gray release is active.
    #[error("{path} has an active gray release; end it first")]
    Gated {
        /// The path of the topic or group.
        path: String,
    },
    /// A registered client is older than release 0.1.5.
    #[error("{0}")]
    OutdatedClient(OutdatedClient),
    /// One of ZMS's Java clients is registered.
    #[error(
        "{client} at {path} does not take part in migrations: update it, or choose strict mode or --legacy"
    )]
    Legacy {
        /// The path of the topic or group.
        path: String,
        /// The client's registration name.
        client: String,
    },
    /// A group has both broadcast consumers and consumers that share partitions.
    #[error(
        "group {group}: {handles_all} is a broadcast consumer, while {shares} shares partitions with others; \
         give one of them its own group, or make this a broadcast group ({})",
        zmsctl!("group set {} --broadcast", group)
    )]
    MixedGroup {
        /// The group.
        group: GroupName,
        /// The registration name of a broadcast consumer.
        handles_all: String,
        /// The registration name of a consumer that shares partitions.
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
        "the topic has {} on {to} and {from_count} on {from}; it needs at least as many",
        plural(.to_count, "partition")
    )]
    FewerPartitions {
        /// The source.
        from: ClusterName,
        /// The source's partition count.
        from_count: usize,
        /// The target.
        to: ClusterName,
        /// The target's partition count.
        to_count: usize,
    },
    /// The cooldown after the last migration has not elapsed.
    #[error("the last migration has just ended; the next can start in {} s", left.as_secs().max(1))]
    TooSoon {
        /// The remaining time.
        left: Duration,
    },
    /// A znode cannot be parsed.
    #[error("cannot parse {path}: {reason}")]
    Unreadable {
        /// The znode's path.
        path: String,
        /// The parse error.
        reason: String,
    },
    /// A newer version wrote the migration record.
    #[error("the migration record has an unknown {what}; a newer version may support it")]
    NotUnderstood {
        /// The unknown phase or schema.
        what: String,
    },
    /// The migration record lacks data that its phase requires.
    #[error("the migration record is in phase {phase}, but lacks {what}")]
    Incomplete {
        /// The phase.
        phase: String,
        /// The missing data.
        what: &'static str,
    },
    /// The migration has passed the cutover and cannot be aborted.
    #[error(
        "the migration is in phase {phase} and can no longer be aborted; migrate the topic back once \
         it has ended"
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

    // Conditions that a running migration waits for.
    /// A strict cutover is being rolled back.
    #[error("rolling the cutover back: waiting {} for broker requests in flight", short(*left))]
    RollingBack {
        /// The remaining time.
        left: Duration,
    },
    /// A broker query failed.
    #[error("cluster {}: cannot read {}: {reason}", fact.cluster(), describe_query(fact))]
    NoAnswer {
        /// The query.
        fact: BrokerQuery,
        /// The failure.
        reason: String,
    },
    /// A broker action failed.
    #[error("cluster {cluster}: {what} failed: {reason}")]
    Failed {
        /// The cluster.
        cluster: ClusterName,
        /// A description of the action.
        what: String,
        /// The failure.
        reason: String,
    },
    /// A group has members on the target that did not join for this migration.
    #[error(
        "group {group} has {} on {cluster}, and the migration accounts for {expected}: {names}",
        plural(.count, "live member")
    )]
    ForeignMembers {
        /// The group.
        group: GroupName,
        /// The target.
        cluster: ClusterName,
        /// The number of members on the target.
        count: usize,
        /// The number of members that joined for the migration.
        expected: usize,
        /// The members' names.
        names: String,
    },
    /// A producer has not connected to the target yet.
    #[error("producer {client} is not ready for the target yet")]
    ProducerNotReady {
        /// The producer's registration name.
        client: String,
    },
    /// A consumer has not joined the target yet.
    #[error("consumer {client} of group {group} has not joined the target yet")]
    MemberNotReady {
        /// The group.
        group: GroupName,
        /// The consumer's registration name.
        client: String,
    },
    /// A producer's sends are too slow to finish within the hold limit.
    #[error(
        "producer {client} has a send in flight for {}; the cutover would exceed the hold limit of {}",
        short(*age), short(*limit)
    )]
    SlowProducer {
        /// The producer's registration name.
        client: String,
        /// The age of its oldest send in flight.
        age: Duration,
        /// The hold limit.
        limit: Duration,
    },
    /// The last cutover attempt failed, and the next one is delayed.
    #[error("cutover attempt {failed} did not complete; retrying in {}", short(*left))]
    BackOff {
        /// The number of failed attempts.
        failed: u32,
        /// The remaining time.
        left: Duration,
    },
    /// The coordinator watches the source for unregistered producers before it pauses the registered ones.
    #[error("cluster {cluster}: checking for unregistered producers for another {}", short(*left))]
    WatchingWrites {
        /// The source.
        cluster: ClusterName,
        /// The remaining time.
        left: Duration,
    },
    /// A producer has not paused yet.
    #[error("producer {client} has not confirmed that it is paused (cutover attempt {round})")]
    ProducerNotQuiet {
        /// The producer's registration name.
        client: String,
        /// The cutover attempt.
        round: u64,
    },
    /// A source partition grows although all registered producers are paused.
    #[error(
        "cluster {cluster}, partition {partition}: the end offset went from {was} to {is} although every registered producer \
         is paused; an unregistered producer is writing to it"
    )]
    UnknownWriter {
        /// The source.
        cluster: ClusterName,
        /// The partition.
        partition: usize,
        /// The previous log end offset.
        was: i64,
        /// The current log end offset.
        is: i64,
    },
    /// The log end offsets have not been stable for long enough.
    #[error("cluster {cluster}: the end offsets must stay unchanged for another {}, in case a record is still being stored or replicated", short(*left))]
    EndsYoung {
        /// The cluster.
        cluster: ClusterName,
        /// The remaining time.
        left: Duration,
    },
    /// A producer has not left the source.
    #[error("producer {client} still has sends in flight on the source (cutover attempt {round})")]
    ProducerNotLeft {
        /// The producer's registration name.
        client: String,
        /// The cutover attempt.
        round: u64,
    },
    /// A change of the write fence has not reached every partition leader.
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
        /// The missing version, permission or authorizer.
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
        /// The producer's registration name.
        client: String,
        /// The source.
        cluster: ClusterName,
    },
    /// The source stays open for producers that do not read the registry.
    #[error(
        "cluster {cluster} stays open until it has had no write for {}; {}. Point its plain producers to {target}",
        short(*period),
        last_write(*quiet, *has_seen_write)
    )]
    AwaitingProducers {
        /// The source cluster.
        cluster: ClusterName,
        /// How long the source must have had no write.
        period: Duration,
        /// The time since the last write, or else since the coordinator's first reading.
        quiet: Duration,
        /// Whether the coordinator has seen any write.
        has_seen_write: bool,
        /// The target's name, to which the driver adds the address.
        target: String,
    },
    /// An unfenced cluster still receives records after the cutover.
    #[error("cluster {cluster} is unfenced, and a producer still writes to partition {partition} there")]
    UnfencedWriter {
        /// The cluster that the topic has left.
        cluster: ClusterName,
        /// The partition.
        partition: usize,
    },
    /// The brokers hold messages that may still reach the topic or its groups on the cluster that it leaves.
    #[error("cluster {cluster}: waiting for {} in {queue}", plural(.count, "message"))]
    #[non_exhaustive]
    PendingDeliveries {
        /// The cluster.
        cluster: ClusterName,
        /// A description of the queue.
        queue: String,
        /// The number of messages. Delayed ones may belong to other topics.
        count: u64,
    },
    /// A partition has an open transaction.
    #[error("cluster {cluster}, partition {partition}: waiting for an open transaction at offset {stable}")]
    OpenTransaction {
        /// The cluster.
        cluster: ClusterName,
        /// The partition.
        partition: usize,
        /// The last stable offset.
        stable: i64,
    },
    /// A group has not consumed a partition up to its cutover offset.
    #[error("group {group} has {} in partition {partition} on {cluster}{}", unread(*position, *mark),
        if *suspended { "; the group is suspended" } else { "" })]
    GroupBehind {
        /// The group.
        group: GroupName,
        /// The cluster.
        cluster: ClusterName,
        /// The partition.
        partition: usize,
        /// The committed offset.
        position: Option<i64>,
        /// The offset that the group must reach.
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
    /// A group has consumed the source, and its consumers have yet to switch it to the target.
    #[error("group {group} has consumed the source and is about to switch to {cluster}")]
    GroupAboutToMove {
        /// The group.
        group: GroupName,
        /// The target.
        cluster: ClusterName,
    },
    /// The coordinator cannot commit a group's start offsets, because the group has members on the target.
    #[error(
        "group {group} has {} on {cluster}, so its start offsets cannot be committed: {names}",
        plural(.count, "live member")
    )]
    GroupBusy {
        /// The group.
        group: GroupName,
        /// The target.
        cluster: ClusterName,
        /// The number of members on the target.
        count: usize,
        /// The members' names.
        names: String,
    },
    /// A broadcast consumer has not reached the cutover offsets.
    #[error(
        "consumer {client} of broadcast group {group} has not reached the cutover offsets on {cluster} yet"
    )]
    BroadcastBehind {
        /// The group.
        group: GroupName,
        /// The consumer's registration name.
        client: String,
        /// The cluster.
        cluster: ClusterName,
    },
    /// The coordinator is watching the old cluster for late records.
    #[error("checking the old cluster for late messages for another {}", short(*left))]
    Linger {
        /// The remaining time.
        left: Duration,
    },
    /// The topic has migrated, but the target does not accept writes yet, or a consumer has not joined it.
    #[error("{reason}")]
    Unverified {
        /// The failed check's finding.
        reason: String,
    },
    /// An entry that the migration depends on was changed externally.
    #[error(
        "{path} was changed outside the migration: it says {found}, the migration needs {needed}; correct it manually"
    )]
    Conflict {
        /// The entry's path.
        path: String,
        /// The current value.
        found: String,
        /// The required value.
        needed: String,
    },
    /// The history copy has not caught up with the source.
    #[error("copying history: {copied} of {}", plural(.total, "offset"))]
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
    /// A Java producer would write behind the end of a history copy.
    #[error("producer {client} is a Java client and does not pause, so --copy-history needs --mode strict")]
    UnpausedInCopy {
        /// The producer's registration name.
        client: String,
    },

    // Conditions of a partition increase.
    /// The requested partition count is not above the current one.
    #[error("the topic has {}, so it cannot grow to {requested}", plural(.current, "partition"))]
    NotMorePartitions {
        /// The current count.
        current: usize,
        /// The requested count.
        requested: usize,
    },
    /// The migration record has no room for another barrier.
    #[error("the migration record has no room for the offsets of {partitions} partitions")]
    BarrierTooLarge {
        /// The current partition count.
        partitions: usize,
    },
    /// A registered client does not keep order when partitions are added.
    #[error("{client}, {role}, is a Java client, and does not keep order when partitions are added")]
    UnorderedClient {
        /// A description of the client's role.
        role: String,
        /// The client's registration name.
        client: String,
    },
    /// A consumer has not acknowledged the current phase of a partition increase.
    #[error("consumer {client} of group {group} has not acknowledged this phase yet")]
    MemberSilent {
        /// The group.
        group: GroupName,
        /// The consumer's registration name.
        client: String,
    },
    /// Another tool has changed the partition count.
    #[error("the partition count went from {was} to {is} outside this command, which does not keep order")]
    PartitionsChanged {
        /// The count at the start.
        was: usize,
        /// The current count.
        is: usize,
    },
    /// The brokers have not answered the request for the partitions yet.
    #[error("cluster {cluster} has not accepted {partitions} partitions yet")]
    AddingPartitions {
        /// The cluster.
        cluster: ClusterName,
        /// The new partition count.
        partitions: usize,
    },

    /// A producer has not answered the readiness check that precedes a pause.
    #[error("producer {client} has not answered the readiness check; nobody is paused until it does")]
    #[non_exhaustive]
    ProducerSilent {
        /// The producer's registration name.
        client: String,
    },
}

impl Blocker {
    /// Returns the registration name of the client that keeps a pause from beginning or succeeding.
    pub fn awaited_client(&self) -> Option<&str> {
        match self {
            Self::ProducerNotReady { client }
            | Self::ProducerSilent { client }
            | Self::SlowProducer { client, .. }
            | Self::ProducerNotQuiet { client, .. }
            | Self::MemberSilent { client, .. } => Some(client),
            _ => None,
        }
    }
}

/// A registered client that is older than release 0.1.5.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct OutdatedClient {
    /// The group of a consumer, or `None` for a producer.
    pub group: Option<GroupName>,
    /// The client's registration name.
    pub node: String,
}

impl fmt::Display for OutdatedClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = RegistrationName::describe(&self.node);
        match &self.group {
            Some(group) => write!(f, "consumer {name} of group {group}")?,
            None => write!(f, "producer {name}")?,
        }
        f.write_str(" uses an SDK older than 0.1.5, and must be upgraded")
    }
}

fn last_write(quiet: Duration, has_seen_write: bool) -> String {
    if has_seen_write {
        format!("the last was {} ago", short(quiet))
    } else if quiet.is_zero() {
        "the time of the last one is not known yet".to_owned()
    } else {
        format!("there has been none for at least {}", short(quiet))
    }
}

/// Formats a duration coarsely, such as `0.2 s` or `35 s`.
pub(super) fn short(duration: Duration) -> String {
    if duration < Duration::from_secs(1) {
        format!("{:.1} s", duration.as_secs_f32())
    } else {
        format!("{:.0} s", duration.as_secs_f32())
    }
}

fn unread(committed: Option<i64>, cutover: i64) -> String {
    let count = cutover.saturating_sub(committed.unwrap_or(0));
    let messages = plural(count, "unread message");
    match committed {
        Some(committed) => format!("{messages} (committed offset {committed}, cutover offset {cutover})"),
        // The log may start above offset 0.
        None => format!("up to {messages} (no committed offset)"),
    }
}

pub(super) fn describe_query(fact: &BrokerQuery) -> String {
    match fact {
        BrokerQuery::Identity { .. } => "the cluster id".to_owned(),
        BrokerQuery::Topic { .. } => "the topic's metadata".to_owned(),
        BrokerQuery::Access { .. } => "the topic's ACLs".to_owned(),
        BrokerQuery::Ends { .. } => "the end offsets".to_owned(),
        BrokerQuery::Writes { .. } => "the topic's write fence".to_owned(),
        BrokerQuery::Committed { group, .. } => format!("the committed offsets of group {group}"),
        BrokerQuery::Members { group, .. } => format!("the members of group {group}"),
        BrokerQuery::Remainder { partition, from, to, .. } => {
            format!("messages of partition {partition} from {from} to {to}")
        }
    }
}
