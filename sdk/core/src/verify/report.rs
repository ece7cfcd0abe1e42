//! The results of a check.

use std::fmt;

use super::{Position, Stream};

/// The number of examples kept for each kind of finding.
const EXAMPLES: usize = 5;

/// The outcome of a check.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The number of acknowledged messages.
    pub acknowledged: u64,
    /// The number of distinct messages handled.
    pub handled: u64,
    /// Messages that were acknowledged but never handled.
    pub lost: Findings,
    /// Messages handled again from an offset that had already been read.
    pub redelivered: Findings,
    /// Messages handled again from a new offset, which means that the topic contains them twice.
    pub copied: Findings,
    /// Messages first handled after a later one of the same stream.
    pub reordered: Findings,
}

impl Report {
    /// Returns whether no message was lost, duplicated or reordered.
    pub fn is_clean(&self) -> bool {
        self.kinds().iter().all(|(_, findings)| findings.count == 0)
    }

    fn kinds(&self) -> [(&'static str, &Findings); 4] {
        [
            ("lost", &self.lost),
            ("delivered again", &self.redelivered),
            ("stored twice", &self.copied),
            ("out of order", &self.reordered),
        ]
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} acknowledged, {} handled", self.acknowledged, self.handled)?;
        for (what, findings) in self.kinds() {
            write!(f, ", {} {what}", findings.count)?;
        }
        for (what, findings) in self.kinds() {
            findings.examples.iter().try_for_each(|example| write!(f, "\n  {what}: {example}"))?;
        }
        Ok(())
    }
}

/// The findings of one kind.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// The number of findings.
    pub count: u64,
    /// The first few findings.
    pub examples: Vec<Example>,
}

impl Findings {
    pub(super) fn add(&mut self, example: impl FnOnce() -> Example) {
        self.count += 1;
        if self.examples.len() < EXAMPLES {
            self.examples.push(example());
        }
    }

    pub(super) fn add_range(&mut self, first: u64, last: u64, example: impl Fn(u64) -> Example) {
        self.count = self.count.saturating_add((last - first).saturating_add(1));
        let room = EXAMPLES - self.examples.len();
        self.examples.extend((first..=last).take(room).map(example));
    }
}

/// A message affected by a finding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Example {
    /// The message's producer and key.
    pub stream: Stream,
    /// The message's number.
    pub number: u64,
    /// Where the message was read, or `None` if it was lost.
    pub at: Option<Position>,
    /// The highest number of its stream that was handled before it. For a lost message, the highest overall.
    pub highest: Option<u64>,
}

impl fmt::Display for Example {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "message {} of key `{}` from `{}`", self.number, self.stream.key, self.stream.producer)?;
        if let Some(Position { cluster, partition, offset }) = &self.at {
            write!(f, " at {cluster}/{partition}@{offset}")?;
        }
        match self.highest {
            Some(highest) => write!(f, ", handled up to {highest}"),
            None => write!(f, ", none handled"),
        }
    }
}
