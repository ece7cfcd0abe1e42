//! Shows in the registry which processes run a migration or a drain. Not part of the public API.
//!
//! Each has an ephemeral node. The nodes only inform operators: no step of the protocol depends on them.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    fmt,
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    text::escaped,
};
use zms_sdk_client::registry::port::{RegistryError, SharedRegistry};

/// The nodes are not below the migration records, because an export would save them as persistent nodes.
const PARENT: &str = "/zms/coordinator";
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CONCURRENT_READS: usize = 64;
/// A command can name thousands of topics, and each of their nodes would hold all the names.
const MAX_COMMAND_CHARS: usize = 500;

/// The name of this machine, if the system tells it.
pub static HOST_NAME: LazyLock<Option<String>> = LazyLock::new(|| {
    let name =
        std::fs::read_to_string("/proc/sys/kernel/hostname").or_else(|_| std::env::var("HOSTNAME")).ok()?;
    Some(name.trim().to_owned()).filter(|name| !name.is_empty())
});

/// A process that runs a migration or a drain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Presence {
    /// The user who runs it.
    pub user: Option<String>,
    /// The name of its host.
    pub host: Option<String>,
    /// Its process id.
    pub pid: u32,
    /// Its command, without secrets.
    pub command: String,
    /// Set while the migration leaves its source open for plain producers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quiet_source: Option<QuietSource>,
}

/// The time since which a coordinator has seen no write to the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QuietSource {
    /// The time, in Unix milliseconds.
    pub since_ms: u64,
    /// Otherwise the time is that of its first reading.
    pub has_seen_write: bool,
}

impl Presence {
    /// Describes this process.
    pub fn running(command: &str) -> Self {
        Self {
            user: ["USER", "LOGNAME"].into_iter().find_map(|name| std::env::var(name).ok()),
            host: HOST_NAME.clone(),
            command: command.chars().take(MAX_COMMAND_CHARS).collect(),
            pid: std::process::id(),
            quiet_source: None,
        }
    }

    /// Returns whether this describes the calling process.
    pub fn is_this_process(&self) -> bool {
        self.pid == std::process::id() && self.host == *HOST_NAME
    }

    /// Describes this process by its program's name, because its arguments may hold secrets.
    pub(super) fn of_program() -> Self {
        Self::running(&std::env::args_os().next().unwrap_or_default().to_string_lossy())
    }
}

impl fmt::Display for Presence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.as_deref().unwrap_or("an unknown user");
        write!(f, "{user} on {}, with `{}`", self.host.as_deref().unwrap_or("an unknown host"), self.command)
    }
}

/// The work of a process.
#[derive(Debug, Clone, Copy)]
pub enum Subject<'a> {
    /// A topic's migration.
    Migration(&'a TopicName),
    /// A cluster's drain.
    Drain(&'a ClusterName),
}

impl fmt::Display for Subject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Migration(topic) => write!(f, "topic-{topic}"),
            Self::Drain(cluster) => write!(f, "cluster-{cluster}"),
        }
    }
}

/// The processes of all subjects.
#[derive(Debug, Clone, Default)]
pub struct Presences(BTreeMap<String, Vec<Presence>>);

impl Presences {
    /// Reads the processes of one subject, or of all. Read them after the migration records, because a
    /// coordinator shows itself before it starts a migration.
    ///
    /// # Errors
    /// Fails if a request to the registry fails, or a node that it needs cannot be read.
    pub async fn read(registry: &SharedRegistry, only: Option<Subject<'_>>) -> Result<Self, RegistryError> {
        let only = only.map(|subject| subject.to_string());
        let names = registry.children(PARENT).await?.unwrap_or_default();
        let nodes = names.into_iter().filter_map(|name| Some((name.rsplit_once('@')?.0.to_owned(), name)));
        let nodes: Vec<_> =
            nodes.filter(|(subject, _)| only.as_ref().is_none_or(|only| only == subject)).collect();
        let reads = stream::iter(nodes).map(|(subject, name)| async move {
            Ok::<_, RegistryError>((subject, registry.read(&format!("{PARENT}/{name}")).await?))
        });
        let nodes: Vec<_> = reads.buffered(CONCURRENT_READS).try_collect().await?;
        let mut found = Self::default();
        for (subject, node) in nodes {
            let presence = node.map(|node| serde_json::from_slice(&node.data).unwrap_or_default());
            found.0.entry(subject).or_default().extend(presence);
        }
        Ok(found)
    }

    /// Returns the processes that run `subject`.
    pub fn of(&self, subject: Subject<'_>) -> &[Presence] {
        self.0.get(&subject.to_string()).map_or(&[], Vec::as_slice)
    }
}

/// Keeps a node with the latest `presence`, from its first value until the future is dropped.
pub(super) async fn keep(
    registry: &SharedRegistry,
    subject: Subject<'_>,
    mut presence: watch::Receiver<Option<Presence>>,
) -> Infallible {
    if presence.wait_for(Option::is_some).await.is_err() {
        match std::future::pending::<Infallible>().await {}
    }
    let path = format!("{PARENT}/{subject}@{:016x}", fastrand::u64(..));
    let node = OwnNode { registry: Arc::clone(registry), path };
    let mut session = registry.session();
    loop {
        let data = serde_json::to_vec(&*presence.borrow_and_update()).unwrap_or_default();
        match node.write(data.into()).await {
            Ok(epoch) => tokio::select! {
                Ok(()) = presence.changed() => {}
                true = async { session.wait_for(|now| now.epoch > epoch).await.is_ok() } => {}
                else => break,
            },
            Err(RegistryError::Unavailable { .. }) => tokio::time::sleep(RETRY_INTERVAL).await,
            Err(error) => {
                tracing::warn!(subject = %escaped(&subject), error = %escaped(&error),
                    "other operators will not see that this process runs it");
                break;
            }
        }
    }
    std::future::pending().await
}

struct OwnNode {
    registry: SharedRegistry,
    path: String,
}

impl OwnNode {
    async fn write(&self, data: Bytes) -> Result<u64, RegistryError> {
        match self.registry.register(&self.path, data.clone()).await {
            Err(RegistryError::Missing { .. }) => {}
            result => return result,
        }
        match self.registry.create(PARENT, Bytes::new()).await {
            Ok(()) | Err(RegistryError::Exists { .. }) => self.registry.register(&self.path, data).await,
            Err(error) => Err(error),
        }
    }
}

/// The registry session may outlive the run.
impl Drop for OwnNode {
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (registry, path) = (Arc::clone(&self.registry), std::mem::take(&mut self.path));
        runtime.spawn(async move {
            while let Err(RegistryError::Unavailable { .. }) = registry.unregister(&path).await {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        });
    }
}

#[cfg(test)]
mod stored_data {
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_released_presence_is_read_whole_and_written_unchanged() {
        let znodes = std::fs::read_to_string("../core/tests/fixtures/0.1.5/znodes.jsonl").unwrap();
        let nodes = znodes.lines().map(|line| line.parse::<Value>().unwrap());
        let mut presences = Vec::new();
        for node in nodes.filter(|node| node["path"].as_str().unwrap().starts_with(PARENT)) {
            let presence: Presence = serde_json::from_str(node["data"].as_str().unwrap()).unwrap();
            assert_eq!(serde_json::to_string(&presence).unwrap(), node["data"]);
            presences.push(presence);
        }
        assert!(presences.iter().any(|presence| presence.quiet_source.is_some()));
    }
}
