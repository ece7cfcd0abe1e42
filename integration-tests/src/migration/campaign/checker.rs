//! Passes one topic's messages to its [`Guarantees`], and accepts a duplicate or a reordering that they find only
//! where the [`Timeline`] permits it.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use super::timeline::{Subject, Timeline};
use crate::guarantees::{
    Anomaly, Check, CopiesOnlyInNewEpochs, Guarantees, Position, Record, Stream, Violations,
};
use crate::multiprocess::journal::{Entry, Span};

/// How long the times of a send are kept. A message that is handled later is judged like an unacknowledged one.
const SEND_HISTORY: Duration = Duration::from_mins(15);
/// One in this many messages is tested for the exemptions that would apply to it.
const COVERAGE_SAMPLE: u64 = 101;
/// How many positions are kept for each stream. A new leader stores only the records of the requests in flight
/// again, so such a copy follows its original closely.
const RECENT_POSITIONS: usize = 256;

const REORDERED: &str = "G3 out of order";
const OVERLAPPED: &str = "G3 handled at the same time";
const REDELIVERED: &str = "G4 delivered again";
const COPIED: &str = "G4 stored twice";
const FAILED: &str = "send failed";

/// The totals of one or more topics.
#[derive(Clone, Debug, Default)]
pub(super) struct Totals {
    pub(super) acknowledged: u64,
    pub(super) failed: u64,
    pub(super) handled: u64,
    /// The permitted anomalies by kind and reason.
    pub(super) permitted: BTreeMap<(&'static str, &'static str), u64>,
    /// The number of sampled messages.
    pub(super) sampled: u64,
    /// How many of them no exemption covered, by kind of anomaly.
    pub(super) unexempt: BTreeMap<&'static str, u64>,
}

impl Totals {
    /// Returns the number of messages that were stored twice where a fault permits it.
    pub(super) fn copies(&self) -> u64 {
        self.permitted.iter().filter(|((kind, _), _)| *kind == COPIED).map(|(_, count)| count).sum()
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.acknowledged += other.acknowledged;
        self.failed += other.failed;
        self.handled += other.handled;
        self.sampled += other.sampled;
        for (kind, count) in &other.permitted {
            *self.permitted.entry(*kind).or_default() += count;
        }
        for (kind, count) in &other.unexempt {
            *self.unexempt.entry(kind).or_default() += count;
        }
    }
}

#[derive(Debug, Default)]
struct StreamState {
    /// The acknowledged sends by number.
    sends: BTreeMap<u64, Span>,
    /// The last call, and the location of its message.
    last_call: Option<(Span, Position)>,
    /// The numbers and locations of the last handled messages, oldest first.
    recent: VecDeque<(u64, Position)>,
}

impl StreamState {
    /// Notes a message's location, and returns another one that it had recently.
    fn note_position(&mut self, number: u64, at: &Position) -> Option<Position> {
        let other = self.recent.iter().find(|(known, position)| *known == number && position != at).cloned();
        if self.recent.len() == RECENT_POSITIONS {
            self.recent.pop_front();
        }
        self.recent.push_back((number, at.clone()));
        other.map(|(_, position)| position)
    }
}

/// The checker of a topic with one group.
#[derive(Debug)]
pub(super) struct TopicChecker {
    topic: String,
    /// No fault exempts from these.
    always: Guarantees,
    /// The topic's log on each cluster.
    logs: Vec<CopiesOnlyInNewEpochs>,
    streams: HashMap<Stream, StreamState>,
    /// For each cluster and partition, the end of the last call for each offset that is not known to be committed.
    uncommitted: HashMap<(String, i32), BTreeMap<i64, Duration>>,
    violations: BTreeMap<&'static str, Violations>,
    pub(super) totals: Totals,
}

impl TopicChecker {
    pub(super) fn new(topic: &str, logs: Vec<CopiesOnlyInNewEpochs>) -> Self {
        Self {
            topic: topic.to_owned(),
            always: Guarantees::of_group(topic, Check::ALWAYS),
            logs,
            streams: HashMap::new(),
            uncommitted: HashMap::new(),
            violations: BTreeMap::new(),
            totals: Totals::default(),
        }
    }

    /// Notes an acknowledged send. Call it ahead of [`check`](Self::check), since a handler may get the message first.
    pub(super) fn note_send(&mut self, record: &Record, span: Span) {
        let sends = &mut self.streams.entry(record.stream.clone()).or_default().sends;
        sends.insert(record.number, span);
        while let Some(oldest) = sends.first_entry().filter(|it| it.get().ended + SEND_HISTORY < span.ended) {
            oldest.remove();
        }
    }

    /// Checks the next entry. Entries must arrive in the order in which they ended.
    pub(super) fn check(&mut self, entry: &Entry, timeline: &Timeline) {
        match entry {
            Entry::Acknowledged { record, .. } => {
                self.totals.acknowledged += 1;
                self.always.acknowledged(record);
            }
            Entry::Failed { span, error, .. } => {
                self.totals.failed += 1;
                let reason = timeline.permits_failed_send(*span).then_some("during a fault");
                self.judge(FAILED, reason, || {
                    format!("{error}, from {:.1?} to {:.1?}", span.began, span.ended)
                });
            }
            Entry::Handled { span, record } => {
                self.totals.handled += 1;
                self.check_call(record, *span, timeline);
                self.always.handling(record).done();
            }
            Entry::Committed { cluster, partition, offset, .. } => {
                self.always.committed(cluster, *partition, *offset);
                let calls = self.uncommitted.entry((cluster.clone(), *partition)).or_default();
                *calls = calls.split_off(offset);
            }
            Entry::Entered { .. } => {}
        }
    }

    fn check_call(&mut self, record: &Record, call: Span, timeline: &Timeline) {
        let Record { stream, number, at } = record;
        let uncommitted = self.uncommitted.entry((at.cluster.clone(), at.partition)).or_default();
        let earlier_call = uncommitted.insert(at.offset, call.ended);
        let state = self.streams.entry(stream.clone()).or_default();
        let original = state.note_position(*number, at);
        let running = state.last_call.replace((call, at.clone())).filter(|(last, _)| call.began < last.ended);

        let topic = self.topic.clone();
        let message = state.sends.get(number).map(|sent| Subject {
            topic: &topic,
            producer: &stream.producer,
            sent: *sent,
        });
        let unacknowledged = Some("not acknowledged");
        let reordering = |cluster: &str| {
            message.map_or(unacknowledged, |it| timeline.permits_reordering(it, cluster, call.ended))
        };
        let copy = || message.map_or(unacknowledged, |it| timeline.permits_copy(it));
        let two_owners =
            || timeline.permits_two_owners(&at.cluster, call).then_some("a member may have been evicted");
        let redelivery = |began| {
            let between = Span { began, ended: call.ended };
            timeline.permits_redelivery(&at.cluster, between).then_some("uncommitted at a fault")
        };
        let describe = |detail: String| {
            let sent =
                message.map(|it| format!(", sent from {:.1?} to {:.1?}", it.sent.began, it.sent.ended));
            format!("{record}{}, handled at {:.1?}{detail}", sent.unwrap_or_default(), call.ended)
        };

        match self.always.anomaly_of(record) {
            Some(Anomaly::Redelivered) => {
                let reason = earlier_call.map_or_else(two_owners, redelivery);
                let earlier =
                    earlier_call.map_or(" after its commit".to_owned(), |at| format!(" and at {at:.1?}"));
                self.judge(REDELIVERED, reason, || describe(earlier));
            }
            Some(Anomaly::Copied) => {
                let new_leader = || {
                    let (message, original) = message.zip(original)?;
                    let is_in_new_epoch = self.logs.iter().any(|log| log.is_in_new_epoch(&original, at));
                    (is_in_new_epoch && timeline.may_change_leaders(&at.cluster, message.sent))
                        .then_some("in a new producer epoch after a change of leader")
                };
                let reason = copy().or_else(new_leader);
                self.judge(COPIED, reason, || describe(String::new()));
            }
            Some(Anomaly::Reordered { after }) => {
                self.judge(REORDERED, reordering(&at.cluster), || {
                    describe(format!(" after message {after}"))
                });
            }
            None => {}
        }
        if let Some((_, other)) = running {
            // Calls for different partitions overlap wherever their order may change.
            let is_elsewhere = (&other.cluster, other.partition) != (&at.cluster, at.partition);
            let unordered = || reordering(&at.cluster).or_else(|| reordering(&other.cluster));
            let reason = is_elsewhere.then(unordered).flatten().or_else(two_owners);
            self.judge(OVERLAPPED, reason, || describe(format!(" during the call for {other:?}")));
        }
        if self.totals.handled.is_multiple_of(COVERAGE_SAMPLE) {
            self.totals.sampled += 1;
            let exemptions = [
                (REORDERED, reordering(&at.cluster)),
                (COPIED, copy()),
                (REDELIVERED, redelivery(call.began)),
            ];
            for (kind, reason) in exemptions {
                *self.totals.unexempt.entry(kind).or_default() += u64::from(reason.is_none());
            }
        }
    }

    fn judge(&mut self, kind: &'static str, reason: Option<&'static str>, example: impl FnOnce() -> String) {
        match reason {
            Some(reason) => *self.totals.permitted.entry((kind, reason)).or_default() += 1,
            None => self.violations.entry(kind).or_default().add(example),
        }
    }

    /// Returns the number of acknowledged messages that have not been handled.
    pub(super) fn outstanding(&self) -> u64 {
        self.always.outstanding()
    }

    /// Describes the duplicates, reorderings and failed sends so far that no fault permits.
    pub(super) fn anomalies(&self) -> Vec<String> {
        let describe = |(kind, found): (_, &Violations)| {
            Some(format!("{}: {kind}: {}", self.topic, found.verdict().err()?))
        };
        self.violations.iter().filter_map(describe).collect()
    }

    /// Describes all violations. A message that is still outstanding counts as lost.
    pub(super) fn violations(&self) -> Vec<String> {
        let always = self.always.verdict().err().map(|violation| format!("{}: {violation}", self.topic));
        always.into_iter().chain(self.anomalies()).collect()
    }
}

#[cfg(test)]
mod tests {
    use zms_core::migration::Mode;

    use super::super::timeline::{Change, Effect};
    use super::*;
    use crate::guarantees::batch_of_two;

    fn seconds(began: u64, ended: u64) -> Span {
        Span { began: Duration::from_secs(began), ended: Duration::from_secs(ended) }
    }

    /// Acknowledges messages 0 and 1 at 100 s, and handles `calls` of (second, cluster, offset, number).
    fn check(timeline: &Timeline, commit: Option<u64>, calls: &[(u64, &str, i64, u64)]) -> String {
        check_with(Vec::new(), timeline, commit, calls)
    }

    fn check_with(
        logs: Vec<CopiesOnlyInNewEpochs>,
        timeline: &Timeline,
        commit: Option<u64>,
        calls: &[(u64, &str, i64, u64)],
    ) -> String {
        let record = |cluster: &str, offset, number| Record {
            stream: Stream { producer: "p".into(), key: "k".into() },
            number,
            at: Position { cluster: cluster.into(), partition: 0, offset },
        };
        let mut checker = TopicChecker::new("t", logs);
        for number in 0..2 {
            let (record, span) = (record("a", -1, number), seconds(100, 100));
            checker.note_send(&record, span);
            checker.check(&Entry::Acknowledged { span, record }, timeline);
        }
        for &(second, cluster, offset, number) in calls {
            let span = seconds(second, second);
            checker.check(&Entry::Handled { span, record: record(cluster, offset, number) }, timeline);
            if commit == Some(second) {
                let (at, cluster) = (span.ended, cluster.to_owned());
                checker.check(
                    &Entry::Committed { at, cluster, partition: 0, offset: offset + 1, done: Vec::new() },
                    timeline,
                );
            }
        }
        checker.violations().join("\n")
    }

    fn with_fault(effect: Effect, span: Span) -> Timeline {
        let mut timeline = Timeline::default();
        timeline.add(effect, span);
        timeline
    }

    fn with_change(mut timeline: Timeline, topic: &str, mode: Mode, span: Span) -> Timeline {
        let (topic, id, from) = (topic.to_owned(), "m".to_owned(), "a".to_owned());
        timeline.changes.push(Change { topic, id, mode, from, span, cutover: span.began });
        timeline
    }

    fn failover(topic: &str, span: Span) -> Timeline {
        with_change(Timeline::default(), topic, Mode::Forced, span)
    }

    #[test]
    fn no_fault_permits_loss() {
        let timeline =
            with_change(with_fault(Effect::MemberCrash, seconds(0, 200)), "t", Mode::Forced, seconds(0, 200));
        assert!(check(&timeline, None, &[(101, "a", 0, 0)]).contains("G1 no loss"));
    }

    #[test]
    fn a_failover_permits_reordering_only_of_its_topic_on_its_source_while_it_runs() {
        let late_on_source = [(101, "b", 0, 1), (102, "a", 0, 0)];
        assert_eq!(check(&failover("t", seconds(100, 150)), None, &late_on_source), "");
        for timeline in [failover("other", seconds(100, 150)), failover("t", seconds(10, 50))] {
            assert!(check(&timeline, None, &late_on_source).contains(REORDERED));
        }
        let late_on_target = [(101, "b", 0, 1), (102, "b", 1, 0)];
        assert!(check(&failover("t", seconds(100, 150)), None, &late_on_target).contains(REORDERED));
    }

    #[test]
    fn a_lost_session_permits_reordering_only_of_its_producer_outside_strict_mode() {
        for (process, mode, is_permitted) in
            [("p", Mode::Ordered, true), ("q", Mode::Ordered, false), ("p", Mode::Strict, false)]
        {
            let fault = with_fault(Effect::SessionLoss { process: Some(process.into()) }, seconds(90, 105));
            let timeline = with_change(fault, "t", mode, seconds(95, 150));
            let found = check(&timeline, None, &[(101, "b", 0, 1), (102, "a", 0, 0)]);
            assert_eq!(found.is_empty(), is_permitted, "{found}");
        }
    }

    #[test]
    fn a_crash_permits_redelivery_only_of_what_was_uncommitted_then() {
        let calls = [(101, "a", 0, 0), (102, "a", 1, 1), (115, "a", 1, 1)];
        let crash = |at| with_fault(Effect::MemberCrash, seconds(at, at));
        assert_eq!(check(&crash(103), None, &calls), "");
        assert!(check(&crash(103), Some(102), &calls).contains("after its commit"));
        assert!(check(&crash(50), None, &calls).contains(REDELIVERED));
        let elsewhere = with_fault(Effect::StaleMember { cluster: Some("b".into()) }, seconds(100, 120));
        assert!(check(&elsewhere, None, &calls).contains(REDELIVERED));
    }

    #[test]
    fn a_failover_permits_copies_only_of_sends_in_flight() {
        let calls = [(101, "a", 0, 0), (102, "a", 1, 1), (103, "b", 0, 1)];
        assert_eq!(check(&failover("t", seconds(100, 150)), None, &calls), "");
        assert!(check(&failover("t", seconds(50, 150)), None, &calls).contains(COPIED));
    }

    #[test]
    fn a_broker_fault_permits_a_copy_only_in_a_new_producer_epoch() {
        let directory = tempfile::tempdir().unwrap();
        let partition = directory.path().join("t-0");
        std::fs::create_dir(&partition).unwrap();
        let batches = [batch_of_two(0, 7, 0), batch_of_two(2, 7, 0), batch_of_two(4, 7, 1)];
        std::fs::write(partition.join("0.log"), batches.concat()).unwrap();
        let fault = with_fault(Effect::LeaderChange { cluster: "a".into() }, seconds(99, 105));
        let cut_off = with_fault(Effect::StaleMember { cluster: Some("a".into()) }, seconds(99, 105));
        for (timeline, offset, is_permitted) in [(&fault, 4, true), (&fault, 2, false), (&cut_off, 4, false)]
        {
            let log = CopiesOnlyInNewEpochs::in_directories("a", vec![directory.path().into()], "t");
            let calls = [(101, "a", 0, 0), (102, "a", 1, 1), (103, "a", offset, 1)];
            let found = check_with(vec![log], timeline, None, &calls);
            assert_eq!(found.is_empty(), is_permitted, "{found}");
        }
    }
}
