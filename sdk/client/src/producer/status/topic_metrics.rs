//! Per-topic send metrics, for telemetry.
//!
//! They are updated once for all reports of a block, so that a record costs only a few thread-local additions.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;
use zms_core::{
    metadata::{StatisticsLogger, name::TopicName},
    routing::route::TopicRoute,
    stats::{
        histogram::Histogram,
        statistics::{Distribution, ProducerTotals, Scale, Totals},
    },
};

use super::waits::micros;

/// A snapshot of one topic's send metrics.
#[derive(Debug)]
pub(crate) struct TopicMetrics {
    pub(crate) topic: TopicName,
    pub(crate) logger: StatisticsLogger,
    /// When counting began.
    pub(crate) began: Instant,
    pub(crate) sends: ProducerTotals,
}

/// Counts a topic's sends. The histograms are allocated with the first delivery report, because most topics of a
/// large deployment are never sent to.
#[derive(Debug)]
pub(crate) struct TopicMeter {
    began: Instant,
    failed: AtomicU64,
    histograms: OnceLock<Box<Histograms>>,
}

#[derive(Debug, Default)]
struct Histograms {
    delivered: AtomicU64,
    times: Histogram,
    latencies: Distribution,
    sizes: Distribution,
}

impl TopicMeter {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), failed: AtomicU64::new(0), histograms: OnceLock::new() }
    }

    pub(crate) fn record_failure(&self) {
        self.failed.fetch_add(1, Relaxed);
    }

    /// Returns whether any send has completed.
    pub(crate) fn has_results(&self) -> bool {
        self.histograms.get().is_some() || self.failed.load(Relaxed) > 0
    }

    pub(crate) fn failed(&self) -> u64 {
        self.failed.load(Relaxed)
    }

    /// Returns the number of acknowledged sends.
    pub(crate) fn delivered(&self) -> u64 {
        self.histograms.get().map_or(0, |live| live.delivered.load(Relaxed))
    }

    /// Records reports that arrived after `time`, for payloads of `sizes`. `delivered` of them were acknowledgements.
    pub(crate) fn record_reports(
        &self,
        time: Duration,
        sizes: impl ExactSizeIterator<Item = usize>,
        delivered: usize,
    ) {
        let (live, time, count) =
            (self.histograms.get_or_init(Box::default), micros(time), sizes.len() as u64);
        let (mut by_latency, mut by_size) = ([0; 8], [0; 8]);
        by_latency[usize::from(Scale::Time.step(time))] = count;
        for size in sizes {
            by_size[usize::from(Scale::Size.step(size as u64))] += 1;
        }
        live.times.run().count_equal(time, count);
        live.latencies.add(by_latency);
        live.sizes.add(by_size);
        live.delivered.fetch_add(delivered as u64, Relaxed);
    }

    /// Returns `None` until a send has completed.
    pub(crate) fn snapshot(&self, route: &TopicRoute) -> Option<TopicMetrics> {
        if !self.has_results() {
            return None;
        }
        let failed = self.failed.load(Relaxed);
        let live = self.histograms.get_or_init(Box::default);
        let totals = Totals { succeeded: live.delivered.load(Relaxed), failed, times: live.times.counted() };
        let sends =
            ProducerTotals { totals, latencies: live.latencies.counted(), sizes: live.sizes.counted() };
        Some(TopicMetrics {
            topic: route.topic.clone(),
            logger: route.statistics.clone(),
            began: self.began,
            sends,
        })
    }
}
