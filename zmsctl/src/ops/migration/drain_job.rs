//! Stores the topics and options of a drain, so that anyone can see its progress and continue it.
//!
//! A drain has the node `/zms/drain/<source>`, whose children list its topics. No migration depends on them.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use zms_core::zmsctl;
use zms_sdk_client::{
    ClusterName, TopicName,
    registry::port::{Registry, RegistryError},
};
use zms_sdk_operator::{
    admin::{Admin, AdminError},
    migration::presence::{Presences, Subject},
};

use super::coordinators::Coordinators;
use crate::{ops::CONCURRENCY, text::plural, time::now_ms};

const PARENT: &str = "/zms/drain";
/// A node holds up to 1 MB, and a topic's name has up to 255 bytes.
const TOPICS_PER_NODE: usize = 2000;
/// A drain that nobody has run for this long counts as given up, and is no longer reported.
const GIVEN_UP_AFTER: Duration = Duration::from_hours(14 * 24);

/// A drain that has started and not succeeded.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct DrainJob {
    /// `None` for a drain to a pool.
    pub(crate) to: Option<String>,
    /// The flags of the last command, including the target.
    pub(crate) options: Vec<String>,
    pub(crate) last_run_at_ms: u64,
    #[serde(skip)]
    pub(crate) topics: BTreeSet<String>,
}

/// The progress of a stored drain.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DrainStatus {
    pub(crate) cluster: String,
    #[serde(flatten)]
    pub(crate) job: DrainJob,
    /// The topics that are still registered.
    pub(crate) total: usize,
    /// Those that are on another cluster, and whose migration has ended.
    #[serde(serialize_with = "count")]
    pub(crate) migrated: Vec<String>,
    pub(crate) running: Vec<String>,
    pub(crate) coordinators: Coordinators,
    /// The command that continues the drain.
    pub(crate) continuation: String,
}

fn count<S: serde::Serializer>(names: &[String], to: S) -> Result<S::Ok, S::Error> {
    names.len().serialize(to)
}

fn path(cluster: &ClusterName) -> String {
    format!("{PARENT}/{cluster}")
}

impl DrainJob {
    pub(crate) async fn read(
        registry: &dyn Registry,
        cluster: &ClusterName,
    ) -> Result<Option<Self>, RegistryError> {
        let path = path(cluster);
        let Some(mut job) = parse::<Self>(registry, &path).await? else { return Ok(None) };
        for child in registry.children(&path).await?.unwrap_or_default() {
            job.topics.extend(
                parse::<Vec<String>>(registry, &format!("{path}/{child}")).await?.into_iter().flatten(),
            );
        }
        Ok(Some(job))
    }

    pub(crate) async fn store(
        &self,
        registry: &dyn Registry,
        cluster: &ClusterName,
    ) -> Result<(), RegistryError> {
        let path = path(cluster);
        let topics = Vec::from_iter(&self.topics);
        for (number, names) in topics.chunks(TOPICS_PER_NODE).enumerate() {
            put(registry, &format!("{path}/topics-{number}"), &names).await?;
        }
        put(registry, &path, self).await
    }

    pub(crate) async fn delete(registry: &dyn Registry, cluster: &ClusterName) -> Result<(), RegistryError> {
        let path = path(cluster);
        let children = registry.children(&path).await?.unwrap_or_default();
        for path in children.iter().map(|child| format!("{path}/{child}")).chain([path.clone()]) {
            let Some(node) = registry.read(&path).await? else { continue };
            match registry.delete(&path, node.version).await {
                Ok(()) | Err(RegistryError::Missing { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the progress from the topics' entries and records.
    pub(crate) async fn status(
        self,
        admin: &Admin,
        cluster: &ClusterName,
    ) -> Result<DrainStatus, AdminError> {
        let topics: Vec<_> = self.topics.iter().filter_map(|name| TopicName::new(name).ok()).collect();
        let stages = stream::iter(topics)
            .map(|topic| async move { Ok::<_, AdminError>((stage(admin, &topic, cluster).await?, topic)) });
        let stages: Vec<_> = stages.buffered(CONCURRENCY).try_collect().await?;
        let in_stage = |wanted| stages.iter().filter(move |(stage, _)| *stage == wanted);
        let subject = Subject::Drain(cluster);
        Ok(DrainStatus {
            cluster: cluster.to_string(),
            job: self,
            total: stages.len() - in_stage(Stage::Removed).count(),
            migrated: in_stage(Stage::Migrated).map(|(_, topic)| topic.to_string()).collect(),
            running: in_stage(Stage::Running).map(|(_, topic)| topic.to_string()).collect(),
            continuation: zmsctl!("cluster drain {}", cluster).into(),
            coordinators: Coordinators::of(&Presences::read(admin.registry(), Some(subject)).await?, subject),
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    NotStarted,
    Running,
    Migrated,
    Removed,
}

async fn stage(admin: &Admin, topic: &TopicName, source: &ClusterName) -> Result<Stage, AdminError> {
    // The entry comes first here: one that has changed belongs to a migration that the record then shows.
    let read = async { Ok((admin.topic(topic).await?, admin.migration(topic).await?)) };
    match read.await {
        Ok((_, Some(record))) if record.is_running() => Ok(Stage::Running),
        Ok((entry, _)) if entry.cluster != *source => Ok(Stage::Migrated),
        Ok(_) | Err(AdminError::Unreadable(_)) => Ok(Stage::NotStarted),
        Err(AdminError::Missing { .. }) => Ok(Stage::Removed),
        Err(error) => Err(error),
    }
}

impl DrainStatus {
    /// Returns the drains that have neither succeeded nor been given up.
    pub(crate) async fn read_all(admin: &Admin) -> Result<Vec<Self>, AdminError> {
        let registry = &**admin.registry();
        let mut all = Vec::new();
        for cluster in registry.children(PARENT).await?.unwrap_or_default().iter().flat_map(ClusterName::new)
        {
            let Some(job) = DrainJob::read(registry, &cluster).await? else { continue };
            let is_recent =
                Duration::from_millis(now_ms().saturating_sub(job.last_run_at_ms)) < GIVEN_UP_AFTER;
            let status = job.status(admin, &cluster).await?;
            if is_recent || !status.running.is_empty() || !status.coordinators.is_empty() {
                all.push(status);
            }
        }
        Ok(all)
    }

    pub(crate) fn not_started(&self) -> usize {
        self.total - self.migrated.len() - self.running.len()
    }

    /// Counts the topics in each stage.
    pub(crate) fn counts(&self) -> String {
        let not_started = self.not_started();
        let total = plural(self.total, "topic");
        format!(
            "{} of {total} migrated, {} in progress, {not_started} not started",
            self.migrated.len(),
            self.running.len()
        )
    }
}

/// A damaged node counts as missing, because the next drain replaces it.
async fn parse<T: DeserializeOwned>(registry: &dyn Registry, path: &str) -> Result<Option<T>, RegistryError> {
    Ok(registry.read(path).await?.and_then(|node| serde_json::from_slice(&node.data).ok()))
}

async fn put(registry: &dyn Registry, path: &str, value: &impl Serialize) -> Result<(), RegistryError> {
    let data = serde_json::to_vec(value).unwrap_or_default().into();
    match registry.read(path).await? {
        Some(node) => registry.set(path, data, node.version).await.map(drop),
        None => registry.create(path, data).await,
    }
}

#[cfg(test)]
mod stored_data {
    use serde_json::Value;
    use zms_sdk_client::registry::MemoryRegistry;

    use super::*;

    #[tokio::test]
    async fn a_released_drain_is_read_whole_and_written_unchanged() {
        let znodes = std::fs::read_to_string("../sdk/core/tests/fixtures/0.1.5/znodes.jsonl").unwrap();
        let nodes = znodes.lines().map(|line| line.parse::<Value>().unwrap());
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let mut nodes: Vec<_> = nodes.map(|node| (text(&node["path"]), text(&node["data"]))).collect();
        nodes.retain(|(path, _)| path.starts_with(PARENT));
        nodes.sort();
        let (released, rewritten) = (MemoryRegistry::new(), MemoryRegistry::new());
        for (path, data) in &nodes {
            released.create(path, data.clone().into()).await.unwrap();
        }

        let cluster = "a".parse().unwrap();
        let job = DrainJob::read(&released, &cluster).await.unwrap().unwrap();
        job.store(&rewritten, &cluster).await.unwrap();
        for (path, data) in nodes {
            assert_eq!(rewritten.read(&path).await.unwrap().unwrap().data, data);
        }
    }
}
