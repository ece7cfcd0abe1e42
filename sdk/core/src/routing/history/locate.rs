//! Finds the stay that a starting reader is in.
//!
//! The search goes from the newest stay to the oldest, and ends at the first that the reader has begun. A
//! reader that is on the topic's current cluster therefore needs no former one.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::{Arrival, Cursor, End, Loss, Stay, TopicHistory, cursor::Origin, offset_of};
use crate::{
    metadata::{ConsumeFrom, name::ClusterName},
    migration::{ActiveMigration, GroupPosition, GroupRecord, GroupState, Safeguard, without},
};

/// The place where a reader keeps its offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum OffsetStore {
    /// The brokers have the offsets of a registered group, which each migration waits for.
    Group,
    /// The service of such a group stores them with its effects, and may restore older ones.
    Service,
    /// The brokers have them under the name of one instance, which may have been stopped in a migration.
    Instance,
    /// The application has passed them at the start, or the reader has none.
    Memory,
}

/// What the registry and the options say about a reader.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    /// The place where it keeps its offsets.
    pub store: OffsetStore,
    /// Where it starts if it is new.
    pub consume_from: ConsumeFrom,
    /// The only partitions that it reads.
    pub partitions: Option<&'a BTreeSet<i32>>,
    /// Its group's record in the latest migration.
    pub record: Option<&'a GroupRecord>,
    /// The stay at which an operator has put its group.
    pub position: Option<&'a GroupPosition>,
}

/// A reader's offsets on one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct LogFacts {
    /// The next offset of each partition that has one.
    pub offsets: BTreeMap<i32, i64>,
    /// The range of each partition's log. `None` if it was not read, or if the topic is missing.
    pub logs: Option<Vec<Range<i64>>>,
    /// The ids of the stays that its commits [say](crate::consumer::commit_metadata::HistoryWords) it has
    /// reached.
    pub reached: BTreeSet<String>,
    /// Whether the service's store has determined any of the offsets.
    pub is_stored: bool,
    /// Whether any of them is a start offset, which a reader commits on a migration's target in advance.
    pub is_prepared: bool,
}

/// The cluster whose facts the caller must add before it asks again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MustRead(pub ClusterName);

impl<'a> Reader<'a> {
    /// Describes a reader of all partitions, from the nodes that were read for its group.
    pub fn new(store: OffsetStore, consume_from: ConsumeFrom, migration: &'a ActiveMigration) -> Self {
        let record = migration.part.as_ref().map(|part| &part.value);
        Self { store, consume_from, partitions: None, record, position: migration.position.as_ref() }
    }

    fn is_group(&self) -> bool {
        matches!(self.store, OffsetStore::Group | OffsetStore::Service)
    }

    /// Returns the group's record if the group took part in the migration that began `stay`.
    fn record_of(&self, stay: &Stay) -> Option<&GroupRecord> {
        self.record.filter(|record| self.is_group() && record.belongs_to(&stay.id))
    }
}

impl TopicHistory {
    /// Returns the cursor of a reader whose route leads to the stay at index `current`.
    ///
    /// # Errors
    /// [`MustRead`] if the answer depends on a cluster that `facts` lacks.
    pub fn locate(
        &self,
        current: usize,
        reader: &Reader<'_>,
        facts: &BTreeMap<ClusterName, LogFacts>,
    ) -> Result<Cursor, MustRead> {
        Search { history: self, current, reader, facts }.run()
    }

    /// Returns the cursor of a reader that goes back to `from`, whatever offsets it has.
    pub fn rewind(&self, current: usize, from: ConsumeFrom) -> Cursor {
        let store = OffsetStore::Memory;
        let reader = &Reader { store, consume_from: from, partitions: None, record: None, position: None };
        Search { history: self, current, reader, facts: &BTreeMap::new() }.cursor(0, 0, Origin::New(from))
    }
}

struct Search<'a> {
    history: &'a TopicHistory,
    current: usize,
    reader: &'a Reader<'a>,
    facts: &'a BTreeMap<ClusterName, LogFacts>,
}

impl Search<'_> {
    fn run(&self) -> Result<Cursor, MustRead> {
        if let Some(index) = self.unfinished_before_failover()? {
            return Ok(self.cursor(index, index, Origin::Resuming));
        }
        if let Some(index) = self.known_stay() {
            return Ok(Cursor::resuming(&self.stay(index).id));
        }
        let placed = self.placed()?;
        let oldest = self.oldest_with_records().max(placed.unwrap_or(0));
        let mut with_offsets = None;
        for index in (oldest..=self.current).rev().filter(|index| self.is_searched(*index)) {
            let facts = self.facts_of(index)?;
            if self.is_in(index, facts, placed) {
                return Ok(self.cursor(self.with_unfinished_before(index)?, index, Origin::Resuming));
            }
            with_offsets = (!facts.offsets.is_empty()).then_some(index).or(with_offsets);
        }
        let (first, origin) = match (placed.filter(|_| self.reader.is_group()), with_offsets) {
            // The group may have finished every former stay, but the source of a failover cannot tell.
            (Some(_), None) if self.failover_source().is_some() => (self.current - 1, Origin::Resuming),
            (Some(placed), _) => (placed, Origin::Continuing),
            (None, Some(index)) if !self.starts_again() => (index, Origin::Resuming),
            _ if self.reader.consume_from == ConsumeFrom::Latest => (self.current, Origin::Resuming),
            _ => (placed.unwrap_or(0), Origin::New(self.reader.consume_from)),
        };
        Ok(self.cursor(first, first, origin))
    }

    fn stay(&self, index: usize) -> &Stay {
        &self.history.stays[index]
    }

    fn facts_of(&self, index: usize) -> Result<&LogFacts, MustRead> {
        let cluster = &self.stay(index).cluster;
        self.facts.get(cluster).ok_or_else(|| MustRead(cluster.clone()))
    }

    fn has_offsets(&self, index: usize) -> bool {
        self.facts_of(index).is_ok_and(|facts| !facts.offsets.is_empty())
    }

    fn failover_source(&self) -> Option<usize> {
        self.current.checked_sub(1).filter(|source| self.stay(*source).end == End::Failover)
    }

    /// A failover waits for no reader, and its source cannot tell whether the reader had reached it. Returns
    /// the stay that the reader was in if that is an older one.
    fn unfinished_before_failover(&self) -> Result<Option<usize>, MustRead> {
        let has_failed = |stay: &Stay| stay.end == End::Failover || stay.loss == Some(Loss::GivenUp);
        let source = self.current.checked_sub(1).filter(|source| has_failed(self.stay(*source)));
        let Some(source) = source.filter(|_| self.reader.store != OffsetStore::Memory) else {
            return Ok(None);
        };
        let may_have_unread = |index: &usize| {
            let stay = self.stay(*index);
            self.is_searched(*index) && !stay.is_empty() && stay.cluster != self.stay(source).cluster
        };
        let older: Vec<_> = (self.placement().unwrap_or(0)..source).filter(may_have_unread).collect();
        let has_arrived = |facts: &LogFacts| {
            has_begun(self.stay(self.current), facts) || facts.reached.contains(&self.stay(self.current).id)
        };
        if older.is_empty() || has_arrived(self.facts_of(self.current)?) {
            return Ok(None);
        }
        older.iter().try_for_each(|index| self.facts_of(*index).map(drop))?;
        Ok(older.into_iter().find(|index| self.unread(*index, false) > Some(0)))
    }

    /// Returns the stay that the reader is in, if the registry alone tells.
    fn known_stay(&self) -> Option<usize> {
        let Some(source) = self.current.checked_sub(1) else { return Some(0) };
        let (reader, stay) = (self.reader, self.stay(self.current));
        let is_placed_before = |index| self.placement().is_some_and(|placed| placed < index);
        // A migration that followed the reset has waited for the group on its source, and nowhere else.
        let is_reset_since = reader.position.is_some_and(|position| position.set_in == stay.id);
        let is_reset = is_placed_before(if is_reset_since { self.current } else { source });
        let has_moved = reader.record_of(stay).is_some() && !self.may_have_been_behind() && !is_reset;
        if self.failover_source().is_some() {
            // A failover goes ahead at once, so a reader that may be on its source does not ask it.
            return (has_moved || reader.store == OffsetStore::Instance).then_some(source);
        }
        let has_switched = self.history.stays[..=self.current].iter().any(|it| it.arrival == Arrival::Switch);
        let wants_nothing =
            reader.consume_from == ConsumeFrom::Latest && !has_switched && !is_placed_before(self.current);
        // The coordinator has waited for the source, but not for a cluster that a switch had left before.
        let has_finished = has_moved && self.stay(source).arrival != Arrival::Switch;
        let is_registry_enough =
            reader.store == OffsetStore::Group && (has_finished || wants_nothing) && !self.observes_service();
        let has_nothing_left = reader.store != OffsetStore::Memory && self.is_all_gone();
        (is_registry_enough || has_nothing_left).then_some(self.current)
    }

    /// Returns whether the group had not begun the source of its last migration. If that source was empty,
    /// the coordinator has switched the group without knowing of the stays before it.
    fn may_have_been_behind(&self) -> bool {
        let Some(record) = self.reader.record.filter(|_| self.reader.is_group()) else { return false };
        let source = self.history.stays.iter().position(|stay| record.belongs_to(&stay.id));
        let source = source.and_then(|target| target.checked_sub(1)).filter(|source| *source > 0);
        let has_not_begun = |source: &Stay| {
            let offsets =
                (0..).zip(&record.from_at).filter_map(|(partition, offset)| Some((partition, (*offset)?)));
            let facts = LogFacts { offsets: offsets.collect(), ..LogFacts::default() };
            source.end != End::Failover && !record.from_at.is_empty() && !has_begun(source, &facts)
        };
        record.had_never_run()
            || (record.state != GroupState::Skipped && source.is_some_and(|it| has_not_begun(self.stay(it))))
    }

    /// Returns whether no former stay has records, and nothing suggests that the reader has missed any.
    fn is_all_gone(&self) -> bool {
        let is_gone = |stay: &Stay| stay.is_empty() || stay.loss.is_some();
        self.history.stays[..self.current].iter().all(is_gone)
            && self.placement().is_none()
            && self.stay(self.current).arrival != Arrival::Switch
    }

    /// Returns the stay at which an operator has put the reader. A reset concerns only the group's own
    /// offsets.
    fn placement(&self) -> Option<usize> {
        let applies =
            |it: &&GroupPosition| it.given_up_at.is_some() || self.reader.store == OffsetStore::Group;
        let position = self.reader.position.filter(applies).filter(|_| !without(Safeguard::ResetPosition))?;
        Some(self.history.index_of(&position.stay).min(self.current))
    }

    /// Like [`placement`](Self::placement), but a group whose offsets have expired since a reset is new.
    fn placed(&self) -> Result<Option<usize>, MustRead> {
        let Some(placed) = self.placement() else { return Ok(None) };
        let stay = self.stay(self.current);
        let is_valid = self.reader.position.is_some_and(|position| position.given_up_at.is_some())
            || self.reader.record_of(stay).is_some()
            || stay.arrival == Arrival::Switch
            || !self.facts_of(self.current)?.offsets.is_empty();
        Ok(is_valid.then_some(placed))
    }

    /// Offsets in memory cost nothing to look at, and tell what a reader has lost.
    fn oldest_with_records(&self) -> usize {
        if self.reader.store == OffsetStore::Memory {
            return 0;
        }
        let has_records = |stay: &Stay| stay.loss.is_none() && (!stay.is_empty() || stay.limit.is_some());
        self.history.stays[..self.current].iter().position(has_records).unwrap_or(self.current)
    }

    /// A group never reads a stay that is covered by a copy, unless it has run during that migration.
    fn is_searched(&self, index: usize) -> bool {
        let stay = self.stay(index);
        let is_readable = stay.loss.is_none() && stay.end != End::Failover;
        match self.reader.store {
            _ if index == self.current => true,
            OffsetStore::Memory => true,
            OffsetStore::Group => is_readable && !stay.is_covered,
            OffsetStore::Service | OffsetStore::Instance => is_readable,
        }
    }

    /// Returns whether the reader has left every stay before the one at `index`.
    fn is_in(&self, index: usize, facts: &LogFacts, placed: Option<usize>) -> bool {
        let (stay, store) = (self.stay(index), self.reader.store);
        let is_after_switch = stay.arrival == Arrival::Switch;
        // A reader that has stayed in this log has passed the start without reading the other cluster.
        let may_have_stayed = is_after_switch
            && stay.is_return
            && (store != OffsetStore::Memory || stay.start.is_empty())
            && !without(Safeguard::Detour);
        // A restored database is older than the group's commits.
        let says_so = store != OffsetStore::Service && facts.reached.contains(&stay.id);
        // Another tool or release has committed there, or has reset the group.
        let has_started_here = store == OffsetStore::Group
            && !facts.offsets.is_empty()
            && !stay.is_return
            && !is_after_switch
            && !self.may_have_been_behind()
            && placed.is_none_or(|placed| placed >= index);
        // No coordinator commits for such a reader, so it has reached the end of the copy itself.
        let has_passed_copy = !self.reader.is_group()
            && !facts.is_prepared
            && stay.arrival == Arrival::Copy
            && facts
                .offsets
                .iter()
                .any(|(&partition, &at)| at > 0 && at == offset_of(&stay.start, partition));
        (has_begun(stay, facts) && !may_have_stayed) || says_so || has_started_here || has_passed_copy
    }

    /// Returns whether a reader with offsets, none of which has advanced, reads the topic like a new one.
    fn starts_again(&self) -> bool {
        let is_emptied = self.facts.values().any(|facts| facts.is_stored);
        let has_never_run = self.reader.record.is_some_and(GroupRecord::had_never_run);
        self.reader.consume_from != ConsumeFrom::Latest
            && match self.reader.store {
                OffsetStore::Group => true,
                OffsetStore::Service => is_emptied || has_never_run,
                OffsetStore::Instance | OffsetStore::Memory => false,
            }
    }

    /// Returns the oldest stay before `found` that the reader has left unfinished, or else `found`.
    fn with_unfinished_before(&self, found: usize) -> Result<usize, MustRead> {
        let may_be_unfinished = |index: &usize| match self.reader.store {
            // The application may pass any offsets.
            OffsetStore::Memory => true,
            // No coordinator has waited for it to read the source of a failover.
            OffsetStore::Instance => {
                let has_said_so =
                    self.facts_of(found).is_ok_and(|it| it.reached.contains(&self.stay(found).id));
                self.stay(*index).has_failed_over && index + 1 == found && !has_said_so
            }
            OffsetStore::Group => self.observes_service(),
            OffsetStore::Service => false,
        };
        let earlier: Vec<_> =
            (0..found).filter(|it| self.is_searched(*it)).filter(may_be_unfinished).collect();
        earlier.iter().try_for_each(|index| self.facts_of(*index).map(drop))?;
        let is_unfinished = |index: &usize| self.has_offsets(*index) && self.unread(*index, false) != Some(0);
        Ok(earlier.into_iter().find(is_unfinished).unwrap_or(found))
    }

    /// Returns whether the facts are the commits of a service with stored offsets, without its rows. After a
    /// restore, the service goes back to a former stay and keeps its commits in the current one.
    fn observes_service(&self) -> bool {
        self.placement().is_none() && self.facts_of(self.current).is_ok_and(|facts| facts.is_stored)
    }

    /// Creates the cursor at `first`. Before `found`, only the partitions with an offset count.
    fn cursor(&self, first: usize, found: usize, origin: Origin) -> Cursor {
        let mut cursor = Cursor::at(&self.stay(first).id, origin);
        let may_be_in_copy = origin == Origin::Resuming
            && self.stay(first).arrival == Arrival::Copy
            && self.placement().is_none();
        cursor.copied.extend(may_be_in_copy.then(|| self.stay(first - 1).id.clone()));
        for index in first..self.current {
            let (stay, has_offsets) = (self.stay(index), self.has_offsets(index));
            let is_passed = index < found && !has_offsets;
            // The copy of a log also has the copy that the log begins with.
            let would_repeat =
                stay.may_have_copy() && index > first && !cursor.copied.contains(&self.stay(index - 1).id);
            let prefers_copy = !would_repeat && (!has_offsets || self.reader.store == OffsetStore::Group);
            let reads_copy = if is_passed {
                self.stay(index + 1).may_have_copy()
            } else {
                stay.is_covered && prefers_copy
            };
            let unread = match origin {
                _ if reads_copy => {
                    cursor.copied.push(stay.id.clone());
                    None
                }
                _ if is_passed => Some(0),
                Origin::New(_) if stay.loss.is_some() => None,
                _ => self.unread(index, index >= found),
            };
            cursor.unread.extend(unread.map(|unread| (stay.id.clone(), unread)));
        }
        cursor
    }

    /// Returns the number of unread offsets of a stay, if its end and the reader's offsets are known.
    fn unread(&self, index: usize, wants_all: bool) -> Option<i64> {
        let (stay, facts) = (self.stay(index), self.facts_of(index).ok()?);
        let is_replaced =
            stay.loss == Some(Loss::Deleted) && self.history.latest_on(&stay.cluster) > Some(index);
        let logs: Vec<Range<i64>> = match (&facts.logs, &stay.end) {
            // The offsets may belong to either copy.
            _ if is_replaced => return None,
            (Some(logs), _) => logs.clone(),
            (None, End::Final(ends)) => ends.iter().map(|end| 0..*end).collect(),
            _ => return None,
        };
        let unread = |(partition, log): (i32, Range<i64>)| {
            let start = if stay.is_return { offset_of(&stay.start, partition) } else { 0 };
            let next = facts.offsets.get(&partition).copied().or(wants_all.then_some(0))?;
            let end = stay.limit.as_ref().map_or(log.end, |limit| offset_of(limit, partition).min(log.end));
            Some((end - next.max(start).max(log.start)).max(0))
        };
        let is_wanted = |partition: &i32| self.reader.partitions.is_none_or(|it| it.contains(partition));
        Some((0..).zip(logs).filter(|(partition, _)| is_wanted(partition)).filter_map(unread).sum())
    }
}

/// Returns whether any offset has advanced in the stay. The offsets below the start of a log's first stay are
/// those of a copy. An offset at the log start proves nothing, because retention may have moved it there.
fn has_begun(stay: &Stay, facts: &LogFacts) -> bool {
    facts.offsets.iter().any(|(&partition, &offset)| {
        let log = facts.logs.as_ref().and_then(|logs| logs.get(usize::try_from(partition).ok()?));
        let start = offset_of(&stay.start, partition);
        offset > log.map_or(0, |log| log.start) && (offset > start || (offset < start && !stay.is_return))
    })
}
