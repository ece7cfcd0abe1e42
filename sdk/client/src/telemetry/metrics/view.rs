//! Maps a sample of a handle's state to metrics.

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

/// A sample of a handle's state.
pub(crate) struct MetricsSample {
    pub(crate) session: Session,
    pub(crate) routing: RoutingInspection,
    pub(crate) sends: ProducerStats,
    /// Wait times by the field names of [`SendWaits`].
    pub(crate) waited: Vec<(&'static str, HistogramSnapshot)>,
    pub(crate) topics: Vec<TopicMetrics>,
    pub(crate) members: Vec<Member>,
}

/// A sample of one group subscription.
pub(crate) struct Member {
    /// One for each topic.
    pub(crate) figures: Vec<GroupMetrics>,
    pub(crate) inspection: Inspection,
    pub(crate) is_ready: bool,
}

const KAFKA: (&str, &str) = (SYSTEM, "kafka");

impl MetricsSample {
    pub(super) fn publish(self, round: &mut Round<'_>) {
        let Self { session, routing, sends, waited, topics, members } = self;
        registry(round, session, &routing);
        for topic in topics {
            sent(round, topic);
        }
        for (reason, counted) in waited {
            round.times(&c::WAIT_TIME, &[(REASON, reason)], counted);
        }
        producers(round, &sends);
        for member in members {
            handled(round, member);
        }
    }
}

fn registry(round: &mut Round<'_>, session: Session, routing: &RoutingInspection) {
    round.gauge_count(&c::REGISTRY, &[], usize::from(session.state == SessionState::Connected));
    round.count(&c::SESSIONS, &[], session.epoch);
    round.count(&c::CHANGES, &[], routing.counters.adoptions);
    let troubles = routing.entries.iter().filter(|entry| entry.trouble.is_some());
    round.gauge_count(&c::TROUBLES, &[], troubles.count());
    for (topic, phase) in routing.entries.iter().filter_map(|entry| entry.moving.as_ref()) {
        round.gauge_count(&c::MOVING, &[(TOPIC, topic.as_str()), (PHASE, &phase.to_string())], 1);
    }
}

fn sent(round: &mut Round<'_>, TopicMetrics { topic, sends, .. }: TopicMetrics) {
    let labels = [KAFKA, (OPERATION, "send"), (TOPIC, topic.as_str())];
    round.count(&c::SENT, &labels, sends.totals.succeeded);
    // OpenTelemetry's value for an unclassified error.
    round.count(&c::SENT, &[&labels[..], &[(ERROR, "_OTHER")]].concat(), sends.totals.failed);
    round.times(&c::SEND_TIME, &labels, sends.totals.times);
}

fn producers(round: &mut Round<'_>, sends: &ProducerStats) {
    round.count(&c::UNKNOWN, &[], sends.unknown);
    round.count(&c::DROPPED, &[], sends.dropped_oneway);
    round.count(&c::REPLACED, &[], sends.replaced_clients);
    round.count(&c::SWITCHES, &[], sends.switches);
    round.gauge_count(&c::HELD, &[], sends.held);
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
        round.gauge_count(&c::WAITING, &[(REASON, reason)], times.now);
    }
    let PoolStats { total, free, clusters, .. } = &sends.pool;
    round.gauge_count(&c::BUFFER, &[], *total);
    round.gauge_count(&c::BUFFER_FREE, &[], *free);
    for usage in clusters {
        // Messages without a route have no cluster yet.
        let name = usage.cluster.as_ref().map_or("", ClusterName::as_str);
        round.gauge_count(&c::BUFFER_USED, &[(CLUSTER, name)], usage.used);
    }
    let mut clusters: BTreeMap<&str, (usize, Duration)> = BTreeMap::new();
    for ClientStats { cluster, silent_for, .. } in &sends.open_clients {
        let (clients, silence) = clusters.entry(cluster.as_str()).or_default();
        (*clients, *silence) = (*clients + 1, *silent_for.max(silence));
    }
    for (cluster, (clients, silence)) in clusters {
        round.gauge_count(&c::CLIENTS, &[(CLUSTER, cluster)], clients);
        round.gauge(&c::SILENCE, &[(CLUSTER, cluster)], silence.as_secs_f64());
    }
}

fn handled(round: &mut Round<'_>, Member { figures, inspection, is_ready }: Member) {
    let Some(group) = figures.first().map(|figures| figures.group.clone()) else { return };
    let topics =
        if inspection.topics.is_empty() { std::slice::from_ref(&inspection) } else { &inspection.topics };
    for (figures, inspection) in figures.into_iter().zip(topics) {
        handled_topic(round, figures, inspection);
    }
    let Inspection { partitions, buffered_messages, buffered_bytes, prefetched_bytes, .. } = &inspection;
    let of_group: Labels<'_> = &[(GROUP, group.as_str())];
    round.gauge_count(&c::BLOCKED, of_group, partitions.iter().map(|one| one.blocked_messages).sum());
    round.gauge_count(&c::QUEUE, of_group, *buffered_messages);
    round.gauge_count(&c::QUEUE_SIZE, of_group, *buffered_bytes);
    round.gauge_count(&c::PREFETCH_SIZE, of_group, *prefetched_bytes);
    let ages = partitions.iter().filter_map(|one| Some(one.oldest?.age));
    round.gauge(&c::OLDEST, of_group, ages.max().unwrap_or_default().as_secs_f64());
    round.gauge(&c::SKEW, of_group, skew(partitions));
    round.gauge_count(&c::PARTITIONS, of_group, partitions.len());
    round.gauge_count(&c::READY, of_group, usize::from(is_ready));
}

/// The counters of a group's topics add up, because each publishes its own increase.
fn handled_topic(round: &mut Round<'_>, figures: GroupMetrics, inspection: &Inspection) {
    let Inspection { topic, cluster, counts, partitions, .. } = inspection;
    round.begin_subscription(figures.began);
    let group = (GROUP, figures.group.as_str());
    let of_group: Labels<'_> = &[group];
    let labels = [KAFKA, (OPERATION, "process"), group, (TOPIC, topic.as_str())];
    round.count(&c::HANDLED, &labels, counts.handled);
    round.times(&c::HANDLE_TIME, &labels, figures.totals.times);
    round.count(&c::FAILURES, of_group, counts.failures);
    round.count(&c::COMMIT_FAILURES, of_group, counts.commit_failures);
    round.count(&c::ORDER_BREAKS, of_group, counts.order_breaks);
    round.count(&c::OFFSET_RESETS, of_group, counts.offset_resets);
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
        round.count(metric, &[group, (REASON, reason)], count);
    }
    let lag: u64 = partitions.iter().filter_map(PartitionView::lag).sum();
    let of_topic = [group, (TOPIC, topic.as_str()), (CLUSTER, cluster.as_str())];
    round.gauge_count(&c::LAG, &of_topic, usize::try_from(lag).unwrap_or(usize::MAX));
}

/// Returns the longest partition queue divided by the mean, or 1 if all are empty.
#[expect(clippy::cast_precision_loss, reason = "queues are bounded")]
fn skew(partitions: &[PartitionView]) -> f64 {
    let queued = || partitions.iter().map(|one| one.queued_messages);
    match (queued().max(), queued().sum::<usize>()) {
        (Some(most), all) if all > 0 => most as f64 * partitions.len() as f64 / all as f64,
        _ => 1.0,
    }
}
