//! What the metrics are read from, and which is which.

use std::{collections::BTreeMap, time::Duration};

use zms_core::{metadata::name::ClusterName, stats::histogram::HistogramSnapshot};

use super::{
    catalogue::{self as c, CLUSTER, ERROR, GROUP, OPERATION, PHASE, REASON, SYSTEM, TOPIC},
    sampler::{Labels, Round},
};
use crate::{
    consumer::{GroupMetrics, Inspection, PartitionView},
    producer::{ClientStats, PoolStats, ProducerStats, SendWaits, TopicMetrics},
    registry::port::{Session, SessionState},
    routing::RoutingInspection,
};

/// A handle at one moment.
pub(crate) struct View {
    pub(crate) session: Session,
    pub(crate) routing: RoutingInspection,
    pub(crate) sends: ProducerStats,
    /// How long sends waited, by the names of [`SendWaits`].
    pub(crate) waited: Vec<(&'static str, HistogramSnapshot)>,
    pub(crate) topics: Vec<TopicMetrics>,
    pub(crate) members: Vec<Member>,
}

/// This process as a member of a group.
pub(crate) struct Member {
    pub(crate) figures: GroupMetrics,
    pub(crate) inspection: Inspection,
    pub(crate) is_ready: bool,
}

const KAFKA: (&str, &str) = (SYSTEM, "kafka");

impl View {
    pub(super) fn tell(self, to: &mut Round<'_>) {
        let Self { session, routing, sends, waited, topics, members } = self;
        registry(to, session, &routing);
        for topic in topics {
            sent(to, topic);
        }
        for (reason, counted) in waited {
            to.times(&c::WAIT_TIME, &[(REASON, reason)], counted);
        }
        producers(to, &sends);
        for member in members {
            handled(to, member);
        }
    }
}

fn registry(to: &mut Round<'_>, session: Session, routing: &RoutingInspection) {
    to.gauge_count(&c::REGISTRY, &[], usize::from(session.state == SessionState::Connected));
    to.count(&c::SESSIONS, &[], session.epoch);
    to.count(&c::CHANGES, &[], routing.counters.adoptions);
    let troubles = routing.entries.iter().filter(|entry| entry.trouble.is_some());
    to.gauge_count(&c::TROUBLES, &[], troubles.count());
    for (topic, phase) in routing.entries.iter().filter_map(|entry| entry.moving.as_ref()) {
        to.gauge_count(&c::MOVING, &[(TOPIC, topic.as_str()), (PHASE, &phase.to_string())], 1);
    }
}

fn sent(to: &mut Round<'_>, TopicMetrics { topic, sends, .. }: TopicMetrics) {
    let labels = [KAFKA, (OPERATION, "send"), (TOPIC, topic.as_str())];
    to.count(&c::SENT, &labels, sends.totals.succeeded);
    // The name that OpenTelemetry has for an error without one.
    let [system, operation, topic] = labels;
    to.count(&c::SENT, &[system, operation, topic, (ERROR, "_OTHER")], sends.totals.failed);
    to.times(&c::SEND_TIME, &labels, sends.totals.times);
}

fn producers(to: &mut Round<'_>, sends: &ProducerStats) {
    to.count(&c::UNKNOWN, &[], sends.unknown);
    to.count(&c::DROPPED, &[], sends.dropped_oneway);
    to.count(&c::REPLACED, &[], sends.replaced_clients);
    to.count(&c::SWITCHES, &[], sends.switches);
    to.gauge_count(&c::HELD, &[], sends.held);
    let SendWaits { route, topic_share, cluster_share, buffer, held, metadata, broker } = &sends.waits;
    for (reason, times) in [
        ("route", route),
        ("topicShare", topic_share),
        ("clusterShare", cluster_share),
        ("buffer", buffer),
        ("held", held),
        ("metadata", metadata),
        ("broker", broker),
    ] {
        to.gauge_count(&c::WAITING, &[(REASON, reason)], times.now);
    }
    let PoolStats { total, free, clusters, .. } = &sends.pool;
    to.gauge_count(&c::BUFFER, &[], *total);
    to.gauge_count(&c::BUFFER_FREE, &[], *free);
    for of in clusters {
        // What has no cluster yet has no name.
        let name = of.cluster.as_ref().map_or("", ClusterName::as_str);
        to.gauge_count(&c::BUFFER_USED, &[(CLUSTER, name)], of.used);
    }
    let mut clusters: BTreeMap<&str, (usize, Duration)> = BTreeMap::new();
    for ClientStats { cluster, silent_for, .. } in &sends.open_clients {
        let (clients, silence) = clusters.entry(cluster.as_str()).or_default();
        (*clients, *silence) = (*clients + 1, *silent_for.max(silence));
    }
    for (cluster, (clients, silence)) in clusters {
        to.gauge_count(&c::CLIENTS, &[(CLUSTER, cluster)], clients);
        to.gauge(&c::SILENCE, &[(CLUSTER, cluster)], silence.as_secs_f64());
    }
}

fn handled(to: &mut Round<'_>, Member { figures, inspection, is_ready }: Member) {
    let Inspection { topic, cluster, counts, partitions, buffered_messages, buffered_bytes, .. } =
        &inspection;
    to.turn_to(figures.began);
    let group = (GROUP, figures.group.as_str());
    let of_group: Labels<'_> = &[group];
    let labels = [KAFKA, (OPERATION, "process"), group, (TOPIC, topic.as_str())];
    to.count(&c::HANDLED, &labels, counts.handled);
    to.times(&c::HANDLE_TIME, &labels, figures.totals.times);
    to.count(&c::FAILURES, of_group, counts.failures);
    to.count(&c::COMMIT_FAILURES, of_group, counts.commit_failures);
    to.count(&c::OFFSET_RESETS, of_group, counts.offset_resets);
    for (metric, reason, count) in [
        (&c::PASSED_OVER, "retention", counts.passed_over_retention),
        (&c::PASSED_OVER, "truncated", counts.passed_over_truncated),
        (&c::PASSED_OVER, "abandoned", counts.passed_over_abandoned),
        (&c::PASSED_OVER, "atStart", counts.passed_over_at_start),
        (&c::PASSED_OVER, "seek", counts.passed_over_seek),
        (&c::GIVEN_UP, "skipped", counts.skipped),
        (&c::GIVEN_UP, "deadLettered", counts.dead_lettered),
        (&c::REBALANCES, "assigned", counts.assignments),
        (&c::REBALANCES, "revoked", counts.revocations),
        (&c::REBALANCES, "lost", counts.losses),
    ] {
        to.count(metric, &[group, (REASON, reason)], count);
    }
    let lag: u64 = partitions.iter().filter_map(PartitionView::lag).sum();
    let of_topic = [group, (TOPIC, topic.as_str()), (CLUSTER, cluster.as_str())];
    to.gauge_count(&c::LAG, &of_topic, usize::try_from(lag).unwrap_or(usize::MAX));
    to.gauge_count(&c::BLOCKED, of_group, partitions.iter().map(|one| one.blocked_messages).sum());
    to.gauge_count(&c::QUEUE, of_group, *buffered_messages);
    to.gauge_count(&c::QUEUE_SIZE, of_group, *buffered_bytes);
    let ages = partitions.iter().filter_map(|one| Some(one.oldest?.age));
    to.gauge(&c::OLDEST, of_group, ages.max().unwrap_or_default().as_secs_f64());
    to.gauge(&c::SKEW, of_group, skew(partitions));
    to.gauge_count(&c::PARTITIONS, of_group, partitions.len());
    to.gauge_count(&c::READY, of_group, usize::from(is_ready));
}

/// The fullest partition over the mean; 1 also when all are empty.
#[expect(clippy::cast_precision_loss, reason = "queues are bounded")]
fn skew(partitions: &[PartitionView]) -> f64 {
    let queued = || partitions.iter().map(|one| one.queued_messages);
    match (queued().max(), queued().sum::<usize>()) {
        (Some(most), all) if all > 0 => most as f64 * partitions.len() as f64 / all as f64,
        _ => 1.0,
    }
}
