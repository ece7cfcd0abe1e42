//! The recent rates and lags of each cluster, topic and group, for charts.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};

/// The number of samples kept: half an hour at the default interval.
const SAMPLES: usize = 360;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Cluster,
    Topic,
    Group,
}

/// One subject's rate and lag.
pub(crate) type Sample<'a> = (Subject, &'a str, Option<f64>, Option<f64>);

/// Every series ends at the last time. That of a new subject starts later than the first.
#[derive(Debug, Default)]
pub(crate) struct History {
    times_ms: VecDeque<u64>,
    series: BTreeMap<(Subject, String), Series>,
}

#[derive(Debug, Default)]
struct Series {
    rate: Values,
    lag: Values,
}

/// NaN stands for an unknown value, in half the space of an `Option`.
#[derive(Debug, Default)]
struct Values(VecDeque<f32>);

impl History {
    /// Appends a sample of each subject, and forgets all other subjects.
    pub(crate) fn record<'a>(&mut self, time_ms: u64, samples: impl Iterator<Item = Sample<'a>>) {
        push(&mut self.times_ms, time_ms);
        let mut known = std::mem::take(&mut self.series);
        for (subject, name, rate, lag) in samples {
            let key = (subject, name.to_owned());
            let mut series = known.remove(&key).unwrap_or_default();
            series.rate.push(rate);
            series.lag.push(lag);
            self.series.insert(key, series);
        }
    }

    /// Appends an unknown value to every series.
    pub(crate) fn record_gap(&mut self, time_ms: u64) {
        push(&mut self.times_ms, time_ms);
        for series in self.series.values_mut() {
            series.rate.push(None);
            series.lag.push(None);
        }
    }

    /// Returns the series with this name, or all of the subject's. Each has one value for each time.
    pub(crate) fn json(&self, subject: Subject, name: Option<&str>) -> Value {
        let count = self.times_ms.len();
        let from = self.series.range((subject, name.unwrap_or_default().to_owned())..);
        let series = from.take_while(|(key, _)| key.0 == subject && name.is_none_or(|name| name == key.1));
        let series = series.map(|((_, name), series)| {
            json!({ "name": name, "rate": series.rate.last(count), "lag": series.lag.last(count) })
        });
        json!({ "timesMs": self.times_ms, "series": series.collect::<Vec<_>>() })
    }

    /// Returns up to `count` of the latest rates of a topic, or lags of a group.
    pub(crate) fn trend(&self, subject: Subject, name: &str, count: usize) -> Vec<Option<f64>> {
        let Some(series) = self.series.get(&(subject, name.to_owned())) else { return Vec::new() };
        let values = if subject == Subject::Group { &series.lag } else { &series.rate };
        values.last(count.min(self.times_ms.len()))
    }
}

impl Values {
    #[expect(clippy::cast_possible_truncation, reason = "seven digits are enough for a chart")]
    fn push(&mut self, value: Option<f64>) {
        // A value that is never known, such as a topic's lag, takes no memory.
        if value.is_some() || !self.0.is_empty() {
            push(&mut self.0, value.map_or(f32::NAN, |value| value as f32));
        }
    }

    fn last(&self, count: usize) -> Vec<Option<f64>> {
        let value = |back| self.0.get(self.0.len().checked_sub(back)?).filter(|value| value.is_finite());
        (1..=count).rev().map(|back| value(back).map(|it| (f64::from(*it) * 10.0).round() / 10.0)).collect()
    }
}

fn push<T>(values: &mut VecDeque<T>, value: T) {
    if values.len() == SAMPLES {
        values.pop_front();
    }
    values.reserve_exact(SAMPLES - values.len());
    values.push_back(value);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(name: &str, rate: f64) -> Sample<'_> {
        (Subject::Topic, name, Some(rate), None)
    }

    #[test]
    fn series_are_aligned_with_the_times() {
        let mut history = History::default();
        history.record(1, [topic("orders", 0.1)].into_iter());
        history.record_gap(2);
        history.record(3, [topic("orders", 3.0), topic("orders-eu", 4.0)].into_iter());
        let orders = json!({ "name": "orders", "rate": [0.1, null, 3.0], "lag": [null, null, null] });
        assert_eq!(
            history.json(Subject::Topic, Some("orders")),
            json!({ "timesMs": [1, 2, 3], "series": [orders] })
        );
        assert_eq!(history.trend(Subject::Topic, "orders-eu", 9), [None, None, Some(4.0)]);
        assert_eq!(history.json(Subject::Cluster, None)["series"], json!([]));
    }

    #[test]
    fn old_samples_and_removed_subjects_are_forgotten() {
        let mut history = History::default();
        for time in 0..1000_u32 {
            let short_lived = format!("t{time}");
            history.record(
                time.into(),
                [topic("orders", f64::from(time)), topic(&short_lived, 1.0)].into_iter(),
            );
        }
        assert_eq!((history.series.len(), history.times_ms.len()), (2, SAMPLES));
        let orders = &history.series[&(Subject::Topic, "orders".to_owned())];
        assert_eq!((orders.rate.0.capacity(), orders.lag.0.capacity()), (SAMPLES, 0));
        assert_eq!(history.trend(Subject::Topic, "orders", 2), [Some(998.0), Some(999.0)]);
    }
}
