//! The clusters that a topic has moved through.

use crate::{
    metadata::name::ClusterName,
    migration::{CutoverOffsets, History, Mode, Record},
};

/// A migration's arrival on its target.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Arrival {
    /// The id of the migration.
    pub id: String,
    /// The source cluster.
    pub from: ClusterName,
    /// The target cluster.
    pub to: ClusterName,
    /// The first offsets of the records that are new on the target.
    pub start: Vec<i64>,
    /// Whether the migration has copied the source's records to the target.
    pub has_history_copy: bool,
    /// The source's offsets up to which that copy is complete. Empty if they are not known.
    pub copied_to: Vec<i64>,
    /// No new record is older than this, in Unix milliseconds. It is 0 if the time is unknown.
    pub since_ms: u64,
}

/// Where a topic has been, and where it is going.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Route {
    /// The cluster that producers send to.
    pub home: ClusterName,
    /// The migrations that have cut over, oldest first.
    pub arrivals: Vec<Arrival>,
    /// A migration is running, and has not cut over.
    pub is_leaving: bool,
    /// That migration, once its start offsets are known.
    pub pending: Option<Arrival>,
    /// The source of a migration that has cut over and is still running.
    pub closing: Option<ClusterName>,
    /// That source is fenced, and its final offsets are known.
    pub is_fenced: bool,
}

impl Route {
    /// Returns the id of the last migration that has cut over.
    pub fn last_migration(&self) -> Option<&str> {
        self.arrivals.last().map(|arrival| arrival.id.as_str())
    }

    /// Combines the nodes of a topic whose entry names `cluster`.
    pub fn new(cluster: ClusterName, record: &Record, offsets: &CutoverOffsets, history: &History) -> Self {
        // A migration that is forced ends its copy early.
        let is_copied = record.history_copy.is_some() && record.mode != Mode::Forced;
        let arrival = |id: &str, from: &ClusterName, to: &ClusterName, start: &[i64]| Arrival {
            id: id.to_owned(),
            from: from.clone(),
            to: to.clone(),
            start: start.to_vec(),
            has_history_copy: id == record.id && record.history_copy.is_some(),
            copied_to: if is_copied && id == record.id && id == offsets.id {
                offsets.drain_to.clone()
            } else {
                Vec::new()
            },
            since_ms: if id == record.id { record.started_at_ms } else { 0 },
        };
        // Neither a migration within one cluster nor an aborted one has moved the topic.
        let past = history.moves.iter().filter(|past| past.from != past.to && !record.was_aborted(&past.id));
        let mut route = Self::at(cluster);
        route.arrivals.extend(past.map(|past| arrival(&past.id, &past.from, &past.to, &past.base_start)));
        let ends = record.from.as_ref().zip(record.to.as_ref());
        let Some((from, to)) = ends.filter(|(from, to)| record.is_running() && from != to) else {
            return route;
        };
        let current = (offsets.id == record.id).then(|| arrival(&record.id, from, to, &offsets.base_start));
        if record.is_after_cutover() {
            route.home = to.clone();
            route.closing = Some(from.clone());
            // The offsets' node may still be that of an earlier migration.
            let has_final_offsets = current.is_some() && !offsets.final_to.is_empty();
            route.is_fenced = record.closed.from && has_final_offsets;
            route.arrivals.extend(current);
        } else {
            route.home = from.clone();
            route.is_leaving = record.phase.is_before_the_flip();
            route.pending = current.filter(|_| route.is_leaving && !record.is_copying());
        }
        route
    }

    /// Returns the route of a topic that has never migrated.
    pub fn at(home: ClusterName) -> Self {
        Self { home, arrivals: Vec::new(), is_leaving: false, pending: None, closing: None, is_fenced: false }
    }

    /// Returns the arrivals after the migration `id`, or all if that is not among them.
    pub(super) fn arrivals_after(&self, id: &str) -> &[Arrival] {
        &self.arrivals[self.arrivals.iter().position(|arrival| arrival.id == id).map_or(0, |at| at + 1)..]
    }

    /// Returns the source of the migration that has brought the topic to its cluster.
    pub fn former(&self) -> Option<&ClusterName> {
        self.arrivals.last().filter(|it| it.to == self.home).map(|it| &it.from)
    }
}
