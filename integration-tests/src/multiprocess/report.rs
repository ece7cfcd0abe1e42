//! The result of checking a workload's journals.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use zms_core::verify::Report;

use super::journal::{Entry, Span};
use crate::guarantees::CheckedSends;

/// The results of all messages, and how long clients paused.
#[derive(Debug, Default)]
pub struct WorkloadReport {
    acknowledged: BTreeMap<(String, String), u64>,
    /// Sends that certainly failed.
    pub failed: Failures,
    /// Sends whose outcome is unknown.
    pub unknown: Failures,
    /// The pauses that overlapped each migration.
    pub migrations: Vec<Pauses>,
    /// The pauses outside migrations, which the machine's load causes.
    pub baseline: Pauses,
    /// The result of each group.
    pub groups: BTreeMap<String, GroupReport>,
    /// The migration phases, each with the time at which it was first seen.
    pub phases: Vec<(Duration, String)>,
    /// The comparison of the sends' results with the brokers' logs, if the workload has made one.
    pub sends: Option<Result<CheckedSends, String>>,
    last_call: BTreeMap<String, Duration>,
}

/// The longest pauses of clients.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pauses {
    /// The longest time from the call of a send to its acknowledgement.
    pub send: Duration,
    /// The longest time without a handler call in any one group.
    pub gap: Duration,
}

/// A count of errors, with examples.
#[derive(Clone, Debug, Default)]
pub struct Failures {
    /// The number of errors.
    pub count: u64,
    /// The first few errors.
    pub examples: Vec<String>,
}

/// The result of one group.
#[derive(Debug)]
pub struct GroupReport {
    /// Counts of loss, duplicates and reordering.
    pub report: Report,
    /// Whether the guarantees held.
    pub verdict: Result<(), String>,
}

/// Starts the name of a producer whose pauses and failures are its own fault, and are not counted.
pub(crate) const SICK: &str = "sick-";
const EXAMPLES: usize = 3;

impl Failures {
    fn add(&mut self, error: &str, took: Duration) {
        self.count += 1;
        if self.examples.len() < EXAMPLES {
            self.examples.push(format!("after {took:?}: {error}"));
        }
    }
}

impl WorkloadReport {
    /// Records an event. Events must arrive in timestamp order.
    pub(super) fn record(&mut self, entry: &Entry, is_end: bool, group: Option<&str>) {
        match entry {
            Entry::Acknowledged { span, record } => {
                let key = (record.stream.producer.clone(), record.at.cluster.clone());
                *self.acknowledged.entry(key).or_default() += 1;
                if !record.stream.producer.starts_with(SICK) {
                    self.record_pause(*span, |pauses| &mut pauses.send);
                }
            }
            Entry::Failed { stream, .. } if stream.producer.starts_with(SICK) => {}
            Entry::Failed { span, outcome, error, .. } if outcome == "unknown" => {
                self.unknown.add(error, span.length());
            }
            Entry::Failed { span, error, .. } => self.failed.add(error, span.length()),
            Entry::Handled { span, .. } if !is_end => {
                let Some(group) = group else { return };
                if let Some(began) = self.last_call.insert(group.to_owned(), span.began) {
                    self.record_pause(Span { began, ended: span.began }, |pauses| &mut pauses.gap);
                }
            }
            Entry::Entered { at, phase, .. } => self.enter(*at, phase),
            Entry::Handled { .. } | Entry::Committed { .. } => {}
        }
    }

    /// Records the length of a span that has just ended.
    fn record_pause(&mut self, span: Span, of: fn(&mut Pauses) -> &mut Duration) {
        let last = self.phases.last();
        let was_migrating = last.is_some_and(|(at, phase)| phase != IDLE || span.began < *at);
        let pauses = self.migrations.last_mut().filter(|_| was_migrating).unwrap_or(&mut self.baseline);
        let longest = of(pauses);
        *longest = span.length().max(*longest);
    }

    fn enter(&mut self, at: Duration, phase: &str) {
        if phase != IDLE && self.phases.last().is_none_or(|(_, last)| last == IDLE) {
            self.migrations.push(Pauses::default());
        }
        self.phases.push((at, phase.to_owned()));
    }

    /// Returns the longest pauses over all migrations.
    pub fn longest(&self) -> Pauses {
        let longest = |of: fn(&Pauses) -> Duration| self.migrations.iter().map(of).max().unwrap_or_default();
        Pauses { send: longest(|each| each.send), gap: longest(|each| each.gap) }
    }

    /// Returns the number of acknowledged messages.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.values().sum()
    }

    /// Returns the number of one producer's messages that `cluster` acknowledged.
    pub fn acknowledged_to(&self, producer: &str, cluster: &str) -> u64 {
        self.acknowledged.get(&(producer.to_owned(), cluster.to_owned())).copied().unwrap_or_default()
    }

    /// Returns the number of duplicates over all groups.
    pub fn duplicates(&self) -> u64 {
        let of = |group: &GroupReport| group.report.redelivered.count + group.report.copied.count;
        self.groups.values().map(of).sum()
    }

    /// Checks that every guarantee held.
    ///
    /// # Errors
    /// Returns a description of the violations, by group.
    pub fn verdict(&self) -> Result<(), String> {
        let violations: Vec<_> = self
            .groups
            .iter()
            .filter_map(|(group, of)| Some(format!("group {group}: {}", of.verdict.as_ref().err()?)))
            .chain(self.sends.clone().and_then(Result::err))
            .collect();
        if violations.is_empty() { Ok(()) } else { Err(violations.join("\n")) }
    }
}

/// The phase when no migration is running.
const IDLE: &str = "idle";

impl fmt::Display for WorkloadReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sum = |of: fn(&Report) -> u64| self.groups.values().map(|group| of(&group.report)).sum::<u64>();
        write!(
            f,
            "{} acknowledged, {} failed, {} unknown; by {} groups: {} lost, {} duplicates, {} out of order; longest \
             send {:?} ({:?} outside migrations), longest time without a handler call {:?} ({:?})",
            self.acknowledged(),
            self.failed.count,
            self.unknown.count,
            self.groups.len(),
            sum(|report| report.lost.count),
            self.duplicates(),
            sum(|report| report.reordered.count),
            self.longest().send,
            self.baseline.send,
            self.longest().gap,
            self.baseline.gap,
        )?;
        if let Some(Ok(checked)) = &self.sends {
            write!(f, "; {checked}")?;
        }
        for error in self.failed.examples.iter().chain(&self.unknown.examples) {
            write!(f, "\n  {error}")?;
        }
        Ok(())
    }
}
