//! Keeps a cluster's layouts in the registry, and remembers them for the time that it is down.
//!
//! This is a stored format. `/zms/layout/<cluster>/<topic>` holds the JSON of a [`Layout`], under the topic's
//! name on the brokers. The parent has data if the entry is named after one of the name servers' clusters.

use std::{
    collections::HashMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use zms_core::metadata::{
    name::ClusterName,
    path::{CLUSTERS, LAYOUTS},
};

use super::{error::failure, layout::Layout};
use crate::{
    engine::{EngineError, FailureKind},
    registry::port::{Node, Registry, RegistryError, SessionState},
};

/// How long a layout is used without reading it again, as long as the name servers agree with it.
pub(super) const MAX_AGE: Duration = Duration::from_secs(5);
/// The time that a lookup spends on a request to the registry, if it can do without the result.
const PATIENCE: Duration = Duration::from_secs(1);
const NAMED: &[u8] = br#"{"isNamedAfterBrokerCluster":true}"#;

/// The behaviour of a client that has no cached layout and cannot read one from the registry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reliance {
    /// A producer or consumer soon uses the name servers' copies.
    Brief,
    /// An admin client does so only after the request has failed. Consumers have such a client too.
    Patient,
    /// A migration fails, because a copy may lack a broker that is down.
    Required,
}

pub(super) struct LayoutStore {
    /// `None` for a client that was opened directly through the engine.
    registry: Option<Weak<dyn Registry>>,
    parent: String,
    pub(super) reliance: Reliance,
    known: Mutex<HashMap<String, Stored>>,
    is_named: Mutex<Option<bool>>,
    has_failed: AtomicBool,
}

/// The last known layout of a topic.
#[derive(Clone)]
pub(super) struct Stored {
    pub(super) layout: Layout,
    /// The version of the node, if the registry has one.
    version: Option<i32>,
    /// Whether the last request to the registry has failed.
    is_unconfirmed: bool,
    read_at: Instant,
}

impl Stored {
    /// Returns the layout with the changes that only the name servers' copies have.
    pub(super) fn updated_by(&self, copies: &[Layout]) -> Layout {
        let mut layout = self.layout.clone();
        match copies.iter().max_by_key(|copy| copy.revision) {
            Some(copy) if self.version.is_some() => layout.extend_by(copy),
            Some(copy) if copy.revision > layout.revision => layout.clone_from(copy),
            _ => {}
        }
        layout
    }
}

impl LayoutStore {
    pub(super) fn new(registry: Option<Weak<dyn Registry>>, cluster: &ClusterName) -> Self {
        let parent = format!("{LAYOUTS}/{cluster}");
        Self {
            registry,
            parent,
            reliance: Reliance::Brief,
            known: Mutex::default(),
            is_named: Mutex::default(),
            has_failed: AtomicBool::new(false),
        }
    }

    /// Returns whether the registry lacks a layout that this client could write there now.
    pub(super) fn is_unsaved(&self, stored: &Stored) -> bool {
        self.registry.is_some() && stored.version.is_none() && !stored.is_unconfirmed
    }

    /// Returns `true` once, so that a client without the right to write logs that only once.
    pub(super) fn is_first_failure(&self) -> bool {
        !self.has_failed.swap(true, Relaxed)
    }

    /// Reads a topic's layout, unless this client has done so within `max_age`. It is empty if there is none.
    pub(super) async fn read(&self, topic: &str, max_age: Duration) -> Result<Stored, EngineError> {
        let known = self.known.lock().get(topic).cloned();
        if let Some(known) = known.as_ref().filter(|it| it.read_at.elapsed() < max_age) {
            return Ok(known.clone());
        }
        let path = format!("{}/{topic}", self.parent);
        let reliance = if known.is_none() { self.reliance } else { Reliance::Brief };
        let read_at = Instant::now();
        let empty = || Stored { layout: Layout::default(), version: None, is_unconfirmed: false, read_at };
        let known = Stored { read_at, ..known.unwrap_or_else(empty) };
        let stored = match self.read_node(&path, reliance).await {
            Ok(Some(node)) => {
                let invalid =
                    |_| failure(FailureKind::Unsuited, format!("{path} in the registry is invalid"));
                let layout = serde_json::from_slice(&node.data).map_err(invalid)?;
                Stored { layout, version: Some(node.version), is_unconfirmed: false, read_at }
            }
            Ok(None) => Stored { version: None, is_unconfirmed: false, ..known },
            Err(error) if reliance == Reliance::Required => return Err(unavailable(&path, &error)),
            Err(_) => Stored { is_unconfirmed: true, ..known },
        };
        self.known.lock().insert(topic.to_owned(), stored.clone());
        Ok(stored)
    }

    /// Replaces `previous`, and returns `false` if another client has done so first. After an error, this
    /// client alone remembers the layout.
    pub(super) async fn write(
        &self,
        topic: &str,
        previous: &Stored,
        layout: &Layout,
    ) -> Result<bool, EngineError> {
        let path = format!("{}/{topic}", self.parent);
        let data = Bytes::from(serde_json::to_vec(layout).expect("strings and numbers serialize"));
        let written = self.write_node(&path, data, previous.version).await;
        // A client that cannot read the node would lose every further attempt too.
        if !previous.is_unconfirmed
            && matches!(written, Err(RegistryError::Conflict { .. } | RegistryError::Exists { .. }))
        {
            return Ok(false);
        }
        let stored = Stored {
            layout: layout.clone(),
            version: *written.as_ref().unwrap_or(&previous.version),
            is_unconfirmed: written.is_err(),
            read_at: Instant::now(),
        };
        self.known.lock().insert(topic.to_owned(), stored);
        written.map(|_| true).map_err(|error| unavailable(&path, &error))
    }

    /// Returns the topics that have a layout in the registry.
    pub(super) async fn topics(&self) -> Result<Vec<String>, EngineError> {
        let children = async { self.connected()?.children(&self.parent).await };
        Ok(children.await.map_err(|error| unavailable(&self.parent, &error))?.unwrap_or_default())
    }

    /// Returns whether the name servers have ever listed a cluster with the entry's name, as they do now if
    /// `is_listed`. They stop listing it while all of its brokers are down.
    pub(super) async fn is_named(&self, is_listed: bool) -> Result<bool, EngineError> {
        if let Some(known) = self.is_named.lock().filter(|known| *known || !is_listed) {
            return Ok(known);
        }
        let reliance = if is_listed { Reliance::Brief } else { self.reliance };
        let node = match self.read_node(&self.parent, reliance).await {
            Ok(node) => node,
            Err(error) if reliance == Reliance::Required => return Err(unavailable(&self.parent, &error)),
            Err(_) => return Ok(is_listed),
        };
        let was_listed = node.as_ref().is_some_and(|node| !node.data.is_empty());
        if is_listed && !was_listed {
            // The next client tries again.
            let _ = self.write_node(&self.parent, Bytes::from_static(NAMED), node.map(|it| it.version)).await;
        }
        Ok(*self.is_named.lock().insert(is_listed || was_listed))
    }

    pub(super) async fn read_node(
        &self,
        path: &str,
        reliance: Reliance,
    ) -> Result<Option<Node>, RegistryError> {
        if self.registry.is_none() {
            return Ok(None);
        }
        let registry = self.connected()?;
        if reliance > Reliance::Brief {
            registry.read(path).await
        } else {
            briefly(registry.read(path)).await
        }
    }

    /// Returns the node's new version.
    pub(super) async fn write_node(
        &self,
        path: &str,
        data: Bytes,
        version: Option<i32>,
    ) -> Result<Option<i32>, RegistryError> {
        if self.registry.is_none() {
            return Ok(None);
        }
        let registry = self.connected()?;
        let write = async {
            match version {
                Some(version) => registry.set(path, data, version).await.map(Some),
                // The first client of an empty ensemble would own its nodes.
                None if registry.read(CLUSTERS).await?.is_none() => {
                    Err(RegistryError::Missing { path: CLUSTERS.to_owned() })
                }
                None => registry.create(path, data).await.map(|()| Some(0)),
            }
        };
        if self.reliance > Reliance::Brief { write.await } else { briefly(write).await }
    }

    fn connected(&self) -> Result<Arc<dyn Registry>, RegistryError> {
        let registry = self.registry.as_ref().and_then(Weak::upgrade).ok_or(RegistryError::Closed)?;
        let is_connected = registry.session().borrow().state == SessionState::Connected;
        let reason = || RegistryError::Unavailable { reason: "not connected".to_owned() };
        is_connected.then_some(registry).ok_or_else(reason)
    }
}

async fn briefly<T>(request: impl Future<Output = Result<T, RegistryError>>) -> Result<T, RegistryError> {
    let reason = || format!("no response within {PATIENCE:?}");
    timeout(PATIENCE, request).await.unwrap_or_else(|_| Err(RegistryError::Unavailable { reason: reason() }))
}

/// The kind is not `Unreachable`, which would blame the brokers.
pub(super) fn unavailable(path: &str, error: &RegistryError) -> EngineError {
    failure(FailureKind::Other, format!("cannot use {path}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::{MemoryRegistry, port::SharedRegistry};

    #[tokio::test]
    async fn one_of_two_writers_wins_and_only_a_migration_needs_the_registry() {
        let registry: SharedRegistry = Arc::new(MemoryRegistry::new());
        registry.create(CLUSTERS, Bytes::new()).await.unwrap();
        let open = |reliance| LayoutStore {
            reliance,
            ..LayoutStore::new(Some(Arc::downgrade(&registry)), &ClusterName::new("r").unwrap())
        };
        let [first, second] = [open(Reliance::Brief), open(Reliance::Brief)];
        let empty = first.read("orders", MAX_AGE).await.unwrap();
        let mut layout = Layout::default();
        layout.resize("broker-a", 2);
        assert!(first.write("orders", &empty, &layout).await.unwrap());
        assert!(!second.write("orders", &empty, &Layout::default()).await.unwrap());
        assert_eq!(second.read("orders", Duration::ZERO).await.unwrap().layout, layout);

        registry.close().await;
        assert_eq!(second.read("orders", Duration::ZERO).await.unwrap().layout, layout);
        assert_eq!(open(Reliance::Patient).read("orders", MAX_AGE).await.unwrap().layout, Layout::default());
        assert!(open(Reliance::Required).read("orders", MAX_AGE).await.is_err());
    }
}
