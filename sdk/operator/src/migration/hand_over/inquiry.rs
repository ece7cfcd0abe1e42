//! Brings the remembered groups of a topic up to date in memory. Every status and action starts from this.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::future::join_all;
use zms_core::{
    metadata::{
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{
        Check, GroupRecord, GroupState, ObservedState, Versioned,
        hand_over::{Copies, PlainGroup, Progress, Route},
    },
};
use zms_sdk_client::{engine::inspect::BrokerGroup, registry::port::RegistryError};

use super::{
    brokers::TopicCopy,
    discovery::{consumed_topics, follows_entry},
    store,
};
use crate::migration::{MigrationError, groups::Binding, inventory::GroupScan, shared::Shared};

/// A reading of one topic's plain groups.
#[derive(Clone)]
pub(in crate::migration) struct Inquiry<'a> {
    pub(super) shared: &'a Shared,
    pub(super) topic: &'a TopicName,
    /// The scans in which to look for further groups. A group belongs to the first that has it.
    pub(super) scans: Vec<(ClusterName, Arc<GroupScan>)>,
    reads_settled: bool,
    only_cluster: Option<&'a ClusterName>,
    pub(super) only_groups: Option<Vec<String>>,
}

/// One group with its facts.
pub(in crate::migration) struct Tracked {
    pub(in crate::migration) group: PlainGroup,
    pub(in crate::migration) copies: Copies,
    pub(in crate::migration) described: BTreeMap<ClusterName, BrokerGroup>,
    pub(super) route: Arc<Route>,
    pub(super) stored: Option<Versioned<PlainGroup>>,
    /// The group is gone, or now reads the registry.
    pub(super) is_obsolete: bool,
    /// This reading has found a fault of which a later one may show no trace.
    pub(super) is_worse: bool,
}

/// Returns whether a migration to `target` takes the topic back. Its groups are then searched for there too,
/// because a version that remembered no group may have taken the topic away, or a group may have appeared
/// since.
pub(in crate::migration) fn is_return(state: &ObservedState, target: &ClusterName) -> bool {
    let last_move = state.history.content().and_then(|history| history.value.moves.last());
    last_move.is_some_and(|last| last.from == *target)
}

impl<'a> Inquiry<'a> {
    /// Covers the remembered groups, and asks the brokers only about those that have yet to follow the topic,
    /// or could return to a former copy.
    pub(in crate::migration) fn new(shared: &'a Shared, topic: &'a TopicName) -> Self {
        Self { shared, topic, scans: Vec::new(), reads_settled: false, only_cluster: None, only_groups: None }
    }

    pub(in crate::migration) fn searching(mut self, cluster: &ClusterName, scan: Arc<GroupScan>) -> Self {
        self.scans.push((cluster.clone(), scan));
        self
    }

    /// Returns the reasons why the scans may lack a group.
    pub(in crate::migration) fn gaps(&self) -> impl Iterator<Item = Check> {
        self.scans.iter().flat_map(|(_, scan)| scan.unknown.iter().cloned())
    }

    /// Asks the brokers about every group.
    pub(in crate::migration) fn thorough(self) -> Self {
        Self { reads_settled: true, ..self }
    }

    /// Asks no other cluster, so that one which is down causes no delay.
    pub(super) fn only_on(self, cluster: &'a ClusterName) -> Self {
        Self { only_cluster: Some(cluster), ..self }
    }

    pub(super) fn only_group(self, name: &str) -> Self {
        self.only_groups(vec![name.to_owned()])
    }

    pub(super) fn only_groups(self, names: Vec<String>) -> Self {
        Self { only_groups: Some(names), ..self }
    }

    pub(super) fn on<'b>(&'b self, cluster: &'b ClusterName) -> TopicCopy<'b> {
        TopicCopy { clusters: &self.shared.clusters, topic: self.topic, cluster }
    }

    /// Returns the groups, sorted by name. Stores only those that it has found in a worse state.
    pub(in crate::migration) async fn read(&self) -> Result<Vec<Tracked>, MigrationError> {
        let mut groups = Box::pin(self.read_with_obsolete()).await?;
        groups.retain(|it| !it.is_obsolete);
        join_all(groups.iter().map(|it| self.remember_fault(it)).collect::<Vec<_>>()).await;
        Ok(groups)
    }

    pub(super) async fn read_with_obsolete(&self) -> Result<Vec<Tracked>, MigrationError> {
        // A node that is newer than the route would have to be moved backwards.
        let stored =
            store::groups::<PlainGroup>(self.shared, self.topic, self.only_groups.as_deref()).await?;
        if stored.is_empty() && self.scans.iter().all(|(_, scan)| scan.users_of(self.topic).is_empty()) {
            return Ok(Vec::new());
        }
        let Some(route) = store::route(self.shared, self.topic).await?.map(Arc::new) else {
            return Ok(Vec::new());
        };
        let bindings = self.shared.groups.read().await?;
        let mut groups: Vec<_> =
            stored.into_iter().map(|it| Tracked::new(it.value.clone(), Some(it), &route)).collect();
        self.search(&mut groups, &route, &bindings).await?;
        groups.sort_by(|one, other| one.group.name.cmp(&other.group.name));
        self.read_brokers(&mut groups).await;
        join_all(groups.iter_mut().map(|it| self.conclude(it)).collect::<Vec<_>>()).await;
        let is_migrating = route.is_leaving || route.closing.is_some();
        for tracked in &mut groups {
            // A coordinator needs the dismissal for as long as it could wait for the group's entry.
            // A group without commits leaves no trace once it stops, and still needs its start offsets.
            let is_declared = tracked.group.never_commits && !tracked.group.may_load_history();
            let is_needed = (tracked.group.is_dismissed || is_declared) && is_migrating;
            let has_vanished = tracked.group.has_vanished(&tracked.copies) && !is_needed;
            tracked.is_obsolete = has_vanished || self.now_reads_registry(tracked, &bindings).await?;
        }
        Ok(groups)
    }

    /// Returns whether a group that the brokers have reported is remembered, or would be.
    pub(in crate::migration) async fn is_plain(
        &self,
        scan: &GroupScan,
        name: &str,
    ) -> Result<bool, RegistryError> {
        Ok(self.shared.registry.read(&PlainGroup::path(self.topic, name)).await?.is_some()
            || scan.is_plain(self.shared, &*self.shared.groups.read().await?, name).await?)
    }

    /// Returns the scans of the topic's current and former cluster. The topic may have moved since a scan.
    pub(super) fn scans_on(&self, route: &Route) -> Vec<&(ClusterName, Arc<GroupScan>)> {
        let is_on_route = |cluster: &ClusterName| *cluster == route.home || Some(cluster) == route.former();
        self.scans.iter().filter(|(cluster, _)| is_on_route(cluster)).collect()
    }

    pub(super) fn includes(&self, name: &str) -> bool {
        self.only_groups.as_ref().is_none_or(|names| names.iter().any(|only| only == name))
    }

    async fn search(
        &self,
        groups: &mut Vec<Tracked>,
        route: &Arc<Route>,
        bindings: &BTreeMap<String, Binding>,
    ) -> Result<(), RegistryError> {
        for (cluster, scan) in self.scans_on(route) {
            for (name, found) in scan.users_of(self.topic) {
                let is_new = self.includes(name) && groups.iter().all(|it| it.group.name != *name);
                if is_new && scan.is_plain(self.shared, bindings, name).await? {
                    let mut tracked =
                        Tracked::new(PlainGroup::found(name.clone(), cluster, route), None, route);
                    if *cluster != route.home && self.has_followed(name, route).await? {
                        tracked.group.note_earlier_move();
                    }
                    groups.push(tracked);
                }
                let tracked = groups
                    .iter_mut()
                    .find(|Tracked { group, .. }| group.name == *name && group.runs_on == *cluster);
                let Some(Tracked { group, .. }) = tracked else { continue };
                group.has_streams_protocol = scan.unlisted.contains(name);
                // The preflight reports a failure, and the next search repeats the request.
                let internal = scan.internal_topics(self.shared, cluster, name).await;
                if is_new || (group.is_settled() && internal.is_ok()) {
                    group.topics = consumed_topics(found);
                }
                group.topics.extend(internal.into_iter().flatten());
            }
        }
        Ok(())
    }

    /// Returns whether the last migration has moved the group while its consumers read the registry.
    async fn has_followed(&self, name: &str, route: &Route) -> Result<bool, RegistryError> {
        let Ok(name) = GroupName::new(name) else { return Ok(false) };
        let (registry, path) = (&self.shared.registry, path::migration_group(self.topic, &name));
        let record =
            registry.read(&path).await?.and_then(|node| GroupRecord::parse(&path, &node.data).ok()?);
        let has_moved = record.is_some_and(|record| {
            record.state == GroupState::Moved && route.last_migration() == Some(record.id.as_str())
        });
        Ok(has_moved && registry.has_had_children(&path::group(&name)).await?)
    }

    async fn read_brokers(&self, groups: &mut [Tracked]) {
        let mut by_cluster = BTreeMap::<ClusterName, Vec<&PlainGroup>>::new();
        for Tracked { group, .. } in groups.iter().filter(|it| self.needs_facts(it)) {
            for cluster in group.clusters_to_read() {
                by_cluster.entry(cluster).or_default().push(group);
            }
        }
        by_cluster.retain(|cluster, _| self.only_cluster.is_none_or(|only| only == cluster));
        let mut reads = Vec::new();
        for (cluster, groups) in by_cluster {
            reads.push(async move { (self.on(&cluster).read(groups).await, cluster) });
        }
        let results = join_all(reads).await;
        for (mut readings, cluster) in results {
            for tracked in &mut *groups {
                let Some(reading) = readings.remove(&tracked.group.name) else { continue };
                let copy = reading.map(|(copy, described)| {
                    tracked.described.insert(cluster.clone(), described);
                    copy
                });
                tracked.copies.insert(cluster.clone(), copy);
            }
        }
    }

    fn needs_facts(&self, Tracked { group, route, stored, .. }: &Tracked) -> bool {
        let is_absent = |(cluster, scan): &(ClusterName, Arc<GroupScan>)| {
            *cluster == route.home && scan.unknown.is_empty() && !scan.groups.contains_key(&group.name)
        };
        // A migration that has yet to cut over needs every group's position for its start offsets.
        let needs_all_groups = self.reads_settled || route.is_leaving;
        let is_new = stored.is_none();
        // Only the brokers show that a group has followed, has gone back, or runs again after its dismissal.
        let may_change_state = !group.is_settled() || group.can_return() || group.is_dismissed;
        // A group is forgotten only after its coordinator has confirmed that it is gone.
        let may_have_vanished = self.scans.iter().any(is_absent);
        needs_all_groups || is_new || may_change_state || may_have_vanished
    }

    async fn conclude(&self, Tracked { group, copies, route, stored, is_worse, .. }: &mut Tracked) {
        // The reading tells a new group's own commits from start offsets.
        group.never_commits |= stored.is_none() && copies.get(&group.runs_on).is_some_and(Result::is_ok);
        let before = group.clone();
        group.observe(copies);
        *is_worse = group.is_worse_than(&before);
        let mut without_records = BTreeSet::new();
        for position in &group.former {
            if let Some(Ok(copy)) = copies.get(&position.cluster)
                && position.unread_count(copy) > 0
                // An open transaction hides the records behind it.
                && copy.logs.iter().all(|log| log.stable >= log.high)
                && !self.on(&position.cluster).has_records(position.unread(copy)).await
            {
                without_records.insert(position.cluster.clone());
            }
        }
        group.conclude(route, copies, &without_records);
    }

    /// A group that has been ported stays remembered while no migration has taken charge of its backlog.
    async fn now_reads_registry(
        &self,
        Tracked { group, described, .. }: &Tracked,
        bindings: &BTreeMap<String, Binding>,
    ) -> Result<bool, RegistryError> {
        let Some((Binding::To(name, ..), found)) =
            bindings.get(&group.name).zip(described.get(&group.runs_on))
        else {
            return Ok(false);
        };
        let registry = &self.shared.registry;
        Ok(registry.has_had_children(&path::group(name)).await?
            && follows_entry(self.shared, name, found).await?
            && (group.is_settled()
                || registry.read(&path::migration_group(self.topic, name)).await?.is_some()))
    }
}

impl Tracked {
    fn new(mut group: PlainGroup, stored: Option<Versioned<PlainGroup>>, route: &Arc<Route>) -> Self {
        group.follow(route);
        Self {
            group,
            copies: Copies::new(),
            described: BTreeMap::new(),
            route: Arc::clone(route),
            stored,
            is_obsolete: false,
            is_worse: false,
        }
    }

    /// Applies the operator's answer to whether the group loads the history, if there is one.
    pub(in crate::migration) fn declare(&mut self, answers: &BTreeMap<String, bool>) {
        if let Some(&loads_history) = answers.get(&self.group.name) {
            self.group.declare(loads_history, &self.copies);
        }
    }

    pub(in crate::migration) fn progress(&self) -> Progress {
        self.group.progress(&self.route, &self.copies)
    }

    /// Counts its unread offsets on a cluster that was read.
    pub(in crate::migration) fn unread_on(&self, cluster: &ClusterName) -> Option<u64> {
        Some(self.group.on(cluster)?.unread_count(self.copies.get(cluster)?.as_ref().ok()?))
    }
}
