//! Says which registry a route came from, and how recent its knowledge is.

use serde::{Deserialize, Serialize};
use zms_core::metadata::path::CLUSTERS;

use super::{route::Route, router::Router, target::RouteTarget};
use crate::registry::port::{Node, RegistryError};

/// The facts about a route that its nodes do not show.
///
/// The snapshot stores them for each entry, because entries share nodes, and one entry may follow a restored
/// registry while another does not.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Provenance {
    /// The [identity](Router::registry_identity) of the registry, if it is known.
    pub(super) registry: Option<String>,
    /// The time of the last event in the topic's migration record.
    pub(super) last_event_ms: u64,
    /// The connection over which the route was read. `None` for a route from the snapshot.
    #[serde(skip)]
    pub(super) connection: Option<u64>,
}

impl Provenance {
    /// Returns the key among the snapshot's nodes. No node of the registry has it.
    pub(super) fn key(target: &RouteTarget, route: &Route) -> String {
        format!("{}#{}", target.path(), route.topic())
    }

    /// Encodes the facts of a route that was built from `entry`.
    pub(super) fn to_node(&self, entry: &Node) -> Node {
        Node { data: serde_json::to_vec(self).unwrap_or_default().into(), ..entry.clone() }
    }

    /// Returns `None` if an earlier version, which does not store these facts, has replaced `entry` since.
    pub(super) fn from_node(node: &Node, entry: &Node) -> Option<Self> {
        serde_json::from_slice(&node.data).ok().filter(|_| node.changed == entry.changed)
    }
}

/// The identity of the registry, and the connection over which it was read.
pub(super) type KnownIdentity = Option<(u64, Option<String>)>;

impl Router {
    /// Returns when the parent of the clusters was created. A restored volume keeps that, and a rebuilt
    /// registry does not. `None` if there is no such node, or the registry does not tell.
    ///
    /// It is read once for each connection, and again if `is_doubtful`.
    pub(super) async fn registry_identity(
        &self,
        connection: u64,
        is_doubtful: bool,
    ) -> Result<Option<String>, RegistryError> {
        let mut known = self.identity.lock().await;
        if let Some((_, identity)) = known.as_ref().filter(|(of, _)| *of == connection && !is_doubtful) {
            return Ok(identity.clone());
        }
        let identity =
            match tokio::try_join!(self.registry.created(CLUSTERS), self.registry.created_at_ms(CLUSTERS)) {
                Ok((created, at_ms)) => created.map(|it| format!("{}@{}", it.0, at_ms.unwrap_or_default())),
                Err(RegistryError::Denied { .. }) => None,
                Err(error) => return Err(error),
            };
        Ok(known.insert((connection, identity)).1.clone())
    }
}
