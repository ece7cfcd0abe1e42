//! The coordinator's tasks, configuration and steps.

use std::{collections::BTreeMap, time::Duration};

use super::{Blocker, BrokerQuery, Warning};
use crate::{
    consumer::commit_metadata::StartTag,
    metadata::name::{ClusterName, GroupName},
    migration::{Mode, Write},
};

/// An instruction from the coordinator to its driver.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Step {
    /// Send these queries, add the responses to the same observed state, and request the next step. Add a
    /// failed query as [`BrokerResponse::Unreadable`](super::BrokerResponse::Unreadable).
    Look(Vec<BrokerQuery>),
    /// Commit this write, call [`Coordinator::wrote`](super::Coordinator::wrote), and read the state again.
    Commit(Write),
    /// Perform a broker action, call [`Coordinator::acted`](super::Coordinator::acted), and read the state again.
    ///
    /// Brokers have no compare-and-set. As a substitute, read the record immediately before the request, and skip the
    /// action if its version is not `record_version`. The request times out after [`BrokerAction::LIMIT`] and is not
    /// retried.
    Broker {
        /// The action.
        action: BrokerAction,
        /// The record version that the decision is based on, or `None` if there was no record.
        record_version: Option<i32>,
    },
    /// Show these blockers to the operator, and read the state again after a short delay or a watch event.
    Wait(Vec<Blocker>),
    /// The task is done.
    Done(TaskOutcome),
    /// The task cannot start, its state is unreadable, or it has [stopped](Blocker::Stopped). Lists every reason found.
    Refused(Vec<Blocker>),
}

/// A request that changes a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum BrokerAction {
    /// Create the topic. Succeeds if it exists.
    CreateTopic {
        /// The cluster.
        cluster: ClusterName,
        /// The partition count.
        partitions: usize,
        /// The topic's configuration on the source.
        settings: BTreeMap<String, String>,
    },
    /// Close the topic for writes with its [recorded fence](crate::migration::Record::write_fence), or else the engine's own.
    Close {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Remove the recorded fence. Without one, restore `max.message.bytes` to `previous`.
    Open {
        /// The cluster.
        cluster: ClusterName,
        /// The value before the topic was closed, or `None` for the cluster's default.
        previous: Option<String>,
    },
    /// Join the group and commit `offsets` in that generation, wherever the committed offset is missing, lower, or from
    /// an aborted migration.
    ///
    /// Fails without effect if the group has other members, because a plain commit could rewind an active consumer.
    CommitAsMember {
        /// The cluster.
        cluster: ClusterName,
        /// The group.
        group: GroupName,
        /// The offset of each partition.
        offsets: Vec<i64>,
        /// The tag for the commit metadata.
        tag: Option<StartTag>,
        /// The ids of aborted migrations. Offsets with these tags count as missing.
        aborted: Vec<String>,
    },
}

impl BrokerAction {
    /// The request timeout.
    pub const LIMIT: Duration = Duration::from_secs(10);

    /// Returns the cluster that performs the action.
    pub fn cluster(&self) -> &ClusterName {
        match self {
            Self::CreateTopic { cluster, .. }
            | Self::Close { cluster }
            | Self::Open { cluster, .. }
            | Self::CommitAsMember { cluster, .. } => cluster,
        }
    }
}

/// The goal of a coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Task {
    /// Start a migration, unless it has already started, and complete it.
    Move(MigrationRequest),
    /// Complete the migration that is in progress.
    Resume,
    /// Abort the migration that is in progress. Only possible before the cutover.
    Abort,
}

/// The parameters of a new migration.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MigrationRequest {
    /// A new, random migration id.
    pub id: StartTag,
    /// The target cluster.
    pub to: ClusterName,
    /// The ordering guarantee.
    pub mode: Mode,
    /// Accept ZMS's Java clients, which do not take part in migrations.
    pub legacy: bool,
    /// The longest time that producers are paused in one cutover attempt. Zero selects the default, which
    /// follows their round trips.
    pub hold_limit: Duration,
}

/// Safety checks that an operator waives. A healthy migration needs none.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct SafetyOverrides {
    /// Treat the source as dead, and give up ordering. Groups switch at once and consume the source's backlog
    /// if it returns.
    pub source_is_dead: bool,
    /// End the migration even if the old cluster cannot be closed or has not been fully consumed. Records
    /// from unreachable producers may stay there unread.
    pub accept_stragglers: bool,
    /// Groups that switch to the target without reaching the cutover offsets.
    pub skip: Vec<GroupName>,
}

/// A coordinator's name and waiting times. Each coordinator measures them with its own clock.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CoordinatorConfig {
    /// A display name, which is stored in the migration record.
    pub name: String,
    /// How long the source must receive no record from an unregistered producer before the cutover. Producers are paused
    /// for this time in strict mode, or if they cannot account for the source's recent records. They report only those of
    /// the last 2 s. Defaults to 100 ms.
    pub quiet: Duration,
    /// How long a closed topic's log end offsets must be stable to count as final. Use the brokers'
    /// `replica.lag.time.max.ms` plus a margin. Defaults to 35 s. Behind a fence that rejects every record,
    /// 3 s suffice if the leaders confirm that no record awaits replication.
    pub lag: Duration,
    /// The minimum duration of phase `closing` for a topic with Java clients or a broadcast group, or without
    /// a fence that rejects every record. Defaults to 30 s.
    pub linger: Duration,
    /// The cooldown between two migrations of a topic. It must outlast any broker request of the previous
    /// coordinator. Defaults to 60 s. Between two forced migrations it is at most [`BrokerAction::LIMIT`].
    pub rest: Duration,
    /// The delay after the first failed cutover attempt. It doubles with each failure, up to 32 times this
    /// value. Defaults to 5 s.
    pub back_off: Duration,
}

impl Default for CoordinatorConfig {
    fn default() -> Self {
        Self {
            name: String::new(),
            quiet: Duration::from_millis(100),
            lag: Duration::from_secs(35),
            linger: Duration::from_secs(30),
            rest: Duration::from_secs(60),
            back_off: Duration::from_secs(5),
        }
    }
}

/// The current time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Now {
    /// The monotonic time since an arbitrary origin. All timeouts use it.
    pub monotonic: Duration,
    /// Milliseconds since the Unix epoch, for the record's timestamps and the cooldown.
    pub unix_ms: u64,
}

/// The result of a coordinator's task.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TaskOutcome {
    /// The topic was migrated.
    Moved {
        /// The migration id.
        id: String,
        /// The topic's new cluster.
        to: ClusterName,
    },
    /// The migration was aborted, and the topic stays on the source.
    Aborted {
        /// The migration id.
        id: String,
        /// The cause, such as an external change of the topic's entry. `None` if an operator aborted it.
        conflict: Option<Blocker>,
    },
    /// No migration is in progress.
    NothingToDo,
}

/// The result of a dry run.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct MigrationPlan {
    /// Broker queries that are still needed. Add their responses to the observed state and repeat the dry run.
    pub look: Vec<BrokerQuery>,
    /// The reasons why the migration cannot start.
    pub refusals: Vec<Blocker>,
    /// The consequences that the operator should know about.
    pub warnings: Vec<Warning>,
}
