//! Elects one controller. Each candidate has an ephemeral node, and the oldest node wins.
//!
//! Safety does not depend on the result: every migration step is a compare-and-set, so two leaders only duplicate work.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::try_join_all;
use zms_core::metadata::path::CONTROLLERS;

use crate::registry::port::{RegistryError, SharedRegistry};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Election {
    registry: SharedRegistry,
    name: String,
    /// The session in which this controller created its node.
    session: Option<u64>,
}

impl Election {
    pub(super) fn new(registry: SharedRegistry, name: String) -> Self {
        Self { registry, name, session: None }
    }

    /// Joins or leaves the election, and returns the candidates with the leader first.
    pub(super) async fn update(&mut self, is_candidate: bool) -> Result<Vec<String>, RegistryError> {
        let mut candidates = self.candidates().await?;
        let is_listed = candidates.contains(&self.name);
        if !is_candidate {
            if is_listed {
                self.leave().await?;
                candidates.retain(|name| *name != self.name);
            }
            return Ok(candidates);
        }
        let session = self.registry.session().borrow().epoch;
        if is_listed && self.session == Some(session) {
            return Ok(candidates);
        }
        if candidates.is_empty() {
            match self.registry.create(CONTROLLERS, Bytes::new()).await {
                Ok(()) | Err(RegistryError::Exists { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.session = Some(self.registry.register(&self.path(), Bytes::new()).await?);
        self.candidates().await
    }

    async fn leave(&mut self) -> Result<(), RegistryError> {
        self.session = None;
        self.registry.unregister(&self.path()).await
    }

    async fn candidates(&self) -> Result<Vec<String>, RegistryError> {
        let names = self.registry.children(CONTROLLERS).await?.unwrap_or_default();
        let nodes = try_join_all(names.into_iter().map(|name| async move {
            let node = self.registry.read(&format!("{CONTROLLERS}/{name}")).await?;
            Ok::<_, RegistryError>(node.map(|node| (node.changed, name)))
        }));
        let mut nodes: Vec<_> = nodes.await?.into_iter().flatten().collect();
        nodes.sort();
        Ok(nodes.into_iter().map(|(_, name)| name).collect())
    }

    fn path(&self) -> String {
        format!("{CONTROLLERS}/{}", self.name)
    }
}

/// The registry session may outlive the controller.
impl Drop for Election {
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (registry, path) = (Arc::clone(&self.registry), self.path());
        runtime.spawn(async move {
            while let Err(RegistryError::Unavailable { .. }) = registry.unregister(&path).await {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        });
    }
}
