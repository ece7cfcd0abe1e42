//! Surveys one cluster again and again, with requests that may outlast a probe.
//!
//! Connecting to a distant cluster with TLS and SASL takes longer than a probe may. The request therefore
//! continues, and its response counts for a later probe.

use std::{sync::Arc, time::Duration};

use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};
use zms_core::metadata::ClusterSpec;
use zms_sdk_client::engine::{
    EngineError, Engines, FailureKind,
    migration::{MigrationClient, MigrationEngine},
    survey::{Survey, WatchedTopics},
};

/// The timeout of a request, and the age at which a client that keeps failing is replaced.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Two probes must cover the default `down_after`, although each may end a millisecond early.
const MIN_PATIENCE: Duration = Duration::from_millis(1520);
const MAX_PATIENCE: Duration = Duration::from_secs(6);
/// Two probes give a client the time to connect again and verify the cluster.
const ROUND_TRIPS_PER_PROBE: u32 = 12;

/// A survey, and what it was asked.
pub(super) struct Surveyed {
    pub(super) survey: Survey,
    pub(super) topics: Arc<WatchedTopics>,
    pub(super) began: Instant,
}

/// Closes its client on a blocking thread.
struct KeptClient(Option<Arc<dyn MigrationClient>>, Instant);

impl Drop for KeptClient {
    fn drop(&mut self) {
        if let Some((client, runtime)) = self.0.take().zip(tokio::runtime::Handle::try_current().ok()) {
            runtime.spawn_blocking(move || drop(client));
        }
    }
}

/// A way to the cluster.
struct Path {
    bootstrap: String,
    client: Option<KeptClient>,
    is_busy: bool,
}

pub(super) struct Surveyor {
    engines: Engines,
    spec: ClusterSpec,
    /// The first has every bootstrap server. A client asks one of them, which may be the only one that hangs,
    /// so after a failure a client for each server asks too.
    paths: Vec<Path>,
    requests: JoinSet<(usize, KeptClient, Result<Surveyed, EngineError>)>,
    patience: Duration,
    /// Set from a failure until the next response.
    failure: Option<EngineError>,
}

impl Surveyor {
    pub(super) fn new(engines: Engines, spec: ClusterSpec) -> Self {
        let servers = spec.bootstrap.split(',').filter(|server| *server != spec.bootstrap);
        let paths = std::iter::once(spec.bootstrap.as_str()).chain(servers);
        let paths = paths.map(|it| Path { bootstrap: it.to_owned(), client: None, is_busy: false }).collect();
        Self { engines, spec, paths, requests: JoinSet::new(), patience: MAX_PATIENCE, failure: None }
    }

    /// Returns the next response, or the reason why none has arrived in the time of one probe.
    pub(super) async fn probe(&mut self, topics: &Arc<WatchedTopics>) -> Result<Surveyed, EngineError> {
        let paths = if self.failure.is_some() { self.paths.len() } else { 1 };
        for index in 0..paths {
            self.request(index, topics);
        }
        let began = Instant::now();
        if let Ok(Some(surveyed)) = timeout(self.patience, self.next_response()).await {
            let patience = (surveyed.survey.round_trip * ROUND_TRIPS_PER_PROBE).max(began.elapsed() * 3 / 2);
            self.patience = patience.clamp(MIN_PATIENCE, MAX_PATIENCE);
            self.failure = None;
            return Ok(surveyed);
        }
        let reason = "no broker responds".to_owned();
        let failure =
            self.failure.get_or_insert(EngineError { kind: FailureKind::Unreachable, reason }).clone();
        if self.patience == MAX_PATIENCE {
            self.patience = MIN_PATIENCE;
        }
        Err(failure)
    }

    fn request(&mut self, index: usize, topics: &Arc<WatchedTopics>) {
        let path = &mut self.paths[index];
        if std::mem::replace(&mut path.is_busy, true) {
            return;
        }
        let kept = path.client.take();
        let spec = ClusterSpec { bootstrap: path.bootstrap.clone(), ..self.spec.clone() };
        let engines = self.engines.clone();
        let topics = Arc::clone(topics);
        let began = Instant::now();
        self.requests.spawn_blocking(move || {
            let mut kept = kept.unwrap_or(KeptClient(None, began));
            let survey = ask(&engines, &spec, &mut kept, &topics);
            (index, kept, survey.map(|survey| Surveyed { survey, topics, began }))
        });
    }

    /// Returns `None` when all requests have failed.
    async fn next_response(&mut self) -> Option<Surveyed> {
        let mut is_rejected = false;
        while let Some(ended) = self.requests.join_next().await {
            let Ok((index, client, result)) = ended else {
                self.failure = Some(unsuited("the probe has panicked".to_owned()));
                break;
            };
            self.paths[index].is_busy = false;
            match result {
                Ok(surveyed) => {
                    self.abandon_requests();
                    self.paths[0].client = Some(client);
                    return Some(surveyed);
                }
                Err(error) => {
                    let is_usable = error.kind != FailureKind::Fatal && client.1.elapsed() < REQUEST_TIMEOUT;
                    self.paths[index].client = is_usable.then_some(client);
                    // A broker that rejects the controller says more than one that is silent.
                    if !is_rejected {
                        is_rejected = is_inconclusive(&error);
                        self.failure = Some(error);
                    }
                }
            }
        }
        self.requests.detach_all();
        self.paths.iter_mut().for_each(|path| path.is_busy = false);
        None
    }

    fn abandon_requests(&mut self) {
        self.requests.detach_all();
        for path in &mut self.paths {
            path.is_busy = false;
            path.client = None;
        }
    }
}

/// A broker that rejects the controller is running, but the controller could not migrate a topic to it.
pub(super) fn is_inconclusive(error: &EngineError) -> bool {
    matches!(error.kind, FailureKind::Denied | FailureKind::Unsuited)
}

fn ask(
    engines: &Engines,
    spec: &ClusterSpec,
    kept: &mut KeptClient,
    topics: &WatchedTopics,
) -> Result<Survey, EngineError> {
    let client = match &kept.0 {
        Some(client) => client,
        None => kept.0.insert(engines.open_for_moves(spec).map_err(|error| unsuited(error.to_string()))?),
    };
    client
        .survey(topics, REQUEST_TIMEOUT)?
        .ok_or_else(|| unsuited("the cluster's engine has no probe".to_owned()))
}

fn unsuited(reason: String) -> EngineError {
    EngineError { kind: FailureKind::Unsuited, reason }
}
