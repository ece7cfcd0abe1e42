//! What a fleet's journals come to.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use zms_core::verify::Report;

use super::journal::{Entry, Span};

/// What became of messages, and how long services stood still.
#[derive(Debug, Default)]
pub struct Findings {
    acknowledged: BTreeMap<(String, String), u64>,
    /// Sends that certainly did not arrive: their errors, the first few of them.
    pub failed: Failures,
    /// Sends of which nobody knows.
    pub unknown: Failures,
    /// While each move of the topic was under way, for some of the time at least.
    pub moves: Vec<Standstill>,
    /// Otherwise: what the machine does by itself.
    pub otherwise: Standstill,
    /// By group.
    pub groups: BTreeMap<String, GroupFindings>,
    /// The phases of the topic's moves, and when each was first seen.
    pub phases: Vec<(Duration, String)>,
    last_call: BTreeMap<String, Duration>,
}

/// How long services stood still.
#[derive(Clone, Copy, Debug, Default)]
pub struct Standstill {
    /// The longest time from the call of a send to its acknowledgement.
    pub send: Duration,
    /// The longest time in which a group handled nothing, whichever it was.
    pub gap: Duration,
}

/// Counted errors.
#[derive(Clone, Debug, Default)]
pub struct Failures {
    /// How many.
    pub count: u64,
    /// The first few.
    pub examples: Vec<String>,
}

/// What became of one group's messages.
#[derive(Debug)]
pub struct GroupFindings {
    /// Loss, duplicates and order, counted.
    pub report: Report,
    /// Whether the guarantees held.
    pub verdict: Result<(), String>,
}

const EXAMPLES: usize = 3;

impl Failures {
    fn add(&mut self, why: &str, took: Duration) {
        self.count += 1;
        if self.examples.len() < EXAMPLES {
            self.examples.push(format!("after {took:?}: {why}"));
        }
    }
}

impl Findings {
    /// Events must come in the order in which they happened.
    pub(super) fn note(&mut self, entry: &Entry, is_end: bool, group: Option<&str>) {
        match entry {
            Entry::Acknowledged { span, record } => {
                let place = (record.stream.producer.clone(), record.at.cluster.clone());
                *self.acknowledged.entry(place).or_default() += 1;
                self.note_longest(*span, |standstill| &mut standstill.send);
            }
            Entry::Failed { span, outcome, why } if outcome == "unknown" => {
                self.unknown.add(why, span.length());
            }
            Entry::Failed { span, why, .. } => self.failed.add(why, span.length()),
            Entry::Handled { span, .. } if !is_end => {
                let Some(group) = group else { return };
                if let Some(began) = self.last_call.insert(group.to_owned(), span.began) {
                    self.note_longest(Span { began, ended: span.began }, |standstill| &mut standstill.gap);
                }
            }
            Entry::Entered { at, phase, .. } => self.enter(*at, phase),
            Entry::Handled { .. } | Entry::Committed { .. } => {}
        }
    }

    /// Something has ended just now.
    fn note_longest(&mut self, span: Span, of: fn(&mut Standstill) -> &mut Duration) {
        let last = self.phases.last();
        let was_moving = last.is_some_and(|(at, phase)| phase != IDLE || span.began < *at);
        let standstill = self.moves.last_mut().filter(|_| was_moving).unwrap_or(&mut self.otherwise);
        let longest = of(standstill);
        *longest = span.length().max(*longest);
    }

    fn enter(&mut self, at: Duration, phase: &str) {
        if phase != IDLE && self.phases.last().is_none_or(|(_, last)| last == IDLE) {
            self.moves.push(Standstill::default());
        }
        self.phases.push((at, phase.to_owned()));
    }

    /// The longest of all moves.
    pub fn longest(&self) -> Standstill {
        let longest = |of: fn(&Standstill) -> Duration| self.moves.iter().map(of).max().unwrap_or_default();
        Standstill { send: longest(|each| each.send), gap: longest(|each| each.gap) }
    }

    /// Messages acknowledged.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.values().sum()
    }

    /// Those of one sender that a cluster stored.
    pub fn acknowledged_to(&self, sender: &str, cluster: &str) -> u64 {
        self.acknowledged.get(&(sender.to_owned(), cluster.to_owned())).copied().unwrap_or_default()
    }

    /// Messages that some group handled more than once.
    pub fn repeated(&self) -> u64 {
        let of = |group: &GroupFindings| group.report.redelivered.count + group.report.copied.count;
        self.groups.values().map(of).sum()
    }

    /// Whether every guarantee held; if not, which did not, by group.
    ///
    /// # Errors
    /// The breaches in words.
    pub fn verdict(&self) -> Result<(), String> {
        let broken: Vec<_> = self
            .groups
            .iter()
            .filter_map(|(group, of)| Some(format!("group {group}: {}", of.verdict.as_ref().err()?)))
            .collect();
        if broken.is_empty() { Ok(()) } else { Err(broken.join("\n")) }
    }
}

/// The phase in which no move is under way.
const IDLE: &str = "idle";

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sum = |of: fn(&Report) -> u64| self.groups.values().map(|group| of(&group.report)).sum::<u64>();
        write!(
            f,
            "{} acknowledged, {} failed, {} unknown; by {} groups: {} lost, {} handled again, {} out of order; longest \
             send {:?} ({:?} while nothing moved), longest time without a handler call {:?} ({:?})",
            self.acknowledged(),
            self.failed.count,
            self.unknown.count,
            self.groups.len(),
            sum(|report| report.lost.count),
            self.repeated(),
            sum(|report| report.reordered.count),
            self.longest().send,
            self.otherwise.send,
            self.longest().gap,
            self.otherwise.gap,
        )?;
        for why in self.failed.examples.iter().chain(&self.unknown.examples) {
            write!(f, "\n  {why}")?;
        }
        Ok(())
    }
}
