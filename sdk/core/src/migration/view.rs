//! What a client has read of a move, and what follows from it alone.

use std::sync::Arc;

use super::{CutoverOffsets, GroupRecord, History, Phase, Record, StartRule, Versioned};
use crate::metadata::{ClusterSpec, GroupMeta, name::ClusterName};

/// The move as a route carries it, for whoever has to act on more than where traffic goes now. Present whenever the
/// topic has a record, also an idle one.
///
/// Read in this order: record; marks; the group's part; the group's node; the clusters' nodes. Marks and part may thus
/// be newer than the record, never older; those of another move are left out by [`current_marks`](Self::current_marks)
/// and [`current_part`](Self::current_part).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActiveMigration {
    /// The whole record, and the version that every write about it has to state.
    pub record: Versioned<Record>,
    /// What `R/offsets` says. For groups and readers.
    pub marks: Option<CutoverOffsets>,
    /// What `R/history` says. For groups and readers.
    pub history: Option<History>,
    /// What `R/g-<group>` says. For groups.
    pub part: Option<Versioned<GroupRecord>>,
    /// The group's node, for the write by which the group moves. For groups.
    pub node: Option<Versioned<GroupMeta>>,
    /// The clusters that the record names, as far as their nodes could be read. For readers also those that the topic has
    /// left in the moves of the history.
    pub specs: Vec<Arc<ClusterSpec>>,
}

impl ActiveMigration {
    /// What clients of `cluster` are opened with, if it is one of the move's.
    pub fn spec(&self, cluster: &ClusterName) -> Option<&Arc<ClusterSpec>> {
        self.specs.iter().find(|spec| spec.name == *cluster)
    }

    /// The marks, if they belong to the record's move.
    pub fn current_marks(&self) -> Option<&CutoverOffsets> {
        self.marks.as_ref().filter(|marks| marks.id == self.record.value.id)
    }

    /// The group's part, if it belongs to the record's move.
    pub fn current_part(&self) -> Option<&Versioned<GroupRecord>> {
        self.part.as_ref().filter(|part| part.value.belongs_to(&self.record.value.id))
    }
}

/// What a producer has read, adopted at once.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TopicView {
    /// The session under which the own registration stood *before* the record was read. `None`: there is none, as for
    /// a view from the snapshot on disk; traffic follows it, and nothing is acknowledged.
    pub session: Option<u64>,
    /// The record, if the topic has one.
    pub record: Option<Arc<Versioned<Record>>>,
    /// The cluster in the topic's node, read after the record; with gray release applied.
    pub cluster: ClusterName,
}

/// What a member has read, adopted at once.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GroupView {
    /// As in [`TopicView`].
    pub session: Option<u64>,
    /// The record of the group's topic, if that has one.
    pub record: Option<Arc<Versioned<Record>>>,
    /// What `R/offsets` says; of another move counts as none.
    pub marks: Option<Arc<CutoverOffsets>>,
    /// What `R/g-<group>` says; of another move counts as none.
    pub part: Option<Arc<Versioned<GroupRecord>>>,
    /// The group's node, read after the record.
    pub node: Arc<Versioned<GroupMeta>>,
    /// The cluster in the node; with gray release applied. While a move runs that of the node itself counts.
    pub cluster: ClusterName,
}

impl GroupView {
    /// The record, if a move is running.
    pub fn running(&self) -> Option<&Versioned<Record>> {
        self.record.as_deref().filter(|record| record.value.is_running())
    }

    /// The marks of the running move.
    pub fn current_marks(&self) -> Option<&CutoverOffsets> {
        let id = &self.running()?.value.id;
        self.marks.as_deref().filter(|marks| marks.id == *id)
    }

    /// The group's part in the running move.
    pub fn current_part(&self) -> Option<&Versioned<GroupRecord>> {
        let id = &self.running()?.value.id;
        self.part.as_deref().filter(|part| part.value.belongs_to(id))
    }
}

/// Where sends of a topic go.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ProducerRoute {
    /// To this cluster.
    To(ClusterName),
    /// Nowhere yet: they wait, first in, first out.
    Hold {
        /// Why, in words for logs and errors.
        reason: String,
    },
}

/// Where sends go by what was read: `record` first, then the topic's node, which says `node` (with gray release applied;
/// that counts only while no move runs, and the node's own cluster has to be given otherwise).
pub fn producer_route(record: Option<&Record>, node: &ClusterName) -> ProducerRoute {
    let Some(record) = record else { return ProducerRoute::To(node.clone()) };
    match &record.phase {
        Phase::Idle | Phase::Init | Phase::Prepare => ProducerRoute::To(node.clone()),
        Phase::Fence | Phase::Cut => ProducerRoute::Hold { reason: moving(record) },
        Phase::Settle | Phase::Drain => stated(record.to.as_ref(), record),
        Phase::Closing => stated(record.kept(), record),
        Phase::Unknown(_) => ProducerRoute::Hold { reason: not_understood(record) },
    }
}

/// Held if the record does not say the cluster, since any guess could be the wrong side of the move.
fn stated(cluster: Option<&ClusterName>, record: &Record) -> ProducerRoute {
    match cluster {
        Some(cluster) => ProducerRoute::To(cluster.clone()),
        None => ProducerRoute::Hold { reason: names_no_clusters(record) },
    }
}

pub(crate) fn names_no_clusters(record: &Record) -> String {
    format!("{}, but its record does not say between which clusters", moving(record))
}

/// How far a move is, in words.
pub(crate) fn moving(record: &Record) -> String {
    format!("move {} is in phase {}, round {}", record.id, record.phase, record.round)
}

pub(crate) fn not_understood(record: &Record) -> String {
    format!("the topic's migration record has {}; a newer SDK may understand it", record.phase)
}

/// One cluster that a member is joined on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ClusterPlacement {
    /// The cluster.
    pub cluster: ClusterName,
    /// Its messages are handled; else the member is joined and paused.
    pub handled: bool,
    /// How positions are found at every assignment there; `None`: as without a move.
    pub start: Option<StartRule>,
    /// Up to where (exclusive, for each partition) the owner of a partition has to get its position there even if
    /// nothing is left to be handled: when its cursor is there and everything delivered is done, it commits the mark
    /// itself. `None`: only what was handled is committed.
    pub marks: Option<Vec<i64>>,
}

/// All clusters that a member is joined on, and why nothing is handled if that is so.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Placement {
    /// The clusters, at most two.
    pub guests: Vec<ClusterPlacement>,
    /// Nothing is handled anywhere, and nothing is joined or left, for this reason: the record is not understood.
    pub held: Option<String>,
}

impl Placement {
    /// What is said of a cluster.
    pub fn on(&self, cluster: &ClusterName) -> Option<&ClusterPlacement> {
        self.guests.iter().find(|guest| guest.cluster == *cluster)
    }
}

/// Where a member stands by what was read.
pub fn member_plan(view: &GroupView) -> Placement {
    let Some(record) = view.running() else { return Placement::at(&view.cluster) };
    let (record, node) = (&record.value, &view.node.value.cluster);
    if let Phase::Unknown(_) = record.phase {
        return Placement { guests: Vec::new(), held: Some(not_understood(record)) };
    }
    let (Some(from), Some(to)) = (record.from.as_ref(), record.to.as_ref()) else {
        return Placement { guests: Vec::new(), held: Some(names_no_clusters(record)) };
    };
    let mut standing = Placement::default();
    match &record.phase {
        Phase::Idle | Phase::Init | Phase::Unknown(_) => standing.add(node, true, view),
        Phase::Prepare | Phase::Fence | Phase::Cut | Phase::Settle => {
            standing.add(from, true, view);
            standing.add(to, false, view);
        }
        // A group created on the target finds the source's records there.
        Phase::Drain | Phase::Closing
            if node == to && view.current_part().is_none() && record.history_copy().is_some() =>
        {
            standing.add(to, true, view);
        }
        Phase::Drain => {
            standing.add(from, true, view);
            standing.add(to, node == to, view);
        }
        Phase::Closing => {
            standing.add(node, true, view);
            if let Some(tail) = &record.tail {
                standing.add(tail, true, view);
            }
        }
    }
    standing
}

impl Placement {
    fn at(cluster: &ClusterName) -> Self {
        let guest = ClusterPlacement { cluster: cluster.clone(), handled: true, start: None, marks: None };
        Self { guests: vec![guest], held: None }
    }

    fn add(&mut self, cluster: &ClusterName, handled: bool, view: &GroupView) {
        if self.on(cluster).is_some() {
            return;
        }
        let start = start_rule(cluster, view);
        // Nobody joins the target before its start positions are fixed.
        if handled || start.is_some() {
            let marks = marks_to_reach(cluster, view);
            self.guests.push(ClusterPlacement { cluster: cluster.clone(), handled, start, marks });
        }
    }
}

fn start_rule(cluster: &ClusterName, view: &GroupView) -> Option<StartRule> {
    let (record, part) = (&view.running()?.value, &view.current_part()?.value);
    if record.to.as_ref() != Some(cluster) || record.phase == Phase::Init {
        return None;
    }
    Some(StartRule { tag: record.tag()?, start_at: part.start_at.clone(), aborted: record.aborted() })
}

fn marks_to_reach(cluster: &ClusterName, view: &GroupView) -> Option<Vec<i64>> {
    let (record, marks) = (&view.running()?.value, view.current_marks()?);
    let marks = match record.phase {
        Phase::Drain if record.from.as_ref() == Some(cluster) => &marks.drain_to,
        Phase::Closing if record.tail.as_ref() == Some(cluster) => &marks.final_to,
        _ => return None,
    };
    (!marks.is_empty()).then(|| marks.clone())
}
