//! Defines every metric. A test generates the manual's reference from this list.

use metrics::Unit;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Counter,
    Gauge,
    Histogram,
}

#[derive(Debug)]
pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) unit: Unit,
    /// The labels that the metric may have.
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
        "Completed sends; failed ones have error.type";
    SEND_TIME: "messaging.client.operation.duration", Histogram, Seconds, [SYSTEM, OPERATION, TOPIC],
        "Time from admission to the send buffer until the result";
    UNKNOWN: "zms.producer.unknown", Counter, Count, [], "Sends with an unknown outcome";
    DROPPED: "zms.producer.oneway.dropped", Counter, Count, [], "One-way messages dropped";
    HELD: "zms.producer.held", Gauge, Count, [], "Messages held until their topic has an open route";
    WAITING: "zms.producer.waiting", Gauge, Count, [REASON], "Waiting sends, by reason";
    WAIT_TIME: "zms.producer.wait.duration", Histogram, Seconds, [REASON], "Time that sends waited, by reason";
    BUFFER: "zms.producer.buffer.size", Gauge, Bytes, [], "Size of the send buffer";
    BUFFER_FREE: "zms.producer.buffer.free", Gauge, Bytes, [], "Free space in the send buffer";
    BUFFER_USED: "zms.producer.buffer.used", Gauge, Bytes, [CLUSTER], "Send buffer space in use, by cluster";
    CLIENTS: "zms.producer.clients", Gauge, Count, [CLUSTER], "Open producer clients";
    SILENCE: "zms.producer.silence", Gauge, Seconds, [CLUSTER], "Time without a delivery report while records are in flight";
    REPLACED: "zms.producer.replaced.clients", Counter, Count, [], "Producer clients replaced after a fatal error";
    SWITCHES: "zms.producer.switches", Counter, Count, [], "Times that a topic switched to another client";
    HANDLED: "messaging.client.consumed.messages", Counter, Count, [SYSTEM, OPERATION, GROUP, TOPIC],
        "Messages processed, skipped or dead-lettered";
    HANDLE_TIME: "messaging.process.duration", Histogram, Seconds, [SYSTEM, OPERATION, GROUP, TOPIC],
        "Duration of handler calls";
    FAILURES: "zms.consumer.failures", Counter, Count, [GROUP], "Failed handler calls";
    GIVEN_UP: "zms.consumer.given_up", Counter, Count, [GROUP, REASON], "Messages skipped or dead-lettered";
    PASSED_OVER: "zms.consumer.passed_over", Counter, Count, [GROUP, REASON], "Offsets skipped without being delivered";
    OFFSET_RESETS: "zms.consumer.offset.resets", Counter, Count, [GROUP], "Offsets reset because they were outside the log or the topic was recreated";
    ORDER_BREAKS: "zms.consumer.order.breaks", Counter, Count, [GROUP], "Handler calls that could not be cancelled and outlived the release of their partition";
    BLOCKED: "zms.consumer.blocked", Gauge, Count, [GROUP], "Messages that have exhausted their retries and block others";
    LAG: "zms.consumer.lag", Gauge, Count, [GROUP, TOPIC, CLUSTER], "Unprocessed messages in the assigned partitions";
    QUEUE: "zms.consumer.queue.messages", Gauge, Count, [GROUP], "Buffered messages";
    QUEUE_SIZE: "zms.consumer.queue.size", Gauge, Bytes, [GROUP], "Size of the buffered messages";
    PREFETCH_SIZE: "zms.consumer.prefetch.size", Gauge, Bytes, [GROUP], "Size of the records fetched ahead of the buffered messages";
    OLDEST: "zms.consumer.oldest.age", Gauge, Seconds, [GROUP], "Age of the oldest unfinished message, since it was fetched";
    SKEW: "zms.consumer.skew", Gauge, Count, [GROUP], "Longest partition queue divided by the mean; 1 is even";
    PARTITIONS: "zms.consumer.partitions", Gauge, Count, [GROUP], "Assigned partitions";
    REBALANCES: "zms.consumer.rebalances", Counter, Count, [GROUP, REASON], "Assignments, revocations and losses of partitions";
    COMMIT_FAILURES: "zms.consumer.commit.failures", Counter, Count, [GROUP], "Failed commits";
    READY: "zms.consumer.ready", Gauge, Count, [GROUP], "1 while the subscription is consuming, else 0";
    REGISTRY: "zms.registry.connected", Gauge, Count, [], "1 while the registry is connected, else 0";
    SESSIONS: "zms.registry.sessions", Counter, Count, [], "Registry sessions; more than one means that a session expired";
    CHANGES: "zms.routing.changes", Counter, Count, [], "Routes applied to producers and groups";
    TROUBLES: "zms.routing.troubles", Gauge, Count, [], "Topics and groups whose registry entry cannot be applied";
    MOVING: "zms.migration.running", Gauge, Count, [TOPIC, PHASE], "1 for each migrating topic, with its phase";
}
