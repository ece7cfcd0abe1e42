//! Every public path of each release. This file stops compiling when one is removed.

#![allow(unused_imports, deprecated, reason = "resolving the imports is the test")]

// Version 0.1.0.

mod root {
    use zms_sdk::{
        CloseError, ClusterName, ConnectError, Delivery, GroupName, Header, HeaderRef, Headers, HeadersIter,
        Health, Message, NameError, NotReady, Outcome, Producer, Receipt, ResolveError, RetryPolicy,
        SendError, Sending, ShutdownError, Status, SubscribeError, Subscriber, Subscription,
        SubscriptionHealth, TopicName, UnusableTopic, Zms, ZmsBuilder, ZmsHealth,
    };
}

mod admin {
    use zms_sdk::admin::{
        Admin, AdminError, BrokerKind, ClusterMeta, ConsumeFrom, Entry, Format, Gate, GroupMeta, LiveClient,
        MetaError, Safety, StatisticsLogger, TopicMeta, shown_properties,
    };
}

mod config {
    use zms_sdk::config::{ConfigError, ConfigFault};
}

mod consumer {
    use zms_sdk::consumer::{
        AssignmentStrategy, Batch, Behind, BesideView, Buried, BuryError, Cause, ConsumeFrom, Counts,
        DeadLetters, Delivery, Exhausted, Failure, Failures, Fault, Health, Inspection, IntoOutcome,
        IntoOutcomes, LastingKind, Letter, MoveView, MoveWait, NotReady, OldestView, Ordering, Outcome,
        Outcomes, PartitionView, PauseReason, ResizeError, RetryPolicy, SeekError, SeekTo, ShutdownError,
        State, SubscribeError, Subscriber, Subscription, Trouble, UnknownAnswer, ZmsAnswer, check_overrides,
    };
}

mod engine_moving {
    use zms_sdk::engine::moving::{MoveClient, MoveEngine};
}

mod engine_port {
    use zms_sdk::engine::port::{
        AssignmentListener, Batch, BrokerSettings, COPIED, ClusterAdmin, Completion, ConsumerClient,
        ConsumerControl, ConsumerSpec, Engine, EngineError, FailureKind, GroupMember, LogRange, Membership,
        NewTopic, OpenError, Outcome, Position, ProducerClient, ProducerSpec, PutOff, Record, Records,
        RecordsBuilder, Refused, Start, Ticket, TopicInfo,
    };
}

mod kafka {
    use zms_sdk::kafka::{KafkaEngine, Token};
}

mod moves {
    use zms_sdk::moves::{
        Access, Acl, Answer, ClientProgress, ClusterDrain, DrainOptions, DrainProgress, Ending, Followed,
        GroupProgress, GroupState, Mode, MoveError, MoveOptions, Moves, Obstacle, Operation, PastMove,
        PastOutcome, Permits, Phase, Progress, Report, Right, Role, Run, Settings, Survey, TopicDrain,
        TopicPlan, TopicState, Warning,
    };
}

mod producer {
    use zms_sdk::producer::{
        ClientStats, ClusterUse, FullCause, HeldTopic, Limits, PoolStats, Producer, ProducerConfig,
        ProducerConfigError, ProducerOptions, ProducerStats, Profile, Returned, SendError, SendOutcome,
        SendWaits, Sending, WaitTimes, check_overrides, limits,
    };
}

mod registry {
    use zms_sdk::registry::{Fault, MemoryRegistry, NodeAcl, ZooKeeper, ZooKeeperOptions, ZooKeeperTls};
}

mod registry_port {
    use zms_sdk::registry::port::{
        BoxFuture, ChangeListener, Node, Op, Registry, RegistryError, Session, SessionState, SharedRegistry,
    };
}

mod routing {
    use zms_sdk::routing::{ResolveError, RoutingCounters};
}

mod routing_probe {
    use zms_sdk::routing::probe::{Probe, ProbedGroup, ProbedTopic};
}

mod testing {
    use zms_sdk::testing::{
        Api, BrokerError, FAST_CONSUMER_PROTOCOL_PROPERTIES, FAST_GROUP_PROPERTIES, MockCluster,
        MockClusterError, Sandbox, SandboxError,
    };
}

// Added in version 0.1.1.

mod added_root {
    use zms_sdk::{MessageRef, RunError, ShutdownSignal};
}

mod added_admin {
    use zms_sdk::admin::{BackupState, EntryName, GrayRelease, UnsyncedEntry};
}

mod added_consumer {
    use zms_sdk::consumer::{
        AssignmentChange, AssignmentKind, DeadLetter, DeadLetterCallback, DeadLetterError, DeadLetterSink,
        DeliveryStream, JsonHandler, PendingDelivery, PermanentError,
    };
}

mod added_migration {
    use zms_sdk::migration::{
        AckStatus, AclGrant, AclOperation, Blocker, Check, CheckStatus, ClientProgress, ClientRole,
        ClusterDrain, ClusterState, ClusterStatus, Controller, ControllerEvent, ControllerOptions,
        ControllerStatus, CoordinatorConfig, CopyProgress, DrainOptions, DrainProgress, FailoverPolicy,
        FailoverState, FenceKind, GroupCutover, GroupProgress, GrowOptions, Inventory, MigrationError,
        MigrationHandle, MigrationOptions, MigrationOutcome, MigrationPlan, MigrationProgress,
        MigrationReport, Migrator, Mode, PastMigration, PastOutcome, Phase, Preflight, ReopenOutcome, Risk,
        SafetyOverrides, StoppedMigration, TopicDrain, TopicPlan, TopicState, TopicStatus, Warning,
    };
}

mod added_producer {
    use zms_sdk::producer::FailureKind;
}

mod added_rocketmq {
    use zms_sdk::rocketmq::RocketMqEngine;
}

mod added_spi {
    use zms_sdk::spi::{
        Acl, AclFence, AclGrant, AclOperation, AnonymousRights, AssignmentListener, Batch, BoxFuture,
        BrokerAction, BrokerKind, BrokerQuery, BrokerResponse, BrokerSettings, BrokerVersion, COPIED,
        Capabilities, ChangeId, ChangeListener, ClusterAdmin, ClusterFault, ClusterSpec, Commit,
        CommittedOffset, Completion, ConfigFence, ConsumerClient, ConsumerControl, ConsumerSpec, CopyError,
        CopyOffsets, DeferredWork, Engine, EngineError, Engines, FenceQuery, FenceSupport, GroupDescription,
        GroupMember, GroupMembers, HistoryCopier, Load, LogRange, Membership, MigrationClient,
        MigrationEngine, NewTopic, Node, Op, OpenError, Outcome, PartitionEnds, Partitioner,
        PendingDeliveries, ProducerClient, ProducerSpec, Record, Records, RecordsBuilder, Refused, Registry,
        RegistryError, Right, SealFence, SecretsMark, Session, SessionState, SharedRegistry, Start, StartTag,
        Ticket, TopicAccess, TopicConfig, TopicFacts, TopicId, TopicInfo, TopicMetadata, WriteFence,
        WriteState,
    };
}

mod added_status {
    use zms_sdk::status::{
        Cause, ClientStats, ClusterUse, Counts, DrainLag, FailingRecord, Failure, Failures, Fault, Health,
        HeldTopic, Inspection, MigrationView, MigrationWait, OldestView, PartitionView, PauseReason,
        PersistentFailureKind, PoolStats, ProducerStats, RoutingCounters, SecondaryView, SendWaits,
        StaleTopic, State, Status, SubscriptionHealth, UnusableTopic, WaitTimes, ZmsHealth,
    };
}

mod added_testing {
    use zms_sdk::testing::{Fault, MemoryRegistry};
}

// Added in version 0.1.2.

mod added_in_0_1_2 {
    use zms_sdk::consumer::{ExternalWorker, Work};
    use zms_sdk::migration::FailureTopics;
    use zms_sdk::spi::{Footprint, TopicAdmin, TopicSize};
}

// Added in version 0.1.3.

mod added_in_0_1_3 {
    use zms_sdk::status::Fault::WorkerLost;
}
