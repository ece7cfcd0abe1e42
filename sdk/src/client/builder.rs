//! How a handle is set up.

use std::{path::PathBuf, sync::Arc, time::Duration};

use tokio::time::{Instant, timeout};
use zms_core::{metadata::BrokerKind, stats::statistics::Reporter};

use super::{
    ConnectError, Zms,
    dead_letters::DeadLetterSender,
    handle::Inner,
    status::view,
    subscriptions::{Subscriptions, clients},
};
use crate::{
    config::ConfigError,
    consumer::Configured,
    engine::{Engine, Engines},
    producer::{ProducerOptions, Producers, Resolver},
    registry::{ZooKeeper, ZooKeeperOptions, port::SharedRegistry},
    routing::{Router, RoutingConfig},
    telemetry::{
        metrics::publish,
        statistics::{Post, Statistics, Writer},
    },
    util::timeout::bounded,
};

pub(super) const STATISTICS_INTERVAL: Duration = Duration::from_secs(10);

/// Settings of a [`Zms`] handle. It begins with what the environment says, over a file if there is one
/// ([`from_config`](Self::from_config)); what is set on it wins over both.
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
    /// Without a connect string unless one is set.
    pub(super) zookeeper: ZooKeeperOptions,
    /// In place of `zookeeper`.
    registry: Option<SharedRegistry>,
    instance: Option<String>,
    addresses: Vec<String>,
    resolve_timeout: Option<Duration>,
    offline_grace: Option<Duration>,
    reread_every: Option<Duration>,
    pub(super) state_directory: Option<PathBuf>,
    snapshot: Snapshot,
    pub(super) producer: ProducerOptions,
    pub(super) consumers: Configured,
    engines: Engines,
    statistics: Option<Duration>,
    metrics: Duration,
    /// What is wrong with the environment.
    pub(super) refused: Option<ConfigError>,
}

#[derive(Debug, Clone)]
enum Snapshot {
    Default,
    Off,
    Directory(PathBuf),
}

impl ZmsBuilder {
    /// Without file and environment.
    pub(super) fn bare() -> Self {
        Self {
            zookeeper: ZooKeeperOptions::new(""),
            registry: None,
            instance: None,
            addresses: Vec::new(),
            resolve_timeout: None,
            offline_grace: None,
            reread_every: None,
            state_directory: None,
            snapshot: Snapshot::Default,
            producer: ProducerOptions::new(),
            consumers: Configured::default(),
            engines: Engines::default(),
            statistics: Some(STATISTICS_INTERVAL),
            metrics: Duration::from_secs(10),
            refused: None,
        }
    }

    /// The registry in `ZooKeeper`: `host:port` separated by commas, and a chroot if there is one
    /// (`zk1:2181,zk2:2181/prod`). Default: `ZMS_ZK`. Required, unless [`registry`](Self::registry) is used.
    #[must_use]
    pub fn zookeeper(mut self, connect: impl Into<String>) -> Self {
        self.zookeeper = self.zookeeper.at(connect);
        self.registry = None;
        self
    }

    /// The registry in `ZooKeeper`, with authentication, TLS or other timeouts, in place of all that file and environment
    /// say about it.
    #[must_use]
    pub fn zookeeper_with(mut self, options: ZooKeeperOptions) -> Self {
        self.zookeeper = options;
        self.registry = None;
        self
    }

    /// A registry that is connected already, such as [`MemoryRegistry`](crate::registry::MemoryRegistry).
    /// [`Zms::close`] closes it. No snapshot is kept unless [`snapshot_directory`](Self::snapshot_directory) is set.
    #[must_use]
    pub fn registry(mut self, registry: SharedRegistry) -> Self {
        self.registry = Some(registry);
        self
    }

    /// Name of this service instance, as operators see it in `zmsctl clients` and brokers in `client.id`. Default: the
    /// name of the program.
    #[must_use]
    pub fn instance(mut self, name: impl Into<String>) -> Self {
        self.instance = Some(name.into());
        self
    }

    /// Own addresses, in place of those found. Gray release compares them with the registry's lists; the first one
    /// stands in registrations. Default: `ZMS_IP`, else the address by which the registry is reached.
    #[must_use]
    pub fn addresses(mut self, addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.addresses = addresses.into_iter().map(Into::into).collect();
        self
    }

    /// How long a topic or group that the registry does not know is waited for. Default: 10 s.
    #[must_use]
    pub fn resolve_timeout(mut self, limit: Duration) -> Self {
        self.resolve_timeout = Some(bounded(limit));
        self
    }

    /// How long the registry may be silent at the start before the snapshot on disk is used. Default: 3 s.
    #[must_use]
    pub fn offline_grace(mut self, limit: Duration) -> Self {
        self.offline_grace = Some(bounded(limit));
        self
    }

    /// Mean time between complete readings of what is in use, behind the watches; by them changed credentials in files are
    /// noticed, too. Default: 60 s.
    #[must_use]
    pub fn reread_every(mut self, interval: Duration) -> Self {
        self.reread_every = Some(bounded(interval));
        self
    }

    /// Where the last-known-good snapshot is kept, from which a start without the registry works. Default:
    /// `ZMS_STATE_DIR`, else the XDG state directory.
    #[must_use]
    pub fn snapshot_directory(mut self, directory: impl Into<PathBuf>) -> Self {
        self.snapshot = Snapshot::Directory(directory.into());
        self
    }

    /// Keeps no snapshot: a start without the registry fails.
    #[must_use]
    pub fn without_snapshot(mut self) -> Self {
        self.snapshot = Snapshot::Off;
        self
    }

    /// How sending is set up, in place of all that file and environment say about it.
    #[must_use]
    pub fn producer(mut self, options: ProducerOptions) -> Self {
        self.producer = options;
        self
    }

    /// How often metrics are brought up to date at the recorder that the service has installed for the `metrics` crate, if it
    /// has. docs/operations.md has a table of them. Default: 10 s; less than 100 ms is taken as that.
    #[must_use]
    pub fn metrics_every(mut self, interval: Duration) -> Self {
        self.metrics = bounded(interval).max(Duration::from_millis(100));
        self
    }

    /// How often statistics are reported, in the messages that ZMS's console and `zmsctl top` read: one for each topic sent
    /// to and each group handled, to the topics `statistic_topic_producerinfo` and `statistic_topic_consumerinfo`. Default:
    /// 10 s, as ZMS does; less than a second is taken as a second. Where the registry has no such topics nothing is sent;
    /// they are looked for once a minute. Cost: a client for each cluster that these topics live on.
    #[must_use]
    pub fn statistics_every(mut self, interval: Duration) -> Self {
        self.statistics = Some(bounded(interval).max(Duration::from_secs(1)));
        self
    }

    /// Reports no statistics.
    #[must_use]
    pub fn without_statistics(mut self) -> Self {
        self.statistics = None;
        self
    }

    /// Changes how sending is set up, and leaves the rest as file and environment say.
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

    /// What moves messages, in place of the Kafka client.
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
    pub fn engines(mut self, engines: Engines) -> Self {
        self.engines = engines;
        self
    }

    /// Connects.
    ///
    /// Waits for `ZooKeeper` up to its `connect_timeout`. Where a snapshot stands on disk it waits only for
    /// [`offline_grace`](Self::offline_grace): then the handle starts from that, with a warning, and follows the registry as
    /// soon as it is there. Dropping the future gives the attempt up.
    ///
    /// # Errors
    /// [`ConnectError`] when the registry cannot be reached and there is no snapshot, or options do not fit one
    /// another.
    pub async fn connect(self) -> Result<Zms, ConnectError> {
        if let Some(refused) = self.refused {
            return Err(refused.into());
        }
        let is_given = self.registry.is_some();
        let connect = if is_given { "given" } else { self.zookeeper.connect_string() };
        if connect.is_empty() {
            return Err(ConnectError::NoRegistry);
        }
        let instance = self.instance.unwrap_or_else(program_name);
        let producer = self.producer.or_client_id(&instance).build()?;
        let broker_kinds = self.engines.kinds();
        let engine: Arc<dyn Engine> = Arc::new(self.engines);
        producer.check_with(&*engine)?;
        let mut routing = routing_config(connect.to_owned(), instance.clone()).await;
        routing.broker_kinds = broker_kinds;
        if is_given {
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
        if let Some(limit) = self.resolve_timeout {
            routing.resolve_timeout = limit;
        }
        if let Some(limit) = self.offline_grace {
            routing.offline_grace = limit;
        }
        if let Some(interval) = self.reread_every {
            routing.reread_every = interval;
        }
        let ip = routing.addresses.first().map_or("127.0.0.1", String::as_str).to_owned();
        let registry = match self.registry {
            Some(registry) => registry,
            None => open(self.zookeeper, &mut routing).await?,
        };
        let producers = Producers::start(Arc::clone(&engine), producer);
        let router = Router::start(Arc::clone(&registry), routing);
        let resolver = Resolver::new(Arc::clone(&router), Arc::clone(&producers));
        let dead_letters = DeadLetterSender::new(Arc::clone(&resolver));
        let subscriptions = Arc::new(Subscriptions::default());
        let statistics = match self.statistics {
            Some(every) => {
                let writer = Writer::new(Reporter { instance: instance.clone(), ip });
                let post = Post::new(&registry, &router, &engine, &instance);
                Statistics::start(every, clients(&producers, &subscriptions), writer, post)
            }
            None => Statistics::off(),
        };
        let zms = Zms::new(Inner {
            statistics,
            dead_letters: Arc::new(dead_letters),
            producers,
            router,
            engine,
            registry,
            instance,
            resolver,
            subscriptions,
            consumers: self.consumers,
        });
        tokio::spawn(publish(self.metrics, view(&zms.inner)));
        Ok(zms)
    }
}

/// Host names may have to be resolved, which blocks.
async fn routing_config(connect: String, instance: String) -> RoutingConfig {
    let (given, name) = (connect.clone(), instance.clone());
    let found = tokio::task::spawn_blocking(move || RoutingConfig::detect(&given, &name)).await;
    found.unwrap_or_else(|_| RoutingConfig::new(&connect, &instance))
}

/// With a snapshot on disk the registry has to answer within the grace; otherwise it is followed when it is there.
async fn open(
    options: ZooKeeperOptions,
    routing: &mut RoutingConfig,
) -> Result<SharedRegistry, ConnectError> {
    let has_snapshot = routing.snapshot.as_ref().is_some_and(|file| file.exists());
    if !has_snapshot {
        return Ok(Arc::new(ZooKeeper::connect(options).await?));
    }
    let (asked, grace) = (Instant::now(), routing.offline_grace);
    let reason = match timeout(grace, ZooKeeper::connect(options.clone())).await {
        Ok(Ok(registry)) => return Ok(Arc::new(registry)),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer in {grace:?}"),
    };
    tracing::warn!(reason, "the registry does not answer; starting from the snapshot on disk");
    routing.unreachable_since = Some(asked);
    Ok(Arc::new(ZooKeeper::start(options)?))
}

fn program_name() -> String {
    let program = std::env::current_exe().ok();
    let name =
        program.as_deref().and_then(|path| path.file_stem()).map(|name| name.to_string_lossy().into_owned());
    name.unwrap_or_else(|| "zms".to_owned())
}
