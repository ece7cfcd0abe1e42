//! Elects one controller. Each candidate has an ephemeral node, and the oldest node wins.
//!
//! Safety does not depend on the result: every migration step is a compare-and-set, so two leaders only duplicate work.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use zms_core::{metadata::path::CONTROLLERS, migration::failover::FailoverPolicy};
use zms_sdk_client::registry::port::{RegistryError, SharedRegistry};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The data of a candidate's node.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Published {
    cool_down_ms: u64,
}

/// The candidates, with the leader first.
pub(super) struct Candidates(Vec<(String, Option<Published>)>);

impl Candidates {
    pub(super) async fn read(registry: &SharedRegistry) -> Result<Self, RegistryError> {
        let names = registry.children(CONTROLLERS).await?.unwrap_or_default();
        let nodes = try_join_all(names.into_iter().map(|name| async move {
            let node = registry.read(&format!("{CONTROLLERS}/{name}")).await?;
            Ok::<_, RegistryError>(
                node.map(|node| ((node.changed, name), serde_json::from_slice(&node.data).ok())),
            )
        }));
        let nodes: BTreeMap<_, _> = nodes.await?.into_iter().flatten().collect();
        Ok(Self(nodes.into_iter().map(|((_, name), published)| (name, published)).collect()))
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.0.iter().map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn has_leader(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns `policy` with the leader's cool-down, which is the one that applies.
    pub(super) fn leading(&self, mut policy: FailoverPolicy) -> FailoverPolicy {
        if let Some((_, Some(published))) = self.0.first() {
            policy.cool_down = Duration::from_millis(published.cool_down_ms);
        }
        policy
    }
}

pub(super) struct Election {
    registry: SharedRegistry,
    name: String,
    data: Bytes,
    /// The session in which this controller created its node.
    session: Option<u64>,
}

impl Election {
    pub(super) fn new(registry: SharedRegistry, name: String, policy: FailoverPolicy) -> Self {
        let published =
            Published { cool_down_ms: policy.cool_down.as_millis().try_into().unwrap_or(u64::MAX) };
        let data = serde_json::to_vec(&published).unwrap_or_default().into();
        Self { registry, name, data, session: None }
    }

    /// Joins or leaves the election.
    pub(super) async fn update(&mut self, is_candidate: bool) -> Result<Candidates, RegistryError> {
        let mut candidates = Candidates::read(&self.registry).await?;
        let is_listed = candidates.names().contains(&self.name);
        if !is_candidate {
            if is_listed {
                self.leave().await?;
                candidates.0.retain(|(name, _)| *name != self.name);
            }
            return Ok(candidates);
        }
        let session = self.registry.session().borrow().epoch;
        if is_listed && self.session == Some(session) {
            return Ok(candidates);
        }
        if candidates.0.is_empty() {
            match self.registry.create(CONTROLLERS, Bytes::new()).await {
                Ok(()) | Err(RegistryError::Exists { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.session = Some(self.registry.register(&self.path(), self.data.clone()).await?);
        Candidates::read(&self.registry).await
    }

    async fn leave(&mut self) -> Result<(), RegistryError> {
        self.session = None;
        self.registry.unregister(&self.path()).await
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
