//! Maps registry paths to the entries that watch them.
//!
//! A service may use tens of thousands of topics with several nodes each, so each path is allocated once and shared.

use std::{collections::BTreeMap, sync::Arc};

/// Identifies an entry. IDs are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct EntryId(pub(super) u64);

/// A two-way index between paths and entries.
#[derive(Debug, Default)]
pub(super) struct WatchIndex {
    /// The IDs are sorted.
    watchers: BTreeMap<Arc<str>, Vec<EntryId>>,
    paths: BTreeMap<EntryId, Vec<Arc<str>>>,
}

impl WatchIndex {
    /// Records that `id` watches `path`. Call it before setting the watch, because an event without watchers is
    /// dropped.
    pub(super) fn add(&mut self, id: EntryId, path: &str) {
        let path = self.shared(path);
        let watchers = self.watchers.entry(Arc::clone(&path)).or_default();
        if let Err(index) = watchers.binary_search(&id) {
            watchers.insert(index, id);
            self.paths.entry(id).or_default().push(path);
        }
    }

    /// Returns the shared copy of `path`, or a new one if no entry watches it.
    pub(super) fn shared(&self, path: &str) -> Arc<str> {
        self.watchers.get_key_value(path).map_or_else(|| Arc::from(path), |(path, _)| Arc::clone(path))
    }

    /// Keeps only the paths of `id` for which `used` returns `true`.
    pub(super) fn retain(&mut self, id: EntryId, used: impl Fn(&str) -> bool) {
        let Some(paths) = self.paths.get_mut(&id) else { return };
        for path in paths.extract_if(.., |path| !used(path)) {
            let Some(watchers) = self.watchers.get_mut(&path) else { continue };
            if let Ok(index) = watchers.binary_search(&id) {
                watchers.remove(index);
            }
            if watchers.is_empty() {
                self.watchers.remove(&path);
            }
        }
    }

    /// Removes all paths of `id`.
    pub(super) fn remove(&mut self, id: EntryId) {
        self.retain(id, |_| false);
        self.paths.remove(&id);
    }

    /// Returns the entries that watch `path`.
    pub(super) fn watchers(&self, path: &str) -> impl Iterator<Item = EntryId> {
        self.watchers.get(path).into_iter().flatten().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watchers(index: &WatchIndex, path: &str) -> Vec<u64> {
        index.watchers(path).map(|id| id.0).collect()
    }

    #[test]
    fn a_path_is_indexed_while_any_entry_watches_it() {
        let mut index = WatchIndex::default();
        index.add(EntryId(1), "/c/a");
        index.add(EntryId(2), "/c/a");
        index.add(EntryId(1), "/t/x");
        index.add(EntryId(2), "/c/a");
        assert_eq!(watchers(&index, "/c/a"), [1, 2]);

        index.retain(EntryId(1), |path| path == "/t/x");
        assert_eq!(watchers(&index, "/c/a"), [2]);
        assert_eq!(watchers(&index, "/t/x"), [1]);

        index.remove(EntryId(1));
        index.remove(EntryId(2));
        index.retain(EntryId(2), |_| false);
        assert!(index.watchers.is_empty() && index.paths.is_empty());
    }
}
