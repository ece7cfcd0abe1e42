//! Checks numbered messages for loss, duplicates and reordering.
//!
//! Each producer numbers the messages of each key from 0 and sends [`stamp`]ed payloads. A [`Checker`] receives the
//! acknowledged and the handled messages and produces a [`Report`]. [`Order`] checks the order of handler calls. Both
//! store ranges, so their memory grows with the number of gaps rather than the number of messages.

mod numbers;
mod order;
mod report;

use std::collections::BTreeMap;

pub use numbers::NumberSet;
pub use order::{Order, Violation};
pub use report::{Example, Findings, Report};

/// The numbered messages of one key from one producer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stream {
    /// The producer. Each numbers its messages independently.
    pub producer: String,
    /// The messages' key.
    pub key: String,
}

/// The location of a handled message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The cluster.
    pub cluster: String,
    /// The partition of the topic that is checked.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
}

/// The way in which a handled message departs from "once and in order".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Anomaly {
    /// The same record was handled before.
    Redelivered,
    /// Another record with the same message was handled before.
    Copied,
    /// A later message of its stream was handled before.
    Reordered {
        /// The highest such number.
        after: u64,
    },
}

/// Returns the payload for message `number` of `producer`, which [`read_stamp`] parses.
pub fn stamp(producer: &str, number: u64) -> String {
    format!("zms {number} {producer}")
}

/// Parses a [`stamp`] into producer and number. Returns `None` for any other payload.
pub fn read_stamp(payload: &[u8]) -> Option<(&str, u64)> {
    let text = std::str::from_utf8(payload).ok()?.strip_prefix("zms ")?;
    let (number, producer) = text.split_once(' ')?;
    Some((producer, number.parse().ok()?))
}

/// Compares acknowledged messages with handled ones.
///
/// Call [`acknowledged`](Self::acknowledged) and [`handled`](Self::handled) in any order, since a message may be
/// handled before its producer gets the acknowledgement. Once [`outstanding`](Self::outstanding) is zero, or on a
/// timeout, call [`report`](Self::report).
///
/// ```
/// use zms_core::verify::{Checker, Position, Stream};
/// let stream = Stream { producer: "p".into(), key: "k".into() };
/// let mut checker = Checker::default();
/// checker.acknowledged(&stream, 0);
/// checker.acknowledged(&stream, 1);
/// checker.handled(&stream, 1, &Position { cluster: "a".into(), partition: 0, offset: 7 });
/// assert_eq!(checker.report().lost.count, 1);
/// ```
#[derive(Clone, Debug, Default)]
pub struct Checker {
    streams: BTreeMap<Stream, StreamState>,
    redelivered: Findings,
    copied: Findings,
    reordered: Findings,
}

#[derive(Clone, Debug, Default)]
struct StreamState {
    acknowledged: NumberSet,
    handled: NumberSet,
    /// The highest offset handled so far in each partition of each cluster that the stream was seen in.
    read_to: BTreeMap<(String, i32), i64>,
}

impl Checker {
    /// Records an acknowledgement. The message counts as lost until it is handled.
    pub fn acknowledged(&mut self, stream: &Stream, number: u64) {
        self.state(stream).acknowledged.insert(number);
    }

    /// Records that message `number`, read at `at`, was handled.
    pub fn handled(&mut self, stream: &Stream, number: u64, at: &Position) {
        let anomaly = self.anomaly_of(stream, number, at);
        let state = self.state(stream);
        let highest = state.handled.last();
        state.handled.insert(number);
        let read_to = state.read_to.entry((at.cluster.clone(), at.partition)).or_insert(at.offset);
        *read_to = at.offset.max(*read_to);

        let example = || Example { stream: stream.clone(), number, at: Some(at.clone()), highest };
        match anomaly {
            Some(Anomaly::Redelivered) => self.redelivered.add(example),
            Some(Anomaly::Copied) => self.copied.add(example),
            Some(Anomaly::Reordered { .. }) => self.reordered.add(example),
            None => {}
        }
    }

    /// Returns the anomaly that [`handled`](Self::handled) would record. A fault campaign permits some of them.
    pub fn anomaly_of(&self, stream: &Stream, number: u64, at: &Position) -> Option<Anomaly> {
        let state = self.streams.get(stream)?;
        if !state.handled.contains(number) {
            let later = state.handled.last().filter(|highest| number < *highest);
            return later.map(|after| Anomaly::Reordered { after });
        }
        let read_to = state.read_to.get(&(at.cluster.clone(), at.partition));
        let was_read_before = read_to.is_some_and(|read_to| at.offset <= *read_to);
        Some(if was_read_before { Anomaly::Redelivered } else { Anomaly::Copied })
    }

    /// Returns the number of acknowledged messages that have not been handled.
    pub fn outstanding(&self) -> u64 {
        self.streams.values().map(|state| state.acknowledged.count_missing_in(&state.handled)).sum()
    }

    /// Returns the findings so far.
    pub fn report(&self) -> Report {
        let mut lost = Findings::default();
        for (stream, state) in &self.streams {
            let highest = state.handled.last();
            for (first, last) in state.acknowledged.missing_in(&state.handled) {
                let example = |number| Example { stream: stream.clone(), number, at: None, highest };
                lost.add_range(first, last, example);
            }
        }
        Report {
            acknowledged: self.streams.values().map(|state| state.acknowledged.len()).sum(),
            handled: self.streams.values().map(|state| state.handled.len()).sum(),
            lost,
            redelivered: self.redelivered.clone(),
            copied: self.copied.clone(),
            reordered: self.reordered.clone(),
        }
    }

    fn state(&mut self, stream: &Stream) -> &mut StreamState {
        self.streams.entry(stream.clone()).or_default()
    }
}

#[cfg(test)]
mod tests;
