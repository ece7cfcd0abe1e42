//! Deals with a restored registry: finds the clients that it may not reach, and writes the repair of a topic.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use bytes::Bytes;
use zms_core::{
    metadata::{
        Format, GroupMeta, TopicMeta,
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{
        failover::ClientReport,
        registration::RegistrationName,
        restore::{KeptRoute, Repair},
    },
};
use zms_sdk_client::registry::port::{Op, RegistryError};

use super::{
    Admin, AdminError, LiveClient,
    store::{ATTEMPTS, EntryKind, contended, replacement},
};

/// The changes to a topic's nodes, and to the entries of its groups.
#[derive(Debug, Clone)]
pub struct TopicRepair {
    /// The topic.
    pub topic: TopicName,
    /// The version of the migration record that the evidence was read with, or `None` if there was none.
    pub record_version: Option<i32>,
    /// Its migration nodes, and the clusters for the entries.
    pub nodes: Repair,
    /// The topic's entry as a producer has kept it.
    pub kept_topic: Option<TopicMeta>,
    /// The groups' entries as their members have kept them.
    pub kept_groups: BTreeMap<GroupName, GroupMeta>,
    /// The groups that only their offsets show.
    pub found_groups: BTreeSet<GroupName>,
}

impl TopicRepair {
    /// Returns the topic's entry after the repair. An existing one keeps the settings that affect no route.
    pub fn topic_entry(&self, current: Option<&TopicMeta>) -> TopicMeta {
        let home = &self.nodes.home;
        let mut entry = current.or(self.kept_topic.as_ref()).cloned().unwrap_or_else(|| {
            let format = self.kept_groups.values().next().map_or(Format::Json, GroupMeta::format);
            TopicMeta::new(&path::topic(&self.topic), format, home.clone())
        });
        if let Some(kept) = &self.kept_topic {
            entry.gate.clone_from(&kept.gate);
            entry.standby = kept.standby.clone().or(entry.standby);
        }
        entry.cluster = home.clone();
        entry
    }

    /// Returns a group's entry after the repair, or `None` if the group does not consume this topic.
    pub fn group_entry(&self, group: &GroupName, current: Option<&GroupMeta>) -> Option<GroupMeta> {
        if self.found_groups.contains(group) {
            return self.with_topic(group, current);
        }
        let kept = self.kept_groups.get(group);
        // Only a JSON entry can hold several topics, so other topics may need the member's format.
        let current = current.filter(|it| kept.is_none_or(|kept| kept.topic_names() == it.topic_names()));
        let mut entry = current.or(kept)?.for_topic(&self.topic)?;
        if let Some(kept) = kept {
            entry.gate.clone_from(&kept.gate);
            entry.retry_topic = kept.retry_topic.clone().or(entry.retry_topic);
            entry.dead_letter_topic = kept.dead_letter_topic.clone().or(entry.dead_letter_topic);
        }
        entry.cluster = ClusterName::clone(self.nodes.groups.get(group).unwrap_or(&entry.cluster));
        Some(entry)
    }

    /// The repair of another topic may have added the group already.
    fn with_topic(&self, group: &GroupName, current: Option<&GroupMeta>) -> Option<GroupMeta> {
        let cluster = self.nodes.groups.get(group)?;
        let Some(current) = current else {
            return Some(GroupMeta::new(
                &path::group(group),
                Format::Json,
                self.topic.clone(),
                cluster.clone(),
            ));
        };
        let mut entry = current.converted(Format::Json).ok()?;
        entry.set_topics(&[current.topic_names(), vec![self.topic.clone()]].concat());
        let mut entry = entry.for_topic(&self.topic)?;
        entry.cluster = cluster.clone();
        Some(entry)
    }
}

/// A client of one topic that keeps its route instead of following the registry.
#[derive(Debug, Clone)]
pub struct StrayClient {
    /// The name of its registration.
    pub node: String,
    /// The group of a consumer.
    pub group: Option<GroupName>,
    /// The route that it keeps.
    pub route: Box<KeptRoute>,
}

impl StrayClient {
    /// Returns a client from [`Admin::unlisted_clients`], if it uses `topic`.
    pub fn unlisted(client: &LiveClient, topic: &TopicName) -> Option<Self> {
        let route = client.kept_route().filter(|route| route.topic == *topic)?;
        Some(Self { node: client.node.clone(), group: route.group.clone(), route })
    }

    /// Names the client, as in `consumer billing-7 at 10.1.1.1 of group billing`.
    pub fn name(&self) -> String {
        let name = RegistrationName::describe(&self.node);
        self.group
            .as_ref()
            .map_or_else(|| format!("producer {name}"), |group| format!("consumer {name} of group {group}"))
    }
}

impl fmt::Display for StrayClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name(), self.route)
    }
}

impl LiveClient {
    /// Returns the route that the client keeps, because it takes the registry for older than that route.
    pub fn kept_route(&self) -> Option<Box<KeptRoute>> {
        ClientReport::parse(self.data.as_ref()?.to_string().as_bytes()).kept_route
    }
}

impl Admin {
    /// Lists the clients whose topic or group has no entry.
    ///
    /// # Errors
    /// Fails if a request to the registry fails, or a node that it needs cannot be read.
    pub async fn unlisted_clients(&self) -> Result<Vec<LiveClient>, AdminError> {
        let names = self.store.registry.children(path::UNLISTED).await?.unwrap_or_default();
        self.store.clients_under(path::UNLISTED, names).await
    }

    /// Returns the stray clients among the producers of `topic`, or among its consumers in `group`, and
    /// whether any other client is registered there.
    ///
    /// # Errors
    /// Fails if a request to the registry fails, or a node that it needs cannot be read.
    pub async fn stray_clients(
        &self,
        topic: &TopicName,
        group: Option<&GroupName>,
    ) -> Result<(Vec<StrayClient>, bool), AdminError> {
        let parent = group.map_or_else(|| path::topic(topic), path::group);
        let names = self.store.registry.children(&parent).await?.unwrap_or_default();
        let mut clients = self.store.clients_under(&parent, names).await?;
        // A member that keeps its route may consume another topic than the one that the entry names.
        let is_of_topic = |client: &LiveClient| match client.kept_route() {
            Some(route) => route.topic == *topic,
            None => client.is_for_topic(topic),
        };
        clients.retain(is_of_topic);
        let stray = |client: &LiveClient| {
            Some(StrayClient {
                node: client.node.clone(),
                group: group.cloned(),
                route: client.kept_route()?,
            })
        };
        let strays: Vec<_> = clients.iter().filter_map(stray).collect();
        let has_others = strays.len() < clients.len();
        Ok((strays, has_others))
    }

    /// Writes a repair in one transaction, so that no client combines its record with an entry from the backup.
    ///
    /// # Errors
    /// [`AdminError::Contended`] if the migration record has changed since the evidence was read.
    pub async fn repair(&self, repair: &TopicRepair) -> Result<(), AdminError> {
        let (registry, topic) = (&self.store.registry, &repair.topic);
        for directory in [path::MIGRATIONS, path::TOPICS, path::GROUPS] {
            if registry.read(directory).await?.is_none() {
                match registry.create(directory, Bytes::new()).await {
                    Ok(()) | Err(RegistryError::Exists { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        for _ in 0..ATTEMPTS {
            let mut ops =
                vec![put(path::migration(topic), repair.nodes.record.encode(), repair.record_version)];
            for (path, data) in repair.nodes.children(topic) {
                let node = registry.read(&path).await?;
                if node.as_ref().map_or(!data.is_empty(), |node| node.data != data) {
                    ops.push(put(path, data, node.map(|node| node.version)));
                }
            }
            ops.extend(self.put_entry(topic.as_str(), |current| Some(repair.topic_entry(current))).await?);
            for group in repair.nodes.groups.keys() {
                ops.extend(
                    self.put_entry(group.as_str(), |current| repair.group_entry(group, current)).await?,
                );
            }
            if self.store.commit(ops).await? {
                return Ok(());
            }
        }
        Err(contended::<TopicMeta>(topic.as_str()))
    }

    /// Returns the write that turns an entry, which may be missing, into the result of `change`.
    async fn put_entry<K: EntryKind>(
        &self,
        name: &str,
        change: impl FnOnce(Option<&K>) -> Option<K>,
    ) -> Result<Option<Op>, AdminError> {
        match self.store.find::<K>(name).await {
            Ok(found) => {
                change(Some(&found.meta)).map_or(Ok(None), |entry| replacement(name, &found, &entry))
            }
            Err(AdminError::Missing { .. }) => {
                let empty = self.store.registry.read(&K::path(name)).await?.map(|node| node.version);
                Ok(change(None).map(|entry| put(K::path(name), entry.encode(), empty)))
            }
            Err(error) => Err(error),
        }
    }
}

fn put(path: String, data: Bytes, version: Option<i32>) -> Op {
    match version {
        Some(version) => Op::Set { path, data, version },
        None => Op::Create { path, data },
    }
}
