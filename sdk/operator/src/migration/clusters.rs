//! Broker clients for the clusters of all migrations in a process.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    time::{Instant, sleep},
};
use zms_core::{
    metadata::{
        ClusterMeta, ClusterSpec,
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{BrokerAction, BrokerQuery, BrokerResponse},
    routing::resolve::resolve_cluster,
};
use zms_sdk_client::{
    engine::{
        Capabilities, ClusterAdmin, EngineError, Engines, FailureKind, OpenError,
        inspect::{BrokerGroup, Inspector},
        migration::{CopyError, HistoryCopier, MigrationClient, MigrationEngine},
        placeholder_member::StandbyMember,
    },
    registry::port::SharedRegistry,
    routing::Secrets,
    settings::SecurityGuard,
};

/// The timeout of a coordinator's queries. It repeats them by itself, and must notice a dead cluster soon.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two attempts of a [patient](Clusters::patient) query, and the least timeout of one.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of concurrent queries of one cluster. Each occupies a blocking thread. The clusters do not share
/// the limit, because queries of a dead source would delay the cutover of its other topics.
const MAX_QUERIES: usize = 48;
/// The maximum number of concurrent actions. They have a separate limit because joining a group takes
/// seconds, and must not delay the queries that paused producers wait for.
const MAX_ACTIONS: usize = 32;
/// The maximum age of a client that is asked for the cluster id, which it caches when it connects. Other
/// queries reuse a client of any age, so that paused producers never wait for a new connection.
const MAX_IDENTITY_AGE: Duration = Duration::from_secs(60);
/// The maximum age of a client that has had no response, because it may be attached to another cluster.
const MAX_FAILED_AGE: Duration = Duration::from_secs(30);

/// The maximum age of a cluster's entry during a pause. The readiness check has just read it.
const MAX_PAUSED_ENTRY_AGE: Duration = Duration::from_secs(3);

/// Caches a client for each cluster in the registry, and runs its blocking calls off the async threads.
#[derive(Debug, Clone)]
pub(super) struct Clusters {
    pub(super) registry: SharedRegistry,
    pub(super) engines: Engines,
    known: Arc<Mutex<HashMap<ClusterName, Known>>>,
    spec_reads: Arc<Mutex<HashMap<ClusterName, Arc<SpecReads>>>>,
    /// Held while a client opens, so that concurrent queries share it.
    opening: Arc<tokio::sync::Mutex<()>>,
    secrets: Arc<Secrets>,
    security: Arc<SecurityGuard>,
    query_permits: Arc<Mutex<QueryPermits>>,
    actions: Arc<Semaphore>,
    patience: Option<Arc<Patience>>,
    /// Until when producers are expected to wait for queries.
    pub(super) paused_until: Arc<Mutex<Option<Instant>>>,
    /// The clients serve a single dry run, which reads each cluster's entry only once.
    pub(super) is_dry_run: bool,
}

/// By cluster, and by whether the query is patient. Slow checks must not delay a coordinator's queries.
type QueryPermits = HashMap<(ClusterName, bool), Arc<Semaphore>>;

#[derive(Debug)]
struct Patience {
    /// The time for all attempts of one query.
    wait: Duration,
    /// After one timeout, the further queries of that cluster fail at once.
    gives_up: bool,
    /// The first query of each cluster that has had no response in that time.
    timeouts: Mutex<HashMap<ClusterName, EngineError>>,
}

/// The reads of one cluster's entry, which every request to its brokers needs.
#[derive(Debug, Default)]
struct SpecReads {
    begun: AtomicU64,
    /// When the last read ended.
    read_at: Mutex<Option<Instant>>,
    /// The result of the last read that has ended, with the number of reads before it.
    last: tokio::sync::Mutex<Option<(u64, Result<ClusterSpec, String>)>>,
}

#[derive(Debug, Clone)]
struct Known {
    spec: ClusterSpec,
    client: Arc<dyn MigrationClient>,
    since: Instant,
    /// A request has had no response.
    has_failed: bool,
}

impl Clusters {
    pub(super) fn new(registry: SharedRegistry, engines: Engines) -> Self {
        Self {
            registry,
            secrets: Arc::new(Secrets::of(&engines)),
            engines,
            known: Arc::default(),
            spec_reads: Arc::default(),
            opening: Arc::default(),
            security: Arc::default(),
            query_permits: Arc::default(),
            actions: Arc::new(Semaphore::new(MAX_ACTIONS)),
            patience: None,
            paused_until: Arc::default(),
            is_dry_run: false,
        }
    }

    /// Uses the clients of `other`, which then stay connected for it too.
    pub(super) fn share_clients(&mut self, other: &Self) {
        self.engines = other.engines.clone();
        self.known = Arc::clone(&other.known);
        self.opening = Arc::clone(&other.opening);
        self.secrets = Arc::clone(&other.secrets);
        self.security = Arc::clone(&other.security);
    }

    /// Returns the same clients, for queries whose failure decides something. Each is repeated for up to
    /// `wait`, unless it is refused.
    pub(super) fn patient(&self, wait: Duration, gives_up: bool) -> Self {
        Self {
            patience: Some(Arc::new(Patience { wait, gives_up, timeouts: Mutex::default() })),
            ..self.clone()
        }
    }

    /// Returns the same clients, whose timeouts [`first_timeout`](Self::first_timeout) does not report.
    pub(super) fn apart(&self) -> Self {
        self.patience.as_ref().map_or_else(|| self.clone(), |it| self.patient(it.wait, it.gives_up))
    }

    /// Returns the first [patient](Self::patient) query that `cluster` has not answered in time.
    pub(super) fn first_timeout(&self, cluster: &ClusterName) -> Option<EngineError> {
        self.patience.as_ref()?.timeouts.lock().get(cluster).cloned()
    }

    /// Runs the queries concurrently. A failure becomes [`BrokerResponse::Unreadable`].
    pub(super) async fn ask(
        &self,
        topic: &TopicName,
        queries: Vec<BrokerQuery>,
    ) -> Vec<(BrokerQuery, BrokerResponse)> {
        join_all(
            queries.into_iter().map(|query| async move { (query.clone(), self.answer(topic, query).await) }),
        )
        .await
    }

    pub(super) async fn answer(&self, topic: &TopicName, query: BrokerQuery) -> BrokerResponse {
        self.try_answer(topic, &query).await.unwrap_or_else(|error| BrokerResponse::Unreadable(error.reason))
    }

    pub(super) async fn try_answer(
        &self,
        topic: &TopicName,
        query: &BrokerQuery,
    ) -> Result<BrokerResponse, EngineError> {
        let fence = self.fence_for_query(topic, query).await?;
        let (asked, of) = (query.clone(), topic.clone());
        let age =
            if matches!(query, BrokerQuery::Identity { .. }) { MAX_IDENTITY_AGE } else { Duration::MAX };
        // Every caller takes a range that cannot be read for one with records.
        let apart = matches!(query, BrokerQuery::Remainder { .. }).then(|| self.apart());
        apart
            .as_ref()
            .unwrap_or(self)
            .repeat(query.cluster(), age, move |client, timeout| fence.answer(client, &of, &asked, timeout))
            .await
    }

    /// Runs a blocking query against a cluster. The closure receives the client and the request timeout.
    pub(super) async fn query<T: Send + 'static>(
        &self,
        cluster: &ClusterName,
        query: impl Fn(&dyn MigrationClient, Duration) -> Result<T, EngineError> + Send + Sync + 'static,
    ) -> Result<T, EngineError> {
        self.repeat(cluster, Duration::MAX, query).await
    }

    /// Fails with the first error, because the last attempt has had only the rest of the time.
    async fn repeat<T: Send + 'static>(
        &self,
        cluster: &ClusterName,
        max_age: Duration,
        query: impl Fn(&dyn MigrationClient, Duration) -> Result<T, EngineError> + Send + Sync + 'static,
    ) -> Result<T, EngineError> {
        let _permit = self.query_permit(cluster).await;
        let Some(patience) = &self.patience else {
            return self.call(cluster, max_age, move |client| query(client, QUERY_TIMEOUT)).await;
        };
        if let Some(error) = self.first_timeout(cluster).filter(|_| patience.gives_up) {
            return Err(error);
        }
        let (query, began) = (Arc::new(query), Instant::now());
        let left = || patience.wait.saturating_sub(began.elapsed());
        let mut first_error = None;
        loop {
            // A faulty entry or a client that cannot be opened would fail again.
            let client = self.client_of(cluster, max_age).await?;
            let (query, timeout) = (Arc::clone(&query), left().max(RETRY_INTERVAL));
            let error = match self.call_on(cluster, client, move |client| query(client, timeout)).await {
                Err(error) if matches!(error.kind, FailureKind::Unreachable | FailureKind::Other) => error,
                result => return result,
            };
            let error = first_error.take().unwrap_or(error);
            if left() < 2 * RETRY_INTERVAL {
                if error.kind == FailureKind::Unreachable {
                    patience.timeouts.lock().entry(cluster.clone()).or_insert_with(|| error.clone());
                }
                return Err(error);
            }
            first_error = Some(error);
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn query_permit(&self, cluster: &ClusterName) -> Option<OwnedSemaphorePermit> {
        let new = || Arc::new(Semaphore::new(MAX_QUERIES));
        let key = (cluster.clone(), self.patience.is_some());
        let permits = Arc::clone(self.query_permits.lock().entry(key).or_insert_with(new));
        permits.acquire_owned().await.ok()
    }

    /// Runs a blocking query against a cluster's [`Inspector`].
    pub(super) async fn inspect<T: Send + 'static>(
        &self,
        cluster: &ClusterName,
        query: impl Fn(&dyn Inspector, Duration) -> Result<T, EngineError> + Send + Sync + 'static,
    ) -> Result<T, EngineError> {
        let unsupported = || EngineError {
            kind: FailureKind::Unsuited,
            reason: "the engine does not report it".to_owned(),
        };
        self.query(cluster, move |client, timeout| {
            query(client.inspector().ok_or_else(unsupported)?, timeout)
        })
        .await
    }

    /// Returns the default for an engine without an admin client, and for a cluster that cannot be opened.
    pub(super) async fn capabilities(&self, cluster: &ClusterName) -> Capabilities {
        let found = self.query(cluster, |client, _| Ok(client.admin().map(ClusterAdmin::capabilities))).await;
        found.ok().flatten().unwrap_or_default()
    }

    pub(super) async fn group(&self, cluster: &ClusterName, name: &str) -> Result<BrokerGroup, EngineError> {
        let name = name.to_owned();
        self.inspect(cluster, move |brokers, timeout| brokers.group(&name, timeout)).await
    }

    /// Returns no partition for an engine without an admin client.
    pub(super) async fn offsets_for_times(
        &self,
        cluster: &ClusterName,
        topic: &TopicName,
        timestamp_ms: i64,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        let topic = topic.clone();
        self.query(cluster, move |client, timeout| {
            client
                .admin()
                .map_or(Ok(Vec::new()), |admin| admin.offsets_for_times(&topic, timestamp_ms, timeout))
        })
        .await
    }

    /// Waits for a permit to perform a broker action.
    pub(super) async fn turn(&self) -> ActionPermit<'_> {
        ActionPermit { clusters: self, _permit: self.actions.acquire().await.ok() }
    }

    /// Runs a blocking call on a client that is at most `max_age` old.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        cluster: &ClusterName,
        max_age: Duration,
        call: impl FnOnce(&dyn MigrationClient) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, EngineError> {
        self.call_on(cluster, self.client_of(cluster, max_age).await?, call).await
    }

    async fn client_of(
        &self,
        cluster: &ClusterName,
        max_age: Duration,
    ) -> Result<Arc<dyn MigrationClient>, EngineError> {
        let spec = self.spec(cluster).await.map_err(failed)?;
        self.client(spec, max_age).await.map_err(failed)
    }

    async fn call_on<T: Send + 'static>(
        &self,
        cluster: &ClusterName,
        client: Arc<dyn MigrationClient>,
        call: impl FnOnce(&dyn MigrationClient) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, EngineError> {
        let result = tokio::task::spawn_blocking(move || call(&*client)).await;
        let result = result.map_err(|error| failed(format!("the request was interrupted: {error}")))?;
        if result.as_ref().is_err_and(|error| error.kind == FailureKind::Unreachable) {
            self.known.lock().entry(cluster.clone()).and_modify(|known| known.has_failed = true);
        }
        result
    }

    pub(super) async fn copier(
        &self,
        topic: &TopicName,
        source: &ClusterName,
        target: &ClusterName,
    ) -> Result<Box<dyn HistoryCopier>, CopyError> {
        let (source, target) =
            tokio::try_join!(self.spec(source), self.spec(target)).map_err(CopyError::Interrupted)?;
        let topic = topic.clone();
        let copier = self.open(move |engines| engines.history_copier(&topic, &source, &target));
        let copier = copier.await.map_err(CopyError::Refused)?;
        copier.ok_or_else(|| CopyError::Refused("this engine cannot copy history".to_owned()))
    }

    /// Concurrent callers share a read of the registry, but only one that began after their call. Paused
    /// producers do not wait for a read if there was a recent one.
    pub(super) async fn spec(&self, cluster: &ClusterName) -> Result<ClusterSpec, String> {
        let reads = Arc::clone(self.spec_reads.lock().entry(cluster.clone()).or_default());
        let begun_before = reads.begun.load(SeqCst);
        let mut last = reads.last.lock().await;
        let is_paused = self.paused_until.lock().is_some_and(|until| Instant::now() < until);
        let is_recent = reads.read_at.lock().is_some_and(|at| at.elapsed() < MAX_PAUSED_ENTRY_AGE);
        let may_reuse = self.is_dry_run || (is_paused && is_recent);
        if let Some((number, spec)) = &*last
            && (*number >= begun_before || (may_reuse && spec.is_ok()))
        {
            return spec.clone();
        }
        let number = reads.begun.fetch_add(1, SeqCst);
        let spec = self.read_spec(cluster).await;
        *last = Some((number, spec.clone()));
        *reads.read_at.lock() = Some(Instant::now());
        spec
    }

    async fn read_spec(&self, cluster: &ClusterName) -> Result<ClusterSpec, String> {
        let path = path::cluster(cluster);
        let node = self.registry.read(&path).await.map_err(|error| error.to_string())?;
        let missing = || format!("cluster {cluster} is not in the registry");
        let node = node.ok_or_else(missing)?;
        let restored = self.security.restore(&*self.registry, &path, node, async { None }).await;
        let node = restored.map_err(|error| error.to_string())?.node;
        let meta = ClusterMeta::parse(&path, &node.data).map_err(|error| error.to_string())?;
        let described = resolve_cluster(
            cluster,
            &meta.ok_or_else(missing)?,
            node.changed,
            &self.engines.migration_kinds(),
        );
        let mut spec = described.map_err(|fault| fault.to_string())?.spec;
        spec.secrets = self.secrets.mark(&spec).await;
        Ok(spec)
    }

    /// Returns the cached client, or creates one without waiting for a connection.
    async fn client(&self, spec: ClusterSpec, age: Duration) -> Result<Arc<dyn MigrationClient>, String> {
        if let Some(client) = self.cached_client(&spec, age) {
            return Ok(client);
        }
        let _opening = self.opening.lock().await;
        if let Some(client) = self.cached_client(&spec, age) {
            return Ok(client);
        }
        let opened = spec.clone();
        let client = self.open(move |engines| engines.open_for_moves(&opened)).await?;
        if self.is_dry_run {
            client.serve_dry_run();
        }
        let known = Known { spec, client: Arc::clone(&client), since: Instant::now(), has_failed: false };
        self.known.lock().insert(known.spec.name.clone(), known);
        Ok(client)
    }

    fn cached_client(&self, spec: &ClusterSpec, age: Duration) -> Option<Arc<dyn MigrationClient>> {
        let fits = |known: &&Known| {
            let age = if known.has_failed { age.min(MAX_FAILED_AGE) } else { age };
            known.spec.same_client(spec) && known.since.elapsed() <= age
        };
        self.known.lock().get(&spec.name).filter(fits).map(|known| Arc::clone(&known.client))
    }

    /// Opens a client off the async threads, because it reads secrets and certificates from files.
    async fn open<T: Send + 'static>(
        &self,
        open: impl FnOnce(&Engines) -> Result<T, OpenError> + Send + 'static,
    ) -> Result<T, String> {
        let engines = self.engines.clone();
        let opened = tokio::task::spawn_blocking(move || open(&engines)).await;
        opened.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}

fn failed(reason: String) -> EngineError {
    EngineError { kind: FailureKind::Other, reason }
}

/// A permit to perform one broker action without further queueing, so that the caller can check its
/// precondition immediately before.
pub(super) struct ActionPermit<'a> {
    clusters: &'a Clusters,
    _permit: Option<SemaphorePermit<'a>>,
}

impl ActionPermit<'_> {
    pub(super) async fn join_as_placeholder(
        self,
        cluster: &ClusterName,
        topic: TopicName,
        group: GroupName,
    ) -> Result<Option<Box<dyn StandbyMember>>, EngineError> {
        let join =
            move |client: &dyn MigrationClient| client.join_standby(&topic, &group, BrokerAction::LIMIT);
        self.clusters.call(cluster, Duration::MAX, join).await
    }

    /// Performs the action.
    pub(super) async fn act(self, topic: &TopicName, action: BrokerAction) -> Result<(), EngineError> {
        let (topic, cluster) = (topic.clone(), action.cluster().clone());
        let fence = self.clusters.recorded_fence(&topic, &cluster).await?;
        self.clusters
            .call(&cluster, Duration::MAX, move |client| fence.carry_out(client, &topic, &action))
            .await
    }
}
