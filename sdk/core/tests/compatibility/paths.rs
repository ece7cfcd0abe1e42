//! Every public path of version 0.1.0. This file stops compiling when one is removed.

#![allow(unused_imports, deprecated, reason = "resolving the imports is the test")]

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
