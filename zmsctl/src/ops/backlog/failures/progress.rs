//! The ids of the letters that have been replayed, stored under `/zms/replay/<dead-letter topic>/<group>`.
//!
//! Committed offsets would not do: they expire before the letters, cannot express a selection, do not apply to a copied
//! history, and belong to a group that migrations would have to move.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use futures_util::stream::{self, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use zms_sdk_client::{
    GroupName, TopicName,
    registry::port::{RegistryError, SharedRegistry},
};
use zms_sdk_operator::admin::AdminError;

use super::letter::LetterId;
use crate::{error::CommandError, exit::Exit, time::now_ms};

/// The most ids in one node, and in one call of [`Progress::record`].
pub(crate) const PAGE_SIZE: usize = 512;
pub(crate) const ROOT: &str = "/zms/replay";
const PAGE_PREFIX: &str = "ids-";
const LOCK_PREFIX: &str = "lock-";
const SCHEMA: u32 = 1;
/// A page is kept this long even if its letters are gone, in case a cluster was only unregistered for a while.
const MIN_AGE_MS: u64 = 7 * 24 * 3_600_000;
const WRITE_ATTEMPTS: u32 = 3;
const CONCURRENT_READS: usize = 16;

pub(crate) struct Progress {
    registry: SharedRegistry,
    path: String,
    pages: BTreeMap<u64, Page>,
    replayed: HashSet<LetterId>,
}

/// One node.
struct Page {
    ids: Vec<LetterId>,
    written_at_ms: u64,
    version: i32,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredPage {
    schema: u32,
    written_at: u64,
    ids: Vec<String>,
}

impl Progress {
    /// Reads the progress. Writes nothing.
    pub(crate) async fn read(
        registry: SharedRegistry,
        topic: &TopicName,
        group: &GroupName,
    ) -> Result<Self, CommandError> {
        let path = path(topic, group);
        let numbers = page_numbers(&registry, &path).await?;
        let pages = stream::iter(numbers).map(|number| read_page(&registry, &path, number));
        let pages: Vec<_> = pages.buffered(CONCURRENT_READS).try_collect().await?;
        let pages: BTreeMap<u64, Page> = pages.into_iter().flatten().collect();
        let replayed = pages.values().flat_map(|page| page.ids.iter().copied()).collect();
        Ok(Self { registry, path, pages, replayed })
    }

    /// Keeps other replays out until the registry session ends, and then reads the progress.
    pub(crate) async fn lock(
        registry: SharedRegistry,
        topic: &TopicName,
        group: &GroupName,
    ) -> Result<Self, CommandError> {
        let path = path(topic, group);
        let own = format!("{LOCK_PREFIX}{:016x}", fastrand::u64(..));
        let names = async {
            match registry.create(&path, Vec::new().into()).await {
                Ok(()) | Err(RegistryError::Exists { .. }) => {}
                Err(error) => return Err(error),
            }
            registry.register(&format!("{path}/{own}"), Vec::new().into()).await?;
            registry.children(&path).await
        };
        let names = names.await.map_err(AdminError::from)?.unwrap_or_default();
        if names.iter().any(|name| name.starts_with(LOCK_PREFIX) && *name != own) {
            return Err(CommandError::Refused(format!(
                "another replay of group {group} is running; nothing was sent. If it was killed, try again when its \
                 ZooKeeper session has expired, normally after 10 s"
            )));
        }
        Self::read(registry, topic, group).await
    }

    /// Returns `true` if nothing was recorded or pruned since the progress was read. It reads only the last
    /// page, because no other is ever rewritten.
    pub(super) async fn is_current(&self) -> Result<bool, CommandError> {
        if !page_numbers(&self.registry, &self.path).await?.iter().eq(self.pages.keys()) {
            return Ok(false);
        }
        let Some((number, known)) = self.pages.last_key_value() else { return Ok(true) };
        let last = read_page(&self.registry, &self.path, *number).await?;
        Ok(last.is_some_and(|(_, page)| page.ids == known.ids))
    }

    pub(crate) fn contains(&self, id: LetterId) -> bool {
        self.replayed.contains(&id)
    }

    /// Stores the ids of letters whose sends were acknowledged.
    pub(crate) async fn record(&mut self, ids: &[LetterId]) -> Result<(), RegistryError> {
        let new: Vec<LetterId> = ids.iter().copied().filter(|id| !self.contains(*id)).collect();
        if new.is_empty() {
            return Ok(());
        }
        let last = self.pages.last_key_value();
        let next = last.map_or(0, |(number, _)| number + 1);
        if let Some((&number, page)) = last.filter(|(_, page)| page.ids.len() + new.len() <= PAGE_SIZE) {
            match self.write(number, [&page.ids[..], &new].concat(), Some(page.version)).await {
                // The page belongs to another operator.
                Err(RegistryError::Denied { .. }) => {}
                written => return written,
            }
        }
        self.write(next, new, None).await
    }

    /// Deletes the old pages that have none of the letters that are `present` on any cluster.
    pub(crate) async fn prune(&mut self, present: &HashSet<LetterId>) -> Result<(), RegistryError> {
        let is_obsolete = |page: &Page| {
            now_ms().saturating_sub(page.written_at_ms) > MIN_AGE_MS
                && !page.ids.iter().any(|id| present.contains(id))
        };
        let obsolete = self.pages.iter().filter(|(_, page)| is_obsolete(page));
        for (number, version) in obsolete.map(|(number, page)| (*number, page.version)).collect::<Vec<_>>() {
            self.registry.delete(&page_path(&self.path, number), version).await?;
            self.pages.remove(&number);
        }
        Ok(())
    }

    /// Replaces the page that has `version`, or creates one.
    async fn write(
        &mut self,
        number: u64,
        ids: Vec<LetterId>,
        version: Option<i32>,
    ) -> Result<(), RegistryError> {
        let (path, written_at_ms) = (page_path(&self.path, number), now_ms());
        let stored = StoredPage {
            schema: SCHEMA,
            written_at: written_at_ms,
            ids: ids.iter().map(ToString::to_string).collect(),
        };
        let data = serde_json::json!(stored).to_string();
        let mut attempts = 0;
        let version = loop {
            let written = match version {
                Some(version) => self.registry.set(&path, data.clone().into(), version).await,
                None => self.registry.create(&path, data.clone().into()).await.map(|()| 0),
            };
            let error = match written {
                Ok(version) => break version,
                Err(error) => error,
            };
            // A write whose response was lost may have been applied.
            if let Ok(Some(node)) = self.registry.read(&path).await
                && node.data == data
            {
                break node.version;
            }
            attempts += 1;
            if attempts == WRITE_ATTEMPTS || !matches!(error, RegistryError::Unavailable { .. }) {
                return Err(error);
            }
        };
        self.replayed.extend(&ids);
        self.pages.insert(number, Page { ids, written_at_ms, version });
        Ok(())
    }
}

fn path(topic: &TopicName, group: &GroupName) -> String {
    format!("{ROOT}/{topic}/{group}")
}

fn page_path(parent: &str, number: u64) -> String {
    format!("{parent}/{PAGE_PREFIX}{number}")
}

async fn page_numbers(registry: &SharedRegistry, parent: &str) -> Result<BTreeSet<u64>, CommandError> {
    let names = registry.children(parent).await.map_err(AdminError::from)?.unwrap_or_default();
    Ok(names.iter().filter_map(|name| name.strip_prefix(PAGE_PREFIX)?.parse().ok()).collect())
}

async fn read_page(
    registry: &SharedRegistry,
    parent: &str,
    number: u64,
) -> Result<Option<(u64, Page)>, CommandError> {
    let path = page_path(parent, number);
    let Some(node) = registry.read(&path).await.map_err(AdminError::from)? else { return Ok(None) };
    let stored = serde_json::from_slice::<StoredPage>(&node.data).ok().filter(|page| page.schema == SCHEMA);
    let page = stored.and_then(|stored| {
        let ids = stored.ids.iter().map(|id| id.parse().ok()).collect::<Option<_>>()?;
        Some(Page { ids, written_at_ms: stored.written_at, version: node.version })
    });
    let page = page.ok_or_else(|| CommandError::WithCode {
        message: format!("{path} is damaged or was written by a later version, so it is unknown which letters were replayed"),
        code: Exit::Unreadable,
    })?;
    Ok(Some((number, page)))
}

#[cfg(test)]
mod tests {
    use zms_sdk_client::registry::{MemoryRegistry, port::Registry};

    use super::*;

    const PATH: &str = "/zms/replay/dlq/billing";

    fn ids(numbers: std::ops::Range<usize>) -> Vec<LetterId> {
        numbers.map(|number| format!("{number:016x}").parse().unwrap()).collect()
    }

    async fn lock(registry: &MemoryRegistry) -> Result<Progress, CommandError> {
        Progress::lock(registry.shared(), &"dlq".parse().unwrap(), &"billing".parse().unwrap()).await
    }

    #[tokio::test]
    async fn ids_fill_pages_and_only_one_session_records_them() {
        let registry = MemoryRegistry::new();
        let (first, second) = (registry.connect(), registry.connect());
        let mut progress = lock(&first).await.unwrap();
        let topic = "dlq".parse().unwrap();
        let group = "billing".parse().unwrap();
        for numbers in [0..2, 1..PAGE_SIZE, PAGE_SIZE..PAGE_SIZE + 1] {
            let before = Progress::read(second.shared(), &topic, &group).await.unwrap();
            assert!(before.is_current().await.unwrap());
            progress.record(&ids(numbers)).await.unwrap();
            assert!(!before.is_current().await.unwrap());
        }
        assert_eq!(lock(&second).await.err().unwrap().code(), Exit::Refused);
        first.close().await;
        second.close().await;
        let progress = lock(&registry).await.unwrap();
        assert_eq!(progress.pages.values().map(|page| page.ids.len()).collect::<Vec<_>>(), [PAGE_SIZE, 1]);
        assert_eq!(progress.replayed, ids(0..PAGE_SIZE + 1).into_iter().collect());
    }

    #[tokio::test]
    async fn only_old_pages_without_a_present_letter_are_pruned() {
        let registry = MemoryRegistry::new();
        for (number, at) in [(0, 1), (1, 1), (2, now_ms())] {
            let data = format!(r#"{{"schema":1,"writtenAt":{at},"ids":["{number:016x}"]}}"#);
            registry.create(&page_path(PATH, number), data.into()).await.unwrap();
        }
        lock(&registry).await.unwrap().prune(&ids(1..2).into_iter().collect()).await.unwrap();
        assert_eq!(registry.children(PATH).await.unwrap().unwrap()[..2], ["ids-1", "ids-2"]);
    }

    #[tokio::test]
    async fn an_unreadable_page_is_an_error() {
        let registry = MemoryRegistry::new();
        registry.create(&page_path(PATH, 0), r#"{"schema":2,"writtenAt":1,"ids":[]}"#.into()).await.unwrap();
        assert_eq!(lock(&registry).await.err().unwrap().code(), Exit::Unreadable);
    }
}
