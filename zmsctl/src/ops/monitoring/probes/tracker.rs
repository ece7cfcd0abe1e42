//! Tracks each probe from its send to its delivery.

use std::collections::{BTreeMap, BTreeSet};

use zms_core::verify::{Checker, Example, Position, Report, Stream, read_stamp};

/// A probe's key and sequence number.
type Id = (String, u64);

/// The number of examples kept for each kind of anomaly.
const EXAMPLES: usize = 5;

/// The probes of one run. A probe is added when it is sent and removed when it is handled, so those that remain are
/// lost or late.
#[derive(Debug, Default)]
pub(crate) struct ProbeTracker {
    /// The producer name in each payload, which distinguishes this run's probes.
    run: String,
    checker: Checker,
    /// The probes that are sent but not handled, with their positions once they are acknowledged.
    pending: BTreeMap<Id, Option<Position>>,
    sent: u64,
    not_sent: u64,
    unknown: u64,
    foreign: u64,
    lost: u64,
    lost_examples: Vec<String>,
    first_failure: Option<String>,
    clusters: BTreeSet<String>,
}

/// For each partition, the offset below which the group will receive no more messages.
pub(crate) type ConsumedOffsets = BTreeMap<i32, i64>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) sent: u64,
    /// Sends without a result.
    pub(crate) in_flight: u64,
    pub(crate) acknowledged: u64,
    pub(crate) handled: u64,
    /// Acknowledged, neither handled nor known to be lost.
    pub(crate) outstanding: u64,
}

/// The outcome of a run.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(crate) sent: u64,
    pub(crate) not_sent: u64,
    pub(crate) unknown: u64,
    pub(crate) foreign: u64,
    pub(crate) lost: u64,
    /// Neither handled nor known to be lost; sends without a result are among them.
    pub(crate) unfinished: u64,
    pub(crate) report: Report,
    pub(crate) first_failure: Option<String>,
    pub(crate) clusters: BTreeSet<String>,
    /// Descriptions of a few anomalies of each kind.
    pub(crate) examples: Vec<String>,
}

impl ProbeTracker {
    pub(crate) fn new(run: String) -> Self {
        Self { run, ..Self::default() }
    }

    pub(crate) fn run(&self) -> &str {
        &self.run
    }

    pub(crate) fn sent(&mut self, key: &str, number: u64) {
        self.sent += 1;
        self.pending.insert((key.to_owned(), number), None);
    }

    pub(crate) fn acknowledged(&mut self, key: &str, number: u64, position: Position) {
        self.checker.acknowledged(&self.stream(key), number);
        self.clusters.insert(position.cluster.clone());
        // The entry is gone if the probe was handled before its receipt arrived.
        if let Some(pending) = self.pending.get_mut(&(key.to_owned(), number)) {
            *pending = Some(position);
        }
    }

    /// Records a failed send, whose probe is no longer expected.
    pub(crate) fn failed(&mut self, key: &str, number: u64, may_have_arrived: bool, reason: String) {
        *(if may_have_arrived { &mut self.unknown } else { &mut self.not_sent }) += 1;
        self.pending.remove(&(key.to_owned(), number));
        self.first_failure.get_or_insert(reason);
    }

    /// Records a delivery to the handler.
    pub(crate) fn handled(&mut self, key: &[u8], payload: &[u8], position: Position) {
        let own = read_stamp(payload).filter(|(run, _)| *run == self.run);
        let (Some((_, number)), Ok(key)) = (own, std::str::from_utf8(key)) else {
            self.foreign += 1;
            return;
        };
        self.checker.handled(&self.stream(key), number, &position);
        self.clusters.insert(position.cluster);
        self.pending.remove(&(key.to_owned(), number));
    }

    pub(crate) fn progress(&self) -> Progress {
        let Report { acknowledged, handled, .. } = self.checker.report();
        let outstanding = self.pending.values().flatten().count() as u64;
        let in_flight = self.pending.len() as u64 - outstanding;
        Progress { sent: self.sent, in_flight, acknowledged, handled, outstanding }
    }

    /// Returns the clusters that hold outstanding probes.
    pub(crate) fn waiting_on(&self) -> BTreeSet<String> {
        self.pending.values().flatten().map(|position| position.cluster.clone()).collect()
    }

    /// Counts the outstanding probes on `cluster` that are below `consumed` as lost.
    pub(crate) fn mark_lost(&mut self, cluster: &str, consumed: &ConsumedOffsets) {
        let is_lost = |position: &Position| {
            position.cluster == cluster
                && consumed.get(&position.partition).is_some_and(|&consumed| position.offset < consumed)
        };
        let (lost, examples) = (&mut self.lost, &mut self.lost_examples);
        self.pending.retain(|(key, number), position| {
            let Some(position) = position.as_ref().filter(|position| is_lost(position)) else { return true };
            *lost += 1;
            if examples.len() < EXAMPLES {
                let Position { cluster, partition, offset } = position;
                examples.push(format!(
                    "lost: message {number} of key {key} at {cluster}/{partition}@{offset}: the group is past it"
                ));
            }
            false
        });
    }

    pub(crate) fn summary(&self) -> Summary {
        let report = self.checker.report();
        let progress = self.progress();
        let mut examples = self.lost_examples.clone();
        let late = self.pending.iter().filter_map(|(id, position)| Some((id, position.as_ref()?)));
        examples.extend(late.take(EXAMPLES).map(
            |((key, number), Position { cluster, partition, offset })| {
                format!("not handled yet: message {number} of key {key} at {cluster}/{partition}@{offset}")
            },
        ));
        for (kind, findings) in [
            ("handled again", &report.redelivered),
            ("stored twice", &report.copied),
            ("out of order", &report.reordered),
        ] {
            examples.extend(findings.examples.iter().map(|example| describe(kind, example)));
        }
        Summary {
            sent: self.sent,
            not_sent: self.not_sent,
            unknown: self.unknown,
            foreign: self.foreign,
            lost: self.lost,
            unfinished: progress.outstanding + progress.in_flight,
            report,
            first_failure: self.first_failure.clone(),
            clusters: self.clusters.clone(),
            examples,
        }
    }

    fn stream(&self, key: &str) -> Stream {
        Stream { producer: self.run.clone(), key: key.to_owned() }
    }
}

fn describe(kind: &str, example: &Example) -> String {
    let Example { stream, number, at, highest } = example;
    let mut text = format!("{kind}: message {number} of key {}", stream.key);
    if let Some(Position { cluster, partition, offset }) = at {
        text = format!("{text} at {cluster}/{partition}@{offset}");
    }
    if let Some(highest) = highest {
        text = format!("{text}, after message {highest}");
    }
    text
}

#[cfg(test)]
mod tests {
    use zms_core::verify::stamp;

    use super::*;

    fn at(offset: i64) -> Position {
        Position { cluster: "a".to_owned(), partition: 0, offset }
    }

    fn tracker(acknowledged: u64) -> ProbeTracker {
        let mut tracker = ProbeTracker::new("run".to_owned());
        for number in 0..acknowledged {
            tracker.sent("k", number);
            tracker.acknowledged("k", number, at(i64::try_from(number).unwrap()));
        }
        tracker
    }

    fn handle(tracker: &mut ProbeTracker, number: u64, offset: i64) {
        tracker.handled(b"k", stamp("run", number).as_bytes(), at(offset));
    }

    #[test]
    fn probes_handled_once_and_in_order_are_clean() {
        let mut tracker = tracker(2);
        handle(&mut tracker, 0, 0);
        handle(&mut tracker, 1, 1);
        let summary = tracker.summary();
        assert!(summary.report.is_clean());
        assert_eq!((summary.sent, summary.lost, summary.unfinished), (2, 0, 0));
    }

    #[test]
    fn a_message_is_lost_once_the_group_is_past_it_and_late_until_then() {
        let mut tracker = tracker(3);
        handle(&mut tracker, 0, 0);
        assert_eq!(tracker.progress().outstanding, 2);
        tracker.mark_lost("b", &ConsumedOffsets::from([(0, 9)]));
        tracker.mark_lost("a", &ConsumedOffsets::from([(1, 9)]));
        assert_eq!(tracker.summary().lost, 0, "another cluster, another partition");
        tracker.mark_lost("a", &ConsumedOffsets::from([(0, 2)]));
        let summary = tracker.summary();
        assert_eq!((summary.lost, summary.unfinished), (1, 1));
        assert!(
            summary.examples[0].starts_with("lost: message 1 of key k at a/0@1"),
            "{:?}",
            summary.examples
        );
    }

    #[test]
    fn a_probe_handled_before_its_receipt_is_not_outstanding() {
        let mut tracker = ProbeTracker::new("run".to_owned());
        tracker.sent("k", 0);
        assert_eq!(tracker.progress().in_flight, 1);
        handle(&mut tracker, 0, 0);
        tracker.acknowledged("k", 0, at(0));
        let progress = tracker.progress();
        assert_eq!((progress.in_flight, progress.outstanding, progress.handled), (0, 0, 1));
    }

    #[test]
    fn a_send_without_a_result_is_unfinished() {
        let mut tracker = tracker(0);
        tracker.sent("k", 0);
        assert_eq!(tracker.summary().unfinished, 1);
    }

    #[test]
    fn foreign_messages_and_probes_of_other_runs_are_ignored() {
        let mut tracker = tracker(0);
        tracker.handled(b"k", b"an order", at(0));
        tracker.handled(b"k", stamp("earlier", 0).as_bytes(), at(1));
        tracker.handled(b"\xff", stamp("run", 0).as_bytes(), at(2));
        let summary = tracker.summary();
        assert_eq!((summary.foreign, summary.report.handled), (3, 0));
    }

    #[test]
    fn a_failed_send_is_not_outstanding() {
        let mut tracker = tracker(0);
        tracker.sent("k", 0);
        tracker.failed("k", 0, true, "no answer".to_owned());
        let summary = tracker.summary();
        assert_eq!((summary.unknown, summary.not_sent, summary.unfinished), (1, 0, 0));
        assert_eq!(summary.first_failure.as_deref(), Some("no answer"));
    }
}
