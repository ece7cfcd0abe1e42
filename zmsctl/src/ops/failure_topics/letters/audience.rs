//! Finds the other groups that would receive replayed letters.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use futures_util::stream::{self, StreamExt, TryStreamExt};
use zms_core::migration::HistoryCopy;
use zms_sdk_client::{ClusterName, GroupName, TopicName, engine::inspect::BrokerGroup};
use zms_sdk_operator::admin::Admin;

use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::{backlog::stranded::clusters_of, brokers::endpoint::Endpoint},
};

const CONCURRENT_REQUESTS: usize = 16;

/// The groups of a cluster, and the reason if some may be missing.
#[derive(Default)]
struct ClusterGroups {
    groups: BTreeMap<String, BrokerGroup>,
    unknown: Option<String>,
}

/// The other groups of one topic.
#[derive(Default)]
pub(crate) struct Audience {
    pub(crate) registered: BTreeSet<String>,
    /// Groups with members or offsets at the brokers, but no entry for the topic.
    pub(crate) unregistered: BTreeSet<String>,
    /// The reasons why groups may be missing.
    pub(crate) unknown: Vec<String>,
    /// Whether the group of the letters is registered for the topic.
    pub(crate) has_own_group: bool,
}

/// Returns the groups other than `group` that read each of `topics`.
pub(crate) async fn find(
    context: &Context,
    group: &GroupName,
    topics: impl Iterator<Item = &TopicName>,
) -> Result<Vec<Audience>, CommandError> {
    let admin = context.admin().await?;
    let mut clusters = BTreeMap::new();
    let mut audiences = Vec::new();
    for topic in topics {
        let mut audience = Audience { registered: context.groups_of(topic).await?, ..Audience::default() };
        let destinations = destinations(&admin, topic).await;
        for cluster in
            destinations.map_err(|error| audience.unknown.push(error.to_string())).unwrap_or_default()
        {
            let found = match clusters.entry(cluster) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let found = ClusterGroups::read(context, &admin, entry.key()).await;
                    entry.insert(found)
                }
            };
            audience.add(found, topic, group);
        }
        audience.has_own_group = audience.registered.remove(group.as_str());
        audiences.push(audience);
    }
    Ok(audiences)
}

/// Returns the clusters that producers of the topic send to, now or after a running migration.
async fn destinations(admin: &Admin, topic: &TopicName) -> Result<BTreeSet<ClusterName>, CommandError> {
    let entry = admin.topic(topic).await?;
    let mut clusters = clusters_of(&entry.cluster, entry.gate.as_ref());
    clusters.extend(
        admin.migration(topic).await?.filter(|it| it.phase.is_before_the_flip()).and_then(|it| it.to),
    );
    Ok(clusters)
}

impl Audience {
    fn add(&mut self, cluster: &ClusterGroups, topic: &TopicName, own: &GroupName) {
        self.unknown.extend(cluster.unknown.clone());
        for (name, group) in &cluster.groups {
            let reads =
                group.offsets.contains_key(topic.as_str()) || !group.members_on(topic.as_str()).is_empty();
            // A broadcast instance commits as `<group>.<instance id>`.
            let mut owners = name.match_indices('.').map(|(at, _)| &name[..at]);
            let is_instance = group.is_simple && owners.any(|owner| self.registered.contains(owner));
            if reads && !is_instance && name != own.as_str() && !self.registered.contains(name) {
                self.unregistered.insert(name.clone());
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.registered.is_empty() && self.unregistered.is_empty() && self.unknown.is_empty()
    }
}

impl ClusterGroups {
    async fn read(context: &Context, admin: &Admin, cluster: &ClusterName) -> Self {
        let mut found = Self::default();
        if let Err(error) = found.describe_all(context, admin, cluster).await {
            found.unknown = Some(error.to_string());
        }
        found
    }

    /// Stops at the first failure, so that a cluster that is down costs one timeout.
    async fn describe_all(
        &mut self,
        context: &Context,
        admin: &Admin,
        cluster: &ClusterName,
    ) -> Result<(), CommandError> {
        let (client, timeout) = (Endpoint::read(admin, cluster).await?.inspector()?, context.timeout());
        let failed = |what: String, error| CommandError::Cluster { cluster: cluster.clone(), what, error };
        let unsupported = || CommandError::Other("the cluster does not list its groups".to_owned());
        let lister = Arc::clone(&client);
        let listing =
            run_blocking(move || Ok(lister.inspector().ok_or_else(unsupported)?.groups(timeout))).await?;
        let listing = listing.map_err(|error| failed("cannot list its groups".to_owned(), error))?;
        if !listing.is_complete {
            self.unknown =
                Some(format!("cluster {cluster} lists only the groups that this principal may describe"));
        }
        let describe = |name: String| {
            let client = Arc::clone(&client);
            run_blocking(move || {
                Ok((client.inspector().ok_or_else(unsupported)?.group(&name, timeout), name))
            })
        };
        let names = listing.names.into_iter().filter(|name| !name.starts_with(HistoryCopy::GROUP_PREFIX));
        let mut responses = stream::iter(names).map(describe).buffer_unordered(CONCURRENT_REQUESTS);
        while let Some((group, name)) = responses.try_next().await? {
            let group = group.map_err(|error| failed(format!("cannot describe group {name}"), error))?;
            self.groups.insert(name, group);
        }
        Ok(())
    }
}
