//! What the sends of one topic come to, for those who report about topics.
//!
//! Counted with the reports, many at a time, so that a message costs some additions on memory of its own thread.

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
    stats::{
        histogram::{Histogram, HistogramRecorder},
        statistics::{Distribution, ProducerTotals, Scale, Totals},
    },
};

use super::waits::micros;
use crate::message::Message;
use crate::producer::pipeline::topic::Topic;

/// What a topic's sends have come to.
#[derive(Debug)]
pub(crate) struct TopicMetrics {
    pub(crate) topic: TopicName,
    pub(crate) logger: StatisticsLogger,
    /// When counting began.
    pub(crate) began: Instant,
    pub(crate) sends: ProducerTotals,
}

/// Counts since the topic was first used here. Most topics of a large estate are known and never sent to: memory for
/// times is taken with the first report.
#[derive(Debug)]
pub(crate) struct TopicMeter {
    began: Instant,
    failed: AtomicU64,
    reported: OnceLock<Box<Reported>>,
}

#[derive(Debug, Default)]
struct Reported {
    delivered: AtomicU64,
    times: Histogram,
    latencies: Distribution,
    sizes: Distribution,
}

/// How large a payload is, as far as reports tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SizeBucket(u8);

/// Messages that have their reports at the same moment; counted when it is dropped.
pub(crate) struct Reports<'a> {
    of: &'a Reported,
    times: HistogramRecorder<'a>,
    delivered: u64,
    latencies: [u64; 8],
    sizes: [u64; 8],
}

impl TopicMeter {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), failed: AtomicU64::new(0), reported: OnceLock::new() }
    }

    /// A message was not delivered, whatever the reason.
    pub(crate) fn fail(&self) {
        self.failed.fetch_add(1, Relaxed);
    }

    /// Whether a message has had its end.
    pub(crate) fn has_any(&self) -> bool {
        self.reported.get().is_some() || self.failed.load(Relaxed) > 0
    }

    pub(crate) fn reports(&self) -> Reports<'_> {
        let of = self.reported.get_or_init(Box::default);
        Reports { of, times: of.times.run(), delivered: 0, latencies: [0; 8], sizes: [0; 8] }
    }

    /// `None` before the first message has its end.
    fn sends(&self) -> Option<ProducerTotals> {
        if !self.has_any() {
            return None;
        }
        let failed = self.failed.load(Relaxed);
        let of = self.reported.get_or_init(Box::default);
        let totals = Totals { succeeded: of.delivered.load(Relaxed), failed, times: of.times.counted() };
        Some(ProducerTotals { totals, latencies: of.latencies.counted(), sizes: of.sizes.counted() })
    }
}

impl Topic {
    /// `None` where nothing was sent, and nowhere to.
    pub(crate) fn figures(&self) -> Option<TopicMetrics> {
        let active = self.active.load();
        let route = &active.as_ref()?.route;
        Some(TopicMetrics {
            topic: self.name.clone(),
            logger: route.statistics.clone(),
            began: self.figures.began,
            sends: self.figures.sends()?,
        })
    }
}

impl SizeBucket {
    pub(crate) fn of(message: &Message) -> Self {
        Self(Scale::Size.step(message.payload.as_ref().map_or(0, |payload| payload.len() as u64)))
    }
}

impl Reports<'_> {
    /// One that was under way for so long.
    pub(crate) fn count(&mut self, time: Duration, weight: SizeBucket) {
        let time = micros(time);
        self.times.count(time);
        self.latencies[usize::from(Scale::Time.step(time))] += 1;
        self.sizes[usize::from(weight.0)] += 1;
    }

    /// It is there.
    pub(crate) fn delivered(&mut self) {
        self.delivered += 1;
    }
}

impl Drop for Reports<'_> {
    fn drop(&mut self) {
        self.of.delivered.fetch_add(self.delivered, Relaxed);
        self.of.latencies.add(self.latencies);
        self.of.sizes.add(self.sizes);
    }
}
