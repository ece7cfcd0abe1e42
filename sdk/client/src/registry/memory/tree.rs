//! The node tree of the in-memory registry, with versions and atomic transactions.

use std::collections::BTreeMap;

use bytes::Bytes;
use zms_core::metadata::ChangeId;

use crate::registry::{
    path::{check_data, check_path, check_version, parent},
    port::{Node, Op, RegistryError},
};

/// Identifies the owner of an ephemeral node.
pub(super) type SessionId = u64;

#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) node: Node,
    pub(super) created: ChangeId,
    /// The owning session, if the node is ephemeral.
    pub(super) owner: Option<SessionId>,
}

/// The root always exists and is not stored.
#[derive(Debug, Clone, Default)]
pub(super) struct Tree {
    nodes: BTreeMap<String, Entry>,
    last_change: ChangeId,
    /// The modified paths whose watches have not fired yet.
    pub(super) touched: Vec<String>,
}

impl Tree {
    pub(super) fn get(&self, path: &str) -> Option<&Entry> {
        self.nodes.get(path)
    }

    pub(super) fn children(&self, path: &str) -> Option<Vec<String>> {
        if path != "/" && !self.nodes.contains_key(path) {
            return None;
        }
        let prefix = child_prefix(path);
        let names = self.below(&prefix).filter_map(|child| child.strip_prefix(prefix.as_str()));
        Some(names.filter(|name| !name.contains('/')).map(str::to_owned).collect())
    }

    /// Creates a persistent node and any missing parents.
    pub(super) fn create_with_parents(&mut self, path: &str, data: Bytes) -> Result<(), RegistryError> {
        self.transaction(|tree| {
            check_path(path)?;
            for (end, _) in path.match_indices('/').skip(1) {
                if !tree.nodes.contains_key(&path[..end]) {
                    tree.create(&path[..end], Bytes::new(), None)?;
                }
            }
            tree.create(path, data, None)
        })
    }

    pub(super) fn commit(&mut self, ops: &[Op]) -> Result<(), RegistryError> {
        self.transaction(|tree| ops.iter().try_for_each(|op| tree.apply(op)))
    }

    /// See [`crate::registry::port::Registry::register`].
    pub(super) fn register(
        &mut self,
        path: &str,
        data: Bytes,
        owner: SessionId,
    ) -> Result<(), RegistryError> {
        let Some(entry) = self.nodes.get(path) else {
            return self.transaction(|tree| tree.create(path, data, Some(owner)));
        };
        let version = entry.node.version;
        match entry.owner {
            None => Err(RegistryError::Exists { path: path.to_owned() }),
            Some(found) if found == owner && entry.node.data == data => Ok(()),
            Some(found) if found == owner => self.transaction(|tree| tree.set(path, data, version)),
            Some(_) => self.transaction(|tree| {
                tree.delete(path, version)?;
                tree.create(path, data, Some(owner))
            }),
        }
    }

    /// Removes an ephemeral node of any session. Succeeds if it does not exist.
    pub(super) fn unregister(&mut self, path: &str) -> Result<(), RegistryError> {
        match self.nodes.get(path).map(|entry| (entry.owner, entry.node.version)) {
            None => Ok(()),
            Some((None, _)) => Err(RegistryError::Invalid { reason: format!("{path} is not ephemeral") }),
            Some((Some(_), version)) => self.transaction(|tree| tree.delete(path, version)),
        }
    }

    /// Removes the ephemeral nodes of a session.
    pub(super) fn end_session(&mut self, owner: SessionId) {
        self.last_change.0 += 1;
        let ephemeral = self.nodes.iter().filter(|(_, entry)| entry.owner == Some(owner));
        self.touched.extend(ephemeral.map(|(path, _)| path.clone()));
        self.nodes.retain(|_, entry| entry.owner != Some(owner));
    }

    /// Applies `change` to a copy, which replaces the tree only if every step succeeds.
    fn transaction(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<(), RegistryError>,
    ) -> Result<(), RegistryError> {
        let mut copy = self.clone();
        copy.last_change.0 += 1;
        change(&mut copy)?;
        *self = copy;
        Ok(())
    }

    fn apply(&mut self, op: &Op) -> Result<(), RegistryError> {
        match op {
            Op::Check { path, version } => self.expect(path, *version).map(drop),
            Op::Create { path, data } => self.create(path, data.clone(), None),
            Op::Set { path, data, version } => self.set(path, data.clone(), *version),
            Op::Delete { path, version } => self.delete(path, *version),
        }
    }

    fn create(&mut self, path: &str, data: Bytes, owner: Option<SessionId>) -> Result<(), RegistryError> {
        check_path(path)?;
        check_data(path, &data)?;
        if path == "/" || self.nodes.contains_key(path) {
            return Err(RegistryError::Exists { path: path.to_owned() });
        }
        if let Some(parent) = parent(path) {
            let Some(above) = self.nodes.get(parent) else {
                return Err(RegistryError::Missing { path: parent.to_owned() });
            };
            if above.owner.is_some() {
                let reason = format!("{parent} is ephemeral and can have no children");
                return Err(RegistryError::Invalid { reason });
            }
        }
        let node = Node { data, version: 0, changed: self.last_change };
        self.nodes.insert(path.to_owned(), Entry { created: node.changed, node, owner });
        self.touched.push(path.to_owned());
        Ok(())
    }

    fn set(&mut self, path: &str, data: Bytes, version: i32) -> Result<(), RegistryError> {
        check_data(path, &data)?;
        let changed = self.last_change;
        let entry = self.expect(path, version)?;
        entry.node = Node { data, version: version + 1, changed };
        self.touched.push(path.to_owned());
        Ok(())
    }

    fn delete(&mut self, path: &str, version: i32) -> Result<(), RegistryError> {
        self.expect(path, version)?;
        if self.below(&child_prefix(path)).next().is_some() {
            return Err(RegistryError::NotEmpty { path: path.to_owned() });
        }
        self.nodes.remove(path);
        self.touched.push(path.to_owned());
        Ok(())
    }

    fn expect(&mut self, path: &str, version: i32) -> Result<&mut Entry, RegistryError> {
        check_path(path)?;
        check_version(path, version)?;
        match self.nodes.get_mut(path) {
            None => Err(RegistryError::Missing { path: path.to_owned() }),
            Some(entry) if entry.node.version == version => Ok(entry),
            Some(_) => Err(RegistryError::Conflict { path: path.to_owned() }),
        }
    }

    fn below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.nodes
            .range(prefix.to_owned()..)
            .map(|(path, _)| path.as_str())
            .take_while(move |path| path.starts_with(prefix))
    }
}

fn child_prefix(path: &str) -> String {
    if path == "/" { path.to_owned() } else { format!("{path}/") }
}
