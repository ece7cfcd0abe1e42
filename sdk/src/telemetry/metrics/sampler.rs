//! From numbers looked at now and then to a recorder that wants to be told what happened.

use std::{collections::HashMap, time::Instant};

use metrics::{Key, Label, Level, Metadata, Recorder};
use zms_core::stats::histogram::HistogramSnapshot;

use super::catalogue::{ALL, Kind, Metric, TOPIC};

/// Remembers what it told last.
#[derive(Debug, Default)]
pub(super) struct Sampler {
    rounds: u64,
    /// With the round in which each was told last.
    gauges: HashMap<Key, u64>,
    counts: HashMap<Origin, Told<u64>>,
    times: HashMap<Origin, Told<HistogramSnapshot>>,
}

/// What was counted together, whatever labels it is told under.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Origin {
    /// Of a subscription, when it began: another one of the same group begins at nothing.
    began: Option<Instant>,
    key: Key,
}

#[derive(Debug)]
struct Told<T> {
    round: u64,
    total: T,
}

/// One look at everything. What is not told in it any more is over.
pub(super) struct Round<'a> {
    of: &'a mut Sampler,
    recorder: &'a dyn Recorder,
    /// Of the subscription that is told of; `None`: the handle.
    began: Option<Instant>,
}

/// Labels of a metric that vary.
pub(super) type Labels<'a> = &'a [(&'static str, &'a str)];

const METADATA: Metadata<'static> = Metadata::new("zms_sdk", Level::INFO, Some("zms_sdk"));

/// Values of a histogram that a recorder is told at a time. It may keep each of them, and millions of messages may pass
/// between two looks.
const MOST: u64 = 1_000;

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
        Round { of: self, recorder, began: None }
    }
}

impl Round<'_> {
    /// What follows is of a subscription that began then, and counts from there.
    pub(super) fn turn_to(&mut self, began: Instant) {
        self.began = Some(began);
    }

    /// `total` is what it has come to since the beginning. The recorder is told what is new: it has counters of its own, to
    /// which others may add, and which outlive what is counted here.
    pub(super) fn count(&mut self, metric: &Metric, labels: Labels<'_>, total: u64) {
        let told = Told { round: self.of.rounds, total };
        let before =
            self.of.counts.insert(self.origin(metric, labels), told).map_or(0, |before| before.total);
        let counter = self.recorder.register_counter(&key(metric, labels), &METADATA);
        counter.increment(total.saturating_sub(before));
    }

    pub(super) fn gauge(&mut self, metric: &Metric, labels: Labels<'_>, value: f64) {
        let key = key(metric, labels);
        self.recorder.register_gauge(&key, &METADATA).set(value);
        self.of.gauges.insert(key, self.of.rounds);
    }

    #[expect(clippy::cast_precision_loss, reason = "nobody counts that far")]
    pub(super) fn gauge_count(&mut self, metric: &Metric, labels: Labels<'_>, value: usize) {
        self.gauge(metric, labels, value as f64);
    }

    /// `counted` are times in microseconds since the beginning; those that are new are told, in seconds.
    #[expect(clippy::cast_precision_loss, reason = "times are less precise than that")]
    pub(super) fn times(&mut self, metric: &Metric, labels: Labels<'_>, counted: HistogramSnapshot) {
        let histogram = self.recorder.register_histogram(&key(metric, labels), &METADATA);
        let origin = self.origin(metric, labels);
        let new = match self.of.times.get(&origin) {
            Some(before) => counted.since(&before.total),
            None => counted.clone(),
        };
        for (micros, count) in new.values() {
            // In proportion, and rare ones are never lost.
            let told = if new.count() > MOST { (count * MOST).div_ceil(new.count()) } else { count };
            histogram.record_many(micros as f64 / 1e6, usize::try_from(told).unwrap_or(usize::MAX));
        }
        self.of.times.insert(origin, Told { round: self.of.rounds, total: counted });
    }

    /// A subscription counts on when its group is bound to another topic.
    fn origin(&self, metric: &Metric, labels: Labels<'_>) -> Origin {
        let is_lasting = |(name, _): &&(&'static str, &str)| self.began.is_none() || *name != TOPIC;
        let lasting: Vec<_> = labels.iter().filter(is_lasting).copied().collect();
        Origin { began: self.began, key: key(metric, &lasting) }
    }
}

impl Drop for Round<'_> {
    /// A recorder keeps a gauge for ever: the lag of a group that went elsewhere would stand still at its last value.
    /// Subscriptions that have ended are forgotten.
    fn drop(&mut self) {
        let (recorder, round) = (self.recorder, self.of.rounds);
        self.of.counts.retain(|origin, told| origin.began.is_none() || told.round == round);
        self.of.times.retain(|origin, told| origin.began.is_none() || told.round == round);
        self.of.gauges.retain(|key, told| {
            if *told < round {
                recorder.register_gauge(key, &METADATA).set(0.0);
            }
            *told == round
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
