//! Tracks the route that an entry has adopted, and decides whether a newly read route may replace it.

use std::sync::Arc;

use zms_core::{
    metadata::{Format, path::MIGRATIONS},
    migration::restore::NodeVersion,
};

use super::{
    fault::{Rejection, RouteFault},
    peers::group_entry,
    route::Resolution,
    snapshot::Nodes,
};
use crate::{registry::port::Node, settings::is_cluster};

/// The adopted route of one entry, and the versions of the nodes that it was built from.
#[derive(Debug, Default)]
pub(super) struct Adoption {
    resolution: Option<Resolution>,
    /// The latest adopted version of each path. Clusters that are no longer used stay in the list, so that a switch
    /// back cannot adopt an older description.
    adopted: Vec<(Arc<str>, NodeVersion)>,
    rejection: Option<Rejection>,
    pub(super) group_format: Option<Format>,
    /// The registry has been older than the route. Later writes may hide that, so the client remembers it.
    pub(super) has_seen_restore: bool,
}

/// The result of comparing a resolution with the adopted route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Comparison {
    /// The route differs. Push it to the client, then call [`Adoption::adopted`].
    New,
    /// The route is unchanged. Only call [`Adoption::adopted`].
    Same,
    /// A node is older than the adopted one. Keep the current route.
    Older(Rejection),
}

impl Adoption {
    /// Returns the state of a client that uses `resolution`.
    pub(super) fn of(resolution: Resolution) -> Self {
        let mut adoption = Self::default();
        adoption.adopted(resolution);
        adoption
    }

    pub(super) fn resolution(&self) -> Option<&Resolution> {
        self.resolution.as_ref()
    }

    pub(super) fn compare(&self, resolution: &Resolution) -> Comparison {
        if let Some(rejection) = self.older_node(&resolution.nodes) {
            return Comparison::Older(rejection);
        }
        let same = self.resolution().is_some_and(|known| known.route.is_equivalent(&resolution.route));
        if same { Comparison::Same } else { Comparison::New }
    }

    /// Compares node by node, so that a newer cluster node cannot hide an older topic node.
    fn older_node(&self, nodes: &Nodes) -> Option<Rejection> {
        let is_migrating = self.resolution().is_some_and(|known| known.route.moving().is_some());
        nodes.iter().find_map(|(path, node)| {
            let (adopted, changed) = (self.version_of(path)?, node.as_ref().map(|node| node.changed));
            // Migration nodes are never deleted, so a missing one indicates a stale read.
            let vanished = is_migrating && path.starts_with(MIGRATIONS);
            let is_older = changed.map_or(vanished, |changed| changed < adopted.changed);
            is_older.then(|| Rejection { fault: RouteFault::Older { path: path.to_string() }, changed })
        })
    }

    /// Returns whether `nodes` come from a server that lags. A restore would have broken the connection.
    pub(super) fn is_lagging_read(&self, nodes: &Nodes, connection: u64) -> bool {
        let is_same_connection =
            self.resolution().is_some_and(|it| it.provenance.connection == Some(connection));
        is_same_connection && !self.has_seen_restore && self.older_node(nodes).is_some()
    }

    /// Returns whether the node at `path` was deleted and created again: it changed, but its version did not
    /// increase.
    pub(super) fn was_recreated(&self, nodes: &Nodes, path: &str) -> bool {
        let now = nodes.get(path).and_then(Option::as_ref);
        let (Some(now), Some(adopted)) = (now, self.version_of(path)) else { return false };
        now.changed != adopted.changed && now.version <= adopted.version
    }

    /// Lets a restored registry's nodes pass, however old they are.
    pub(super) fn forget_versions(&mut self) {
        self.adopted.clear();
        self.has_seen_restore = true;
    }

    /// Resets the version of a recreated node, so that the next read is accepted.
    pub(super) fn forget_version(&mut self, path: &str) {
        if let Some((_, adopted)) = self.adopted.iter_mut().find(|(known, _)| **known == *path) {
            adopted.version = -1;
        }
    }

    /// Records that the client now uses `resolution`.
    pub(super) fn adopted(&mut self, mut resolution: Resolution) {
        for (path, node) in &resolution.nodes {
            let known = self.adopted.iter().position(|(known, _)| known == path);
            match (known, node.as_ref().map(version_of)) {
                (Some(index), Some(version)) => self.adopted[index].1 = version,
                (None, Some(version)) => self.adopted.push((Arc::clone(path), version)),
                (_, None) => {}
            }
        }
        self.rejection = None;
        self.has_seen_restore = false;
        self.group_format = group_entry(&resolution.nodes).map(|entry| entry.format());
        // Thousands of entries would each keep a copy of their cluster's node.
        resolution.nodes.retain(|path, node| node.is_some() && !is_cluster(path));
        self.resolution = Some(resolution);
    }

    pub(super) fn version_of(&self, path: &str) -> Option<NodeVersion> {
        self.adopted.iter().find(|(known, _)| **known == *path).map(|(_, node_version)| *node_version)
    }

    /// Returns whether no route has been adopted yet.
    pub(super) fn is_empty(&self) -> bool {
        self.resolution.is_none()
    }

    /// Records a rejection. Returns `true` if it differs from the previous one and should be logged.
    pub(super) fn record_rejection(&mut self, rejection: &Rejection) -> bool {
        self.rejection.replace(rejection.clone()).as_ref() != Some(rejection)
    }
}

pub(super) fn version_of(node: &Node) -> NodeVersion {
    NodeVersion { changed: node.changed, version: node.version }
}
