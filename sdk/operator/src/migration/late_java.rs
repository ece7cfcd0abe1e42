//! Finds the Java clients that may have missed the cutover, and writes their entries again.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use tokio::{sync::watch, time::sleep};
use zms_core::{
    metadata::{ChangeId, name::TopicName, path},
    migration::{Client, ObservedState, PastOutcome},
    text::escaped,
};
use zms_sdk_client::registry::{
    port::{RegistryError, SharedRegistry},
    write::commit,
};

use super::{reader::Reader, shared::Shared};

/// A client's restart takes up to another second.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A client that registers later than this after a migration's end has read its route after the cutover.
const START_TIME_MS: u64 = 120_000;

/// The registration of a Java client.
pub(super) struct JavaClient {
    /// The path of its topic's or group's entry.
    pub(super) entry: String,
    pub(super) name: String,
    registered: ChangeId,
    /// The entry has not been written since the client registered.
    pub(super) is_late: bool,
}

/// Returns the topic's Java clients. A Java client never writes to its registration, so the node's last
/// change is its creation.
async fn java_clients(
    registry: &SharedRegistry,
    topic: &TopicName,
    state: &ObservedState,
) -> Result<Vec<JavaClient>, RegistryError> {
    let groups = state.members.iter().map(|(group, members)| (path::group(group), members));
    let entries: Vec<_> = [(path::topic(topic), &state.producers)].into_iter().chain(groups).collect();
    let mut found = Vec::new();
    for (entry, clients) in entries.into_iter().filter(|(_, clients)| clients.values().any(Client::is_none)) {
        let Some(changed) = last_change(registry, &entry).await? else { continue };
        for (name, _) in clients.iter().filter(|(_, client)| client.is_none()) {
            if let Some(registered) = last_change(registry, &format!("{entry}/{name}")).await? {
                let is_late = registered > changed;
                found.push(JavaClient { entry: entry.clone(), name: name.clone(), registered, is_late });
            }
        }
    }
    Ok(found)
}

/// Returns the Java clients that may still use the source of a completed migration: producers that have not
/// restarted since the cutover, and clients that registered around its end and were not notified.
pub(super) async fn left_behind(
    registry: &SharedRegistry,
    topic: &TopicName,
    state: &ObservedState,
) -> Result<Vec<JavaClient>, RegistryError> {
    let Some(record) = state.migration() else { return Ok(Vec::new()) };
    let is_on_target = state.topic.as_ref().map(|entry| &entry.value.cluster) == record.to.as_ref();
    let past =
        record.topic.past.iter().find(|past| past.id == record.id && past.outcome == PastOutcome::Moved);
    let Some(past) = past.filter(|_| is_on_target) else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    for client in java_clients(registry, topic, state).await? {
        let may_have_stayed = if client.is_late {
            let at = registry.created_at_ms(&format!("{}/{}", client.entry, client.name)).await?;
            at.is_none_or(|at| at < past.ended_at_ms.saturating_add(START_TIME_MS))
        } else {
            client.entry == path::topic(topic) && Some(client.registered) < record.cutover_change()
        };
        found.extend(may_have_stayed.then_some(client));
    }
    Ok(found)
}

/// Notifies late clients whenever `is_needed`. It runs beside the coordinator, which can spend seconds on a
/// request to a dead source.
pub(super) async fn keep_notifying(
    shared: &Shared,
    topic: &TopicName,
    mut is_needed: watch::Receiver<bool>,
) -> Infallible {
    while is_needed.wait_for(|is_needed| *is_needed).await.is_ok() {
        // The coordinator reports a registry that fails, and the verification names the clients.
        if let Err(error) = notify(shared, topic).await {
            tracing::debug!(%topic, error = %escaped(&error), "cannot notify late Java clients");
        }
        sleep(POLL_INTERVAL).await;
    }
    std::future::pending().await
}

/// Writes each entry again that has a late client.
pub(super) async fn notify(shared: &Shared, topic: &TopicName) -> Result<(), RegistryError> {
    let registry = &shared.registry;
    let state = Reader::new(registry, &shared.groups, None).read(topic).await?;
    let clients = match state.migration() {
        Some(record) if record.is_after_cutover() => java_clients(registry, topic, &state).await?,
        _ => left_behind(registry, topic, &state).await?,
    };
    let entries: BTreeSet<_> = clients.into_iter().filter(|it| it.is_late).map(|it| it.entry).collect();
    if entries.is_empty() {
        return Ok(());
    }
    let cutover = cutover_change(registry, topic, &state).await?;
    let Some(write) = state.notice_for_java(topic, cutover, |entry| entries.contains(entry)) else {
        return Ok(());
    };
    tracing::info!(%topic, write = %write.purpose, "advancing the migration");
    commit(&**registry, write).await
}

/// Returns the cutover's place in the registry's order, for a record that does not have it yet.
pub(super) async fn cutover_change(
    registry: &SharedRegistry,
    topic: &TopicName,
    state: &ObservedState,
) -> Result<ChangeId, RegistryError> {
    let of_entry = last_change(registry, &path::topic(topic)).await?.unwrap_or_default();
    // ZMS's console may have rewritten the entry since the cutover.
    if state.marks.content().is_some_and(|offsets| !offsets.value.drain_to.is_empty())
        && let Some(of_offsets) = last_change(registry, &path::migration_offsets(topic)).await?
    {
        return Ok(of_entry.min(of_offsets));
    }
    Ok(of_entry)
}

pub(super) async fn last_change(
    registry: &SharedRegistry,
    path: &str,
) -> Result<Option<ChangeId>, RegistryError> {
    Ok(registry.read(path).await?.map(|node| node.changed))
}
