//! Derives a topic's stays from the nodes of its migration record.

use std::{collections::BTreeSet, fmt};

use crate::{
    metadata::name::ClusterName,
    migration::{ActiveMigration, ManualSwitch, Mode, PastCutoverOffsets, Record},
};

/// The time that a topic has spent on one cluster, between two changes of cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Stay {
    /// The id of the migration or switch that began the stay. Empty for the oldest known stay.
    pub id: String,
    /// The cluster.
    pub cluster: ClusterName,
    /// How the stay began.
    pub arrival: Arrival,
    /// Whether the same log has an earlier stay.
    pub is_return: bool,
    /// The first offsets of the records that are new in this stay. Empty if they are unknown.
    pub start: Vec<i64>,
    /// How the stay ended.
    pub end: End,
    /// The start of the next stay in the same log, if the topic has returned or is returning there. A reader
    /// must not pass it, because the later records follow those of other clusters.
    pub limit: Option<Vec<i64>>,
    /// Why the stay's records cannot be read.
    pub loss: Option<Loss>,
    /// Whether a seal rejects reads of the records. Their offsets can be read, and an operator can lift it.
    pub is_sealed: bool,
    /// Whether readers have gone on without finishing the stay, because its cluster had failed.
    pub(super) has_failed_over: bool,
    /// When the migration that ended the stay was complete, in Unix milliseconds.
    pub(super) ended_at_ms: Option<u64>,
    /// Whether the next stay begins with a copy of exactly this stay's records, and can be read.
    pub(super) is_covered: bool,
}

/// The beginning of a [`Stay`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Arrival {
    /// The topic was created there, or the registry has forgotten the change.
    First,
    /// A migration or a failover, whose groups have finished the source before it ended.
    Migration,
    /// A migration that has copied the source's records to the offsets below the stay's start.
    Copy,
    /// A migration of release 0.1.5 or earlier, whose target had records that may be such a copy.
    PossibleCopy,
    /// A manual switch, which waits for no group.
    Switch,
}

/// The end of a [`Stay`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum End {
    /// Producers may still send there, as after a manual switch.
    Open,
    /// The registered producers have left at these offsets, and the final ones are not known.
    Cutover(Vec<i64>),
    /// The log was closed at these offsets.
    Final(Vec<i64>),
    /// A failover waits for the cluster to return. Readers do not wait, and read it beside the next stay.
    Failover,
}

/// The reason why the records of a [`Stay`] cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Loss {
    /// The retention has passed for all of them.
    Expired,
    /// The copy was retired or deleted.
    Deleted,
    /// The cluster's entry was removed.
    Removed,
    /// An operator has ended a failover without its source, or has told the group to go on.
    GivenUp,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "its retention has passed",
            Self::Deleted => "the topic's copy there was deleted",
            Self::Removed => "the cluster was removed from the registry",
            Self::GivenUp => "an operator has given it up",
        })
    }
}

/// The stays of a topic, oldest first. Empty if the topic has never changed its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct TopicHistory {
    /// The stays.
    pub stays: Vec<Stay>,
}

/// A change of cluster, with what it says about the stay before it and the stay after it.
struct Change<'a> {
    id: &'a str,
    from: &'a ClusterName,
    to: &'a ClusterName,
    arrival: Arrival,
    start: &'a [i64],
    end: End,
    loss: Option<Loss>,
    has_late_records: bool,
    is_failover: bool,
}

impl TopicHistory {
    /// Lists the stays at the Unix time `now_ms`.
    pub fn new(migration: &ActiveMigration, now_ms: u64) -> Self {
        let record = &migration.record.value;
        let mut history = Self::default();
        for change in changes(migration, now_ms).into_iter().filter(|change| change.from != change.to) {
            history.add(change, record);
        }
        history.add_pending_return(migration);
        history.add_losses(migration);
        for copy in 1..history.stays.len() {
            history.stays[copy - 1].is_covered &= history.stays[copy].loss.is_none();
        }
        history
    }

    /// Returns the index of the latest stay on `cluster`.
    pub fn latest_on(&self, cluster: &ClusterName) -> Option<usize> {
        self.stays.iter().rposition(|stay| stay.cluster == *cluster)
    }

    /// Returns the index of a stay. One that the registry has forgotten counts as the oldest.
    pub fn index_of(&self, id: &str) -> usize {
        self.stays.iter().position(|stay| stay.id == id).unwrap_or(0)
    }

    /// Adds a stay on `cluster` unless the topic is there, for a switch that another tool has made.
    pub fn end_on(&mut self, cluster: &ClusterName) {
        if let Some(last) = self.stays.last().filter(|last| last.cluster != *cluster) {
            let last_end = self.latest_on(cluster).and_then(|earlier| self.stays[earlier].end.offsets());
            self.begin(
                format!("{}.next", last.id),
                cluster,
                Arrival::Switch,
                last_end.unwrap_or_default().to_vec(),
            );
        }
    }

    /// Returns the clusters whose records are newer than some of the current log's, and older than the rest.
    /// A copy of that log has no boundary between the two, so readers need the original to keep their order.
    pub fn interruptions(&self) -> BTreeSet<&ClusterName> {
        let Some((current, former)) = self.stays.split_last() else { return BTreeSet::new() };
        let with_records = former.iter().filter(|stay| stay.loss.is_none() && !stay.is_empty());
        let clusters = with_records.map(|stay| &stay.cluster);
        clusters.skip_while(|it| **it != current.cluster).filter(|it| **it != current.cluster).collect()
    }

    fn add(&mut self, change: Change<'_>, record: &Record) {
        if self.stays.is_empty() {
            self.begin(String::new(), change.from, Arrival::First, Vec::new());
        }
        self.end_on(change.from);
        let Some(source) = self.stays.last_mut() else { return };
        source.is_covered = change.arrival == Arrival::Copy && !source.is_return && !change.has_late_records;
        source.ended_at_ms = record.topic.past.iter().find(|it| it.id == change.id).map(|it| it.ended_at_ms);
        (source.end, source.loss, source.has_failed_over) = (change.end, change.loss, change.is_failover);

        // A copy needs an empty target, and the offsets of a log never decrease.
        let is_copy = change.arrival == Arrival::Copy
            || (change.arrival == Arrival::PossibleCopy && record.retirements(change.to) > 0);
        let is_new_log = self.latest_on(change.to).is_some_and(|earlier| {
            let ends = self.stays[earlier].end.offsets().unwrap_or_default();
            is_copy || change.start.iter().zip(ends).any(|(start, end)| start < end)
        });
        for stay in self.stays.iter_mut().filter(|stay| is_new_log && stay.cluster == *change.to) {
            stay.loss = Some(Loss::Deleted);
        }
        // The end of the last stay there says nothing about a log that may have replaced a retired one.
        let last_end = self.latest_on(change.to).and_then(|earlier| self.stays[earlier].end.offsets());
        let last_end = last_end.filter(|_| change.start.is_empty() && record.retirements(change.to) == 0);
        let start = last_end.filter(|_| !is_new_log).unwrap_or(change.start).to_vec();
        self.begin(change.id.to_owned(), change.to, change.arrival, start);
    }

    fn begin(&mut self, id: String, cluster: &ClusterName, arrival: Arrival, mut start: Vec<i64>) {
        let earlier = self.stays.iter_mut().rfind(|stay| stay.cluster == *cluster);
        let earlier = earlier.filter(|stay| stay.loss != Some(Loss::Deleted));
        let is_return = earlier.is_some();
        if let Some(earlier) = earlier {
            earlier.limit = Some(start.clone());
        } else if arrival == Arrival::Switch {
            // The producers of a gray release have sent there before.
            start.clear();
        }
        self.stays.push(Stay {
            id,
            cluster: cluster.clone(),
            arrival: if is_return && arrival == Arrival::PossibleCopy { Arrival::Migration } else { arrival },
            is_return,
            start,
            end: End::Open,
            limit: None,
            loss: None,
            is_sealed: false,
            has_failed_over: false,
            ended_at_ms: None,
            is_covered: false,
        });
    }

    /// Producers can cut over before a reader learns of it, so the limit applies from the migration's start.
    fn add_pending_return(&mut self, migration: &ActiveMigration) {
        let record = &migration.record.value;
        let is_pending = !record.mode.is_grow() && record.phase.is_before_the_flip();
        let target = record.to.as_ref().filter(|_| is_pending && record.history_copy.is_none());
        let earlier = target.and_then(|to| self.latest_on(to)).filter(|at| at + 1 < self.stays.len());
        if let Some((earlier, offsets)) = earlier.zip(migration.current_marks()) {
            self.stays[earlier].limit = Some(offsets.base_start.clone());
        }
    }

    fn add_losses(&mut self, migration: &ActiveMigration) {
        let record = &migration.record.value;
        let Some((current, former)) = self.stays.split_last_mut() else { return };
        for stay in former.iter_mut().filter(|stay| stay.cluster != current.cluster) {
            let seal = record.write_fence(&stay.cluster).and_then(|fence| fence.seal);
            stay.is_sealed = seal.is_some_and(|seal| seal.is_sealed);
            if record.has_retired(&stay.cluster) {
                stay.loss = Some(Loss::Deleted);
            } else if migration.removed.contains(&stay.cluster) {
                stay.loss.get_or_insert(Loss::Removed);
            }
        }
    }
}

impl Stay {
    /// Returns whether the log may have a copy of the previous stay's records below [`start`](Self::start).
    pub fn may_have_copy(&self) -> bool {
        matches!(self.arrival, Arrival::Copy | Arrival::PossibleCopy)
    }

    /// Returns whether the stay is known to have no records of its own. If the boundary to the next stay in
    /// the same log is unknown, its records count as part of that stay.
    pub(super) fn is_empty(&self) -> bool {
        let start = |index: usize| self.start.get(index).copied().filter(|_| self.is_return).unwrap_or(0);
        match (&self.limit, &self.end) {
            (Some(ends), _) | (None, End::Final(ends)) => {
                ends.iter().enumerate().all(|(index, end)| *end <= start(index))
            }
            _ => false,
        }
    }

    /// Returns whether every record of the stay was sent before the Unix time `time_ms`.
    pub(super) fn ended_before(&self, time_ms: i64) -> bool {
        self.ended_at_ms.is_some_and(|ended| i128::from(ended) < i128::from(time_ms))
    }
}

impl End {
    /// Returns the offsets that a reader must reach, if they are known.
    pub fn offsets(&self) -> Option<&[i64]> {
        match self {
            Self::Cutover(offsets) | Self::Final(offsets) => Some(offsets),
            Self::Open | Self::Failover => None,
        }
    }

    fn of(cutover: &[i64], last: &[i64]) -> Self {
        match (cutover, last) {
            ([], []) => Self::Open,
            (_, []) => Self::Cutover(cutover.to_vec()),
            _ => Self::Final(last.to_vec()),
        }
    }
}

/// Returns the past migrations and switches in their order, and then a running migration that has cut over.
fn changes(migration: &ActiveMigration, now_ms: u64) -> Vec<Change<'_>> {
    let record = &migration.record.value;
    let (moves, switches) =
        migration.history.as_ref().map_or((&[][..], &[][..]), |it| (&it.moves[..], &it.switches[..]));
    let is_oldest = |switch: &&ManualSwitch| moves.iter().all(|past| past.id != switch.after);
    let mut changes: Vec<_> = switches.iter().filter(is_oldest).map(Change::of_switch).collect();
    for past in moves {
        changes.extend((!record.was_aborted(&past.id)).then(|| Change::of_move(past, record, now_ms)));
        changes.extend(switches.iter().filter(|switch| switch.after == past.id).map(Change::of_switch));
    }
    // The history is read after the record, so it may have that migration already.
    if record.is_after_cutover() && moves.iter().all(|past| past.id != record.id) {
        changes.extend(Change::of_running(migration));
    }
    changes
}

impl<'a> Change<'a> {
    fn of_switch(ManualSwitch { id, from, to, start, .. }: &'a ManualSwitch) -> Self {
        let (arrival, end) = (Arrival::Switch, End::Open);
        Self { id, from, to, arrival, start, end, loss: None, has_late_records: false, is_failover: false }
    }

    fn of_move(past: &'a PastCutoverOffsets, record: &Record, now_ms: u64) -> Self {
        let is_copied =
            past.is_copied.or_else(|| (past.id == record.id).then(|| record.has_copied_history()));
        let end = End::of(&past.drain_to, &past.final_to);
        let is_expired = past.expires_at_ms.is_some_and(|expiry| expiry <= now_ms);
        Self {
            id: &past.id,
            from: &past.from,
            to: &past.to,
            arrival: match is_copied {
                Some(true) => Arrival::Copy,
                None if past.base_start.iter().any(|start| *start > 0) => Arrival::PossibleCopy,
                _ => Arrival::Migration,
            },
            start: &past.base_start,
            loss: if end == End::Open { Some(Loss::GivenUp) } else { is_expired.then_some(Loss::Expired) },
            end,
            has_late_records: has_late_records(&past.drain_to, &past.final_to),
            is_failover: past.drain_to.is_empty(),
        }
    }

    fn of_running(migration: &'a ActiveMigration) -> Option<Self> {
        let record = &migration.record.value;
        let (start, cutover, last) = migration.current_marks().map_or((&[][..], &[][..], &[][..]), |it| {
            (&it.base_start[..], &it.drain_to[..], &it.final_to[..])
        });
        Some(Self {
            id: &record.id,
            from: record.from.as_ref()?,
            to: record.to.as_ref()?,
            arrival: if record.has_copied_history() { Arrival::Copy } else { Arrival::Migration },
            start,
            end: if record.mode == Mode::Forced { End::Failover } else { End::of(cutover, last) },
            loss: None,
            has_late_records: has_late_records(cutover, last),
            is_failover: record.mode == Mode::Forced,
        })
    }
}

/// A history copy ends at the cutover offsets.
fn has_late_records(cutover: &[i64], last: &[i64]) -> bool {
    !last.is_empty() && last != cutover
}
