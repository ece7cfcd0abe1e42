//! Reads and writes the remembered groups of a topic, and reads its route.

use bytes::Bytes;
use futures_util::future::try_join_all;
use tokio::try_join;
use zms_core::{
    metadata::{MetaError, TopicMeta, name::TopicName, path},
    migration::{
        CutoverOffsets, History, Record, Versioned,
        hand_over::{PlainGroup, Route, ShareGroup},
    },
};
use zms_sdk_client::registry::port::RegistryError;

use crate::migration::{MigrationError, shared::Shared};

/// A kind of group that has a node below the migration record.
pub(super) trait Remembered: PartialEq + Sized {
    const PATH: fn(&TopicName, &str) -> String;
    const IS_NODE: fn(&str) -> bool;
    const PARSE: Parse<Self>;
    const ENCODE: fn(&Self) -> Bytes;

    fn name(&self) -> &str;
}

type Parse<T> = fn(&str, &[u8]) -> Result<Option<T>, MetaError>;

impl Remembered for PlainGroup {
    const PATH: fn(&TopicName, &str) -> String = Self::path;
    const IS_NODE: fn(&str) -> bool = Self::is_node;
    const PARSE: Parse<Self> = Self::parse;
    const ENCODE: fn(&Self) -> Bytes = Self::encode;

    fn name(&self) -> &str {
        &self.name
    }
}

impl Remembered for ShareGroup {
    const PATH: fn(&TopicName, &str) -> String = Self::path;
    const IS_NODE: fn(&str) -> bool = Self::is_node;
    const PARSE: Parse<Self> = Self::parse;
    const ENCODE: fn(&Self) -> Bytes = Self::encode;

    fn name(&self) -> &str {
        &self.name
    }
}

/// Reads the nodes of the groups named in `only`, or of all.
pub(super) async fn groups<G: Remembered>(
    shared: &Shared,
    topic: &TopicName,
    only: Option<&[String]>,
) -> Result<Vec<Versioned<G>>, MigrationError> {
    let paths: Vec<_> = if let Some(names) = only {
        names.iter().map(|name| G::PATH(topic, name)).collect()
    } else {
        let parent = path::migration(topic);
        let children = shared.registry.children(&parent).await?.unwrap_or_default();
        children.iter().filter(|child| G::IS_NODE(child)).map(|child| format!("{parent}/{child}")).collect()
    };
    let reads: Vec<_> = paths.into_iter().map(|path| read(shared, path, G::PARSE)).collect();
    Ok(try_join_all(reads).await?.into_iter().flatten().collect())
}

/// Returns `None` if the node is missing or damaged.
pub(in crate::migration) async fn plain_group(
    shared: &Shared,
    topic: &TopicName,
    name: &str,
) -> Result<Option<PlainGroup>, RegistryError> {
    let path = PlainGroup::path(topic, name);
    Ok(shared.registry.read(&path).await?.and_then(|node| PlainGroup::parse(&path, &node.data).ok()?))
}

pub(in crate::migration) async fn is_dismissed(
    shared: &Shared,
    topic: &TopicName,
    name: &str,
) -> Result<bool, RegistryError> {
    Ok(plain_group(shared, topic, name).await?.is_some_and(|group| group.is_dismissed))
}

/// Returns `None` if the topic is not registered and has never migrated.
pub(in crate::migration) async fn route(
    shared: &Shared,
    topic: &TopicName,
) -> Result<Option<Route>, MigrationError> {
    let mut record = read(shared, path::migration(topic), Record::parse).await?;
    loop {
        let (offsets, history, entry) = try_join!(
            read(shared, path::migration_offsets(topic), CutoverOffsets::parse),
            read(shared, path::migration_history(topic), History::parse),
            read(shared, path::topic(topic), TopicMeta::parse),
        )?;
        // Each step of a migration writes the record, so the other nodes belong to an unchanged one.
        let again = read(shared, path::migration(topic), Record::parse).await?;
        if std::mem::replace(&mut record, again) != record {
            continue;
        }
        let history = value(history);
        let cluster = entry.map(|it| it.value.cluster).or_else(|| Some(history.moves.last()?.to.clone()));
        return Ok(cluster.map(|cluster| Route::new(cluster, &value(record), &value(offsets), &history)));
    }
}

/// Stores `group` in place of `stored`, or deletes that if `group` is `None`.
pub(super) async fn write<G: Remembered>(
    shared: &Shared,
    topic: &TopicName,
    stored: Option<&Versioned<G>>,
    group: Option<&G>,
) -> Result<(), RegistryError> {
    let path = |group: &G| G::PATH(topic, group.name());
    let registry = &shared.registry;
    match (stored, group) {
        (None, Some(group)) => {
            // ZooKeeper 3.4 creates a node empty, so an interrupted write can leave one behind.
            remove_damaged::<G>(shared, topic, group.name()).await?;
            registry.create(&path(group), G::ENCODE(group)).await
        }
        (Some(stored), Some(group)) if stored.value != *group => {
            registry.set(&path(group), G::ENCODE(group), stored.version).await.map(drop)
        }
        (Some(stored), None) => registry.delete(&path(&stored.value), stored.version).await,
        _ => Ok(()),
    }
}

/// Deletes a group's node if it is empty or cannot be parsed.
pub(super) async fn remove_damaged<G: Remembered>(
    shared: &Shared,
    topic: &TopicName,
    name: &str,
) -> Result<(), RegistryError> {
    let path = G::PATH(topic, name);
    match shared.registry.read(&path).await? {
        Some(node) if !matches!(G::PARSE(&path, &node.data), Ok(Some(_))) => {
            shared.registry.delete(&path, node.version).await
        }
        _ => Ok(()),
    }
}

pub(super) async fn read<T>(
    shared: &Shared,
    path: String,
    parse: Parse<T>,
) -> Result<Option<Versioned<T>>, MigrationError> {
    let Some(node) = shared.registry.read(&path).await? else { return Ok(None) };
    Ok(parse(&path, &node.data)?.map(|value| Versioned::new(value, node.version)))
}

fn value<T: Default>(node: Option<Versioned<T>>) -> T {
    node.map_or_default(|node| node.value)
}
