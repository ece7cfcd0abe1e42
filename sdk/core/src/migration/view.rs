//! A client's view of a migration, and the clusters that follow from it.

use std::sync::Arc;

use super::{
    cutover_offsets::CutoverOffsets, group_position::GroupPosition, group_record::GroupRecord,
    history::History, phase::Phase, record::Record, write::Versioned,
};
use crate::{
    consumer::start_offset::StartRule,
    metadata::{ClusterSpec, GroupMeta, name::ClusterName},
};

/// The migration state that a route carries. Present whenever the topic has a migration record, even an idle one.
///
/// The nodes are read in this order: record, cutover offsets, group record, group entry, cluster entries. The offsets and
/// the group record can therefore be newer than the record, but never older. [`current_marks`](Self::current_marks) and
/// [`current_part`](Self::current_part) ignore those of another migration.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ActiveMigration {
    /// The migration record, with the version that every write must check.
    pub record: Versioned<Record>,
    /// The content of `R/offsets`. Read for groups and standalone readers.
    pub marks: Option<CutoverOffsets>,
    /// The content of `R/history`. Read for groups and standalone readers.
    pub history: Option<History>,
    /// The content of `R/g-<group>`. Read for groups.
    pub part: Option<Versioned<GroupRecord>>,
    /// The group's entry, which a member rewrites to switch the group. Read for groups.
    pub node: Option<Versioned<GroupMeta>>,
    /// The content of `R/r-<group>`. Read for groups.
    pub position: Option<GroupPosition>,
    /// The record's clusters whose entries are readable. For consumers, also those that the topic has left.
    pub specs: Vec<Arc<ClusterSpec>>,
    /// The clusters that the topic has left, and whose entries an operator has removed since.
    pub removed: Vec<ClusterName>,
}

impl ActiveMigration {
    /// Creates the state of a record whose other nodes have not been read.
    pub fn new(record: Versioned<Record>) -> Self {
        let (specs, removed) = (Vec::new(), Vec::new());
        Self { record, marks: None, history: None, part: None, node: None, position: None, specs, removed }
    }

    /// Returns the connection settings of `cluster`, if it belongs to the migration.
    pub fn spec(&self, cluster: &ClusterName) -> Option<&Arc<ClusterSpec>> {
        self.specs.iter().find(|spec| spec.name == *cluster)
    }

    /// Returns the cutover offsets, if they belong to the record's migration.
    pub fn current_marks(&self) -> Option<&CutoverOffsets> {
        self.marks.as_ref().filter(|offsets| offsets.id == self.record.value.id)
    }

    /// Returns the group record, if it belongs to the record's migration.
    pub fn current_part(&self) -> Option<&Versioned<GroupRecord>> {
        self.part.as_ref().filter(|part| part.value.belongs_to(&self.record.value.id))
    }

    /// Returns the cluster that consumers are draining, and the offsets that they must reach there.
    pub fn draining(&self) -> Option<(&ClusterName, &[i64])> {
        draining(&self.record.value, self.current_marks()?)
    }
}

/// The registry state that a producer adopts atomically.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TopicView {
    /// The session in which the client registered *before* it read the record. `None` for a view from the snapshot on
    /// disk, which routes traffic but is never acknowledged.
    pub session: Option<u64>,
    /// The topic's migration record.
    pub record: Option<Arc<Versioned<Record>>>,
    /// The cluster in the topic's entry, read after the record, with gray release applied.
    pub cluster: ClusterName,
}

/// The registry state that a group member adopts atomically.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GroupView {
    /// See [`TopicView::session`].
    pub session: Option<u64>,
    /// The migration record of the group's topic.
    pub record: Option<Arc<Versioned<Record>>>,
    /// The content of `R/offsets`. Ignored if it belongs to another migration.
    pub marks: Option<Arc<CutoverOffsets>>,
    /// The content of `R/g-<group>`. Ignored if it belongs to another migration.
    pub part: Option<Arc<Versioned<GroupRecord>>>,
    /// The group's entry, read after the record.
    pub node: Arc<Versioned<GroupMeta>>,
    /// The cluster in the entry, with gray release applied. A running migration uses the entry's own cluster.
    pub cluster: ClusterName,
}

impl GroupView {
    /// Returns the record, if a migration is running.
    pub fn running(&self) -> Option<&Versioned<Record>> {
        self.record.as_deref().filter(|record| record.value.is_running())
    }

    /// Returns the cutover offsets of the running migration.
    pub fn current_marks(&self) -> Option<&CutoverOffsets> {
        let id = &self.running()?.value.id;
        self.marks.as_deref().filter(|offsets| offsets.id == *id)
    }

    /// Returns the group record of the running migration.
    pub fn current_part(&self) -> Option<&Versioned<GroupRecord>> {
        let id = &self.running()?.value.id;
        self.part.as_deref().filter(|part| part.value.belongs_to(id))
    }
}

/// The destination of a topic's records.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ProducerRoute {
    /// Records are sent to this cluster.
    To(ClusterName),
    /// Records wait in the hold queue.
    Hold {
        /// The cause, for logs and errors.
        reason: String,
    },
}

/// Returns the destination of a topic's records.
///
/// `node` is the cluster in the topic's entry, which must be read after `record`. Apply gray release to it only while no
/// migration is running.
pub fn producer_route(record: Option<&Record>, node: &ClusterName) -> ProducerRoute {
    let Some(record) = record else { return ProducerRoute::To(node.clone()) };
    match &record.phase {
        Phase::Idle | Phase::Init | Phase::Prepare => ProducerRoute::To(node.clone()),
        Phase::Fence | Phase::Cut => ProducerRoute::Hold { reason: describe(record) },
        Phase::Settle | Phase::Drain => route_to(record.to.as_ref(), record),
        Phase::Closing => route_to(record.kept(), record),
        Phase::Unknown(_) => ProducerRoute::Hold { reason: not_understood(record) },
    }
}

/// Holds records if the cluster is missing, since a guess could pick the wrong side of the migration.
fn route_to(cluster: Option<&ClusterName>, record: &Record) -> ProducerRoute {
    match cluster {
        Some(cluster) => ProducerRoute::To(cluster.clone()),
        None => ProducerRoute::Hold { reason: names_no_clusters(record) },
    }
}

pub(crate) fn names_no_clusters(record: &Record) -> String {
    format!("{}, but its record does not name both clusters", describe(record))
}

fn describe(record: &Record) -> String {
    format!("migration {} is in phase {}, round {}", record.id, record.phase, record.round)
}

pub(crate) fn not_understood(record: &Record) -> String {
    format!("the topic's migration record has {}; a newer SDK may understand it", record.phase)
}

/// A member's role on one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ClusterPlacement {
    /// The cluster.
    pub cluster: ClusterName,
    /// Whether records are delivered. If not, the member joins the group and pauses its partitions.
    pub handled: bool,
    /// Determines the start offsets at every assignment. `None` outside a migration.
    pub start: Option<StartRule>,
    /// The exclusive offset that the owner of each partition must commit, even if no record leads up to it. The owner
    /// commits it once it has fetched that far and has handled every record.
    pub marks: Option<Vec<i64>>,
}

impl ClusterPlacement {
    /// Returns the placement of a member that consumes `cluster` outside a migration.
    pub(crate) fn active(cluster: ClusterName) -> Self {
        Self { cluster, handled: true, start: None, marks: None }
    }
}

/// The clusters on which a member joins its group.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Placement {
    /// The clusters, at most two.
    pub guests: Vec<ClusterPlacement>,
    /// Set to the cause if the record is not understood. The member then delivers nothing, and joins or leaves no cluster.
    pub held: Option<String>,
}

impl Placement {
    /// Returns the member's role on `cluster`.
    pub fn on(&self, cluster: &ClusterName) -> Option<&ClusterPlacement> {
        self.guests.iter().find(|placement| placement.cluster == *cluster)
    }

    pub(super) fn at(cluster: ClusterName) -> Self {
        Self { guests: vec![ClusterPlacement::active(cluster)], held: None }
    }

    fn add(&mut self, cluster: &ClusterName, handled: bool, view: &GroupView) {
        let start = start_rule(cluster, view);
        // No member joins the target before its start offsets are fixed.
        if self.on(cluster).is_none() && (handled || start.is_some()) {
            let draining = view.running().and_then(|record| draining(&record.value, view.current_marks()?));
            let offsets =
                draining.filter(|(source, _)| *source == cluster).map(|(_, offsets)| offsets.to_vec());
            self.guests.push(ClusterPlacement { cluster: cluster.clone(), handled, start, marks: offsets });
        }
    }
}

/// Returns the placement that the protocol prescribes for a view.
pub fn member_plan(view: &GroupView) -> Placement {
    let Some(record) = view.running() else { return Placement::at(view.cluster.clone()) };
    let (record, node) = (&record.value, &view.node.value.cluster);
    if let Phase::Unknown(_) = record.phase {
        return Placement { guests: Vec::new(), held: Some(not_understood(record)) };
    }
    let (Some(from), Some(to)) = (record.from.as_ref(), record.to.as_ref()) else {
        return Placement { guests: Vec::new(), held: Some(names_no_clusters(record)) };
    };
    let mut placement = Placement::default();
    match &record.phase {
        Phase::Idle | Phase::Init | Phase::Unknown(_) => placement.add(node, true, view),
        Phase::Prepare | Phase::Fence | Phase::Cut | Phase::Settle => {
            placement.add(from, true, view);
            placement.add(to, false, view);
        }
        // A group created on the target finds the source's records there.
        Phase::Drain | Phase::Closing
            if node == to && view.current_part().is_none() && record.history_copy.is_some() =>
        {
            placement.add(to, true, view);
        }
        Phase::Drain => {
            placement.add(from, true, view);
            placement.add(to, node == to, view);
        }
        Phase::Closing => {
            placement.add(node, true, view);
            if let Some(tail) = &record.tail {
                placement.add(tail, true, view);
            }
        }
    }
    placement
}

fn start_rule(cluster: &ClusterName, view: &GroupView) -> Option<StartRule> {
    let (record, part) = (&view.running()?.value, &view.current_part()?.value);
    if record.to.as_ref() != Some(cluster) || record.phase == Phase::Init {
        return None;
    }
    Some(StartRule { tag: record.tag()?, start_at: part.start_at.clone(), aborted: record.aborted() })
}

fn draining<'a>(record: &'a Record, offsets: &'a CutoverOffsets) -> Option<(&'a ClusterName, &'a [i64])> {
    let (cluster, offsets) = match record.phase {
        Phase::Drain => (record.from.as_ref()?, &offsets.drain_to),
        Phase::Closing => (record.tail.as_ref()?, &offsets.final_to),
        _ => return None,
    };
    (!offsets.is_empty()).then_some((cluster, offsets))
}
