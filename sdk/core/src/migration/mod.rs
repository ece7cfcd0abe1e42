//! The protocol that migrates a topic between Kafka clusters under live traffic. This module performs no I/O.
//!
//! A migration is a [`Record`] at `/zms/migration/<topic>`. Three state machines read it and update it by
//! compare-and-set:
//!
//! | machine | runs in | decides |
//! |---|---|---|
//! | [`ProducerParticipant`] | each producer of the topic | when to pause, where to send, what to acknowledge |
//! | [`ConsumerParticipant`] | each consumer of the topic, inside its [`ConsumerCutover`](crate::routing::cutover::ConsumerCutover) | its placement in each phase, and when the group switches |
//! | [`Coordinator`] | an operator's command; several may run at once | everything else |
//!
//! Each machine takes events and returns effects. Every [`Write`] names the record version that it is based
//! on. Drivers must follow these rules:
//!
//! - **Reading.** In a new session, first create the client's registration from the participant's
//!   `data(session)`. Then read the record, then `offsets` and the client's `g-<group>`, then the topic's or
//!   group's entry, and pass all of it to the machine at once. Repeat on every watch event, on reconnection
//!   and every minute.
//! - **Writing.** A [`Write`] is one `ZooKeeper` transaction. Report its outcome to the machine. Never retry
//!   one that failed or whose outcome is unknown: read again, and the machine decides again.
//! - **Acknowledging.** The registration holds `data(session)` of the *current* session. The effect
//!   `Acknowledge` only signals a change. An acknowledgement never carries over to a new session.
//! - **Effects.** Execute all effects in order. Each one assumes that the earlier ones were executed.
//!
//! # Znodes
//! | path | content | written by |
//! |---|---|---|
//! | `<record>` | [`Record`], under 2 KiB apart from its [`Barrier`]s, never deleted | all three machines |
//! | `<record>/offsets` | [`CutoverOffsets`] | the coordinator |
//! | `<record>/g-<group>` | [`GroupRecord`] | the coordinator, and consumers when the group switches |
//! | `<record>/g-wait-until-zmsctl-has-deleted-a-copy-*` | the ephemeral lock of a deletion | `zmsctl` |
//! | `<record>/history` | [`History`] | the coordinator, and a manual switch |
//! | `<record>/r-<group>` | [`GroupPosition`] | `zmsctl` |
//! | `<record>/p-<group>` | a group that does not read the registry | the driver, a controller and `zmsctl` |
//! | `<record>/s-<group>` | a share group that may read the topic | the driver, a controller and `zmsctl` |
//! | a client's registration | [`RegistrationData`](registration::RegistrationData) with an [`Ack`], and a paused producer's [`AckedRanges`] | the client |
//!
//! An unknown schema or phase parses as [`Phase::Unknown`], and clients hold their traffic rather than guess.

mod ack;
mod acked_ranges;
mod barrier;
mod cause;
mod check;
mod codec;
mod consumers;
mod coordinator;
mod copy;
mod cutover_offsets;
mod deletion_lock;
pub mod failover;
mod group_position;
mod group_record;
pub mod hand_over;
mod history;
mod late_java;
mod member;
#[cfg(test)]
#[cfg(not(loom))]
mod model;
mod phase;
mod producer;
mod record;
pub mod registration;
mod remedy;
pub mod restore;
mod view;
mod write;
mod write_fence;

pub use self::cutover_offsets::CutoverOffsets;
pub use self::group_position::GroupPosition;
pub use self::group_record::{GroupKind, GroupRecord, GroupState};
pub use self::history::{History, ManualSwitch, PastCutoverOffsets};
pub use crate::consumer::start_offset::StartRule;
pub use ack::{Ack, AckPhase, Round};
pub use acked_ranges::AckedRanges;
pub use barrier::{Barrier, ConsumerBarriers};
pub use cause::Cause;
pub use check::{Check, CheckStatus, Risk};
pub use codec::OtherFields;
pub use consumers::ObservedConsumers;
pub use coordinator::{
    Acl, AclGrant, AclOperation, Blocker, BrokerAction, BrokerQuery, BrokerResponse, Client, Commit,
    Coordinator, CoordinatorConfig, FenceQuery, FenceResponse, GroupMembers, MigrationPlan, MigrationRequest,
    NodeState, Now, ObservedState, OutdatedClient, PartitionEnds, PartitionRequest, PartitionResponse,
    Refusal, ReplicationQuery, SafetyOverrides, Step, StoppedMigration, Task, TaskOutcome, TopicAccess,
    TopicFacts, Warning, WriteState,
};
pub use coordinator::{ClosingWaits, TimerReason};
pub use deletion_lock::DeletionLock;
pub use remedy::{JointMigration, Remedy};

pub use copy::{CopyError, CopyOffsets, CopyOrder, CopyOutcome, HistoryCopy};
pub use member::{ConsumerParticipant, MemberEffect, Membership, Watch};
pub use phase::{Mode, Phase};
pub use producer::{ProducerEffect, ProducerParticipant};
pub use record::{
    Attempts, ClosedCluster, CopyFacts, CopyNote, FinishedMigration, GrowRequest, Growth, Origin, Owner,
    PastOutcome, Record, Rollback, RollbackMark, StoredFields, Terms, TopicState,
};
pub use view::{
    ActiveMigration, ClusterPlacement, GroupView, Placement, ProducerRoute, TopicView, member_plan,
    producer_route,
};
pub use write::{Versioned, Write, WriteOp, Written};
pub use write_fence::{
    AclFence, ConfigFence, FenceKind, FencePlan, FenceSupport, PendingDeliveries, SealFence, WriteFence,
    is_fence_config,
};

#[cfg(all(test, not(loom)))]
pub(crate) use coordinator::take_away;
pub(crate) use coordinator::{Safeguard, without};
pub(crate) use view::{names_no_clusters, not_understood};

/// The migration record, under the name that routing uses.
pub type MigrationRecord = Record;

/// The highest record schema that this version supports.
pub const SCHEMA: u64 = 1;

/// The protocol version that clients state in their registrations, and that a migration requires of them.
/// Release 0.1.5 has introduced it.
pub const PROTO: u32 = 5;
