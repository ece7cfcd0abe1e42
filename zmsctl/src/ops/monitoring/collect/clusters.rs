//! Takes the state of every cluster from the controller's probes, so that samples can leave out one that is down.

use zms_sdk_operator::migration::{self, ClusterStatus, ControllerStatus};

use super::{Collectors, Schedule};
use crate::{
    error::CommandError,
    ops::monitoring::store::{Cluster, ClusterState},
    time::now_ms,
};

impl Collectors {
    pub(super) async fn follow_clusters(&self) {
        let mut status = self.controller.clone();
        let round = async || {
            let stopped = || CommandError::Other("the failover controller has stopped".to_owned());
            status.changed().await.map_err(|_| stopped())?;
            let is_probed = |status: &Option<ControllerStatus>| {
                status.as_ref().is_some_and(|status| !status.clusters.iter().any(awaits_first_probe))
            };
            let status = status.wait_for(is_probed).await.map_err(|_| stopped())?;
            let ControllerStatus { clusters, registry_error, .. } = status.as_ref().ok_or_else(stopped)?;
            match registry_error {
                // Without the registry, the last known clusters are probed.
                Some(error) if clusters.is_empty() => Err(CommandError::Unavailable(error.clone())),
                _ => Ok(clusters.iter().map(|cluster| self.shown(cluster)).collect()),
            }
        };
        self.repeat(&self.store.clusters, Schedule::CLUSTERS, round).await;
    }

    fn shown(&self, cluster: &ClusterStatus) -> Cluster {
        /// The controller's status is up to this old.
        const JITTER_MS: u64 = 3000;
        let name = cluster.name.to_string();
        let since_ms = now_ms().saturating_sub(cluster.for_ms);
        let last = self.store.clusters.get().iter().find(|it| it.name == name).map(|it| it.since_ms);
        let since_ms = last.filter(|last| last.abs_diff(since_ms) < JITTER_MS).unwrap_or(since_ms);
        Cluster {
            name,
            bootstrap: cluster.bootstrap.clone(),
            state: state_of(cluster),
            since_ms,
            error: cluster.error.clone(),
        }
    }
}

fn awaits_first_probe(cluster: &ClusterStatus) -> bool {
    state_of(cluster) == ClusterState::Unknown && cluster.error.is_none()
}

fn state_of(cluster: &ClusterStatus) -> ClusterState {
    match cluster.state {
        migration::ClusterState::Up => ClusterState::Up,
        migration::ClusterState::Failing => ClusterState::Failing,
        migration::ClusterState::Down => ClusterState::Down,
        _ => ClusterState::Unknown,
    }
}
