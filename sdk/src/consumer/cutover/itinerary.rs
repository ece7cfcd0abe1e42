//! From where a group is to where its route says it should be.

use std::{collections::VecDeque, sync::Arc};

use zms_core::{metadata::ClusterSpec, routing::route::GroupRoute};

use super::{begins_anew, place_on};

/// How a route relates to the one that a client was opened for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RouteChange {
    /// The client serves it.
    Same,
    /// The same topic on the same cluster, but the client must be opened anew.
    Reopen,
    /// The topic has moved to another cluster.
    Moved,
    /// The group is bound to another topic.
    Rebound,
}

impl RouteChange {
    pub(crate) fn of(here: &GroupRoute, there: &GroupRoute) -> Self {
        match (here.topic == there.topic, same_cluster(&here.cluster, &there.cluster)) {
            (false, _) => Self::Rebound,
            (true, false) => Self::Moved,
            (true, true) if same_client(here, there) && same_stay(here, there) => Self::Same,
            (true, true) => Self::Reopen,
        }
    }
}

/// Whether a client opened for one also serves the other.
fn same_client(here: &GroupRoute, there: &GroupRoute) -> bool {
    here.cluster.same_client(&there.cluster)
        && here.consumer == there.consumer
        && here.broadcast == there.broadcast
}

/// Whether the positions that a client found are still its own. Those of a cluster that its topic has left, and comes back to,
/// are not.
fn same_stay(here: &GroupRoute, there: &GroupRoute) -> bool {
    !begins_anew(&place_on(here), &place_on(there))
}

/// Kafka's own id tells clusters apart where both are known; a name can be given to another cluster.
pub(crate) fn same_cluster(here: &ClusterSpec, there: &ClusterSpec) -> bool {
    match (&here.kafka_id, &there.kafka_id) {
        (Some(here), Some(there)) => here == there,
        _ => here.name == there.name,
    }
}

/// Whether a migration of the route's topic is running.
pub(crate) fn is_migrating(route: &GroupRoute) -> bool {
    route.moving.as_ref().is_some_and(|moving| moving.record.value.is_running())
}

/// The clusters still to visit, in order, each at most twice. Producers may have sent to every cluster that the route
/// has named, so none is left out, even if the route returns to an earlier one.
#[derive(Debug, Default)]
pub(crate) struct PendingClusters {
    visits: VecDeque<Visit>,
    is_on_detour: bool,
}

#[derive(Debug)]
struct Visit {
    route: Arc<GroupRoute>,
    /// The switch to this cluster was reverted before the consumer got there.
    is_detour: bool,
}

impl Visit {
    fn is_to(&self, route: &GroupRoute) -> bool {
        same_cluster(&self.route.cluster, &route.cluster)
    }
}

impl PendingClusters {
    /// Makes `route` the last destination.
    pub(crate) fn add(&mut self, route: Arc<GroupRoute>) {
        if let Some(first) = self.visits.iter().position(|visit| visit.is_to(&route)) {
            let mut detours = self.visits.split_off(first);
            remove_cluster(&mut detours, &route);
            if !detours.is_empty() {
                self.visits.push_back(Visit { route: Arc::clone(&route), is_detour: false });
                self.visits.extend(detours.into_iter().map(|visit| Visit { is_detour: true, ..visit }));
            }
        }
        self.visits.push_back(Visit { route, is_detour: false });
    }

    /// Makes the consumer's current cluster the last destination. Pending visits become detours.
    pub(crate) fn return_to(&mut self, here: &Arc<GroupRoute>) {
        self.is_on_detour = false;
        remove_cluster(&mut self.visits, here);
        for visit in &mut self.visits {
            visit.is_detour = true;
        }
        if !self.visits.is_empty() {
            self.visits.push_back(Visit { route: Arc::clone(here), is_detour: false });
        }
    }

    pub(crate) fn next(&mut self) -> Option<Arc<GroupRoute>> {
        let visit = self.visits.pop_front()?;
        self.is_on_detour = visit.is_detour;
        Some(visit.route)
    }

    pub(crate) fn next_if(&mut self, wanted: bool) -> Option<Arc<GroupRoute>> {
        wanted.then(|| self.next()).flatten()
    }

    /// The next cluster, if it is a detour.
    pub(crate) fn next_detour(&self) -> Option<&Arc<GroupRoute>> {
        self.visits.front().filter(|visit| visit.is_detour).map(|visit| &visit.route)
    }

    /// Removes the next visit, and a return to the current cluster that directly follows it.
    pub(crate) fn skip_next(&mut self, here: &GroupRoute) {
        self.visits.pop_front();
        if self.visits.front().is_some_and(|visit| visit.is_to(here)) {
            self.next();
        }
    }

    /// Removes all visits. Returns the clusters that stay undrained: `here` and the others, except the destination.
    pub(crate) fn abandon(&mut self, here: &Arc<GroupRoute>) -> Vec<Arc<GroupRoute>> {
        let mut visits = std::mem::take(self).visits;
        let Some(last) = visits.pop_back() else { return Vec::new() };
        let others = visits.into_iter().filter(|visit| !visit.is_to(here)).map(|visit| visit.route);
        [Arc::clone(here)].into_iter().chain(others).filter(|route| !last.is_to(route)).collect()
    }

    pub(crate) fn includes(&self, route: &GroupRoute) -> bool {
        self.visits.iter().any(|visit| visit.is_to(route))
    }

    pub(crate) fn is_on_detour(&self) -> bool {
        self.is_on_detour
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.visits.is_empty()
    }
}

/// Removes the visits to the cluster of `route`, and merges visits to one cluster that become adjacent.
fn remove_cluster(visits: &mut VecDeque<Visit>, route: &GroupRoute) {
    let mut kept: Vec<_> = visits.drain(..).filter(|visit| !visit.is_to(route)).collect();
    kept.dedup_by(|later, earlier| later.is_to(&earlier.route));
    *visits = kept.into();
}

#[cfg(test)]
pub(crate) mod tests {
    use zms_core::{
        metadata::{
            ChangeId, ConsumeFrom,
            name::{ClusterName, GroupName, TopicName},
        },
        routing::route::Source,
    };

    use super::*;

    pub(crate) fn route(cluster: &str, kafka_id: Option<&str>, bootstrap: &str) -> Arc<GroupRoute> {
        let cluster = ClusterSpec {
            name: ClusterName::new(cluster).unwrap(),
            bootstrap: bootstrap.to_owned(),
            kafka_id: kafka_id.map(str::to_owned),
            properties: std::collections::BTreeMap::new(),
            secrets: zms_core::metadata::SecretsMark::default(),
            changed: ChangeId(1),
        };
        Arc::new(GroupRoute {
            group: GroupName::new("billing").unwrap(),
            topic: TopicName::new("orders").unwrap(),
            cluster: Arc::new(cluster),
            consume_from: ConsumeFrom::Earliest,
            broadcast: false,
            suspended: false,
            consumer: std::collections::BTreeMap::new(),
            moving: None,
            session: None,
            changed: ChangeId(1),
            source: Source::Registry,
        })
    }

    #[test]
    fn a_cluster_is_known_by_its_id_before_its_name() {
        let here = route("a", Some("id-1"), "h:1");
        let relation = |there: Arc<GroupRoute>| RouteChange::of(&here, &there);
        assert_eq!(relation(route("a", Some("id-1"), "h:1")), RouteChange::Same);
        assert_eq!(relation(route("a", Some("id-1"), "h:2")), RouteChange::Reopen);
        assert_eq!(relation(route("renamed", Some("id-1"), "h:1")), RouteChange::Reopen);
        assert_eq!(relation(route("a", Some("id-2"), "h:1")), RouteChange::Moved);
        assert_eq!(relation(route("b", None, "h:1")), RouteChange::Moved);
        assert_eq!(relation(route("a", None, "h:1")), RouteChange::Reopen);
    }

    #[test]
    fn other_overrides_of_the_group_open_the_client_anew() {
        let here = route("a", None, "h:1");
        let mut there = GroupRoute::clone(&here);
        there.consumer.insert("sessionTimeout".to_owned(), "10s".to_owned());
        assert_eq!(RouteChange::of(&here, &there), RouteChange::Reopen);
    }

    #[test]
    fn every_cluster_that_the_route_named_is_visited_and_flapping_adds_no_visits() {
        // The consumer is on `a`.
        for (routes, expected) in [
            ("a", ""),
            ("bb", "b"),
            ("ba", "ba"),
            ("bcdc", "bcdc"),
            ("bcbcbcb", "bcb"),
            ("bababa", "ba"),
            ("bac", "bac"),
        ] {
            let mut itinerary = PendingClusters::default();
            for cluster in routes.chars() {
                let route = route(&cluster.to_string(), None, "h:1");
                if cluster == 'a' {
                    itinerary.return_to(&route);
                } else {
                    itinerary.add(route);
                }
            }
            let visited: String =
                std::iter::from_fn(|| itinerary.next()).map(|r| r.cluster.name.to_string()).collect();
            assert_eq!(visited, expected, "{routes}");
        }
    }
}
