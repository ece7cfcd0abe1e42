//! Finds the plain groups among those of a cluster, and the topics that each needs.

use std::collections::{BTreeMap, BTreeSet};

use zms_core::{
    metadata::{
        Format, GroupMeta,
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::registration::RegistrationData,
};
use zms_sdk_client::{
    engine::{
        EngineError,
        inspect::{BrokerGroup, BrokerMember, Committer},
    },
    registry::port::RegistryError,
};

use super::store;
use crate::migration::{
    groups::Binding,
    inventory::{GroupScan, owners},
    shared::Shared,
};

/// Kafka Streams names its internal topics `<application id>-<name><suffix>`, and its group after the id.
const STREAMS_SUFFIXES: [&str; 4] =
    ["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];

/// A plain group with the topics that it consumes, apart from its internal ones.
#[derive(Debug, Clone)]
pub(in crate::migration) struct PlainLink {
    pub(in crate::migration) group: String,
    pub(in crate::migration) topics: Vec<TopicName>,
}

/// Returns whether `topic` has the name of an internal topic of the Streams application `group`.
pub(in crate::migration) fn is_internal_to(group: &str, topic: &str) -> bool {
    let rest = topic.strip_prefix(group).and_then(|rest| rest.strip_prefix('-'));
    rest.is_some_and(|rest| STREAMS_SUFFIXES.iter().any(|suffix| rest.ends_with(suffix)))
}

/// Returns the topics that a running group is assigned, or those on which a stopped one has offsets.
pub(in crate::migration) fn consumed_topics(group: &BrokerGroup) -> BTreeSet<String> {
    let mut topics: BTreeSet<_> = group.members.iter().flat_map(|it| it.assignment.keys().cloned()).collect();
    if topics.is_empty() || group.is_rebalancing {
        topics.extend(group.offsets.keys().cloned());
    }
    topics
}

/// Returns whether the consumers of a registered group have shown that they read the registry. An entry
/// shows nothing, because an import gives one to every group.
pub(super) async fn follows_entry(
    shared: &Shared,
    name: &GroupName,
    group: &BrokerGroup,
) -> Result<bool, RegistryError> {
    let path = path::group(name);
    // ZMS's Java consumer does not register again after its session has expired.
    let has_zms_member = group.members.iter().any(|member| member.is_of_zms(name.as_str()));
    if has_zms_member || shared.registry.children(&path).await?.is_some_and(|members| !members.is_empty()) {
        return Ok(true);
    }
    if !shared.registry.has_had_children(&path).await? {
        return Ok(false);
    }
    // Another library may have taken the group over since. The commits of ZMS's Java consumers look the
    // same, but those consumers cannot read a JSON entry.
    Ok(!has_foreign_client(group)
        || entry(shared, name).await?.is_none_or(|entry| entry.format() == Format::Properties))
}

/// Returns whether the entry or a running consumer of `owner` asks for broadcast.
async fn is_broadcast(shared: &Shared, owner: &GroupName) -> Result<bool, RegistryError> {
    let (registry, path) = (&shared.registry, path::group(owner));
    if entry(shared, owner).await?.is_some_and(|entry| entry.broadcast) {
        return Ok(true);
    }
    // A service can also choose broadcast in its code.
    for child in registry.children(&path).await?.unwrap_or_default() {
        let node = registry.read(&format!("{path}/{child}")).await?;
        if node.and_then(|node| RegistrationData::parse(&node.data)).is_some_and(|data| data.broadcast) {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) async fn entry(shared: &Shared, group: &GroupName) -> Result<Option<GroupMeta>, RegistryError> {
    let path = path::group(group);
    Ok(shared.registry.read(&path).await?.and_then(|it| GroupMeta::parse_entry(&path, &it.data).ok()?))
}

fn has_commit_by(group: &BrokerGroup, committer: Committer) -> bool {
    group.offsets.keys().any(|topic| group.has_commit_by(topic, committer))
}

fn has_foreign_client(group: &BrokerGroup) -> bool {
    has_commit_by(group, Committer::Other) || group.members.iter().any(BrokerMember::is_of_other_library)
}

impl GroupScan {
    /// Returns whether one of the groups is plain, which it is unless a client has proven otherwise.
    pub(super) async fn is_plain(
        &self,
        shared: &Shared,
        bindings: &BTreeMap<String, Binding>,
        name: &str,
    ) -> Result<bool, RegistryError> {
        let Some(group) = self.groups.get(name) else { return Ok(true) };
        if let Some(Binding::To(registered, ..)) = bindings.get(name) {
            return Ok(!follows_entry(shared, registered, group).await?);
        }
        // Broadcast instances and standalone readers store their offsets in groups without members.
        if !group.is_simple || has_foreign_client(group) {
            return Ok(true);
        }
        if has_commit_by(group, Committer::Sdk) {
            return Ok(false);
        }
        // Version 0.1.0 and some brokers leave no mark on a commit, so an instance is known by its owner.
        for owner in owners(name) {
            let Some(Binding::To(owner, ..)) = bindings.get(owner) else { continue };
            let has_run = shared.registry.has_had_children(&path::group(owner)).await?;
            if has_run && (self.has_bare_offsets || is_broadcast(shared, owner).await?) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the groups that have offsets or members on `topic`.
    pub(in crate::migration) fn users_of(&self, topic: &TopicName) -> Vec<(&String, &BrokerGroup)> {
        let topic = topic.as_str();
        let uses =
            |group: &BrokerGroup| group.offsets.contains_key(topic) || !group.members_on(topic).is_empty();
        self.groups.iter().filter(|(_, group)| uses(group)).collect()
    }

    /// Returns the Streams application that `topic` is named after. Of `app` and `app-v2`, the longer wins.
    pub(in crate::migration) fn application_of(&self, topic: &str) -> Option<&str> {
        let mut prefixes =
            topic.rmatch_indices('-').filter_map(|(at, _)| self.groups.get_key_value(&topic[..at]));
        let found =
            prefixes.find(|(name, group)| is_internal_to(name, topic) && !consumed_topics(group).is_empty());
        found.map(|(name, _)| name.as_str())
    }

    /// Returns the changelog and repartition topics of a group.
    pub(in crate::migration) async fn internal_topics(
        &self,
        shared: &Shared,
        cluster: &ClusterName,
        group: &str,
    ) -> Result<BTreeSet<String>, EngineError> {
        let list = || shared.clusters.inspect(cluster, |brokers, timeout| Ok(brokers.topics(timeout)?.names));
        let topics = self.topics.get_or_try_init(list).await?.iter();
        Ok(topics
            .filter(|it| is_internal_to(group, it) && self.application_of(it) == Some(group))
            .cloned()
            .collect())
    }

    /// Returns the plain groups that consume several topics, without the topics that have dismissed them.
    pub(in crate::migration) async fn plain_links(
        &self,
        shared: &Shared,
    ) -> Result<&[PlainLink], RegistryError> {
        Ok(self.plain_links.get_or_try_init(|| self.find_links(shared)).await?)
    }

    async fn find_links(&self, shared: &Shared) -> Result<Vec<PlainLink>, RegistryError> {
        let bindings = shared.groups.read().await?;
        let mut links = Vec::new();
        for (name, group) in &self.groups {
            let inputs = consumed_topics(group).into_iter().filter(|topic| !is_internal_to(name, topic));
            let inputs: Vec<_> = inputs.filter_map(|topic| TopicName::new(topic).ok()).collect();
            if inputs.len() < 2 || !self.is_plain(shared, &bindings, name).await? {
                continue;
            }
            let mut topics = Vec::new();
            for topic in inputs {
                if !group.members.is_empty() || !store::is_dismissed(shared, &topic, name).await? {
                    topics.push(topic);
                }
            }
            links.push(PlainLink { group: name.clone(), topics });
        }
        Ok(links)
    }
}
