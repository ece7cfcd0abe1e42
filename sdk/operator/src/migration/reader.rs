//! Reads a topic's state from the registry, in the order that [`ObservedState`] requires.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::{time::Instant, try_join};
use zms_core::{
    metadata::{
        GroupMeta, MetaError, TopicMeta,
        name::{GroupName, TopicName},
        path,
    },
    migration::{
        AckPhase, AckedRanges, Client, CutoverOffsets, GroupRecord, History, NodeState, ObservedState, Phase,
        Record, Versioned,
        registration::{RegistrationData, parse_acked_ranges},
    },
};
use zms_sdk_client::{
    registry::port::{Node, RegistryError, SharedRegistry},
    settings::{self, ReadError},
};

use super::{
    groups::{Binding, Groups},
    wake::ChangeSignal,
};
use crate::admin::LiveClient;

/// Paused producers wait one round trip for each such number of registrations. A `ZooKeeper` server throttles
/// all its clients from 1,000 outstanding requests.
const CONCURRENT_REQUESTS: usize = 256;
/// How long a read waits for producers to acknowledge a fence, unless the driver sets a deadline.
const ACK_TIMEOUT: Duration = Duration::from_millis(100);

/// The parse error of each unreadable znode, by path.
type Unreadable = Mutex<BTreeMap<String, String>>;

/// Reads the registry's part of an [`ObservedState`].
pub(super) struct Reader<'a> {
    registry: &'a SharedRegistry,
    groups: &'a Groups,
    /// If set, every read also sets a watch that wakes the driver.
    wake: Option<&'a ChangeSignal>,
    pause: Option<&'a Pause>,
}

/// A pause that the driver has just begun. Producers wait for each round trip of the next read.
pub(super) struct Pause {
    /// Until when the read waits for acknowledgements.
    pub(super) acks_due: Instant,
    /// The state before the pause. Its nodes are read again without waiting for the lists that name them.
    pub(super) before: ObservedState,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        registry: &'a SharedRegistry,
        groups: &'a Groups,
        wake: Option<&'a ChangeSignal>,
    ) -> Self {
        Self { registry, groups, wake, pause: None }
    }

    pub(super) fn during(self, pause: Option<&'a Pause>) -> Self {
        Self { pause, ..self }
    }

    /// Returns the names that a list had before the pause.
    fn expected<K: Clone + 'a, V: 'a>(
        &self,
        list: impl FnOnce(&'a ObservedState) -> Option<&'a BTreeMap<K, V>>,
    ) -> Vec<K> {
        self.pause
            .and_then(|pause| list(&pause.before))
            .into_iter()
            .flat_map(BTreeMap::keys)
            .cloned()
            .collect()
    }

    /// Reads the topic's state.
    pub(super) async fn read(&self, topic: &TopicName) -> Result<ObservedState, RegistryError> {
        Ok(Box::pin(self.read_with_ranges(topic)).await?.0)
    }

    /// Reads the topic's state, and the ranges that its producers have published.
    ///
    /// The order of the stages matters. The reads within a stage are concurrent, because paused producers wait for them.
    pub(super) async fn read_with_ranges(
        &self,
        topic: &TopicName,
    ) -> Result<(ObservedState, BTreeMap<String, AckedRanges>), RegistryError> {
        let unreadable = &Unreadable::default();
        let record = self.read_entry(path::migration(topic), Record::parse, unreadable).await?;
        let (marks, history, parts) = try_join!(
            self.read_entry(path::migration_offsets(topic), CutoverOffsets::parse, unreadable),
            self.read_entry(path::migration_history(topic), History::parse, unreadable),
            self.read_group_records(topic, unreadable),
        )?;
        let (entry, groups) = try_join!(
            self.read_entry(path::topic(topic), TopicMeta::parse, unreadable),
            self.read_groups(topic, unreadable),
        )?;
        let members = concurrently(groups.keys().cloned().collect(), |group| async move {
            let expected = self.expected(|state| state.members.get(&group));
            let clients = self.listed_registrations(&path::group(&group), topic, expected).await?;
            Ok(Some((group, parse_clients(clients))))
        });
        let (producers, members) = try_join!(self.producers(topic, record.content()), members)?;
        let ranges = producers.iter().map(|(name, data)| (name.clone(), parse_acked_ranges(data))).collect();
        let state = ObservedState {
            record,
            marks,
            history,
            parts,
            topic: entry.content().cloned(),
            groups,
            unreadable: std::mem::take(&mut unreadable.lock()),
            producers: parse_clients(producers),
            members,
            facts: BTreeMap::new(),
        };
        Ok((state, ranges))
    }

    async fn read_group_records(
        &self,
        topic: &TopicName,
        unreadable: &Unreadable,
    ) -> Result<BTreeMap<GroupName, NodeState<GroupRecord>>, RegistryError> {
        listed(
            self.groups_with_record(topic),
            self.expected(|state| Some(&state.parts)),
            |group| async move {
                let path = path::migration_group(topic, &group);
                Ok(Some((group, self.read_entry(path, GroupRecord::parse, unreadable).await?)))
            },
        )
        .await
    }

    async fn groups_of(
        &self,
        topic: &TopicName,
        unreadable: &Unreadable,
    ) -> Result<Vec<GroupName>, RegistryError> {
        let mut groups = Vec::new();
        for binding in self.groups.read().await?.values() {
            match binding {
                Binding::To(group, of, _) if of.contains(topic) => groups.push(group.clone()),
                Binding::Unreadable { path, reason, topics } => {
                    // An unreadable group that belongs to other topics does not block this one.
                    if topics.as_ref().is_none_or(|topics| topics.iter().any(|it| it == topic.as_str())) {
                        unreadable.lock().insert(path.clone(), reason.clone());
                    }
                }
                Binding::To(..) | Binding::Empty => {}
            }
        }
        Ok(groups)
    }

    async fn read_groups(
        &self,
        topic: &TopicName,
        unreadable: &Unreadable,
    ) -> Result<BTreeMap<GroupName, Versioned<GroupMeta>>, RegistryError> {
        listed(
            self.groups_of(topic, unreadable),
            self.expected(|state| Some(&state.groups)),
            |group| async move {
                let node = self.read_entry(path::group(&group), GroupMeta::parse_entry, unreadable).await?;
                // The coordinator sees and switches only this topic of a group that has several.
                let view = node
                    .content()
                    .and_then(|node| Some(Versioned::new(node.value.for_topic(topic)?, node.version)));
                Ok(view.map(|view| (group, view)))
            },
        )
        .await
    }

    async fn read_entry<T>(
        &self,
        path: String,
        parse: impl FnOnce(&str, &[u8]) -> Result<Option<T>, MetaError>,
        unreadable: &Unreadable,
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
                unreadable.lock().insert(path, error.to_string());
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
        Ok(parse_clients(self.registrations(parent, topic).await?))
    }

    /// Reads the registrations of the topic's producers. In phase `fence`, a driver reads those again that have not
    /// acknowledged yet, as they change. That equals a slow read of the last stage, and saves paused producers the others.
    async fn producers(
        &self,
        topic: &TopicName,
        record: Option<&Versioned<Record>>,
    ) -> Result<BTreeMap<String, Bytes>, RegistryError> {
        let parent = &path::topic(topic);
        let expected = self.expected(|state| Some(&state.producers));
        let mut producers = self.listed_registrations(parent, topic, expected).await?;
        let fence = record.map(|record| &record.value).filter(|record| record.phase == Phase::Fence);
        let Some((wake, fence)) = self.wake.zip(fence) else { return Ok(producers) };
        let is_late = |data: &Bytes| {
            let participant = RegistrationData::parse(data);
            participant.is_some_and(|data| !data.ack.is_some_and(|ack| ack.is_of(fence, AckPhase::Fence)))
        };
        let late_names = |read: &BTreeMap<String, Bytes>| -> Vec<String> {
            read.iter().filter(|(_, data)| is_late(data)).map(|(name, _)| name.clone()).collect()
        };
        let mut late = late_names(&producers);
        let deadline = self.pause.map_or_else(|| Instant::now() + ACK_TIMEOUT, |pause| pause.acks_due);
        let mut has_changed = false;
        while !late.is_empty() && Instant::now() < deadline && wake.wait(deadline - Instant::now()).await {
            has_changed = true;
            let again = self.named_registrations(parent, topic, late).await?;
            late = late_names(&again);
            producers.extend(again);
        }
        if has_changed {
            // The driver has not seen the changes of other nodes.
            wake.repeat();
            // Producers may have registered or left meanwhile.
            let names: BTreeSet<_> = self.registry.children(parent).await?.into_iter().flatten().collect();
            producers.retain(|name, _| names.contains(name));
            let new = names.into_iter().filter(|name| !producers.contains_key(name)).collect();
            producers.extend(self.named_registrations(parent, topic, new).await?);
        }
        Ok(producers)
    }

    pub(super) async fn registrations(
        &self,
        parent: &str,
        topic: &TopicName,
    ) -> Result<BTreeMap<String, Bytes>, RegistryError> {
        self.listed_registrations(parent, topic, Vec::new()).await
    }

    async fn listed_registrations(
        &self,
        parent: &str,
        topic: &TopicName,
        expected: Vec<String>,
    ) -> Result<BTreeMap<String, Bytes>, RegistryError> {
        let names = async { Ok(self.registry.children(parent).await?.unwrap_or_default()) };
        listed(names, expected, |name| self.registration(parent, topic, name)).await
    }

    async fn named_registrations(
        &self,
        parent: &str,
        topic: &TopicName,
        names: Vec<String>,
    ) -> Result<BTreeMap<String, Bytes>, RegistryError> {
        concurrently(names, |name| self.registration(parent, topic, name)).await
    }

    async fn registration(
        &self,
        parent: &str,
        topic: &TopicName,
        name: String,
    ) -> Result<Option<(String, Bytes)>, RegistryError> {
        let node = self.node(&format!("{parent}/{name}")).await?;
        let node = node.filter(|node| LiveClient::new(name.clone(), &node.data).is_for_topic(topic));
        Ok(node.map(|node| (name, node.data)))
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

fn parse_clients(registrations: BTreeMap<String, Bytes>) -> BTreeMap<String, Client> {
    registrations.into_iter().map(|(name, data)| (name, RegistrationData::parse(&data))).collect()
}

/// Reads a value for each key of `list`. The `expected` keys are read at the same time as the list.
async fn listed<K: Ord, V, F>(
    list: impl Future<Output = Result<Vec<K>, RegistryError>>,
    expected: Vec<K>,
    mut read: impl FnMut(K) -> F,
) -> Result<BTreeMap<K, V>, RegistryError>
where
    F: Future<Output = Result<Option<(K, V)>, RegistryError>>,
{
    let (keys, mut values) = try_join!(list, concurrently(expected, &mut read))?;
    let mut keys = BTreeSet::from_iter(keys);
    values.retain(|key, _| keys.remove(key));
    values.extend(concurrently(Vec::from_iter(keys), read).await?);
    Ok(values)
}

/// Reads a value for each key, and leaves out the keys that have none.
async fn concurrently<K: Ord, V, F>(
    keys: Vec<K>,
    read: impl FnMut(K) -> F,
) -> Result<BTreeMap<K, V>, RegistryError>
where
    F: Future<Output = Result<Option<(K, V)>, RegistryError>>,
{
    let found: Vec<_> = stream::iter(keys).map(read).buffered(CONCURRENT_REQUESTS).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}
