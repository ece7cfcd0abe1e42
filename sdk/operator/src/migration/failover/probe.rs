//! Probes clusters, each in its own task, so that neither a dead cluster nor the registry delays a probe.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep_until},
};
use zms_core::{
    metadata::{ClusterSpec, name::ClusterName, path},
    migration::failover::{Probe, ProbeOutcome},
};
use zms_sdk_client::{engine::survey::WatchedTopics, registry::port::RegistryError};

use super::{
    findings::Findings,
    status::ClusterStatus,
    surveyor::{Surveyor, is_inconclusive},
};
use crate::migration::shared::Shared;

const INTERVAL: Duration = Duration::from_millis(500);

/// The probes of several clusters. Clones share them.
#[derive(Clone)]
pub(super) struct Probes {
    shared: Arc<Shared>,
    clusters: Arc<Mutex<BTreeMap<ClusterName, Prober>>>,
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
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, clusters: Arc::default() }
    }

    /// Follows the registry's clusters for which `is_wanted` holds. A cluster whose entry cannot be read is
    /// probed with its previous settings.
    pub(super) async fn update(&self, is_wanted: impl Fn(&ClusterName) -> bool) -> Result<(), RegistryError> {
        let names = self.shared.registry.children(path::CLUSTERS).await?.unwrap_or_default();
        let names: Vec<_> =
            names.iter().filter_map(|name| ClusterName::new(name).ok()).filter(is_wanted).collect();
        let specs = join_all(names.iter().map(|name| self.shared.clusters.spec(name))).await;
        let mut clusters = self.clusters.lock();
        clusters.retain(|name, _| names.contains(name));
        for (name, spec) in names.into_iter().zip(specs) {
            let is_current = clusters.get(&name).is_some_and(|known| match (&known.spec, &spec) {
                (Ok(known), Ok(spec)) => known.same_client(spec),
                (known, spec) => known.is_ok() && spec.is_err(),
            });
            if !is_current {
                clusters.insert(name, self.start(spec));
            }
        }
        Ok(())
    }

    /// Sets the topics whose writes the probes ask about.
    pub(super) fn watch(&self, mut topics: BTreeMap<ClusterName, WatchedTopics>) {
        for (name, prober) in &*self.clusters.lock() {
            prober.findings.lock().watch(topics.remove(name).unwrap_or_default());
        }
    }

    /// Returns `None` for a cluster that is not probed.
    pub(super) fn read<T>(&self, cluster: &ClusterName, read: impl FnOnce(&Findings) -> T) -> Option<T> {
        self.clusters.lock().get(cluster).map(|prober| read(&prober.findings.lock()))
    }

    pub(super) fn statuses(&self, down_after: Duration) -> Vec<ClusterStatus> {
        let now = self.shared.now().monotonic;
        let status = |(name, prober): (&ClusterName, &Prober)| {
            let findings = prober.findings.lock();
            ClusterStatus {
                name: name.clone(),
                bootstrap: prober.spec.as_ref().ok().map(|spec| spec.bootstrap.clone()),
                state: findings.health.state(now, down_after),
                for_ms: u64::try_from(findings.health.unchanged_for(now).as_millis()).unwrap_or(u64::MAX),
                error: findings.error.clone(),
            }
        };
        self.clusters.lock().iter().map(status).collect()
    }

    fn start(&self, spec: Result<ClusterSpec, String>) -> Prober {
        let findings = Arc::new(Mutex::new(Findings::unusable(spec.clone().err())));
        let probe = |spec| keep_probing(Arc::clone(&self.shared), spec, Arc::clone(&findings));
        let task = spec.clone().ok().map(|spec| tokio::spawn(probe(spec)));
        Prober { spec, findings, task }
    }
}

async fn keep_probing(shared: Arc<Shared>, spec: ClusterSpec, findings: Arc<Mutex<Findings>>) {
    let mut surveyor = Surveyor::new(shared.clusters.engines.clone(), spec);
    loop {
        let round = Instant::now();
        let started = shared.now().monotonic;
        let topics = Arc::new(findings.lock().due_topics(started));
        let result = surveyor.probe(&topics).await;
        let ended = shared.now().monotonic;
        match result {
            Ok(surveyed) => {
                // The request may have been sent in an earlier probe.
                let started = ended.saturating_sub(surveyed.began.elapsed());
                let probe = Probe { started, ended, outcome: ProbeOutcome::Responded };
                findings.lock().record_response(probe, &surveyed.survey, &surveyed.topics);
            }
            Err(error) => {
                let outcome =
                    if is_inconclusive(&error) { ProbeOutcome::Inconclusive } else { ProbeOutcome::TimedOut };
                findings.lock().record_failure(Probe { started, ended, outcome }, error.reason);
            }
        }
        sleep_until(round + INTERVAL).await;
    }
}
