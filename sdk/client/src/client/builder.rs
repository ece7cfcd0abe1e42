//! Configures and connects a [`Zms`] handle.

use std::{path::PathBuf, sync::Arc, time::Duration};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use zms_core::{
    metadata::{BrokerKind, name::InstanceName, path},
    stats::statistics::Reporter,
};

use super::{
    error::ConnectError,
    failure_routes::FailureRoutes,
    handle::{Inner, Zms},
    outputs::OutputSender,
    owner::Owner,
    status::metrics_sampler,
    subscriptions::{Subscriptions, client_sampler},
};
use crate::{
    config::{ConfigError, address::is_broker_list, secret_policy::SecretPolicy},
    consumer::Configured,
    engine::{Engine, Engines},
    producer::{ProducerOptions, Producers},
    registry::{DirectRegistry, ZooKeeper, ZooKeeperOptions, port::SharedRegistry},
    routing::{Router, RoutingConfig},
    telemetry::{
        metrics::publish,
        statistics::{ReportPublisher, ReportWriter, Statistics},
    },
    util::{runtime::on_own_runtime, timeout::bounded},
};

pub(super) const STATISTICS_INTERVAL: Duration = Duration::from_secs(10);

/// Builder for a [`Zms`] handle.
///
/// Settings made here override environment variables, which override the [configuration file](Self::from_config).
///
/// ```no_run
/// use std::time::Duration;
/// use zms_sdk::{Zms, producer::{ProducerOptions, Profile}};
///
/// # async fn connect() -> Result<(), zms_sdk::ConnectError> {
/// let zms = Zms::builder()
///     .zookeeper("zk1:2181,zk2:2181/prod")
///     .instance("billing-service")
///     .resolve_timeout(Duration::from_secs(5))
///     .producer(ProducerOptions::new().profile(Profile::Throughput))
///     .connect()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct ZmsBuilder {
    /// Its connect string is empty until one is set.
    pub(super) zookeeper: ZooKeeperOptions,
    /// The bootstrap servers of a handle without a registry. Empty until they are set.
    kafka: String,
    /// Overrides `zookeeper` and `kafka`.
    registry: Option<SharedRegistry>,
    instance: Option<String>,
    /// `None` for Rust.
    pub(super) language: Option<String>,
    addresses: Vec<String>,
    resolve_timeout: Option<Duration>,
    offline_grace: Option<Duration>,
    reread_every: Option<Duration>,
    pub(super) state_directory: Option<PathBuf>,
    snapshot: Snapshot,
    pub(super) producer: ProducerOptions,
    pub(super) consumers: Configured,
    engines: Engines,
    pub(super) secrets: SecretPolicy,
    statistics: Option<Duration>,
    metrics: Duration,
    /// An invalid environment variable, reported by `connect`.
    pub(super) environment_error: Option<ConfigError>,
}

#[derive(Debug, Clone)]
enum Snapshot {
    Default,
    Off,
    Directory(PathBuf),
}

impl ZmsBuilder {
    /// Returns the defaults, without reading a file or the environment.
    pub(super) fn bare() -> Self {
        Self {
            zookeeper: ZooKeeperOptions::new(""),
            kafka: String::new(),
            registry: None,
            instance: None,
            language: None,
            addresses: Vec::new(),
            resolve_timeout: None,
            offline_grace: None,
            reread_every: None,
            state_directory: None,
            snapshot: Snapshot::Default,
            producer: ProducerOptions::new(),
            consumers: Configured::default(),
            engines: Engines::default(),
            secrets: SecretPolicy::default(),
            statistics: Some(STATISTICS_INTERVAL),
            metrics: Duration::from_secs(10),
            environment_error: None,
        }
    }

    /// Sets the `ZooKeeper` connect string, such as `zk1:2181,zk2:2181/prod`. Default: `ZMS_ZK`.
    ///
    /// Required unless [`kafka`](Self::kafka) or [`registry`](Self::registry) is set.
    #[must_use]
    pub fn zookeeper(mut self, connect: impl Into<String>) -> Self {
        self.zookeeper = self.zookeeper.at(connect);
        self.registry = None;
        self
    }

    /// Sets all `ZooKeeper` options, including authentication, TLS and timeouts. Replaces those from the file and the
    /// environment.
    #[must_use]
    pub fn zookeeper_with(mut self, options: ZooKeeperOptions) -> Self {
        self.zookeeper = options;
        self.registry = None;
        self
    }

    /// Sets the bootstrap servers of one Kafka cluster, such as `kafka1:9092,kafka2:9092`, in place of `ZooKeeper`.
    /// An empty text removes them. Default: `ZMS_KAFKA`.
    ///
    /// Every topic is then on that cluster, which is called `unregistered`, and a subscription must name its
    /// [topics](crate::Subscriber::topics). Credentials go into the properties of the producer and of the
    /// subscriptions. Such a service cannot follow a migration. To let it, import the cluster into a registry, and
    /// replace this setting with [`zookeeper`](Self::zookeeper). Setting both is an error.
    #[must_use]
    pub fn kafka(mut self, bootstrap: impl Into<String>) -> Self {
        self.kafka = bootstrap.into();
        self.registry = None;
        self
    }

    /// Uses a connected registry, such as a [`MemoryRegistry`](crate::registry::MemoryRegistry).
    ///
    /// [`Zms::close`] closes it. No snapshot is kept unless [`snapshot_directory`](Self::snapshot_directory) is set.
    #[must_use]
    pub fn registry(mut self, registry: SharedRegistry) -> Self {
        self.registry = Some(registry);
        self
    }

    /// Sets the name of this service instance, which appears in `zmsctl clients` and in `client.id`. It has
    /// at most 255 bytes. Default: the name of the executable.
    #[must_use]
    pub fn instance(mut self, name: impl Into<String>) -> Self {
        self.instance = Some(name.into());
        self
    }

    /// Sets this client's IP addresses, which gray release matches against. The client registers with the first.
    ///
    /// Default: `ZMS_IP`, or else the local address that reaches the registry.
    #[must_use]
    pub fn addresses(mut self, addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.addresses = addresses.into_iter().map(Into::into).collect();
        self
    }

    /// Sets how long to wait for a topic or group that is not in the registry. Default: 10 s.
    #[must_use]
    pub fn resolve_timeout(mut self, timeout: Duration) -> Self {
        self.resolve_timeout = Some(bounded(timeout));
        self
    }

    /// Sets how long to wait for the registry at startup before using the snapshot on disk. Default: 3 s.
    #[must_use]
    pub fn offline_grace(mut self, timeout: Duration) -> Self {
        self.offline_grace = Some(bounded(timeout));
        self
    }

    /// Sets the mean interval at which all entries in use are read again, in addition to the watches. Changed credential
    /// files are detected at the same interval. Default: 60 s.
    #[must_use]
    pub fn reread_every(mut self, interval: Duration) -> Self {
        self.reread_every = Some(bounded(interval));
        self
    }

    /// Sets the directory of the registry snapshot, which lets the service start while the registry is down.
    ///
    /// Default: `ZMS_STATE_DIR`, or else the XDG state directory.
    #[must_use]
    pub fn snapshot_directory(mut self, directory: impl Into<PathBuf>) -> Self {
        self.snapshot = Snapshot::Directory(directory.into());
        self
    }

    /// Disables the snapshot, so that startup fails while the registry is down.
    #[must_use]
    pub fn without_snapshot(mut self) -> Self {
        self.snapshot = Snapshot::Off;
        self
    }

    /// Sets all producer options, replacing those from the file and the environment. See also
    /// [`tune_producer`](Self::tune_producer).
    #[must_use]
    pub fn producer(mut self, options: ProducerOptions) -> Self {
        self.producer = options;
        self
    }

    /// Sets how often metrics are published to the service's `metrics` recorder, if it has installed one. Default: 10 s.
    /// Minimum: 100 ms.
    #[must_use]
    pub fn metrics_every(mut self, interval: Duration) -> Self {
        self.metrics = bounded(interval).max(Duration::from_millis(100));
        self
    }

    /// Sets how often statistics are reported to ZMS's console and `zmsctl top`. Default: 10 s, as in ZMS. Minimum: 1 s.
    ///
    /// Each report is one message per topic or group in use, sent to `statistic_topic_producerinfo` or
    /// `statistic_topic_consumerinfo`. This opens one more client for each cluster of those topics. If the registry lacks
    /// them, nothing is sent and the SDK checks again once a minute.
    #[must_use]
    pub fn statistics_every(mut self, interval: Duration) -> Self {
        self.statistics = Some(bounded(interval).max(Duration::from_secs(1)));
        self
    }

    /// Disables statistics reports.
    #[must_use]
    pub fn without_statistics(mut self) -> Self {
        self.statistics = None;
        self
    }

    /// Changes some producer options and keeps the others from the file and the environment.
    ///
    /// ```
    /// let builder = zms_sdk::Zms::builder().tune_producer(|options| options.buffer(64 << 20));
    /// # let _ = builder;
    /// ```
    #[must_use]
    pub fn tune_producer(mut self, change: impl FnOnce(ProducerOptions) -> ProducerOptions) -> Self {
        self.producer = change(self.producer);
        self
    }

    /// Lists the directories, files and environment variables that registry entries may refer to. A path must
    /// be absolute, and a variable's name may end with `*`. Default: `ZMS_SECRETS_ALLOW`, or else none.
    ///
    /// ```
    /// let builder = zms_sdk::Zms::builder()
    ///     .allow_secrets(["/run/secrets/kafka", "KAFKA_*"])
    ///     .secret_hosts(["*.kafka.example.com"]);
    /// # let _ = builder;
    /// ```
    #[must_use]
    pub fn allow_secrets(mut self, allowed: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.secrets.allowed = allowed.into_iter().map(Into::into).collect();
        self
    }

    /// Lists the bootstrap servers and token endpoints to which an entry may direct local credentials, over
    /// verified TLS. Each is a host or `*.domain`, with an optional port. Default: `ZMS_SECRETS_HOSTS`, or
    /// else none. A [Kafka address](Self::kafka) of the service's own needs no list.
    #[must_use]
    pub fn secret_hosts(mut self, hosts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.secrets.hosts = hosts.into_iter().map(Into::into).collect();
        self
    }

    /// Like [`secret_hosts`](Self::secret_hosts), for servers that may get the credentials even if the entry
    /// turns off TLS or the check of host names. Default: `ZMS_SECRETS_INSECURE_HOSTS`, or else none.
    #[must_use]
    pub fn insecure_secret_hosts(mut self, hosts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.secrets.insecure_hosts = hosts.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the engine for Kafka clusters. Default: [`KafkaEngine::new`](crate::kafka::KafkaEngine::new).
    #[must_use]
    pub fn engine(mut self, engine: Arc<dyn Engine>) -> Self {
        self.engines = self.engines.with(BrokerKind::Kafka, engine);
        self
    }

    /// Sets the engines for all kinds of broker, replacing an earlier [`engine`](Self::engine). Default: Kafka only.
    ///
    /// A topic or group on a cluster of any other kind fails with
    /// [`ResolveError::UnsupportedBroker`](crate::ResolveError::UnsupportedBroker).
    #[must_use]
    #[doc(hidden)]
    pub fn engines(mut self, engines: Engines) -> Self {
        self.engines = engines;
        self
    }

    /// Connects to the registry and returns the handle. With only a [Kafka address](Self::kafka), it waits for
    /// nothing.
    ///
    /// Waits for `ZooKeeper` up to its `connect_timeout`. If there is a snapshot on disk, it waits only for
    /// [`offline_grace`](Self::offline_grace), then logs a warning and starts from the snapshot. The handle follows the
    /// registry as soon as it is available. Dropping the future cancels the attempt.
    ///
    /// The handle's tasks run on threads of its own, so it keeps working after the caller's runtime has
    /// ended. Async handlers run on the runtime that subscribes.
    ///
    /// # Errors
    /// [`ConnectError`] if the options are invalid, or the registry is unreachable and there is no snapshot.
    pub async fn connect(self) -> Result<Zms, ConnectError> {
        let zms = on_own_runtime(self.start()).await?;
        zms.inner.flush_with_current_runtime();
        Ok(zms)
    }

    async fn start(mut self) -> Result<Zms, ConnectError> {
        if let Some(environment_error) = self.environment_error {
            return Err(environment_error.into());
        }
        self.secrets.validate().map_err(|reason| ConfigError::in_code("secrets", reason))?;
        self.secrets.has_no_entries = self.registry.is_none() && !self.kafka.is_empty();
        self.engines.secrets = self.secrets.clone();
        let mut direct = None;
        if self.secrets.has_no_entries {
            self.check_kafka()?;
            let registry = Arc::new(DirectRegistry::open(&self.kafka).await?);
            // The topics for statistics would seem to be registered, like any other.
            (self.registry, self.statistics) = (Some(Arc::clone(&registry) as SharedRegistry), None);
            direct = Some(registry);
        }
        let has_registry = self.registry.is_some();
        let connect = if has_registry { "given" } else { self.zookeeper.connect_string() };
        if connect.is_empty() {
            return Err(ConnectError::NoRegistry);
        }
        let instance = self.instance.or_else(program_name).unwrap_or_else(|| "zms".to_owned());
        for (key, name) in self.addresses.iter().map(|it| ("addresses", it)).chain([("instance", &instance)])
        {
            InstanceName::new(name).map_err(|error| ConfigError::in_code(key, error.to_string()))?;
        }
        let producer = self.producer.or_client_id(&instance).build()?;
        let broker_kinds = self.engines.kinds();
        producer.check_with(&self.engines)?;
        let mut routing = routing_config(connect.to_owned(), instance.clone()).await;
        routing.broker_kinds = broker_kinds;
        routing.secrets = self.secrets;
        routing.language = self.language;
        if has_registry {
            routing.snapshot = None;
        } else if let Some(directory) = &self.state_directory {
            routing.keep_snapshot_in(directory);
        }
        match self.snapshot {
            Snapshot::Default => {}
            Snapshot::Off => routing.snapshot = None,
            Snapshot::Directory(directory) => routing.keep_snapshot_in(&directory),
        }
        if !self.addresses.is_empty() {
            routing.addresses = self.addresses;
        }
        routing.resolve_timeout = self.resolve_timeout.unwrap_or(routing.resolve_timeout);
        routing.offline_grace = self.offline_grace.unwrap_or(routing.offline_grace);
        routing.reread_every = self.reread_every.unwrap_or(routing.reread_every);
        let ip = routing.addresses.first().map_or("127.0.0.1", String::as_str).to_owned();
        let registry = match self.registry {
            Some(registry) => registry,
            None => open(self.zookeeper, &mut routing).await?,
        };
        if !has_registry {
            tokio::spawn(warn_if_empty(Arc::clone(&registry), routing.registry.clone()));
        }
        let engine: Arc<dyn Engine> = Arc::new(self.engines.using(&registry));
        let producers = Producers::start(Arc::clone(&engine), producer);
        let router = Router::start(Arc::clone(&registry), routing);
        let resolver = producers.resolver(Arc::clone(&router));
        let subscriptions = Arc::new(Subscriptions::default());
        let statistics = match self.statistics {
            Some(every) => {
                let writer = ReportWriter::new(Reporter { instance: instance.clone(), ip });
                let publisher = ReportPublisher::new(&registry, &router, &engine, &instance);
                Statistics::start(every, client_sampler(&producers, &subscriptions), writer, publisher)
            }
            None => Statistics::off(),
        };
        let zms = Zms {
            inner: Arc::new(Owner::new(Inner {
                failure_routes: FailureRoutes::new(Arc::clone(&registry), Arc::clone(&resolver)),
                outputs: OutputSender::new(Arc::clone(&resolver)),
                statistics,
                producers,
                router,
                engine,
                registry,
                direct,
                instance,
                resolver,
                subscriptions,
                consumers: self.consumers,
                is_settled: false.into(),
                gone: CancellationToken::new().drop_guard(),
            })),
        };
        tokio::spawn(publish(self.metrics, metrics_sampler(&zms.inner.shared)));
        Ok(zms)
    }

    /// Checks the Kafka address, if there is one.
    pub(super) fn check_kafka(&self) -> Result<(), ConfigError> {
        let reason = if self.kafka.is_empty() {
            return Ok(());
        } else if !self.zookeeper.connect_string().is_empty() {
            "both ZooKeeper's address (ZMS_ZK) and Kafka's (ZMS_KAFKA) are set; remove Kafka's to use the registry"
        } else if !is_broker_list(&self.kafka) {
            "the address must be host:port, or several separated by commas"
        } else {
            return Ok(());
        };
        Err(ConfigError::unfit("the settings", "kafka", reason.to_owned()))
    }
}

/// Runs on a blocking thread because it may resolve host names.
async fn routing_config(connect: String, instance: String) -> RoutingConfig {
    let (given, name) = (connect.clone(), instance.clone());
    let found = tokio::task::spawn_blocking(move || RoutingConfig::detect(&given, &name)).await;
    found.unwrap_or_else(|_| RoutingConfig::new(&connect, &instance))
}

/// Connects to `ZooKeeper`. With a snapshot on disk, continues in the background after `offline_grace`.
async fn open(
    options: ZooKeeperOptions,
    routing: &mut RoutingConfig,
) -> Result<SharedRegistry, ConnectError> {
    let has_snapshot = routing.snapshot.as_ref().is_some_and(|file| file.exists());
    if !has_snapshot {
        return Ok(Arc::new(ZooKeeper::connect(options).await?));
    }
    let (started, grace) = (Instant::now(), routing.offline_grace);
    let reason = match tokio::time::timeout(grace, ZooKeeper::connect(options.clone())).await {
        Ok(Ok(registry)) => return Ok(Arc::new(registry)),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {grace:?}"),
    };
    tracing::warn!(reason, "the registry is unreachable; starting from the snapshot on disk");
    routing.unreachable_since = Some(started);
    Ok(Arc::new(ZooKeeper::start(options)?))
}

/// A wrong chroot looks like a registry in which no name is registered yet.
async fn warn_if_empty(registry: SharedRegistry, address: String) {
    if registry.children(path::CLUSTERS).await.is_ok_and(|names| names.is_none_or(|names| names.is_empty())) {
        tracing::warn!(
            address,
            "the registry has no clusters, so no topic resolves; check its address and its chroot"
        );
    }
}

fn program_name() -> Option<String> {
    Some(std::env::current_exe().ok()?.file_stem()?.to_string_lossy().into_owned())
}
