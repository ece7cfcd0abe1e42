//! Reads a topic's state from the registry, in the order that [`ObservedState`] requires.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::{
    metadata::{
        GroupMeta, MetaError, TopicMeta,
        name::{GroupName, TopicName},
        path,
    },
    migration::{
        Client, CutoverOffsets, GroupRecord, History, NodeState, ObservedState, Record, Versioned,
        registration::RegistrationData,
    },
};

use super::{
    groups::{Binding, Groups},
    wake::ChangeSignal,
};
use crate::{
    admin::LiveClient,
    registry::port::{Node, RegistryError, SharedRegistry},
    settings::{self, ReadError},
};

const CONCURRENT_REQUESTS: usize = 32;

/// Reads the registry's part of an [`ObservedState`].
pub(super) struct Reader<'a> {
    registry: &'a SharedRegistry,
    groups: &'a Groups,
    /// If set, every read also sets a watch that wakes the driver.
    wake: Option<&'a ChangeSignal>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        registry: &'a SharedRegistry,
        groups: &'a Groups,
        wake: Option<&'a ChangeSignal>,
    ) -> Self {
        Self { registry, groups, wake }
    }

    /// Reads the topic's state. The order of the reads matters.
    pub(super) async fn read(&self, topic: &TopicName) -> Result<ObservedState, RegistryError> {
        let mut state = ObservedState::default();
        let mut unreadable = BTreeMap::new();
        state.record = self.read_entry(path::migration(topic), Record::parse, &mut unreadable).await?;
        state.marks =
            self.read_entry(path::migration_offsets(topic), CutoverOffsets::parse, &mut unreadable).await?;
        state.history =
            self.read_entry(path::migration_history(topic), History::parse, &mut unreadable).await?;
        for group in self.groups_with_record(topic).await? {
            let path = path::migration_group(topic, &group);
            let group_record = self.read_entry(path, GroupRecord::parse, &mut unreadable).await?;
            state.parts.insert(group, group_record);
        }
        let node = self.read_entry(path::topic(topic), TopicMeta::parse, &mut unreadable).await?;
        state.topic = node.content().cloned();
        self.read_groups(topic, &mut state, &mut unreadable).await?;
        state.unreadable = unreadable;
        state.producers = self.clients(&path::topic(topic), topic).await?;
        for group in state.groups.keys() {
            state.members.insert(group.clone(), self.clients(&path::group(group), topic).await?);
        }
        Ok(state)
    }

    async fn read_groups(
        &self,
        topic: &TopicName,
        state: &mut ObservedState,
        unreadable: &mut BTreeMap<String, String>,
    ) -> Result<(), RegistryError> {
        for binding in self.groups.read().await?.values() {
            match binding {
                Binding::To(group, of) if of.contains(topic) => {
                    let node =
                        self.read_entry(path::group(group), GroupMeta::parse_entry, unreadable).await?;
                    // The coordinator sees and switches only this topic of a group that has several.
                    let view = node
                        .content()
                        .and_then(|node| Some(Versioned::new(node.value.for_topic(topic)?, node.version)));
                    state.groups.extend(view.map(|view| (group.clone(), view)));
                }
                Binding::Unreadable { path, reason, topics } => {
                    // An unreadable group that belongs to other topics does not block this one.
                    if topics.as_ref().is_none_or(|topics| topics.iter().any(|it| it == topic.as_str())) {
                        unreadable.insert(path.clone(), reason.clone());
                    }
                }
                Binding::To(..) | Binding::Empty => {}
            }
        }
        Ok(())
    }

    async fn read_entry<T>(
        &self,
        path: String,
        parse: impl FnOnce(&str, &[u8]) -> Result<Option<T>, MetaError>,
        unreadable: &mut BTreeMap<String, String>,
    ) -> Result<NodeState<T>, RegistryError> {
        let Some(node) = self.node(&path).await? else { return Ok(NodeState::Missing) };
        let (parsed, node) = match settings::restore(&**self.registry, &path, node.clone()).await {
            Ok(entry) => (parse(&path, &entry.node.data), entry.node),
            Err(ReadError::Unreadable(error)) => (Err(error), node),
            Err(ReadError::Registry(error)) => return Err(error),
        };
        Ok(match parsed {
            Ok(Some(value)) => NodeState::There(Versioned::new(value, node.version)),
            Ok(None) => NodeState::Empty(node.version),
            Err(error) => {
                unreadable.insert(path, error.to_string());
                NodeState::Empty(node.version)
            }
        })
    }

    async fn groups_with_record(&self, topic: &TopicName) -> Result<Vec<GroupName>, RegistryError> {
        let children = self.registry.children(&path::migration(topic)).await?.unwrap_or_default();
        let groups = children.iter().filter_map(|child| GroupName::new(child.strip_prefix("g-")?).ok());
        Ok(groups.collect())
    }

    /// Returns the clients of `topic` that are registered under `parent`, omitting any that deregister during the read.
    pub(super) async fn clients(
        &self,
        parent: &str,
        topic: &TopicName,
    ) -> Result<BTreeMap<String, Client>, RegistryError> {
        let names = self.registry.children(parent).await?.unwrap_or_default();
        let clients = stream::iter(names).map(|name| async move {
            let node = self.node(&format!("{parent}/{name}")).await?;
            let node = node.filter(|node| LiveClient::new(name.clone(), &node.data).is_for_topic(topic));
            Ok::<_, RegistryError>(node.map(|node| (name, RegistrationData::parse(&node.data))))
        });
        let clients: Vec<_> = clients.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        Ok(clients.into_iter().flatten().collect())
    }

    async fn node(&self, path: &str) -> Result<Option<Node>, RegistryError> {
        match self.wake {
            None => self.registry.read(path).await,
            Some(wake) => {
                wake.watches(path);
                self.registry.watch(path).await
            }
        }
    }
}
