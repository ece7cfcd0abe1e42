//! Interfaces for adapter authors. Services do not need this module.
//!
//! To support another broker, implement [`Engine`] and, for migrations, [`MigrationEngine`], and register them in [`Engines`]
//! under the broker's [`BrokerKind`]. To keep routes in a store other than `ZooKeeper`, implement [`Registry`].

#[doc(inline)]
pub use zms_core::{
    consumer::{backpressure::Load, commit_metadata::StartTag},
    metadata::{BrokerKind, ChangeId, ClusterSpec, SecretsMark},
    migration::{
        Acl, AclFence, AclGrant, AclOperation, BrokerAction, BrokerQuery, BrokerResponse, Commit,
        ConfigFence, FenceQuery, FenceSupport, GroupMembers, PartitionEnds, PendingDeliveries, SealFence,
        TopicAccess, TopicFacts, WriteFence, WriteState,
    },
    routing::resolve::ClusterFault,
};

// Documented in other modules, or mentioned only by hidden methods.
#[doc(hidden)]
pub use crate::{
    Headers, Message,
    engine::{
        FailureKind,
        inspect::{
            BrokerGroup, BrokerMember, Committer, GroupOffset, Inspector, Listing, ReadAccess, Replicas,
        },
        placeholder_member::StandbyMember,
        topic_admin::{Footprint, TopicAdmin, TopicSize},
    },
};
#[doc(inline)]
pub use crate::{
    engine::{
        AssignmentFaults, AssignmentListener, BlockRecords, BrokerSettings, Capabilities, ClusterAdmin,
        CommittedOffset, ConsumerClient, ConsumerControl, ConsumerSpec, Engine, EngineError, Engines,
        FetchObstacle, GroupDescription, GroupMember, LogRange, Membership, NewTopic, OpenError, Outcome,
        OversizedBatch, OwnershipDeadline, Partitioner, ProducerClient, ProducerSpec, Record, RecordBlock,
        Records, RecordsBuilder, Start, TopicId, TopicInfo, TopicMetadata,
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
#[doc(hidden)]
pub use zms_core::metadata::{
    ClusterMeta,
    name::{ClusterName, GroupName, TopicName},
};
