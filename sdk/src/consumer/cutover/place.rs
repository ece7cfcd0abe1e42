//! What a route says of the clusters that a subscription is on.

use std::sync::Arc;

use zms_core::{
    metadata::name::ClusterName,
    migration::{ClusterPlacement, GroupView, Placement, StartRule, member_plan},
    routing::route::GroupRoute,
};

use crate::consumer::options::mode::ModeOptions;

/// The route as the machines of a move see it; `None` for a topic that never moved, and for whoever reads without a group.
pub(super) fn view_of(route: &GroupRoute) -> Option<GroupView> {
    let moving = route.moving.as_ref()?;
    Some(GroupView {
        session: route.session,
        record: Some(Arc::new(moving.record.clone())),
        marks: moving.marks.clone().map(Arc::new),
        part: moving.part.clone().map(Arc::new),
        node: Arc::new(moving.node.clone()?),
        cluster: route.cluster.name.clone(),
    })
}

/// All clusters that a subscription is on by this route.
pub(super) fn standing_of(route: &GroupRoute) -> Placement {
    match view_of(route) {
        Some(view) => member_plan(&view),
        None => Placement { guests: vec![resident(&route.cluster.name)], held: None },
    }
}

/// What a client on the route's own cluster has to do there. One that a move says nothing of is being left, or joined, by
/// hand: it is handled as if there was no move.
pub(crate) fn place_on(route: &GroupRoute) -> ClusterPlacement {
    let cluster = &route.cluster.name;
    standing_of(route).on(cluster).cloned().unwrap_or_else(|| resident(cluster))
}

fn resident(cluster: &ClusterName) -> ClusterPlacement {
    ClusterPlacement { cluster: cluster.clone(), handled: true, start: None, marks: None }
}

/// Whether a client that was opened for one place has to join anew for the other: the positions that it holds are those of
/// an earlier stay.
pub(crate) fn begins_anew(before: &ClusterPlacement, now: &ClusterPlacement) -> bool {
    let tag = |guest: &ClusterPlacement| guest.start.as_ref().map(|start| start.tag.clone());
    // A consumer that missed the cutover of a history copy never learned its start offsets.
    let was_pending = before.start.as_ref().is_some_and(StartRule::is_pending);
    (before.handled && !now.handled) || ((now.start.is_some() || was_pending) && tag(before) != tag(now))
}

/// The same route for a client on another cluster of the move; `None` while that cluster's entry cannot be used.
pub(super) fn elsewhere(route: &GroupRoute, cluster: &ClusterName) -> Option<Arc<GroupRoute>> {
    let spec = route.moving.as_ref()?.spec(cluster)?;
    Some(Arc::new(GroupRoute { cluster: Arc::clone(spec), ..route.clone() }))
}

/// The ends of the logs of the route's cluster before the topic came there by its present or last move; empty when nobody
/// knows.
pub(crate) fn arrival_on(route: &GroupRoute) -> Vec<i64> {
    let Some(moving) = &route.moving else { return Vec::new() };
    let (record, cluster) = (&moving.record.value, &route.cluster.name);
    if record.is_running() && record.to.as_ref() == Some(cluster) {
        return moving.current_marks().map(|marks| marks.base_start.clone()).unwrap_or_default();
    }
    let last = moving.history.as_ref().and_then(|history| history.moves.last());
    last.filter(|past| past.to == *cluster).map(|past| past.base_start.clone()).unwrap_or_default()
}

/// Returns the offsets behind the history that the last migration copied to the route's cluster.
pub(crate) fn start_after_copy(route: &GroupRoute) -> Option<StartRule> {
    let record = &route.moving.as_ref()?.record.value;
    record
        .history_copy()
        .filter(|_| !record.is_copying() && record.to.as_ref() == Some(&route.cluster.name))?;
    Some(StartRule { tag: record.tag()?, start_at: arrival_on(route), aborted: record.aborted() })
}

/// Of a reader that has positions on a cluster that its topic has left since, and none where it is now: the same route for
/// that cluster, to be read to its end first.
pub(crate) fn left_before(route: &GroupRoute, options: &ModeOptions) -> Option<Arc<GroupRoute>> {
    if !options.has_offsets_only_elsewhere(&route.cluster.name) {
        return None;
    }
    let moving = route.moving.as_ref()?;
    let record = &moving.record.value;
    // The history has a move when that is over.
    let is_there = record.is_running() && record.to.as_ref() == Some(&route.cluster.name);
    let present = record.from.as_ref().filter(|_| is_there);
    let past = moving.history.iter().flat_map(|history| history.moves.iter().rev()).map(|past| &past.from);
    let mut left = present.into_iter().chain(past).filter(|it| options.start_at.contains_key(it.as_str()));
    elsewhere(route, left.next()?)
}
