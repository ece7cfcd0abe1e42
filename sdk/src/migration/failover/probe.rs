//! Probes every cluster of the registry, each in its own task, so that neither a dead cluster nor the registry delays a probe.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::{Instant, sleep_until},
};
use zms_core::{
    metadata::{ClusterSpec, name::ClusterName, path},
    migration::failover::{ClusterHealth, Probe, ProbeOutcome},
};

use crate::{
    engine::{
        EngineError, Engines, FailureKind,
        migration::{MigrationClient, MigrationEngine},
    },
    migration::shared::Shared,
    registry::port::RegistryError,
};

/// Two timeouts must cover the default `down_after`, although each may end a millisecond early.
const TIMEOUT: Duration = Duration::from_millis(1520);
const INTERVAL: Duration = Duration::from_millis(500);
/// A probe of a dead cluster opens several clients, so it is repeated less often once the outage has lasted this long.
const LONG_OUTAGE: Duration = Duration::from_secs(60);
const LONG_OUTAGE_INTERVAL: Duration = Duration::from_secs(4);

/// The probe results of one cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct Findings {
    pub(super) health: ClusterHealth,
    /// Why the last probe failed.
    pub(super) error: Option<String>,
}

pub(super) struct Probes {
    shared: Arc<Shared>,
    down_after: Duration,
    clusters: BTreeMap<ClusterName, Prober>,
}

/// The task that probes one cluster with one set of settings.
struct Prober {
    spec: Result<ClusterSpec, String>,
    findings: Arc<Mutex<Findings>>,
    task: Option<JoinHandle<()>>,
}

impl Drop for Prober {
    fn drop(&mut self) {
        self.task.iter().for_each(JoinHandle::abort);
    }
}

impl Probes {
    pub(super) fn new(shared: Arc<Shared>, down_after: Duration) -> Self {
        Self { shared, down_after, clusters: BTreeMap::new() }
    }

    /// Follows the registry's clusters. A cluster whose entry cannot be read is probed with its previous settings.
    pub(super) async fn update(&mut self) -> Result<(), RegistryError> {
        let names = self.shared.registry.children(path::CLUSTERS).await?.unwrap_or_default();
        let names: Vec<_> = names.iter().filter_map(|name| ClusterName::new(name).ok()).collect();
        self.clusters.retain(|name, _| names.contains(name));
        let specs = join_all(names.iter().map(|name| self.shared.clusters.spec(name))).await;
        for (name, spec) in names.into_iter().zip(specs) {
            let is_current = self.clusters.get(&name).is_some_and(|known| match (&known.spec, &spec) {
                (Ok(known), Ok(spec)) => known.same_client(spec),
                (known, spec) => known.is_ok() && spec.is_err(),
            });
            if !is_current {
                let prober = self.start(spec);
                self.clusters.insert(name, prober);
            }
        }
        Ok(())
    }

    pub(super) fn findings(&self) -> BTreeMap<ClusterName, Findings> {
        self.clusters.iter().map(|(name, prober)| (name.clone(), prober.findings.lock().clone())).collect()
    }

    fn start(&self, spec: Result<ClusterSpec, String>) -> Prober {
        let findings = Arc::new(Mutex::new(Findings { error: spec.clone().err(), ..Findings::default() }));
        let probe =
            |spec| keep_probing(Arc::clone(&self.shared), spec, Arc::clone(&findings), self.down_after);
        let task = spec.clone().ok().map(|spec| tokio::spawn(probe(spec)));
        Prober { spec, findings, task }
    }
}

/// Closes its client on a blocking thread.
#[derive(Default)]
struct KeptClient(Option<Arc<dyn MigrationClient>>);

impl Drop for KeptClient {
    fn drop(&mut self) {
        if let Some((client, runtime)) = self.0.take().zip(tokio::runtime::Handle::try_current().ok()) {
            runtime.spawn_blocking(move || drop(client));
        }
    }
}

async fn keep_probing(
    shared: Arc<Shared>,
    spec: ClusterSpec,
    findings: Arc<Mutex<Findings>>,
    down_after: Duration,
) {
    let (mut client, mut has_failed) = (KeptClient::default(), true);
    loop {
        let (round, started) = (Instant::now(), shared.now().monotonic);
        let result = probe(&shared.clusters.engines, &spec, &client, has_failed).await;
        has_failed = result.is_err();
        let (outcome, error) = match result {
            Ok(responding) => {
                client = responding;
                (ProbeOutcome::Responded, None)
            }
            Err(error) if is_inconclusive(&error) => (ProbeOutcome::Inconclusive, Some(error.reason)),
            Err(error) => (ProbeOutcome::TimedOut, Some(error.reason)),
        };
        let ended = shared.now().monotonic;
        let unchanged_for = {
            let mut findings = findings.lock();
            findings.health.record(Probe { started, ended, outcome });
            findings.error = error;
            findings.health.unchanged_for(ended)
        };
        let is_long_outage = has_failed && unchanged_for > down_after.saturating_mul(2).max(LONG_OUTAGE);
        sleep_until(round + if is_long_outage { LONG_OUTAGE_INTERVAL } else { INTERVAL }).await;
    }
}

/// A broker that rejects the controller is running, but the controller could not migrate a topic to it.
fn is_inconclusive(error: &EngineError) -> bool {
    matches!(error.kind, FailureKind::Denied | FailureKind::Unsuited)
}

/// Pings the cluster, and returns the first client that got a response.
///
/// A client sends the request to one broker, which may be the only one that hangs. After a failure, a new client for each
/// bootstrap server therefore asks too.
async fn probe(
    engines: &Engines,
    spec: &ClusterSpec,
    known: &KeptClient,
    has_failed: bool,
) -> Result<KeptClient, EngineError> {
    let mut requests = FuturesUnordered::new();
    requests.extend(known.0.clone().map(|client| spawn_blocking(move || ask(client))));
    for server in spec.bootstrap.split(',').filter(|_| has_failed) {
        let (engines, spec) = (engines.clone(), ClusterSpec { bootstrap: server.to_owned(), ..spec.clone() });
        requests.push(spawn_blocking(move || {
            ask(engines.open_for_moves(&spec).map_err(|error| unsuited(error.to_string()))?)
        }));
    }
    let mut failure = None;
    while let Some(result) = requests.next().await {
        match result.unwrap_or_else(|error| Err(unsuited(format!("the probe was interrupted: {error}")))) {
            Ok(client) => return Ok(client),
            Err(error) if failure.is_none() || is_inconclusive(&error) => failure = Some(error),
            Err(_) => {}
        }
    }
    Err(failure.unwrap_or_else(|| unsuited("the cluster has no bootstrap servers".to_owned())))
}

fn ask(client: Arc<dyn MigrationClient>) -> Result<KeptClient, EngineError> {
    client.ping(TIMEOUT)?.ok_or_else(|| unsuited("the cluster's engine has no probe".to_owned()))?;
    Ok(KeptClient(Some(client)))
}

fn unsuited(reason: String) -> EngineError {
    EngineError { kind: FailureKind::Unsuited, reason }
}
