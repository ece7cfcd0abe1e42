//! The last known good registry data on disk, so that a process can start while the registry is down.
//!
//! The snapshot stores raw nodes, so routes are built from it by the same code as from the registry. Nodes contain only
//! references to secrets, but the file is still readable by its owner only.

mod file;
mod path;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell, watch};
use zms_core::text::escaped;

pub(crate) use self::path::{default_path, path_in};
use self::{file::Contents, path::fingerprint};
use crate::registry::port::Node;

/// Nodes by path. `None` means that the node is known not to exist.
pub(super) type Nodes = BTreeMap<Arc<str>, Option<Node>>;

/// Collects adopted nodes and writes them on a blocking thread, debounced.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    path: Option<PathBuf>,
    registry: String,
    state: Mutex<State>,
    /// The file's contents, loaded on first use.
    loaded: OnceCell<Contents>,
    /// Serializes writes. Taken on blocking threads only.
    writing: Mutex<()>,
    dirty: Notify,
    written_at_ms: AtomicU64,
    failures: AtomicU64,
    use_logged: AtomicBool,
}

/// No I/O is done under the lock of this state.
#[derive(Debug, Default)]
struct State {
    adopted: Nodes,
    /// The adopted nodes that are not on disk yet. Only these are written, because another process may have newer
    /// versions of the others.
    unwritten: Nodes,
    warned: bool,
    prefers_adopted: bool,
}

impl Snapshot {
    /// Creates the snapshot of the registry at `connect`. Without a `path`, the snapshot is disabled.
    pub(super) fn new(path: Option<PathBuf>, connect: &str) -> Self {
        Self { path, registry: fingerprint(connect), ..Self::default() }
    }

    /// Stores the nodes of an adopted route and schedules a write.
    pub(super) fn put(&self, nodes: &Nodes) {
        if self.path.is_none() {
            return;
        }
        let mut state = self.state.lock();
        for (path, node) in nodes {
            if state.adopted.get(path) != Some(node) {
                state.adopted.insert(path.clone(), node.clone());
                state.unwritten.insert(path.clone(), node.clone());
            }
        }
        if !state.unwritten.is_empty() {
            self.dirty.notify_one();
        }
    }

    /// Returns the nodes that are known without the registry. Reads the file on first use.
    pub(super) async fn saved(&self) -> Saved<'_> {
        Saved { snapshot: self, contents: self.loaded.get_or_init(|| self.load()).await }
    }

    /// Returns the cluster entry at `path` as an earlier process used it.
    pub(super) async fn cluster(&self, path: &str) -> Option<Node> {
        self.saved().await.contents.nodes.get(path).cloned()
    }

    /// Records that this process follows a restored registry, whose nodes may look older than the file's.
    pub(super) fn prefer_adopted_nodes(&self) {
        self.state.lock().prefers_adopted = true;
    }

    /// Logs once that the snapshot is in use.
    pub(super) fn log_use(&self) {
        if !self.use_logged.swap(true, Ordering::Relaxed) {
            let age =
                Duration::from_millis(now_ms().saturating_sub(self.written_at_ms().unwrap_or_default()));
            tracing::warn!(path = ?self.path, ?age, "the registry is unreachable or out of date; using its snapshot on disk");
        }
    }

    async fn load(&self) -> Contents {
        let Some(path) = self.path.clone() else { return Contents::default() };
        let registry = self.registry.clone();
        let loaded = tokio::task::spawn_blocking(move || file::load(&path, &registry)).await;
        loaded.unwrap_or_else(|error| Err(error.to_string())).unwrap_or_else(|reason| {
            tracing::warn!(path = ?self.path, reason, "ignoring the registry snapshot");
            Contents::default()
        })
    }

    /// Writes the file [`DEBOUNCE`] after each change, until `stop` is set.
    pub(super) async fn write_until(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let work = async {
            loop {
                self.dirty.notified().await;
                tokio::time::sleep(DEBOUNCE).await;
                if !self.flush().await {
                    tokio::time::sleep(RETRY_AFTER).await;
                    self.dirty.notify_one();
                }
            }
        };
        tokio::select! {
            () = work => {}
            _ = stop.wait_for(|stopped| *stopped) => {}
        }
    }

    /// Writes pending nodes. On failure, keeps them pending and returns `false`. Dropping the future does not cancel a
    /// write in progress.
    pub(super) async fn flush(self: &Arc<Self>) -> bool {
        let Some(path) = self.path.clone() else { return true };
        let writing = Arc::clone(self);
        let write = tokio::task::spawn_blocking(move || writing.flush_blocking(&path));
        write.await.unwrap_or(false)
    }

    fn flush_blocking(&self, path: &Path) -> bool {
        let _one_writer = self.writing.lock();
        let (adopted, changed_nodes) = {
            let mut state = self.state.lock();
            if state.unwritten.is_empty() {
                return true;
            }
            (state.adopted.clone(), std::mem::take(&mut state.unwritten))
        };
        let now = now_ms();
        let saved = file::save(path, &self.registry, now, &adopted, &changed_nodes);
        let mut state = self.state.lock();
        if let Err(error) = &saved {
            self.failures.fetch_add(1, Ordering::Relaxed);
            for (path, node) in changed_nodes {
                state.unwritten.entry(path).or_insert(node);
            }
            if !state.warned {
                tracing::warn!(path = ?self.path, error = %escaped(&error),
                    "cannot write the registry snapshot; retrying");
            }
        } else {
            self.written_at_ms.store(now, Ordering::Relaxed);
        }
        state.warned = saved.is_err();
        saved.is_ok()
    }

    /// Returns the time of the last known write by any process, in milliseconds since the Unix epoch. Returns `None` if
    /// the file has been neither loaded nor written.
    pub(super) fn written_at_ms(&self) -> Option<u64> {
        let found = self.loaded.get().map_or(0, |contents| contents.written_at_ms);
        Some(self.written_at_ms.load(Ordering::Relaxed).max(found)).filter(|at| *at > 0)
    }

    /// Returns the number of failed writes.
    pub(super) fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }
}

/// The file's nodes, overlaid with those that this process has adopted since.
#[derive(Debug)]
pub(super) struct Saved<'a> {
    snapshot: &'a Snapshot,
    contents: &'a Contents,
}

impl Saved<'_> {
    /// Returns the newer of the saved and the adopted node.
    pub(super) fn node(&self, path: &str) -> Option<Node> {
        let in_file = self.contents.nodes.get(path);
        let state = self.snapshot.state.lock();
        match state.adopted.get(path) {
            None => in_file.cloned(),
            Some(None) => None,
            Some(Some(adopted)) => {
                let newer = in_file.filter(|node| node.changed > adopted.changed && !state.prefers_adopted);
                Some(newer.unwrap_or(adopted).clone())
            }
        }
    }
}

/// Returns the milliseconds since the Unix epoch, or 0 if the clock is set before it.
pub(super) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// How long changes are collected before the file is written.
const DEBOUNCE: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use zms_core::metadata::ChangeId;

    use super::*;

    fn at(path: &str, changed: i64) -> Nodes {
        let data = format!("state {changed}").into();
        Nodes::from([(path.into(), Some(Node { data, version: 0, changed: ChangeId(changed) }))])
    }

    fn open(directory: &tempfile::TempDir) -> Arc<Snapshot> {
        Arc::new(Snapshot::new(Some(directory.path().join("state").join("snapshot.json")), "zk:2181"))
    }

    async fn write(snapshot: &Arc<Snapshot>, path: &str, changed: i64) {
        snapshot.put(&at(path, changed));
        assert!(snapshot.flush().await);
    }

    async fn saved_change(snapshot: &Snapshot, path: &str) -> Option<i64> {
        Some(snapshot.saved().await.node(path)?.changed.0)
    }

    #[tokio::test]
    async fn the_next_process_finds_adopted_nodes() {
        let dir = tempfile::tempdir().unwrap();
        let first = open(&dir);
        write(&first, "/t/x", 1).await;
        let second = open(&dir);
        let saved = second.saved().await;
        assert_eq!(saved.node("/t/x"), at("/t/x", 1).remove("/t/x").unwrap());
        assert_eq!(Some(saved.contents.written_at_ms), first.written_at_ms());
        assert_eq!(second.written_at_ms(), first.written_at_ms(), "shown before the second process writes");
    }

    #[tokio::test]
    async fn processes_with_one_file_keep_each_others_entries() {
        let dir = tempfile::tempdir().unwrap();
        let (one, other) = (open(&dir), open(&dir));
        write(&one, "/t/x", 1).await;
        write(&other, "/t/y", 2).await;
        assert_eq!(saved_change(&open(&dir), "/t/x").await, Some(1));

        // `one` no longer uses x, so its stale copy must not overwrite the one from `other`.
        write(&other, "/t/x", 3).await;
        write(&one, "/t/z", 4).await;
        assert_eq!(saved_change(&open(&dir), "/t/x").await, Some(3));
        assert_eq!(saved_change(&one, "/t/x").await, Some(3));
    }

    #[tokio::test]
    async fn a_rebuilt_registry_replaces_the_old_nodes() {
        let dir = tempfile::tempdir().unwrap();
        let before = open(&dir);
        write(&before, "/t/x", 9000).await;
        let after = open(&dir);
        write(&after, "/t/x", 2).await;
        assert_eq!(saved_change(&open(&dir), "/t/x").await, Some(2));
    }

    #[tokio::test]
    async fn a_deleted_node_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let snapshot = open(&dir);
        write(&snapshot, "/m/x", 1).await;
        snapshot.put(&Nodes::from([("/m/x".into(), None)]));
        assert_eq!(saved_change(&snapshot, "/m/x").await, None);
        assert!(snapshot.flush().await);
        assert_eq!(saved_change(&open(&dir), "/m/x").await, None);
    }

    #[tokio::test]
    async fn a_deleted_file_is_rewritten_in_full() {
        let dir = tempfile::tempdir().unwrap();
        let snapshot = open(&dir);
        write(&snapshot, "/t/x", 1).await;
        std::fs::remove_dir_all(dir.path().join("state")).unwrap();
        write(&snapshot, "/t/y", 2).await;
        assert_eq!(saved_change(&open(&dir), "/t/x").await, Some(1));
    }

    #[tokio::test]
    async fn a_failed_write_is_counted_and_retried() {
        let dir = tempfile::tempdir().unwrap();
        let in_the_way = dir.path().join("state");
        std::fs::write(&in_the_way, "not a directory").unwrap();
        let snapshot = open(&dir);
        snapshot.put(&at("/t/x", 1));
        assert!(!snapshot.flush().await);
        assert_eq!(snapshot.failures(), 1);
        std::fs::remove_file(&in_the_way).unwrap();
        assert!(snapshot.flush().await);
        assert_eq!(saved_change(&open(&dir), "/t/x").await, Some(1));
    }

    #[tokio::test]
    async fn a_disabled_snapshot_stores_nothing() {
        let snapshot = Arc::new(Snapshot::new(None, "zk:2181"));
        write(&snapshot, "/t/x", 1).await;
        assert_eq!(saved_change(&snapshot, "/t/x").await, None);
    }
}
