//! Reads the topics that concern a controller, and their producers' reports.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::try_join_all;
use zms_core::{
    metadata::{TopicMeta, name::TopicName, path},
    migration::{
        Record, Versioned,
        failover::{ProducerReport, Votes},
    },
};

use crate::{
    migration::node_cache::{Cached, NodeCache},
    registry::port::{BoxFuture, Node, RegistryError, SharedRegistry},
    settings::{self, ReadError},
};

/// A topic that has a standby or a running migration.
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

    pub(super) fn has_cut_over(&self) -> bool {
        self.record().is_some_and(|record| record.is_running() && !record.phase.is_before_the_flip())
    }

    /// Counts the producers' reports about the topic's cluster.
    pub(super) async fn votes(&self, registry: &SharedRegistry) -> Result<Votes, RegistryError> {
        Ok(Votes::count(
            &self.entry.value.cluster,
            reports(registry, &self.name).await?.into_iter().flatten(),
        ))
    }
}

/// Returns an item for each registered producer.
pub(super) async fn reports(
    registry: &SharedRegistry,
    topic: &TopicName,
) -> Result<Vec<Option<ProducerReport>>, RegistryError> {
    let parent = &path::topic(topic);
    let names = registry.children(parent).await?.unwrap_or_default();
    let nodes = names.into_iter().map(|name| async move { registry.read(&format!("{parent}/{name}")).await });
    let nodes = try_join_all(nodes).await?;
    Ok(nodes.into_iter().flatten().map(|node| ProducerReport::parse(&node.data)).collect())
}

pub(super) struct Topics {
    entries: NodeCache<CachedEntry>,
    records: NodeCache<CachedRecord>,
}

impl Topics {
    pub(super) fn new(registry: &SharedRegistry) -> Self {
        Self { entries: NodeCache::new(Arc::clone(registry)), records: NodeCache::new(Arc::clone(registry)) }
    }

    /// Returns the topics, and the parse error of each that a controller can therefore not protect.
    pub(super) async fn read(&self) -> Result<(Vec<Topic>, BTreeMap<TopicName, String>), RegistryError> {
        let records = self.records.read().await?;
        let (mut topics, mut unreadable) = (Vec::new(), BTreeMap::new());
        for (name, CachedEntry(entry)) in self.entries.read().await?.iter() {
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
                        topics.push(Topic { name: topic, entry: Arc::clone(entry), record, record_version });
                    }
                }
                (Ok(entry), Err(_)) if entry.value.standby.is_none() => {}
                (Ok(_), Err(error)) => drop(unreadable.insert(topic, error)),
                (Err(error), _) => drop(unreadable.insert(topic, error.clone())),
            }
        }
        Ok((topics, unreadable))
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
