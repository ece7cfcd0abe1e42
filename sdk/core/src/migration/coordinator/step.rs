//! What a coordinator asks for.

use std::{collections::BTreeMap, time::Duration};

use super::{Blocker, BrokerQuery, Warning};
use crate::{
    consumer::commit_metadata::StartTag,
    metadata::name::{ClusterName, GroupName},
    migration::{Mode, Write},
};

/// What a coordinator wants to be done next.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Step {
    /// Ask the brokers this, put the answers into the same world, and ask for a step again. What nobody answers is
    /// put there as [`BrokerResponse::Unreadable`](super::BrokerResponse::Unreadable).
    Look(Vec<BrokerQuery>),
    /// Commit this and say [`Coordinator::wrote`](super::Coordinator::wrote). Then read the world anew.
    Commit(Write),
    /// Do this at a broker and say [`Coordinator::acted`](super::Coordinator::acted). Then read the world anew.
    ///
    /// Right before, read the record again: unless it stands at `record_version` (`None`: does not exist), do nothing.
    /// The request has a limit of [`BrokerAction::LIMIT`], and is not repeated. Brokers have no compare-and-set; this is
    /// what stands in its place.
    Broker {
        /// What.
        action: BrokerAction,
        /// The version of R that it was decided on.
        record_version: Option<i32>,
    },
    /// Nothing can be done until something changes: look again after a moment, or when a watched node changes. Show
    /// the obstacles to the operator.
    Wait(Vec<Blocker>),
    /// The task is done.
    Done(TaskOutcome),
    /// The task cannot be begun, or its state cannot be understood, or it has [stopped](Obstacle::Stopped). All reasons found.
    Refused(Vec<Blocker>),
}

/// Something to do at a cluster's brokers.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum BrokerAction {
    /// Create the topic. An existing one is fine.
    CreateTopic {
        /// Where.
        cluster: ClusterName,
        /// With so many partitions.
        partitions: usize,
        /// With these settings of the topic on the other cluster.
        settings: BTreeMap<String, String>,
    },
    /// Close the topic for writes with its [recorded fence](crate::migration::Record::write_fence), or else the engine's own.
    Close {
        /// Where.
        cluster: ClusterName,
    },
    /// Remove the recorded fence. Without one, set `max.message.bytes` back to `previous`; `None`: to the cluster's default.
    Open {
        /// Where.
        cluster: ClusterName,
        /// The setting before it was closed.
        previous: Option<String>,
    },
    /// Join the group as a member, and commit these positions in that generation, where the group has no position, a lower
    /// one, or one that an aborted move has fixed. Fails, and changes nothing, when the group has other members: a plain
    /// commit could rewind one that works.
    CommitAsMember {
        /// Where.
        cluster: ClusterName,
        /// The group.
        group: GroupName,
        /// For each partition.
        offsets: Vec<i64>,
        /// The tag that the commits carry in their metadata.
        tag: Option<StartTag>,
        /// Ids of moves that were aborted: positions with their tags count as none.
        aborted: Vec<String>,
    },
}

impl BrokerAction {
    /// The longest that a request may be under way.
    pub const LIMIT: Duration = Duration::from_secs(10);

    /// The cluster that has to do it.
    pub fn cluster(&self) -> &ClusterName {
        match self {
            Self::CreateTopic { cluster, .. }
            | Self::Close { cluster }
            | Self::Open { cluster, .. }
            | Self::CommitAsMember { cluster, .. } => cluster,
        }
    }
}

/// What a coordinator is there for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Task {
    /// Begin a move, unless it has begun, and see it through.
    Move(MigrationRequest),
    /// See whatever move is running through.
    Resume,
    /// Have the running move end with the topic where it is. Possible before the flip only.
    Abort,
}

/// A move to begin.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MigrationRequest {
    /// Its id: new, random, and a [`StartTag`].
    pub id: StartTag,
    /// Where to.
    pub to: ClusterName,
    /// What it promises.
    pub mode: Mode,
    /// Accept that clients are registered which acknowledge nothing.
    pub legacy: bool,
    /// How long a producer holds sends in one fence at most.
    pub hold_limit: Duration,
}

/// What an operator allows on top. None of it is needed where everything is in order.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct SafetyOverrides {
    /// The source is dead for good or for long: give up what orders and counts on it. Groups move at once; what the
    /// source still holds is handled when it is back.
    pub source_is_dead: bool,
    /// End the move although the cluster left behind cannot be closed, or is not handled to its final end: messages of
    /// clients that nobody can reach may stay there.
    pub accept_stragglers: bool,
    /// Groups that go to the target without having handled the source up to its marks.
    pub skip: Vec<GroupName>,
}

/// How long a coordinator waits, each by its own clock.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CoordinatorConfig {
    /// Who it is, for people: goes into the record.
    pub name: String,
    /// The source's ends have to stand still for so long in a fence. 100 ms by default.
    pub quiet: Duration,
    /// A closed topic's ends have to stand still for so long before they count as final: the brokers'
    /// `replica.lag.time.max.ms` and a margin. 35 s by default.
    pub lag: Duration,
    /// A cluster left behind stays in closing for at least so long. 30 s by default.
    pub linger: Duration,
    /// No move begins before so much time has passed since the last one ended. 60 s by default: longer than a broker
    /// request of that one's coordinator can be under way.
    pub rest: Duration,
    /// How long to wait after the first fence that ended without a flip; doubled after each further one, up to 32 times.
    /// 5 s by default.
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

/// What time it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Now {
    /// Since any fixed moment, by the own monotonic clock. All waiting goes by this.
    pub monotonic: Duration,
    /// Milliseconds since the Unix epoch; goes into the record, and decides how long ago the last move ended.
    pub unix_ms: u64,
}

/// How a task ended.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TaskOutcome {
    /// The topic moved.
    Moved {
        /// The move.
        id: String,
        /// The cluster that it is on.
        to: ClusterName,
    },
    /// The topic stays.
    Aborted {
        /// The move.
        id: String,
        /// Because somebody else changed the topic or one of its groups meanwhile; else because an operator said so.
        conflict: Option<Blocker>,
    },
    /// There is nothing to do: no move is running.
    NothingToDo,
}

/// What a move would meet, for a dry run.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct MigrationPlan {
    /// What is still to be asked of the brokers; put the answers into the world and survey again.
    pub look: Vec<BrokerQuery>,
    /// Why it cannot begin.
    pub refusals: Vec<Blocker>,
    /// What the operator should know before.
    pub warnings: Vec<Warning>,
}
