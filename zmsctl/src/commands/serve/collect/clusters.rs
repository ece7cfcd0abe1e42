//! Probes every cluster of the registry, so that samples can leave out one that is down.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::timeout;
use zms_sdk::{
    ClusterName, TopicName, admin::AdminError, admin::ClusterMeta, producer::FailureKind, spi::ClusterAdmin,
};

use super::{Collectors, Schedule};
use crate::{
    commands::serve::store::{Cluster, ClusterState},
    context::{open_cluster, run_blocking},
    error::CommandError,
    time::now_ms,
};

/// Limits `--wait`, so that one dead cluster does not delay the state of the others.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// A probe describes this topic. Any answer will do, also that it does not exist.
const PROBE_TOPIC: &str = "__consumer_offsets";

/// Cluster entries by name, or the reason why one cannot be used.
type Entries = BTreeMap<ClusterName, Result<ClusterMeta, String>>;

#[derive(Default)]
struct Probe {
    /// With the entry that it was opened for.
    client: Option<(ClusterMeta, Arc<dyn ClusterAdmin>)>,
    last: Option<Cluster>,
}

impl Collectors {
    pub(super) async fn probe_clusters(&self) {
        let limit = self.context.timeout().min(PROBE_TIMEOUT);
        let (mut known, mut probes) = (None, BTreeMap::<ClusterName, Probe>::new());
        let round = async || {
            // Without the registry, the last known clusters are probed.
            if known.is_none() {
                known = Some(self.cluster_entries().await?);
            } else if self.store.is_connected()
                && let Ok(Ok(entries)) = timeout(limit, self.cluster_entries()).await
            {
                known = Some(entries);
            }
            let entries = known.iter().flatten();
            probes = entries
                .clone()
                .map(|(name, _)| (name.clone(), probes.remove(name).unwrap_or_default()))
                .collect();
            let results =
                probes.values_mut().zip(entries).map(|(probe, (name, entry))| probe.run(name, entry, limit));
            Ok(join_all(results).await)
        };
        self.repeat(&self.store.clusters, Schedule::CLUSTERS, round).await;
    }

    async fn cluster_entries(&self) -> Result<Entries, CommandError> {
        let admin = self.admin().await?;
        let mut entries = Entries::new();
        for name in admin.clusters().await?.iter().filter_map(|entry| ClusterName::new(&entry.name).ok()) {
            match admin.connectable_cluster(&name).await {
                Err(error @ AdminError::Registry(_)) => return Err(error.into()),
                entry => entries.insert(name, entry.map_err(|error| error.to_string())),
            };
        }
        Ok(entries)
    }
}

impl Probe {
    async fn run(
        &mut self,
        name: &ClusterName,
        entry: &Result<ClusterMeta, String>,
        limit: Duration,
    ) -> Cluster {
        use ClusterState::{Down, Failing, Unknown, Up};
        let (started_ms, last) = (now_ms(), self.last.as_ref().map(|last| (last.state, last.since_ms)));
        let (state, error) = match entry.clone().and_then(|meta| self.client(name, meta)) {
            Err(error) => (Unknown, Some(error)),
            Ok(client) => match (run_blocking(move || request(&*client, limit)).await, last) {
                (Ok(()), _) => (Up, None),
                (Err(error), Some((Failing | Down, _))) => (Down, Some(error.to_string())),
                (Err(error), _) => (Failing, Some(error.to_string())),
            },
        };
        let since = last.filter(|(last, _)| *last == state || state == Down);
        let cluster = Cluster {
            name: name.to_string(),
            bootstrap: entry.as_ref().ok().map(|meta| meta.bootstrap.clone()),
            state,
            since_ms: since.map_or(started_ms, |(_, since_ms)| since_ms),
            error,
        };
        self.last.insert(cluster).clone()
    }

    fn client(&mut self, name: &ClusterName, meta: ClusterMeta) -> Result<Arc<dyn ClusterAdmin>, String> {
        if let Some((_, client)) = self.client.as_ref().filter(|(known, _)| *known == meta) {
            return Ok(Arc::clone(client));
        }
        let client = open_cluster(name, &meta).map_err(|error| error.to_string())?;
        self.client = Some((meta, Arc::clone(&client)));
        Ok(client)
    }
}

/// Blocks until a broker has answered.
fn request(client: &dyn ClusterAdmin, limit: Duration) -> Result<(), CommandError> {
    let answer = match client.topic(&TopicName::new(PROBE_TOPIC)?, limit) {
        // An ACL on the topic is an answer. A refused login is not, and hides the cluster id too.
        Err(error) if error.kind == FailureKind::Denied => client.cluster_id(limit).map(drop),
        answer => answer.map(drop),
    };
    let context = format!("topic {PROBE_TOPIC}: ");
    answer.map_err(|error| CommandError::Unavailable(error.to_string().replacen(&context, "", 1)))
}
