//! Per-topic send metrics, for telemetry.
//!
//! They are updated once per batch of delivery reports, so that a record costs only a few thread-local additions.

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
        histogram::{Histogram, HistogramRecorder},
        statistics::{Distribution, ProducerTotals, Scale, Totals},
    },
};

use super::waits::micros;
use crate::message::Message;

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

/// The bucket of a payload in the size distribution.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SizeBucket(u8);

/// Accumulates a batch of delivery reports, and adds it to the meter when dropped.
pub(crate) struct TopicRecorder<'a> {
    histograms: &'a Histograms,
    times: HistogramRecorder<'a>,
    delivered: u64,
    latencies: [u64; 8],
    sizes: [u64; 8],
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

    pub(crate) fn recorder(&self) -> TopicRecorder<'_> {
        let live = self.histograms.get_or_init(Box::default);
        TopicRecorder {
            histograms: live,
            times: live.times.run(),
            delivered: 0,
            latencies: [0; 8],
            sizes: [0; 8],
        }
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

impl SizeBucket {
    pub(crate) fn of(message: &Message) -> Self {
        Self(Scale::Size.step(message.payload.as_ref().map_or(0, |payload| payload.len() as u64)))
    }
}

impl TopicRecorder<'_> {
    pub(crate) fn record(&mut self, time: Duration, size: SizeBucket) {
        let time = micros(time);
        self.times.count(time);
        self.latencies[usize::from(Scale::Time.step(time))] += 1;
        self.sizes[usize::from(size.0)] += 1;
    }

    pub(crate) fn record_delivered(&mut self) {
        self.delivered += 1;
    }
}

impl Drop for TopicRecorder<'_> {
    fn drop(&mut self) {
        self.histograms.delivered.fetch_add(self.delivered, Relaxed);
        self.histograms.latencies.add(self.latencies);
        self.histograms.sizes.add(self.sizes);
    }
}
