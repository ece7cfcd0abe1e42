//! Tracks the route that an entry has adopted, and decides whether a newly read route may replace it.

use std::sync::Arc;

use zms_core::metadata::{ChangeId, Format, path::MIGRATIONS};

use super::{
    fault::{Rejection, RouteFault},
    peers::group_entry,
    route::{Resolution, Route},
};
use crate::registry::port::Node;

/// The adopted route of one entry, and the versions of the nodes that it was built from.
#[derive(Debug, Default)]
pub(super) struct Adoption {
    route: Option<Route>,
    /// The latest adopted version of each path. Clusters that are no longer used stay in the list, so that a switch
    /// back cannot adopt an older description.
    adopted: Vec<(Arc<str>, NodeVersion)>,
    rejection: Option<Rejection>,
    pub(super) group_format: Option<Format>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct NodeVersion {
    changed: ChangeId,
    version: i32,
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
    /// Compares node by node, so that a newer cluster node cannot hide an older topic node.
    pub(super) fn compare(&self, resolution: &Resolution) -> Comparison {
        let is_migrating = self.route.as_ref().and_then(Route::moving).is_some();
        for (path, node) in &resolution.nodes {
            let Some(adopted) = self.version_of(path) else { continue };
            let changed = node.as_ref().map(|node| node.changed);
            // Migration nodes are never deleted, so a missing one indicates a stale read.
            let vanished = is_migrating && path.starts_with(MIGRATIONS);
            if changed.map_or(vanished, |changed| changed < adopted.changed) {
                let fault = RouteFault::Older { path: path.to_string() };
                return Comparison::Older(Rejection { fault, changed });
            }
        }
        let same = self.route.as_ref().is_some_and(|route| route.is_equivalent(&resolution.route));
        if same { Comparison::Same } else { Comparison::New }
    }

    /// Returns whether the node at `path` was deleted and created again: it changed, but its version did not increase.
    pub(super) fn was_recreated(&self, resolution: &Resolution, path: &str) -> bool {
        let now = resolution.nodes.get(path).and_then(Option::as_ref);
        let (Some(now), Some(adopted)) = (now, self.version_of(path)) else { return false };
        now.changed != adopted.changed && now.version <= adopted.version
    }

    /// Resets the version of a recreated node, so that the next read is accepted.
    pub(super) fn forget_version(&mut self, path: &str) {
        if let Some((_, adopted)) = self.adopted.iter_mut().find(|(known, _)| **known == *path) {
            adopted.version = -1;
        }
    }

    /// Records that the client now uses `resolution`.
    pub(super) fn adopted(&mut self, resolution: &Resolution) {
        for (path, node) in &resolution.nodes {
            let Some(Node { changed, version, .. }) = node else { continue };
            let node_version = NodeVersion { changed: *changed, version: *version };
            match self.adopted.iter_mut().find(|(known, _)| known == path) {
                Some((_, adopted)) => *adopted = node_version,
                None => self.adopted.push((Arc::clone(path), node_version)),
            }
        }
        self.route = Some(resolution.route.clone());
        self.rejection = None;
        self.group_format = group_entry(&resolution.nodes).map(|entry| entry.format());
    }

    fn version_of(&self, path: &str) -> Option<NodeVersion> {
        self.adopted.iter().find(|(known, _)| **known == *path).map(|(_, node_version)| *node_version)
    }

    /// Returns whether no route has been adopted yet.
    pub(super) fn is_empty(&self) -> bool {
        self.route.is_none()
    }

    /// Records a rejection. Returns `true` if it differs from the previous one and should be logged.
    pub(super) fn record_rejection(&mut self, rejection: &Rejection) -> bool {
        self.rejection.replace(rejection.clone()).as_ref() != Some(rejection)
    }
}
