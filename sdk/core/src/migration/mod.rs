//! Moving a topic from one Kafka cluster to another while traffic flows: all decisions, no action.
//!
//! A move is a record in the registry, [`Record`] at `/zms/migration/<topic>` (R for short), and three kinds of machines
//! that read it and change it by compare-and-set:
//!
//! | machine | who has one | what it decides |
//! |---|---|---|
//! | [`ProducerParticipant`] | each client that sends to the topic | when to hold, where to send, what to acknowledge |
//! | [`ConsumerParticipant`] | each member of a group of the topic | which clusters to join and handle, and when the group moves |
//! | [`Coordinator`] | whoever runs a move: an operator's command; several at once do no harm | everything else |
//!
//! None of them does anything. They are told what happened and answer what to do: small effects, and [`Write`]s, of
//! which every single one states the version of R that it was decided on. The rules for their drivers:
//!
//! - **Reading.** Under a new session first create the own registration, with what the part says by `data(session)`;
//!   then read R; then `R/offsets` and the own `R/g-<group>`; then the node of the topic or group; then adopt all of it
//!   at once. Again on every event, on reconnecting, and every minute.
//! - **Writing.** A [`Write`] is one multi. Its outcome goes back to the machine that asked. One that failed, or whose
//!   outcome is unknown, is not repeated: read again, and the machine decides again.
//! - **Acknowledging.** The registration's data is what the part says by `data(session)` for the *current* session.
//!   `Acknowledge` only says that it has changed. An acknowledgement of an earlier session is never carried over.
//! - Effects are carried out in the order given. Each event's effects are relative to those before: none may be lost.
//!
//! # Nodes
//! | node | holds | written by |
//! |---|---|---|
//! | R | [`Record`], less than 2 KiB, never deleted | all three machines |
//! | `R/offsets` | [`CutoverOffsets`] | the coordinator |
//! | `R/g-<group>` | [`GroupRecord`] | the coordinator, and members when the group moves |
//! | `R/g-upgrade-zmsctl-to-migrate-this-topic` | the guard against coordinators of version 0.1.0 | the driver, by [`Write::guarded`] |
//! | `R/history` | [`History`]: the marks of past moves, for readers that come late; bounded | the coordinator |
//! | the registration of a client | [`RegistrationData`](crate::migration::registration::RegistrationData) with an [`Ack`] | its owner |
//!
//! A client that does not understand a record must not guess: an unknown schema or phase is a value,
//! [`Phase::Unknown`], on which traffic is held.

mod accepted_risks;
mod ack;
mod check;
mod codec;
mod consumers;
mod coordinator;
mod copy;
mod cutover_offsets;
mod group_record;
mod guard;
mod member;
#[cfg(test)]
#[cfg(not(loom))]
mod model;
mod phase;
mod producer;
mod record;
pub mod registration;
mod rollback;
mod start;
mod view;
mod write;
mod write_fence;

pub use self::cutover_offsets::{CutoverOffsets, History, PastCutoverOffsets};
pub use self::group_record::{GroupKind, GroupRecord, GroupState};
pub use ack::{Ack, AckPhase, Round};
pub use check::{Check, CheckStatus, Risk};
pub use codec::OtherFields;
pub use consumers::ObservedConsumers;
pub use coordinator::{
    Acl, AclGrant, AclOperation, Blocker, BrokerAction, BrokerQuery, BrokerResponse, Client, Commit,
    Coordinator, CoordinatorConfig, FenceQuery, FenceResponse, GroupMembers, MigrationPlan, MigrationRequest,
    NodeState, Now, ObservedState, PartitionEnds, SafetyOverrides, Step, Task, TaskOutcome, TopicAccess,
    TopicFacts, Warning, WriteState,
};
pub use coordinator::{Refusal, ReplicationQuery, StoppedMigration};
pub use copy::{COPY_PROTO, CopyError, CopyOffsets, CopyOrder, CopyOutcome, HistoryCopy};
pub use member::{ConsumerParticipant, MemberEffect, Membership, Watch};
pub use phase::{Mode, Phase};
pub use producer::{ProducerEffect, ProducerParticipant};
pub use record::{ClosedCluster, FinishedMigration, PastOutcome, Record};
pub use start::StartRule;
pub use view::{
    ActiveMigration, ClusterPlacement, GroupView, Placement, ProducerRoute, TopicView, member_plan,
    producer_route,
};
pub use write::{Versioned, Write, WriteOp, Written};
pub use write_fence::{AclFence, ConfigFence, FenceKind, FenceSupport, WriteFence, is_fence_config};

#[cfg(all(test, not(loom)))]
pub(crate) use coordinator::take_away;
#[cfg(all(test, not(loom)))]
pub(crate) use coordinator::{Safeguard, without};
pub(crate) use view::{names_no_clusters, not_understood};

// Names of version 0.1.0.
#[doc(hidden)]
pub use self::{
    AclGrant as Right, AclOperation as Operation, ActiveMigration as Moving, Blocker as Obstacle,
    BrokerQuery as Fact, BrokerResponse as Answer, ClosedCluster as Closed, ClusterPlacement as Guest,
    ConsumerParticipant as MemberPart, CoordinatorConfig as Settings, CutoverOffsets as Marks,
    FinishedMigration as Past, GroupMembers as Members, GroupRecord as GroupPart, MigrationPlan as Survey,
    MigrationRequest as Move, NodeState as Found, ObservedState as World, PastCutoverOffsets as PastMarks,
    Placement as Standing, ProducerParticipant as ProducerPart, SafetyOverrides as Permits,
    TaskOutcome as Ending, TopicAccess as Access, WriteState as Writes,
};

/// A record as clients read it.
pub type MigrationRecord = Record;

/// The highest schema of records that this version follows.
pub const SCHEMA: u64 = 1;

/// The protocol of moves that this version speaks, as a client's registration states it.
pub const PROTO: u32 = 1;
