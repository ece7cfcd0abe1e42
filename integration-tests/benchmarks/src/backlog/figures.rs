//! Derives a run's figures from its samples.

use std::fmt;

use zms_integration_tests::proxy::Counts;

use super::handler::Progress;
use crate::{statistics::median, stopwatch::as_f64};

/// A consumer's progress and its fetches up to the same moment.
pub(super) struct Mark {
    pub(super) progress: Progress,
    pub(super) fetches: Counts,
}

impl Mark {
    fn fetched_mb(&self) -> f64 {
        as_f64(self.fetches.response_bytes) / 1e6
    }

    fn peak_mib(&self) -> f64 {
        self.progress.peak_memory.map_or(f64::NAN, as_f64) / 1_048_576.0
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "seconds={:.1} handled={} fetched_mb={:.1} fetches={} peak_mib={:.0}",
            self.progress.elapsed.as_secs_f64(),
            self.progress.handled,
            self.fetched_mb(),
            self.fetches.requests,
            self.peak_mib(),
        )
    }
}

/// One consumer's work on a backlog.
pub(super) struct Run {
    /// There is at least one.
    pub(super) marks: Vec<Mark>,
    /// The messages in the backlog.
    pub(super) messages: u64,
    /// Their size in the log, after compression.
    pub(super) stored_bytes: u64,
}

impl Run {
    /// Returns whether the consumer fetched as many bytes as the backlog has, but handled less than half.
    pub(super) fn may_have_run_dry(&self) -> bool {
        let last = self.last();
        last.fetches.response_bytes >= self.stored_bytes && last.progress.handled < self.messages / 2
    }

    fn last(&self) -> &Mark {
        &self.marks[self.marks.len() - 1]
    }

    fn seconds(&self) -> f64 {
        self.last().progress.elapsed.as_secs_f64()
    }

    /// Counts the handled messages with their size in the log, so that one fetch of each gives a ratio of 1.
    fn handled_mb(&self, mark: &Mark) -> f64 {
        as_f64(mark.progress.handled) * as_f64(self.stored_bytes) / as_f64(self.messages) / 1e6
    }

    /// Returns the bytes fetched per byte handled, or `None` if the run had no steady state.
    ///
    /// The buffers fill during the first fifth of the run, and drain once the end of the backlog is fetched.
    /// Both periods are left out.
    fn steady_ratio(&self) -> Option<f64> {
        let last = self.last();
        let start = self.marks.iter().find(|mark| mark.progress.elapsed >= last.progress.elapsed / 5)?;
        let end = if last.fetches.response_bytes < self.stored_bytes {
            last
        } else {
            // Empty responses keep adding a few bytes.
            self.marks.iter().find(|mark| mark.fetched_mb() >= 0.99 * last.fetched_mb())?
        };
        let handled = self.handled_mb(end) - self.handled_mb(start);
        (handled > 0.0).then(|| (end.fetched_mb() - start.fetched_mb()) / handled)
    }
}

/// Formats the median of each figure.
pub(super) fn medians(runs: &[Run]) -> String {
    let figure = |name: &str, decimals: usize, of: fn(&Run) -> f64| {
        let values: Vec<_> = runs.iter().map(of).filter(|value| value.is_finite()).collect();
        median(&values).map_or_else(|| format!("{name}=n/a"), |value| format!("{name}={value:.decimals$}"))
    };
    [
        figure("rate", 0, |run| as_f64(run.last().progress.handled) / run.seconds()),
        figure("peak_mib", 0, |run| run.last().peak_mib()),
        figure("fetch_ratio_steady", 2, |run| run.steady_ratio().unwrap_or(f64::NAN)),
        figure("fetch_ratio_overall", 2, |run| run.last().fetched_mb() / run.handled_mb(run.last())),
        figure("fetches", 0, |run| as_f64(run.last().fetches.requests)),
        figure("fetched_mb", 1, |run| run.last().fetched_mb()),
        figure("handled_mb", 1, |run| run.handled_mb(run.last())),
        figure("longest_unserved_s", 2, |run| run.last().progress.longest_unserved.as_secs_f64()),
        figure("never_served", 0, |run| as_f64(run.last().progress.never_served)),
        figure("seconds", 1, Run::seconds),
    ]
    .join(" ")
}
