//! Every public path of each release. This file stops compiling when one is removed.

#![allow(unused_imports, deprecated, reason = "resolving the imports is the test")]

// Version 0.1.0.

mod backoff {
    use zms_core::backoff::Backoff;
}

mod flow {
    use zms_core::flow::{Load, Marks, Valve};
}

mod gate {
    use zms_core::gate::TopicGate;
}

mod gradient {
    use zms_core::gradient::{Gradient, PROBE_EVERY, Sample};
}

mod histogram {
    use zms_core::histogram::{Counted, Histogram, Run};
}

mod hold {
    use zms_core::hold::{Held, HoldQueue};
}

mod meta {
    use zms_core::meta::{
        BrokerKind, ClusterMeta, Format, Gate, GroupMeta, MAX_SIZE, MetaError, StatisticsLogger, TopicMeta,
    };
}

mod migration {
    use zms_core::migration::{
        Access, Ack, AckPhase, Acl, Answer, BrokerAction, Client, Closed, Commit, Coordinator, Ending, Fact,
        Found, GroupKind, GroupPart, GroupState, GroupView, Guest, History, Marks, MemberEffect, MemberPart,
        Members, Membership, MigrationRecord, Mode, Move, Moving, Now, Obstacle, Operation, OtherFields,
        PROTO, PartitionEnds, Past, PastMarks, PastOutcome, Permits, Phase, ProducerEffect, ProducerPart,
        ProducerRoute, Record, Right, Round, SCHEMA, Settings, Standing, StartRule, Step, Survey, Task,
        TopicFacts, TopicView, Versioned, Warning, Watch, World, Write, WriteOp, Writes, Written,
        member_plan, producer_route,
    };
}

mod name {
    use zms_core::name::{ClusterName, GroupName, MAX_NAME_LENGTH, MAX_TOPIC_LENGTH, NameError, TopicName};
}

mod path {
    use zms_core::path::{
        CLUSTERS, GROUPS, MIGRATIONS, TOPICS, cluster, group, migration, migration_group, migration_history,
        migration_offsets, topic,
    };
}

mod pool {
    use zms_core::pool::{
        Answer, Bound, Cause, Charge, ClusterUse, Grant, Ledger, Level, NoRoom, Outcome, Percent, Pool,
        Refusal, Shares, Shortage, TopicKey, Usage, WaiterId, Waiting,
    };
}

mod progress {
    use zms_core::progress::{DoneSet, InvalidStartTag, Progress, StartTag};
}

mod property {
    use zms_core::property::{
        CONSUMER_TUNING, Dropped, PRODUCER_TUNING, Scope, check, is_reference, is_secret, nearest,
        parse_duration, parse_size, screen,
    };
}

mod property_value {
    use zms_core::property::value::refused;
}

mod rate {
    use zms_core::rate::{Bucket, Rate};
}

mod registration {
    use zms_core::registration::{RegistrationData, RegistrationName, Role, StartedAt};
}

mod resolve {
    use zms_core::resolve::{
        ClusterDescription, ClusterFault, Target, cluster_spec, group_target, topic_target,
    };
}

mod route {
    use zms_core::route::{
        ChangeId, ClusterSpec, ConsumeFrom, GroupRoute, NotAStart, SecretsMark, Source, TopicRoute, Traffic,
    };
}

mod run_queue {
    use zms_core::run_queue::{Homed, Next, RunQueue, Seat};
}

mod sequence {
    use zms_core::sequence::{
        Checker, Example, Findings, NumberSet, Order, Position, Report, Stream, Violation, read_stamp, stamp,
    };
}

mod statistics {
    use zms_core::statistics::{
        Account, CLIENT_HEADER, CONSUMERS, Distribution, Heading, Meter, PRODUCERS, Reporter, Scale, Sends,
        Totals, is_internal,
    };
}

mod tracker {
    use zms_core::tracker::{Completed, Delivered, Epoch, Mark, Oldest, Tracker};
}

// Added in version 0.1.1.

mod added_consumer {
    use zms_core::consumer::assignor::{
        ASSIGNOR_PROPERTY, Assignor, GroupDescription, GroupFacts, MIGRATION_CLIENT_ID, Negotiation, Peer,
    };
    use zms_core::consumer::backpressure::{Backpressure, Load, Watermarks};
    use zms_core::consumer::commit_metadata::{
        CommitContext, CommitMetadata, DoneSet, GroupStart, InvalidStartTag, StartTag, TopicId,
    };
    use zms_core::consumer::gradient::{Gradient, PROBE_EVERY, Sample};
    use zms_core::consumer::rate::{Bucket, Rate};
    use zms_core::consumer::run_queue::{Homed, Next, RunQueue, WorkerHandle};
    use zms_core::consumer::start_offset::{
        GroupHistory, ObservedCommit, StartNotice, StartOffset, StartQuery, StartRule,
    };
    use zms_core::consumer::tracker::{Completed, Delivered, Epoch, OffsetCommit, Oldest, Tracker};
}

mod added_metadata {
    use zms_core::metadata::input::{count, duration, flag, keyword, property_value, registry_value, size};
    use zms_core::metadata::name::{MAX_GROUP_LENGTH, MAX_NAME_LENGTH, MAX_TOPIC_LENGTH, NameError};
    use zms_core::metadata::path::{
        CLUSTERS, CONTROLLERS, GROUPS, MIGRATIONS, SETTINGS, TOPICS, cluster, group, migration,
        migration_group, migration_history, migration_offsets, topic,
    };
    use zms_core::metadata::property::combination::{FETCH_OVERHEAD, check_cluster, check_fetch_size};
    use zms_core::metadata::property::value::refused;
    use zms_core::metadata::property::{
        CONSUMER_TUNING, Dropped, PRODUCER_TUNING, Scope, check, drop_refused, is_reference, is_secret,
        is_security, nearest, parse_duration, parse_size, screen,
    };
    use zms_core::metadata::settings::{EntrySettings, backup_path};
    use zms_core::metadata::{
        BrokerKind, ChangeId, ClusterMeta, ClusterSpec, ConsumeFrom, Format, GrayRelease, GroupMeta,
        JavaFault, MAX_SIZE, MetaError, MetaWarning, NotAStart, SecretsMark, StatisticsLogger, TopicMeta,
    };
}

mod added_migration {
    use zms_core::migration::failover::{
        ClusterHealth, ClusterState, Decision, FailoverPolicy, Obstacle, Probe, ProbeOutcome, ProducerReport,
        TopicSituation, Votes, decide, mark_as_controller, standby_of,
    };
    use zms_core::migration::registration::{
        RegistrationData, RegistrationName, Role, StartedAt, classify_consumer, parse_acked_ranges,
    };
    use zms_core::migration::{
        AckedRanges, AclFence, AclGrant, AclOperation, ActiveMigration, Barrier, Blocker, BrokerQuery,
        BrokerResponse, COPY_PROTO, Check, CheckStatus, ClosedCluster, ClusterPlacement, ConfigFence,
        ConsumerBarriers, ConsumerParticipant, CoordinatorConfig, CopyError, CopyOffsets, CopyOrder,
        CopyOutcome, CutoverOffsets, FenceKind, FenceQuery, FenceResponse, FenceSupport, FinishedMigration,
        GROW_PROTO, GroupMembers, GroupRecord, GrowRequest, Growth, HistoryCopy, MigrationPlan,
        MigrationRequest, NodeState, ObservedConsumers, ObservedState, PartitionRequest, PartitionResponse,
        PastCutoverOffsets, PendingDeliveries, Placement, ProducerParticipant, Refusal, ReplicationQuery,
        Risk, SafetyOverrides, SealFence, StoppedMigration, TaskOutcome, TopicAccess, WriteFence, WriteState,
        is_fence_config,
    };
}

mod added_producer {
    use zms_core::producer::gate::TopicGate;
    use zms_core::producer::hold::{Held, HoldQueue};
    use zms_core::producer::pool::{
        AcquireError, Acquisition, Bound, BufferPool, Cause, Charge, ClusterUse, Grant, Level,
        PendingAcquire, Percent, PoolAccounting, Rebalanced, Rejection, Shares, TopicKey, TryAcquireError,
        Usage, WaiterId,
    };
}

mod added_routing {
    use zms_core::routing::cutover::{
        AbandonCause, ClientProgress, ClientTarget, ConsumerCutover, CutoverEffect, CutoverStatus,
        DrainCondition, DrainOutcome, DrainTimeouts, GroupOffsets, OffsetsQuery, PartitionOffsets,
        is_migrating, same_cluster,
    };
    use zms_core::routing::resolve::{
        BROKER_KIND_PROPERTY, ClusterDescription, ClusterFault, Target, cluster_spec, group_target,
        resolve_cluster, topic_target,
    };
    use zms_core::routing::route::{GroupRoute, Source, TopicRoute, Traffic};
}

mod added_stats {
    use zms_core::stats::histogram::{Histogram, HistogramRecorder, HistogramSnapshot};
    use zms_core::stats::statistics::{
        CLIENT_HEADER, CONSUMERS, Distribution, Meter, PRODUCERS, ProducerTotals, ReportBuilder,
        ReportHeader, Reporter, Scale, Totals, is_internal,
    };
}

mod added_verify {
    use zms_core::verify::{
        Checker, Example, Findings, NumberSet, Order, Position, Report, Stream, Violation, read_stamp, stamp,
    };
}

// Added in version 0.1.2.

mod added_in_0_1_2 {
    use zms_core::consumer::retry_topic::{LONGEST_DELAY, PARTITIONS, describe, names_for, partition_for};
    use zms_core::metadata::PoolSettings;
    use zms_core::metadata::path::LAYOUTS;
    use zms_core::metadata::property::{is_plain_secret, masked, names, suggests_secret};
    use zms_core::migration::failover::{
        Brokers, ClientReport, Leader, Placement, Readiness, Reporting, Sends, StandbyCheck, WriteHealth,
        Writes, assess,
    };
    use zms_core::migration::{ClosingWaits, TimerReason};
    use zms_core::placement::{
        Assignment, Cluster, Move, NEARLY_FULL, Obstacle, Pool, REPLICAS_PER_BROKER, Unit, Usage, WINDOWS,
        window_starts,
    };
}
