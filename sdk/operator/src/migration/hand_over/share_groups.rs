//! Finds and remembers the share groups that may read a topic.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::{
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::{
        Versioned,
        hand_over::{PlainGroup, Route, ShareGroup},
    },
};
use zms_sdk_client::registry::port::RegistryError;

use super::{CONCURRENT_REQUESTS, inquiry::Inquiry, store, update::until_written};
use crate::migration::{MigrationError, inventory::GroupScan, shared::Shared};

/// A share group that is up to date in memory.
pub(in crate::migration) struct TrackedShare {
    pub(in crate::migration) group: ShareGroup,
    pub(super) route: Arc<Route>,
    stored: Option<Versioned<ShareGroup>>,
    /// It has turned out to be a group whose offsets can be read.
    is_obsolete: bool,
}

impl Inquiry<'_> {
    /// Returns the remembered share groups and those in the scans, sorted by name. Writes nothing.
    pub(in crate::migration) async fn share_groups(&self) -> Result<Vec<TrackedShare>, MigrationError> {
        let mut groups = Box::pin(self.share_groups_with_obsolete()).await?;
        groups.retain(|tracked| !tracked.is_obsolete);
        Ok(groups)
    }

    async fn share_groups_with_obsolete(&self) -> Result<Vec<TrackedShare>, MigrationError> {
        // A node that is newer than the route would have to be moved backwards.
        let stored =
            store::groups::<ShareGroup>(self.shared, self.topic, self.only_groups.as_deref()).await?;
        if stored.is_empty() && self.scans.iter().all(|(_, scan)| scan.unlisted.is_empty()) {
            return Ok(Vec::new());
        }
        let Some(route) = store::route(self.shared, self.topic).await?.map(Arc::new) else {
            return Ok(Vec::new());
        };
        let track = |mut group: ShareGroup, stored| {
            group.follow(&route);
            TrackedShare { group, route: Arc::clone(&route), stored, is_obsolete: false }
        };
        let mut groups: Vec<_> =
            stored.into_iter().map(|node| track(node.value.clone(), Some(node))).collect();
        for (cluster, scan) in self.scans_on(&route) {
            let listed = scan.share_groups(self.shared, cluster).await?;
            for name in listed.iter().filter(|name| self.includes(name)) {
                if groups.iter().all(|tracked| tracked.group.name != *name) {
                    groups.push(track(ShareGroup::new(name.clone(), &route), None));
                }
            }
            for tracked in &mut groups {
                if listed.contains(&tracked.group.name) {
                    tracked.group.listed_on(cluster, &route);
                } else {
                    self.note_absence(tracked, cluster, scan).await;
                }
            }
        }
        groups.sort_by(|one, other| one.group.name.cmp(&other.group.name));
        Ok(groups)
    }

    /// Takes in a scan that does not have the group among its share groups.
    async fn note_absence(&self, tracked: &mut TrackedShare, cluster: &ClusterName, scan: &GroupScan) {
        let TrackedShare { group, route, is_obsolete, .. } = tracked;
        let was_listed_here = group.is_on_home() && *cluster == route.home;
        let is_scan_complete = scan.unknown.is_empty();
        if let Some(found) = scan.groups.get(&group.name) {
            // A share group has no consumer offsets, so this is a streams group that has committed since.
            *is_obsolete |= *cluster == group.found_on && !found.offsets.is_empty();
        } else if was_listed_here && is_scan_complete && !route.is_leaving {
            // A list lacks the groups whose coordinator is down, without any error.
            if self.shared.clusters.group(cluster, &group.name).await.is_ok() {
                group.gone_from_home();
            }
        }
    }

    /// Applies `edit` to each share group, and stores it.
    pub(super) async fn update_share_groups(
        &self,
        edit: impl Fn(&mut ShareGroup),
    ) -> Result<(), MigrationError> {
        let Self { shared, topic, .. } = *self;
        until_written(|| async {
            for TrackedShare { mut group, stored, is_obsolete, .. } in
                Box::pin(self.share_groups_with_obsolete()).await?
            {
                edit(&mut group);
                let kept = (!is_obsolete && !group.is_blank()).then_some(&group);
                store::write(shared, topic, stored.as_ref(), kept).await?;
            }
            Ok(())
        })
        .await
    }
}

impl GroupScan {
    /// Returns the groups that may read any topic: share groups, and unknown streams groups without offsets.
    async fn share_groups(
        &self,
        shared: &Shared,
        cluster: &ClusterName,
    ) -> Result<&BTreeSet<String>, RegistryError> {
        let lacks_offsets =
            |name: &&String| self.groups.get(*name).is_none_or(|group| group.offsets.is_empty());
        let find = || {
            without_applications(
                shared,
                cluster,
                self.unlisted.iter().filter(lacks_offsets).cloned().collect(),
            )
        };
        self.share_groups.get_or_try_init(find).await
    }
}

/// Removes the Streams applications that a migration has found on `cluster`. They lose their offsets there
/// when their topics are retired, but the registry knows their topics.
pub(super) async fn without_applications(
    shared: &Shared,
    cluster: &ClusterName,
    names: BTreeSet<String>,
) -> Result<BTreeSet<String>, RegistryError> {
    if names.is_empty() {
        return Ok(names);
    }
    let names = &names;
    let applications_of = |topic: String| async move {
        let mut found = Vec::new();
        let Ok(topic) = TopicName::new(topic) else { return Ok::<_, RegistryError>(found) };
        let parent = path::migration(&topic);
        let children = shared.registry.children(&parent).await?.unwrap_or_default();
        let nodes: BTreeSet<_> = children.iter().map(|child| format!("{parent}/{child}")).collect();
        for name in names {
            if nodes.contains(&PlainGroup::path(&topic, name))
                && let Some(group) = store::plain_group(shared, &topic, name).await?
                && group.has_streams_protocol
                && group.has_used(cluster)
            {
                found.push(name.clone());
            }
        }
        Ok(found)
    };
    let topics = stream::iter(shared.registry.children(path::MIGRATIONS).await?.unwrap_or_default());
    let applications: Vec<_> = topics.map(applications_of).buffered(CONCURRENT_REQUESTS).try_concat().await?;
    Ok(names - &applications.into_iter().collect())
}
