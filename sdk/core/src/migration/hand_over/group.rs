//! Follows a plain group from cluster to cluster.

use std::collections::{BTreeMap, BTreeSet};

use super::{Arrival, Backlog, CopyState, Position, Route, Start, position::Circumstances};
use crate::{metadata::name::ClusterName, migration::OtherFields};

/// The clusters that were read, each with its facts or the reason for their absence.
pub type Copies = BTreeMap<ClusterName, Result<CopyState, String>>;

/// A group that does not read the registry, stored at `<record>/p-<group>`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PlainGroup {
    /// The brokers' name for the group, which the registry may not accept.
    pub name: String,
    /// The topics that it consumes, and the internal topics of a Streams application.
    pub topics: BTreeSet<String>,
    /// It was last found with `group.protocol=streams`.
    pub has_streams_protocol: bool,
    /// It has never been seen with an offset of its own in this topic. It may load the whole topic at each
    /// start, or start at the end and have had nothing to read yet.
    pub never_commits: bool,
    /// Which of the two it does, if an operator has [said so](Self::declare).
    pub loads_history: Option<bool>,
    /// The cluster on which it was last seen to run.
    pub runs_on: ClusterName,
    /// An operator has declared it gone, and it has not run since.
    pub is_dismissed: bool,
    /// Its position on the topic's cluster.
    pub current: Position,
    /// Its positions on the clusters that the topic has left, in the order of leaving.
    pub former: Vec<Position>,
    /// Its position on the target of a migration that has not cut over, with that migration's id.
    pub(super) prepared: Option<(String, Position)>,
    /// The id of the last migration that the positions reflect.
    pub(super) migration: String,
    /// The unread offsets that retention has deleted.
    pub(super) expired: u64,
    pub(super) others: OtherFields,
}

impl PlainGroup {
    /// Creates a group that was found on the topic's current or [former](Route::former) cluster.
    pub fn found(name: String, cluster: &ClusterName, route: &Route) -> Self {
        let last = route.arrivals.iter().nth_back(usize::from(*cluster != route.home));
        Self {
            name,
            topics: BTreeSet::new(),
            has_streams_protocol: false,
            never_commits: false,
            loads_history: None,
            runs_on: cluster.clone(),
            is_dismissed: false,
            current: Position::new(cluster.clone(), Start::Used),
            former: Vec::new(),
            prepared: None,
            migration: last.map_or_default(|it| it.id.clone()),
            expired: 0,
            others: OtherFields::default(),
        }
    }

    /// Notes that the group had followed the topic to its cluster before it was found on the former one, as
    /// after the rollback of a service. Its own offsets there apply.
    pub fn note_earlier_move(&mut self) {
        self.current.start = Start::Kept;
        self.current.was_used = true;
    }

    /// Takes an operator's word on whether a group without commits loads the whole topic at each start. One
    /// that does not has started at the end, so it does not need the records that the topic has now.
    pub fn declare(&mut self, loads_history: bool, copies: &Copies) {
        let is_new = self.never_commits && self.loads_history != Some(loads_history);
        let is_on_home = self.runs_on == self.current.cluster;
        let Some(Ok(copy)) = copies.get(&self.runs_on).filter(|_| is_new && is_on_home) else { return };
        self.loads_history = Some(loads_history);
        self.current.next =
            copy.logs.iter().map(|log| if loads_history { log.start } else { log.high }).collect();
    }

    /// Returns whether start offsets could hide records that the group needs at each of its starts.
    pub fn may_load_history(&self) -> bool {
        self.never_commits && self.loads_history != Some(false)
    }

    /// Adds the moves of the topic that the positions do not reflect yet.
    pub fn follow(&mut self, route: &Route) {
        for arrival in route.arrivals_after(&self.migration) {
            self.switch_manually(&arrival.from);
            let mut position = self.position_after(arrival);
            position.is_outdated |= position.start == Start::Kept;
            if self.is_settled() {
                self.current.renewed(arrival.since_ms);
            }
            self.arrive(position);
            self.migration.clone_from(&arrival.id);
        }
        self.switch_manually(&route.home);
        let pending = route.pending.as_ref().filter(|_| !self.is_dismissed);
        self.prepared = pending.map(|arrival| (arrival.id.clone(), self.position_after(arrival)));
    }

    fn switch_manually(&mut self, to: &ClusterName) {
        if self.current.cluster != *to {
            let position =
                self.on(to).cloned().unwrap_or_else(|| Position::new(to.clone(), Start::Unrecorded));
            self.arrive(Position { backlog: Backlog::Open, ..position });
        }
    }

    fn arrive(&mut self, position: Position) {
        self.former.retain(|it| it.cluster != position.cluster);
        let mut left = std::mem::replace(&mut self.current, position);
        if self.is_dismissed {
            left.backlog = Backlog::Dismissed;
        }
        self.former.push(left);
    }

    fn position_after(&self, arrival: &Arrival) -> Position {
        if let Some((_, prepared)) = self.prepared.as_ref().filter(|(id, _)| *id == arrival.id) {
            let is_kept = prepared.start == Start::Used && self.runs_on == arrival.to;
            return Position {
                start: if is_kept { Start::Kept } else { prepared.start },
                ..prepared.clone()
            };
        }
        let earlier = self.on(&arrival.to);
        let mut position =
            earlier.cloned().unwrap_or_else(|| Position::new(arrival.to.clone(), Start::Missing));
        // A position beyond the log's end belongs to a copy that has been deleted since.
        let is_within_log = position.next.iter().zip(&arrival.start).all(|(next, end)| next <= end);
        let is_same_log = earlier.is_some() && !arrival.has_history_copy && is_within_log;
        let has_backlog = is_same_log && position.backlog == Backlog::Open;
        position.start = match position.start {
            _ if arrival.has_history_copy => Start::AfterCopy,
            Start::Used | Start::Kept if is_same_log && self.runs_on == arrival.to => Start::Kept,
            start @ (Start::Bypassed | Start::Committed(_)) if has_backlog => start,
            _ => Start::Missing,
        };
        if !has_backlog {
            position.next.clone_from(&arrival.start);
            position.since_ms = arrival.since_ms;
        }
        Position { backlog: Backlog::Open, ..position }
    }

    /// Returns the clusters whose facts [`observe`](Self::observe) needs. A finished one is among them for as
    /// long as its copy exists, because the group's owner may roll back to it.
    pub fn clusters_to_read(&self) -> BTreeSet<ClusterName> {
        let is_needed = |position: &&Position| {
            let may_run_there = position.cluster == self.runs_on || !position.is_deleted();
            position.backlog == Backlog::Open || (may_run_there && !self.is_dismissed)
        };
        let prepared = self.prepared.iter().map(|(_, position)| position);
        self.positions().filter(is_needed).chain(prepared).map(|it| it.cluster.clone()).collect()
    }

    /// Returns whether the topic has a former copy to which the group could return.
    pub fn can_return(&self) -> bool {
        self.former.iter().any(|it| !it.is_deleted())
    }

    /// Takes in the brokers' facts.
    pub fn observe(&mut self, copies: &Copies) {
        let home = self.current.cluster.clone();
        let was_settled = self.is_settled();
        let mut with_members = None;
        let mut finished = None;
        let mut with_commits = None;
        for position in self.former.iter_mut().chain([&mut self.current]) {
            let Some(copy) = copies.get(&position.cluster) else { continue };
            let was_outdated = std::mem::replace(&mut position.is_outdated, copy.is_err());
            let Ok(copy) = copy else { continue };
            let is_home = position.cluster == home;
            // A group that lags on the topic's own cluster has not lost those records to a migration.
            let only_lags = is_home && position.start == Start::Used;
            if !self.is_dismissed && !only_lags {
                self.expired = self.expired.saturating_add(position.expired(copy));
            }
            self.never_commits &= (0..copy.commits.len()).all(|at| position.own_offset(copy, at).is_none());
            let circumstances =
                Circumstances { was_outdated: was_outdated && is_home, is_settled: was_settled };
            if position.observe(copy, circumstances) {
                with_members = with_members.or(copy.has_members.then(|| position.cluster.clone()));
                // Commits have no dates. The order is assumed that leaves the owner something to do: the
                // group may still point to a cluster that it has finished, and has left one that it has not.
                if !is_home && position.unread(copy).is_empty() {
                    finished = Some(position.cluster.clone());
                } else if is_home || !was_outdated {
                    with_commits = Some(position.cluster.clone());
                }
            }
        }
        if let Some(cluster) = with_members.or(finished).or(with_commits) {
            self.note_run(cluster, copies);
        }
        if let Some((_, position)) = &mut self.prepared
            && let Some(Ok(copy)) = copies.get(&position.cluster)
        {
            position.observe(copy, Circumstances::default());
            // The stored state has had the group on the target, and this reading has found that it has left.
            if position.start == Start::Kept && self.runs_on != position.cluster {
                position.start = Start::Missing;
            }
        }
    }

    fn note_run(&mut self, cluster: ClusterName, copies: &Copies) {
        let is_home = cluster == self.current.cluster;
        self.runs_on = cluster;
        if !is_home {
            if self.current.start == Start::Used {
                self.current.start = Start::Kept;
            }
        } else if std::mem::take(&mut self.is_dismissed) {
            self.current.start = Start::Used;
        } else if self.may_load_history() && self.current.start == Start::AfterCopy {
            // It may have started at the end, which skips only the records that have followed the copy.
            let copy = copies.get(&self.runs_on).and_then(|copy| copy.as_ref().ok());
            let has_nothing_to_skip = copy.is_some_and(|copy| self.current.unread(copy).is_empty());
            if self.loads_history == Some(true) || has_nothing_to_skip {
                self.current.start = Start::Used;
                // It needs the copied records too, at each of its starts.
                self.current.next.clear();
            } else {
                self.current.start = Start::Bypassed;
            }
        }
    }

    /// Returns whether the group has run on the topic's cluster, and then on a former one again.
    pub fn has_returned(&self) -> bool {
        self.current.start == Start::Kept && self.runs_on != self.current.cluster
    }

    /// Returns whether [`observe`](Self::observe) has found a fault since the state `before`. A later reading
    /// may show no trace of that fault, so the group must be stored even by a command that only reports.
    pub fn is_worse_than(&self, before: &Self) -> bool {
        let has_lost_start = |(now, before): (&Position, &Position)| before.has_start() && !now.has_start();
        let prepared = self.prepared.iter().zip(&before.prepared).map(|(now, before)| (&now.1, &before.1));
        let has_left_early = self.runs_on != before.runs_on && self.has_left_records();
        // Commits from before its return must not count as a later run.
        let is_return_new = !before.has_returned() || self.current.seen != before.current.seen;
        let has_newly_returned = self.has_returned() && is_return_new;
        // The next reading counts from the new log start, and would not find these offsets again.
        let has_lost_records = self.expired > before.expired;
        // The group's next commit would hide that it has had no offset to start from.
        let lacks_start = self.positions().zip(before.positions()).chain(prepared).any(has_lost_start);
        has_newly_returned || has_left_early || has_lost_records || lacks_start
    }

    /// Marks the former clusters that the group has finished. On those in `without_records`, the unread
    /// offsets hold only transaction markers and gaps.
    pub fn conclude(&mut self, route: &Route, copies: &Copies, without_records: &BTreeSet<ClusterName>) {
        let has_started = matches!(self.current.start, Start::Used | Start::Bypassed);
        if self.may_load_history()
            && has_started
            && let Some((source, arrival)) = self.former.last_mut().zip(route.arrivals.last())
            && source.cluster == arrival.from
            && !arrival.copied_to.is_empty()
        {
            // It has found the same records in the copy as it would have at a restart on the source.
            source.next.clone_from(&arrival.copied_to);
        }
        for position in self.former.iter_mut().filter(|it| it.backlog == Backlog::Open) {
            let Some(Ok(copy)) = copies.get(&position.cluster) else { continue };
            if without_records.contains(&position.cluster) {
                position.next = copy.logs.iter().map(|log| log.high).collect();
            }
            // The source of a running migration can get more records until it is fenced for good.
            let is_closing = route.closing.as_ref() == Some(&position.cluster);
            let is_fenced_for_good = route.is_fenced && !copy.has_seal;
            let is_final = !is_closing || is_fenced_for_good;
            // Retention would otherwise finish the records that the group may have skipped.
            let is_certain = position.start != Start::Bypassed;
            let has_read_all = !copy.has_retries && position.unread(copy).is_empty();
            if is_final && is_certain && has_read_all {
                position.backlog = Backlog::Read;
            }
        }
    }

    /// Gives up the records that the group has missed. Unless it has missed some and runs on the topic's
    /// cluster, the group also counts as gone until it runs there again.
    pub fn dismiss(&mut self) {
        let lacks_start = matches!(self.current.start, Start::Bypassed | Start::Unrecorded);
        let has_missed_records = lacks_start || self.has_left_records();
        // Such a group is still in use, so the next migration must give it start offsets.
        let stays_in_use = has_missed_records && self.runs_on == self.current.cluster;
        self.is_dismissed |= !stays_in_use;
        self.expired = 0;
        self.prepared.take_if(|_| self.is_dismissed);
        for position in &mut self.former {
            position.backlog = Backlog::Dismissed;
        }
        if lacks_start {
            self.current.start = Start::Used;
            self.current.has_lost_commits = false;
        }
    }

    /// Gives up the unread records of a former copy that has been deleted.
    pub fn forget_copy(&mut self, cluster: &ClusterName) {
        for position in self.former.iter_mut().filter(|it| it.cluster == *cluster) {
            position.backlog = Backlog::Dismissed;
            position.start = Start::Missing;
        }
    }

    /// Returns whether the group runs on the topic's cluster, and needs nothing from another.
    pub fn is_settled(&self) -> bool {
        self.runs_on == self.current.cluster && self.current.start == Start::Used && !self.has_left_records()
    }

    fn has_left_records(&self) -> bool {
        self.expired > 0 || self.former.iter().any(|it| it.backlog == Backlog::Open)
    }

    /// Returns whether the group need not be remembered, because the brokers have dropped it while it was
    /// settled.
    pub fn has_vanished(&self, copies: &Copies) -> bool {
        let Some(Ok(copy)) = copies.get(&self.runs_on) else { return false };
        let is_dropped = !copy.has_members && copy.commits.iter().all(Option::is_none);
        is_dropped && self.is_settled()
    }

    /// Returns the former positions, followed by the current one.
    pub fn positions(&self) -> impl Iterator<Item = &Position> {
        self.former.iter().chain([&self.current])
    }

    /// Returns the positions on which the group may have to start, with their facts.
    pub fn starts_mut<'a>(&mut self, copies: &'a Copies) -> Vec<(&mut Position, &'a CopyState)> {
        let (is_dismissed, may_load) = (self.is_dismissed, self.may_load_history());
        let prepared = self.prepared.iter_mut().map(|(_, position)| position);
        let positions = prepared.chain([&mut self.current]).chain(&mut self.former);
        let with_facts =
            positions.filter_map(|position| Some((copies.get(&position.cluster)?.as_ref().ok()?, position)));
        // A group that loads the history would begin behind the hidden records at each of its starts.
        let is_wanted = |it: &Position, copy| !(is_dismissed || (may_load && it.hides_records(copy)));
        with_facts.filter(|(copy, it)| is_wanted(it, copy)).map(|(copy, it)| (it, copy)).collect()
    }

    /// Returns the position on `cluster`.
    pub fn on(&self, cluster: &ClusterName) -> Option<&Position> {
        self.positions().find(|it| it.cluster == *cluster)
    }

    /// Returns whether the group has ever been seen to run on `cluster`.
    pub fn has_used(&self, cluster: &ClusterName) -> bool {
        self.on(cluster).is_some_and(|it| it.was_used)
    }
}
