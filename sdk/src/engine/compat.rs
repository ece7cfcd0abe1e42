//! The module paths of version 0.1.0. The documented path of these items is `spi`.

/// The interface to a broker's clients.
pub mod port {
    pub use crate::engine::{
        AssignmentListener, Batch, BrokerSettings, COPIED, ClusterAdmin, CommittedOffset as Position,
        Completion, ConsumerClient, ConsumerControl, ConsumerSpec, DeferredWork as PutOff, Engine,
        EngineError, FailureKind, GroupMember, LogRange, Membership, NewTopic, OpenError, Outcome,
        ProducerClient, ProducerSpec, Record, Records, RecordsBuilder, Refused, Start, Ticket, TopicInfo,
    };
}

/// The broker calls of a migration.
pub mod moving {
    pub use crate::engine::migration::{MigrationClient as MoveClient, MigrationEngine as MoveEngine};
}
