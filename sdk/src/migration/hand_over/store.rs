//! Reads and writes the remembered groups of a topic, and reads its route.

use futures_util::future::try_join_all;
use tokio::try_join;
use zms_core::{
    metadata::{MetaError, TopicMeta, name::TopicName, path},
    migration::{
        CutoverOffsets, History, Record, Versioned,
        hand_over::{PlainGroup, Route},
    },
};

use crate::{
    migration::{MigrationError, shared::Shared},
    registry::port::RegistryError,
};

pub(super) async fn groups(
    shared: &Shared,
    topic: &TopicName,
) -> Result<Vec<Versioned<PlainGroup>>, MigrationError> {
    let parent = path::migration(topic);
    let children = shared.registry.children(&parent).await?.unwrap_or_default();
    let nodes = children.iter().filter(|child| PlainGroup::is_node(child));
    let reads: Vec<_> =
        nodes.map(|child| read(shared, format!("{parent}/{child}"), PlainGroup::parse)).collect();
    Ok(try_join_all(reads).await?.into_iter().flatten().collect())
}

pub(in crate::migration) async fn is_dismissed(
    shared: &Shared,
    topic: &TopicName,
    name: &str,
) -> Result<bool, RegistryError> {
    let path = PlainGroup::path(topic, name);
    let group =
        shared.registry.read(&path).await?.and_then(|node| PlainGroup::parse(&path, &node.data).ok()?);
    Ok(group.is_some_and(|group| group.is_dismissed))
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
pub(super) async fn write(
    shared: &Shared,
    topic: &TopicName,
    stored: Option<&Versioned<PlainGroup>>,
    group: Option<&PlainGroup>,
) -> Result<(), RegistryError> {
    let path = |group: &PlainGroup| PlainGroup::path(topic, &group.name);
    let registry = &shared.registry;
    match (stored, group) {
        (None, Some(group)) => registry.create(&path(group), group.encode()).await,
        (Some(stored), Some(group)) if stored.value != *group => {
            registry.set(&path(group), group.encode(), stored.version).await.map(drop)
        }
        (Some(stored), None) => registry.delete(&path(&stored.value), stored.version).await,
        _ => Ok(()),
    }
}

/// Deletes a group's node if it is empty or cannot be parsed.
pub(super) async fn remove_damaged(
    shared: &Shared,
    topic: &TopicName,
    name: &str,
) -> Result<(), RegistryError> {
    let path = PlainGroup::path(topic, name);
    match shared.registry.read(&path).await? {
        Some(node) if !matches!(PlainGroup::parse(&path, &node.data), Ok(Some(_))) => {
            shared.registry.delete(&path, node.version).await
        }
        _ => Ok(()),
    }
}

async fn read<T>(
    shared: &Shared,
    path: String,
    parse: fn(&str, &[u8]) -> Result<Option<T>, MetaError>,
) -> Result<Option<Versioned<T>>, MigrationError> {
    let Some(node) = shared.registry.read(&path).await? else { return Ok(None) };
    Ok(parse(&path, &node.data)?.map(|value| Versioned::new(value, node.version)))
}

fn value<T: Default>(node: Option<Versioned<T>>) -> T {
    node.map(|node| node.value).unwrap_or_default()
}
