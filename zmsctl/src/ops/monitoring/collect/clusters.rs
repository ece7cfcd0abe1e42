//! Takes the state of every cluster from the controller's probes, so that samples can leave out one that is down.

use serde::Deserialize;
use serde_json::Value;

use super::{Collectors, Schedule};
use crate::{
    error::CommandError,
    ops::monitoring::store::{Cluster, ClusterState},
    time::now_ms,
};

/// A cluster in the controller's status.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Probed {
    name: String,
    bootstrap: Option<String>,
    state: ClusterState,
    for_ms: u64,
    error: Option<String>,
}

impl Probed {
    fn awaits_first_probe(&self) -> bool {
        self.state == ClusterState::Unknown && self.error.is_none()
    }
}

impl Collectors {
    pub(super) async fn follow_clusters(&self) {
        let mut status = self.controller.clone();
        let round = async || {
            let stopped = || CommandError::Other("the failover controller has stopped".to_owned());
            status.changed().await.map_err(|_| stopped())?;
            let is_probed = |status: &Value| {
                probed(status).is_some_and(|all| !all.iter().any(Probed::awaits_first_probe))
            };
            let status = status.wait_for(is_probed).await.map_err(|_| stopped())?;
            let clusters = probed(&status).unwrap_or_default();
            match status["registryError"].as_str() {
                // Without the registry, the last known clusters are probed.
                Some(error) if clusters.is_empty() => Err(CommandError::Unavailable(error.to_owned())),
                _ => Ok(clusters.into_iter().map(|cluster| self.shown(cluster)).collect()),
            }
        };
        self.repeat(&self.store.clusters, Schedule::CLUSTERS, round).await;
    }

    fn shown(&self, Probed { name, bootstrap, state, for_ms, error }: Probed) -> Cluster {
        /// The controller's status is up to this old.
        const JITTER_MS: u64 = 3000;
        let since_ms = now_ms().saturating_sub(for_ms);
        let last = self.store.clusters.get().iter().find(|it| it.name == name).map(|it| it.since_ms);
        let since_ms = last.filter(|last| last.abs_diff(since_ms) < JITTER_MS).unwrap_or(since_ms);
        Cluster { name, bootstrap, state, since_ms, error }
    }
}

fn probed(status: &Value) -> Option<Vec<Probed>> {
    Vec::deserialize(&status["clusters"]).ok()
}
