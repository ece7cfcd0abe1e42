//! Interfaces for adapter authors. Services do not need this module.
//!
//! Implement [`Engine`] and [`MigrationEngine`] to support another broker, and [`Registry`] to keep routes in a store other than
//! `ZooKeeper`.

#[doc(inline)]
pub use zms_core::{
    metadata::{ChangeId, ClusterSpec, SecretsMark},
    migration::{BrokerAction, BrokerQuery, BrokerResponse},
};

#[doc(hidden)]
pub use crate::engine::FailureKind;
#[doc(inline)]
pub use crate::{
    engine::{
        AssignmentListener, Batch, BrokerSettings, COPIED, ClusterAdmin, CommittedOffset, Completion,
        ConsumerClient, ConsumerControl, ConsumerSpec, DeferredWork, Engine, EngineError, GroupDescription,
        GroupMember, LogRange, Membership, NewTopic, OpenError, Outcome, ProducerClient, ProducerSpec,
        Record, Records, RecordsBuilder, Refused, Start, Ticket, TopicId, TopicInfo, TopicMetadata,
        migration::{
            BrokerVersion, CopyError, CopyOffsets, HistoryCopier, MigrationClient, MigrationEngine,
            TopicConfig,
        },
    },
    registry::port::{
        AnonymousRights, BoxFuture, ChangeListener, Node, Op, Registry, RegistryError, Right, Session,
        SessionState, SharedRegistry,
    },
};
