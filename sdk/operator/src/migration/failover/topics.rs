//! Reads the topics that concern a controller.

use std::{collections::BTreeMap, sync::Arc};

use zms_core::{
    metadata::{
        TopicMeta,
        name::{ClusterName, TopicName},
        path,
    },
    migration::{Mode, Record, Versioned, failover::standby_of},
};
use zms_sdk_client::{
    registry::port::{BoxFuture, Node, RegistryError, SharedRegistry},
    settings::{self, ReadError},
};

use crate::migration::node_cache::{Cached, NodeCache};

/// A topic that has a standby or a running migration.
#[derive(Clone)]
pub(super) struct Topic {
    pub(super) name: TopicName,
    pub(super) entry: Arc<Versioned<TopicMeta>>,
    pub(super) record: Option<Arc<Versioned<Record>>>,
    /// `None` if the topic has no record node, which may also be empty.
    pub(super) record_version: Option<i32>,
}

impl Topic {
    pub(super) fn record(&self) -> Option<&Record> {
        self.record.as_ref().map(|record| &record.value)
    }

    pub(super) fn cluster(&self) -> &ClusterName {
        &self.entry.value.cluster
    }

    /// Returns the cluster that the topic would fail over to.
    pub(super) fn standby(&self) -> Option<&ClusterName> {
        standby_of(&self.entry.value, self.record())
    }

    /// Returns the clusters that a decision about the topic depends on, some perhaps twice.
    pub(super) fn clusters(&self) -> impl Iterator<Item = &ClusterName> {
        let ends = self.running().into_iter().flat_map(|record| record.from.iter().chain(&record.to));
        self.standby().into_iter().chain([self.cluster()]).chain(ends)
    }

    pub(super) fn versions(&self) -> (i32, Option<i32>) {
        (self.entry.version, self.record_version)
    }

    pub(super) fn has_cut_over(&self) -> bool {
        self.running().is_some_and(|record| !record.phase.is_before_the_flip())
    }

    pub(super) fn is_failing_over_from(&self, cluster: &ClusterName) -> bool {
        self.running()
            .is_some_and(|record| record.mode == Mode::Forced && record.from.as_ref() == Some(cluster))
    }

    /// Returns the cluster that the topic has left, if its last migration was forced.
    pub(super) fn failed_over_from(&self) -> Option<&ClusterName> {
        let record =
            self.record().filter(|it| it.mode == Mode::Forced && it.to.as_ref() == Some(self.cluster()))?;
        record.from.as_ref()
    }

    fn running(&self) -> Option<&Record> {
        self.record().filter(|record| record.is_running())
    }
}

/// The registry's topics at one time.
pub(super) struct Registered {
    pub(super) watched: BTreeMap<TopicName, Topic>,
    /// The parse error of each topic that a controller can therefore not protect.
    pub(super) unreadable: BTreeMap<TopicName, String>,
    entries: Arc<BTreeMap<String, CachedEntry>>,
}

impl Registered {
    /// Returns the cluster of any topic that has a readable entry.
    pub(super) fn cluster_of(&self, topic: &TopicName) -> Option<&ClusterName> {
        Some(&self.entries.get(topic.as_str())?.0.as_ref().ok()?.as_ref()?.value.cluster)
    }
}

pub(super) struct Topics {
    entries: NodeCache<CachedEntry>,
    records: NodeCache<CachedRecord>,
}

impl Topics {
    pub(super) fn new(registry: &SharedRegistry) -> Self {
        Self { entries: NodeCache::new(Arc::clone(registry)), records: NodeCache::new(Arc::clone(registry)) }
    }

    pub(super) async fn read(&self) -> Result<Registered, RegistryError> {
        let records = self.records.read().await?;
        let entries = self.entries.read().await?;
        let mut watched = BTreeMap::new();
        let mut unreadable = BTreeMap::new();
        for (name, CachedEntry(entry)) in entries.iter() {
            let (Ok(topic), Some(entry)) =
                (TopicName::new(name), entry.as_ref().map(Option::as_ref).transpose())
            else {
                continue;
            };
            let cached = records.get(name);
            let record = cached.map_or(Ok(None), |cached| cached.record.clone());
            match (entry, record) {
                (Ok(entry), Ok(record)) => {
                    if entry.value.standby.is_some()
                        || record.as_ref().is_some_and(|it| it.value.is_running())
                    {
                        let record_version = cached.map(|cached| cached.version);
                        let entry = Arc::clone(entry);
                        watched.insert(topic.clone(), Topic { name: topic, entry, record, record_version });
                    }
                }
                (Ok(entry), Err(_)) if entry.value.standby.is_none() => {}
                (Ok(_), Err(error)) => drop(unreadable.insert(topic, error)),
                (Err(error), _) => drop(unreadable.insert(topic, error.clone())),
            }
        }
        Ok(Registered { watched, unreadable, entries })
    }
}

/// A parsed node, which is `None` if it is empty.
type Parsed<T> = Result<Option<Arc<Versioned<T>>>, String>;

fn parsed<T>(result: Result<Option<T>, impl ToString>, version: i32) -> Parsed<T> {
    Ok(result.map_err(|error| error.to_string())?.map(|value| Arc::new(Versioned::new(value, version))))
}

#[derive(Debug, Clone)]
struct CachedEntry(Parsed<TopicMeta>);

impl Cached for CachedEntry {
    const PARENT: &'static str = path::TOPICS;

    fn load<'a>(
        registry: &'a SharedRegistry,
        _: &'a str,
        path: &'a str,
        node: Node,
    ) -> BoxFuture<'a, Result<Self, RegistryError>> {
        Box::pin(async move {
            // ZMS's console erases the standby.
            match settings::restore(&**registry, path, node).await {
                Ok(entry) => Ok(Self(parsed(TopicMeta::parse(path, &entry.node.data), entry.node.version))),
                Err(ReadError::Unreadable(error)) => Ok(Self(Err(error.to_string()))),
                Err(ReadError::Registry(error)) => Err(error),
            }
        })
    }

    fn failed(error: RegistryError) -> Result<Self, RegistryError> {
        only_denied(error).map(|error| Self(Err(error)))
    }
}

#[derive(Debug, Clone)]
struct CachedRecord {
    record: Parsed<Record>,
    version: i32,
}

impl Cached for CachedRecord {
    const PARENT: &'static str = path::MIGRATIONS;

    fn load<'a>(
        _: &'a SharedRegistry,
        _: &'a str,
        path: &'a str,
        Node { data, version, .. }: Node,
    ) -> BoxFuture<'a, Result<Self, RegistryError>> {
        Box::pin(async move { Ok(Self { record: parsed(Record::parse(path, &data), version), version }) })
    }

    fn failed(error: RegistryError) -> Result<Self, RegistryError> {
        only_denied(error).map(|error| Self { record: Err(error), version: 0 })
    }
}

/// One topic's ACL must not stop the failover of the others.
fn only_denied(error: RegistryError) -> Result<String, RegistryError> {
    if matches!(error, RegistryError::Denied { .. }) { Ok(error.to_string()) } else { Err(error) }
}
