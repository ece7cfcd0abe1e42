//! Which entries use which registry nodes, so that an event finds the entries it concerns.
//!
//! A service may know tens of thousands of topics, with a few nodes each: their paths are kept once, here, for all who need
//! them.

use std::{collections::BTreeMap, sync::Arc};

/// Number of an entry, never used twice in a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct EntryId(pub(super) u64);

/// Paths and the entries that use them, both ways.
#[derive(Debug, Default)]
pub(super) struct WatchIndex {
    /// Ids in ascending order.
    users: BTreeMap<Arc<str>, Vec<EntryId>>,
    paths: BTreeMap<EntryId, Vec<Arc<str>>>,
}

impl WatchIndex {
    /// `id` uses `path`. Must be called before the watch is armed: an event that finds nobody interested is dropped.
    pub(super) fn add(&mut self, id: EntryId, path: &str) {
        let known = self.paths.entry(id).or_default();
        if known.iter().any(|known| **known == *path) {
            return;
        }
        let path = match self.users.get_key_value(path) {
            Some((path, _)) => Arc::clone(path),
            None => Arc::from(path),
        };
        known.push(Arc::clone(&path));
        let users = self.users.entry(path).or_default();
        if let Err(place) = users.binary_search(&id) {
            users.insert(place, id);
        }
    }

    /// `path`, as all have it while somebody uses it.
    pub(super) fn shared(&self, path: &str) -> Arc<str> {
        self.users.get_key_value(path).map_or_else(|| Arc::from(path), |(path, _)| Arc::clone(path))
    }

    /// `id` uses only those of its paths any more that are `used`.
    pub(super) fn retain(&mut self, id: EntryId, used: impl Fn(&str) -> bool) {
        let Some(paths) = self.paths.get_mut(&id) else { return };
        let dropped: Vec<Arc<str>> = paths.extract_if(.., |path| !used(path)).collect();
        for path in dropped {
            self.forget(id, &path);
        }
    }

    /// `id` uses nothing any more.
    pub(super) fn remove(&mut self, id: EntryId) {
        for path in self.paths.remove(&id).unwrap_or_default() {
            self.forget(id, &path);
        }
    }

    /// The entries that use `path`.
    pub(super) fn users(&self, path: &str) -> impl Iterator<Item = EntryId> {
        self.users.get(path).into_iter().flatten().copied()
    }

    fn forget(&mut self, id: EntryId, path: &str) {
        let Some(users) = self.users.get_mut(path) else { return };
        if let Ok(place) = users.binary_search(&id) {
            users.remove(place);
        }
        if users.is_empty() {
            self.users.remove(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(interests: &WatchIndex, path: &str) -> Vec<u64> {
        interests.users(path).map(|id| id.0).collect()
    }

    #[test]
    fn a_path_is_known_as_long_as_one_entry_uses_it() {
        let mut interests = WatchIndex::default();
        interests.add(EntryId(1), "/c/a");
        interests.add(EntryId(2), "/c/a");
        interests.add(EntryId(1), "/t/x");
        interests.add(EntryId(2), "/c/a");
        assert_eq!(users(&interests, "/c/a"), [1, 2]);

        interests.retain(EntryId(1), |path| path == "/t/x");
        assert_eq!(users(&interests, "/c/a"), [2]);
        assert_eq!(users(&interests, "/t/x"), [1]);

        interests.remove(EntryId(1));
        interests.remove(EntryId(2));
        interests.retain(EntryId(2), |_| false);
        assert!(interests.users.is_empty() && interests.paths.is_empty());
    }
}
