//! Converts sampled totals to the increments that a recorder expects.

use std::{collections::HashMap, time::Instant};

use metrics::{Key, Label, Level, Metadata, Recorder};
use zms_core::stats::histogram::HistogramSnapshot;

use super::catalogue::{ALL, Kind, Metric, TOPIC};

/// Remembers the previous sample.
#[derive(Debug, Default)]
pub(super) struct Sampler {
    rounds: u64,
    /// The round in which each gauge was last set.
    gauges: HashMap<Key, u64>,
    counts: HashMap<SeriesKey, LastTotal<u64>>,
    times: HashMap<SeriesKey, LastTotal<HistogramSnapshot>>,
}

/// Identifies a running total, independently of the labels that it is published under.
#[derive(Debug, PartialEq, Eq, Hash)]
struct SeriesKey {
    /// The start time of the subscription, if any. A new subscription of the same group counts from zero.
    began: Option<Instant>,
    key: Key,
}

#[derive(Debug)]
struct LastTotal<T> {
    round: u64,
    total: T,
}

/// One sample of all metrics. Dropping it resets the gauges that it did not set.
pub(super) struct Round<'a> {
    sampler: &'a mut Sampler,
    recorder: &'a dyn Recorder,
    /// The start time of the subscription being recorded, or `None` for the handle.
    began: Option<Instant>,
}

pub(super) type Labels<'a> = &'a [(&'static str, &'a str)];

const METADATA: Metadata<'static> = Metadata::new("zms_sdk", Level::INFO, Some("zms_sdk"));

/// The approximate maximum of histogram values per sample. A recorder may store each one, and millions of messages may pass
/// between two samples.
const MAX_HISTOGRAM_VALUES: u64 = 1_000;

pub(super) fn describe(recorder: &dyn Recorder) {
    for Metric { name, kind, unit, help, .. } in ALL {
        let (name, unit, help) = ((*name).into(), Some(*unit), (*help).into());
        match kind {
            Kind::Counter => recorder.describe_counter(name, unit, help),
            Kind::Gauge => recorder.describe_gauge(name, unit, help),
            Kind::Histogram => recorder.describe_histogram(name, unit, help),
        }
    }
}

impl Sampler {
    pub(super) fn round<'a>(&'a mut self, recorder: &'a dyn Recorder) -> Round<'a> {
        self.rounds += 1;
        Round { sampler: self, recorder, began: None }
    }
}

impl Round<'_> {
    /// Attributes the following metrics to the subscription that started at `began`.
    pub(super) fn begin_subscription(&mut self, began: Instant) {
        self.began = Some(began);
    }

    /// Publishes the increase of `total`. The recorder's counter may have other writers and may outlive ours, so it is
    /// never set to an absolute value.
    pub(super) fn count(&mut self, metric: &Metric, labels: Labels<'_>, total: u64) {
        let last = LastTotal { round: self.sampler.rounds, total };
        let before =
            self.sampler.counts.insert(self.series(metric, labels), last).map_or(0, |before| before.total);
        let counter = self.recorder.register_counter(&key(metric, labels), &METADATA);
        counter.increment(total.saturating_sub(before));
    }

    pub(super) fn gauge(&mut self, metric: &Metric, labels: Labels<'_>, value: f64) {
        let key = key(metric, labels);
        self.recorder.register_gauge(&key, &METADATA).set(value);
        self.sampler.gauges.insert(key, self.sampler.rounds);
    }

    #[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^53")]
    pub(super) fn gauge_count(&mut self, metric: &Metric, labels: Labels<'_>, value: usize) {
        self.gauge(metric, labels, value as f64);
    }

    /// Publishes, in seconds, the new values of a cumulative histogram of microseconds.
    #[expect(clippy::cast_precision_loss, reason = "the histogram is less precise than an f64")]
    pub(super) fn times(&mut self, metric: &Metric, labels: Labels<'_>, counted: HistogramSnapshot) {
        let histogram = self.recorder.register_histogram(&key(metric, labels), &METADATA);
        let series = self.series(metric, labels);
        let before = self.sampler.times.get(&series);
        let new = before.map_or_else(|| counted.clone(), |before| counted.since(&before.total));
        for (micros, count) in new.values() {
            // Scales down proportionally, rounding up so that rare values are kept.
            let count = (count * MAX_HISTOGRAM_VALUES).div_ceil(new.count().max(MAX_HISTOGRAM_VALUES));
            histogram.record_many(micros as f64 / 1e6, usize::try_from(count).unwrap_or(usize::MAX));
        }
        self.sampler.times.insert(series, LastTotal { round: self.sampler.rounds, total: counted });
    }

    /// Ignores a subscription's topic, because its totals continue when the group is bound to another topic.
    fn series(&self, metric: &Metric, labels: Labels<'_>) -> SeriesKey {
        let is_lasting = |(name, _): &&(&'static str, &str)| self.began.is_none() || *name != TOPIC;
        let lasting: Vec<_> = labels.iter().filter(is_lasting).copied().collect();
        SeriesKey { began: self.began, key: key(metric, &lasting) }
    }
}

impl Drop for Round<'_> {
    /// Zeroes stale gauges, which a recorder would otherwise keep at their last value, and forgets stopped subscriptions.
    fn drop(&mut self) {
        let (recorder, round) = (self.recorder, self.sampler.rounds);
        self.sampler.counts.retain(|series, last| series.began.is_none() || last.round == round);
        self.sampler.times.retain(|series, last| series.began.is_none() || last.round == round);
        self.sampler.gauges.retain(|key, last| {
            if *last < round {
                recorder.register_gauge(key, &METADATA).set(0.0);
            }
            *last == round
        });
    }
}

fn key(metric: &Metric, labels: Labels<'_>) -> Key {
    debug_assert!(
        labels.iter().all(|(name, _)| metric.labels.contains(name)),
        "{} has labels that the catalogue does not know: {labels:?}",
        metric.name
    );
    let labels: Vec<Label> =
        labels.iter().map(|(name, value)| Label::new(*name, (*value).to_owned())).collect();
    Key::from_parts(metric.name, labels)
}
