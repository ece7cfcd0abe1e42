//! All metrics that there are. docs/operations.md has the same table, with what to alert on; a test compares the two.

use metrics::Unit;

/// What kind of number a metric is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// It only grows.
    Counter,
    /// As it is now.
    Gauge,
    /// How often each value occurred.
    Histogram,
}

#[derive(Debug)]
pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) unit: Unit,
    /// Those that it may have.
    pub(super) labels: &'static [&'static str],
    pub(super) help: &'static str,
}

pub(super) const SYSTEM: &str = "messaging.system";
pub(super) const OPERATION: &str = "messaging.operation.name";
pub(super) const TOPIC: &str = "messaging.destination.name";
pub(super) const GROUP: &str = "messaging.consumer.group.name";
pub(super) const ERROR: &str = "error.type";
pub(super) const CLUSTER: &str = "zms.cluster";
pub(super) const REASON: &str = "zms.reason";
pub(super) const PHASE: &str = "zms.phase";

macro_rules! catalogue {
    ($($id:ident: $name:literal, $kind:ident, $unit:ident, [$($label:ident),*], $help:literal;)*) => {
        $(pub(super) const $id: Metric = Metric {
            name: $name,
            kind: Kind::$kind,
            unit: Unit::$unit,
            labels: &[$($label),*],
            help: $help,
        };)*

        pub(super) const ALL: &[Metric] = &[$($id),*];
    };
}

catalogue! {
    SENT: "messaging.client.sent.messages", Counter, Count, [SYSTEM, OPERATION, TOPIC, ERROR],
        "Messages whose send has ended, with error.type those that failed";
    SEND_TIME: "messaging.client.operation.duration", Histogram, Seconds, [SYSTEM, OPERATION, TOPIC],
        "From room in the send buffer to the result";
    UNKNOWN: "zms.producer.unknown", Counter, Count, [], "Sends of which nobody knows whether they arrived";
    DROPPED: "zms.producer.oneway.dropped", Counter, Count, [], "One-way messages dropped";
    HELD: "zms.producer.held", Gauge, Count, [], "Messages held until their topic has a cluster to go to";
    WAITING: "zms.producer.waiting", Gauge, Count, [REASON], "Sends that wait, by what for";
    WAIT_TIME: "zms.producer.wait.duration", Histogram, Seconds, [REASON], "How long sends waited, by what for";
    BUFFER: "zms.producer.buffer.size", Gauge, Bytes, [], "The send buffer";
    BUFFER_FREE: "zms.producer.buffer.free", Gauge, Bytes, [], "What is free of the send buffer";
    BUFFER_USED: "zms.producer.buffer.used", Gauge, Bytes, [CLUSTER], "What the messages of a cluster have of the send buffer";
    CLIENTS: "zms.producer.clients", Gauge, Count, [CLUSTER], "Clients open for sending";
    SILENCE: "zms.producer.silence", Gauge, Seconds, [CLUSTER], "How long a cluster has owed reports and sent none";
    REPLACED: "zms.producer.replaced.clients", Counter, Count, [], "Clients that failed for good and were replaced";
    SWITCHES: "zms.producer.switches", Counter, Count, [], "Times that a topic changed its client";
    HANDLED: "messaging.client.consumed.messages", Counter, Count, [SYSTEM, OPERATION, GROUP, TOPIC],
        "Messages that are over: done, skipped or dead-lettered";
    HANDLE_TIME: "messaging.process.duration", Histogram, Seconds, [SYSTEM, OPERATION, GROUP, TOPIC],
        "How long calls of the handler took";
    FAILURES: "zms.consumer.failures", Counter, Count, [GROUP], "Calls of the handler that failed";
    GIVEN_UP: "zms.consumer.given_up", Counter, Count, [GROUP, REASON], "Messages given up: skipped or dead-lettered";
    PASSED_OVER: "zms.consumer.passed_over", Counter, Count, [GROUP, REASON], "Offsets passed over without being handled";
    OFFSET_RESETS: "zms.consumer.offset.resets", Counter, Count, [GROUP], "Offsets reset because they were outside the log or the topic was recreated";
    BLOCKED: "zms.consumer.blocked", Gauge, Count, [GROUP], "Messages that used up their attempts and hold others up";
    LAG: "zms.consumer.lag", Gauge, Count, [GROUP, TOPIC, CLUSTER], "Messages of the partitions held here that are not over";
    QUEUE: "zms.consumer.queue.messages", Gauge, Count, [GROUP], "Messages in memory";
    QUEUE_SIZE: "zms.consumer.queue.size", Gauge, Bytes, [GROUP], "Their bytes";
    OLDEST: "zms.consumer.oldest.age", Gauge, Seconds, [GROUP], "Age of the oldest unfinished message, since it was fetched";
    SKEW: "zms.consumer.skew", Gauge, Count, [GROUP], "Messages of the fullest partition over the mean of all; 1: even";
    PARTITIONS: "zms.consumer.partitions", Gauge, Count, [GROUP], "Partitions held here";
    REBALANCES: "zms.consumer.rebalances", Counter, Count, [GROUP, REASON], "Times that partitions came and went";
    COMMIT_FAILURES: "zms.consumer.commit.failures", Counter, Count, [GROUP], "Commits that failed";
    READY: "zms.consumer.ready", Gauge, Count, [GROUP], "1 while messages are handled, else 0";
    REGISTRY: "zms.registry.connected", Gauge, Count, [], "1 while the registry answers, else 0";
    SESSIONS: "zms.registry.sessions", Counter, Count, [], "Sessions with the registry; more than one: it lost sight of this client";
    CHANGES: "zms.routing.changes", Counter, Count, [], "Routes given to producers and groups";
    TROUBLES: "zms.routing.troubles", Gauge, Count, [], "Topics and groups whose entry cannot be followed now";
    MOVING: "zms.migration.running", Gauge, Count, [TOPIC, PHASE], "1 for each topic that moves, with its phase";
}
