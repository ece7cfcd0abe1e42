//! A client's decision whether to follow a registry that is older than its route.

use crate::{
    metadata::{ChangeId, name::ClusterName},
    migration::{PastOutcome, Record, Safeguard, without},
};

/// One state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct NodeVersion {
    /// The change that wrote it.
    pub changed: ChangeId,
    /// The number of writes since the node was created.
    pub version: i32,
}

/// Returns whether `found` cannot be the `known` state of a node or a later one.
///
/// A restored registry soon overtakes the old transaction ids, but a node's version only grows with its own
/// writes. `is_recreated` says that the node was deleted and created again after the known state, which
/// restarts its version too.
pub fn is_older(known: NodeVersion, found: NodeVersion, is_recreated: bool) -> bool {
    let has_lost_writes = found != known && found.version <= known.version && !is_recreated;
    found.changed < known.changed || (has_lost_writes && !without(Safeguard::ComparedVersions))
}

/// The part of a route that a restore can make wrong.
#[derive(Debug, Clone, Copy)]
pub struct RouteView<'a> {
    /// The client's cluster.
    pub cluster: &'a ClusterName,
    /// The topic's migration record.
    pub record: &'a Record,
}

/// Returns whether a client may take the `offered` route from a registry that has gone back in time.
///
/// `known_until_ms` is the [last event](Record::last_event_ms) that the client had seen with its `known` route.
/// `has_same_setup` says that the routes agree in what a [`RouteView`] omits, such as the cluster's address.
pub fn may_follow(
    known: RouteView<'_>,
    known_until_ms: u64,
    offered: RouteView<'_>,
    has_same_setup: bool,
) -> bool {
    (has_same_setup && agrees(known, offered))
        || is_decided_later(offered, known_until_ms)
        || without(Safeguard::KeptRoute)
}

fn agrees(known: RouteView<'_>, offered: RouteView<'_>) -> bool {
    let (cluster, ours, theirs) = (known.cluster, known.record, offered.record);
    // Such a migration would pause the producers again, and could cut over to a copy that is closed by now.
    let has_ended = ours.topic.past.iter().any(|past| past.id == theirs.id)
        || (ours.has_seen_growth(&theirs.id) && ours.id != theirs.id);
    let repeats_migration = theirs.is_running() && has_ended;
    // A group that still reads the source would forget that the producers have left it.
    let forgets_cutover =
        ours.switched_to().is_some_and(|to| to != cluster && theirs.switched_to() != Some(to));
    // The count is part of a log's id, and a barrier keeps the order of a group that lags.
    let forgets_log = theirs.retirements(cluster) < ours.retirements(cluster)
        || (theirs.last_growth_on(cluster).is_none() && ours.last_growth_on(cluster).is_some());
    offered.cluster == cluster && !repeats_migration && !forgets_cutover && !forgets_log
}

/// Returns whether an operator has chosen the topic's cluster since the client's last event. An edit of the
/// entry does not count, because it may have kept a cluster that came from the backup.
fn is_decided_later(offered: RouteView<'_>, known_until_ms: u64) -> bool {
    let record = offered.record;
    let is_repaired = record.topic.repaired_at_ms > known_until_ms && !without(Safeguard::RepairTime);
    let has_migrated = record
        .topic
        .past
        .iter()
        .any(|past| past.outcome == PastOutcome::Moved && past.ended_at_ms > known_until_ms);
    let has_cut_over = record.started_at_ms > known_until_ms
        && record.switched_to() == Some(offered.cluster)
        && record.to.as_ref() == Some(offered.cluster);
    is_repaired || has_migrated || has_cut_over
}
