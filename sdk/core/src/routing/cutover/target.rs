//! The cluster and placement of one client.

use std::sync::Arc;

use crate::{
    metadata::{ClusterSpec, ConsumeFrom, name::ClusterName},
    migration::{ClusterPlacement, GroupView, Mode, Phase, Placement, StartRule},
    routing::{history::TopicHistory, route::GroupRoute},
};

/// Where a client connects and what it does there.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ClientTarget {
    /// The group's route, with this client's cluster.
    pub route: Arc<GroupRoute>,
    /// Whether the client delivers records, where it starts, and which offsets it must reach.
    pub placement: ClusterPlacement,
}

impl ClientTarget {
    /// Returns the target of a client that consumes the route's cluster outside a migration.
    pub fn active(route: Arc<GroupRoute>) -> Self {
        Self::new(route, &Placement::default())
    }

    /// A cluster that `placement` does not list is part of a manual switch, and is consumed as usual.
    pub(super) fn new(route: Arc<GroupRoute>, placement: &Placement) -> Self {
        let cluster = &route.cluster.name;
        let placement =
            placement.on(cluster).cloned().unwrap_or_else(|| ClusterPlacement::active(cluster.clone()));
        Self { route, placement }
    }

    /// Returns the client's cluster.
    pub fn cluster(&self) -> &ClusterName {
        &self.route.cluster.name
    }

    /// Returns the log end offsets that the cluster had before the topic migrated to it. Empty if they are unknown.
    pub fn arrival_offsets(&self) -> Vec<i64> {
        let Some(migration) = &self.route.moving else { return Vec::new() };
        let record = &migration.record.value;
        if record.is_running() && !record.mode.is_grow() && record.to.as_ref() == Some(self.cluster()) {
            return migration.current_marks().map_or_default(|offsets| offsets.base_start.clone());
        }
        let last = migration.history.as_ref().and_then(|history| history.moves.last());
        last.filter(|past| past.to == *self.cluster()).map_or_default(|past| past.base_start.clone())
    }

    /// Returns whether a secondary client applies `consumeFrom` to partitions without a committed offset.
    ///
    /// The coordinator switches a group that has never run without waiting for the records that `consumeFrom`
    /// passes over. If the group then read them from the source, it would handle them after the target's. A
    /// forced migration may not have read the group's offsets, so it does not show that the group is new.
    pub fn starts_as_new_group(&self) -> bool {
        let Some(migration) = self.route.moving.as_ref().filter(|_| is_migrating(&self.route)) else {
            return false;
        };
        let record = &migration.record.value;
        self.route.consume_from != ConsumeFrom::Earliest
            && record.from.as_ref() == Some(self.cluster())
            && record.mode != Mode::Forced
            && !migration.current_part().is_some_and(|part| part.value.had_started())
    }

    /// Returns the offsets after the history that the last migration copied to the cluster.
    pub fn start_after_copy(&self) -> Option<StartRule> {
        let record = &self.route.moving.as_ref()?.record.value;
        record.history_copy.filter(|_| !record.is_copying() && record.to.as_ref() == Some(self.cluster()))?;
        Some(StartRule { tag: record.tag()?, start_at: self.arrival_offsets(), aborted: record.aborted() })
    }

    /// Returns the id of the running migration, and the number of partitions that its offsets cover.
    pub fn expected_partitions(&self) -> Option<(&str, usize)> {
        let migration = self.route.moving.as_ref().filter(|_| is_migrating(&self.route))?;
        let cutover = migration.current_marks().map_or(0, |offsets| offsets.drain_to.len());
        Some((&migration.record.value.id, cutover.max(self.placement.marks.as_ref().map_or(0, Vec::len))))
    }

    /// Returns whether the client is on the source of a migration in `prepare`, and should look for new partitions.
    pub fn wants_metadata_refresh(&self) -> bool {
        let record = self.route.moving.as_ref().map(|migration| &migration.record.value);
        self.placement.handled
            && record.is_some_and(|it| it.phase == Phase::Prepare && it.mode != Mode::Forced)
    }

    pub(super) fn shares_cluster(&self, other: &Self) -> bool {
        same_cluster(&self.route.cluster, &other.route.cluster)
    }

    /// Returns whether the client must rejoin to serve `next`, because its offsets predate the migration to its cluster.
    pub fn must_rejoin_for(&self, next: &Self) -> bool {
        let (old, new) = (&self.placement, &next.placement);
        let has_other_tag = old.start.as_ref().map(|it| &it.tag) != new.start.as_ref().map(|it| &it.tag);
        // A consumer that missed the cutover of a history copy never learned its start offsets.
        let was_pending = old.start.as_ref().is_some_and(StartRule::is_pending);
        (old.handled && !new.handled) || (has_other_tag && (new.start.is_some() || was_pending))
    }
}

/// Returns whether two entries describe the same Kafka cluster. Cluster ids take precedence, because a name can be reassigned.
pub fn same_cluster(one: &ClusterSpec, other: &ClusterSpec) -> bool {
    match (&one.kafka_id, &other.kafka_id) {
        (Some(one), Some(other)) => one == other,
        _ => one.name == other.name,
    }
}

/// Returns whether a migration of the route's topic is running.
pub fn is_migrating(route: &GroupRoute) -> bool {
    route.moving.as_ref().is_some_and(|migration| migration.record.value.is_running())
}

/// Returns `None` for a topic that has never migrated, and for a reader without a group.
pub(super) fn group_view(route: &GroupRoute) -> Option<GroupView> {
    let migration = route.moving.as_ref()?;
    Some(GroupView {
        node: Arc::new(migration.node.clone()?),
        session: route.session,
        record: Some(Arc::new(migration.record.clone())),
        marks: migration.marks.clone().map(Arc::new),
        part: migration.part.clone().map(Arc::new),
        cluster: route.cluster.name.clone(),
    })
}

/// Returns `route` with another cluster of its migration, or `None` if that cluster's entry is unusable.
pub fn route_on(route: &GroupRoute, cluster: &ClusterName) -> Option<Arc<GroupRoute>> {
    let spec = route.moving.as_ref()?.spec(cluster)?;
    Some(Arc::new(GroupRoute { cluster: Arc::clone(spec), ..route.clone() }))
}

/// Returns whether an operator has just told the group to leave its former clusters unread.
pub fn is_given_up(route: &GroupRoute) -> bool {
    let Some(migration) = &route.moving else { return false };
    let Some((position, entry)) = migration.position.as_ref().zip(migration.node.as_ref()) else {
        return false;
    };
    // A reverted switch begins a stay without a change of the group's entry.
    let stay = || {
        let history = TopicHistory::new(migration, 0);
        history.latest_on(&route.cluster.name).map_or_default(|index| history.stays[index].id.clone())
    };
    position.given_up_at == Some(entry.version) && position.set_in == stay()
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{
        metadata::{
            ChangeId, ConsumeFrom, SecretsMark,
            name::{GroupName, TopicName},
        },
        routing::route::Source,
    };

    pub(in crate::routing::cutover) fn route(cluster: &str, kafka_id: Option<&str>) -> Arc<GroupRoute> {
        let cluster = ClusterSpec {
            name: ClusterName::new(cluster).unwrap(),
            bootstrap: "h:1".to_owned(),
            kafka_id: kafka_id.map(str::to_owned),
            properties: BTreeMap::new(),
            secrets: SecretsMark::default(),
            changed: ChangeId(1),
        };
        Arc::new(GroupRoute {
            group: GroupName::new("billing").unwrap(),
            topic: TopicName::new("orders").unwrap(),
            cluster: Arc::new(cluster),
            consume_from: ConsumeFrom::Earliest,
            broadcast: false,
            suspended: false,
            consumer: BTreeMap::new(),
            moving: None,
            session: None,
            changed: ChangeId(1),
            source: Source::Registry,
        })
    }

    #[test]
    fn a_cluster_is_identified_by_its_id_before_its_name() {
        let is_same = |name, id| same_cluster(&route("a", Some("id-1")).cluster, &route(name, id).cluster);
        assert!(is_same("a", Some("id-1")));
        assert!(is_same("renamed", Some("id-1")));
        assert!(is_same("a", None));
        assert!(!is_same("a", Some("id-2")));
        assert!(!is_same("b", None));
    }
}
