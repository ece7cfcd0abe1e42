//! Settings of a test cluster.

use std::{
    fmt::Write as _,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    thread,
    time::Duration,
};

use super::{
    super::{
        certificates::{self, Authority},
        error::{IoContext, ServiceError},
        install,
        port::PortLease,
        process::PLUGINS,
        zookeeper::ZooKeeperServer,
    },
    Inner, KafkaCluster, KafkaVersion, admin,
    broker::{Broker, FIRST_SESSION, Ports, Storage},
};
use crate::{proxy::Proxy, services::JmxExporter};

/// Builder for a [`KafkaCluster`].
#[derive(Clone, Debug)]
pub struct KafkaBuilder {
    brokers: usize,
    version: KafkaVersion,
    has_authorizer: bool,
    /// The round trip through each broker's proxy, if the brokers have proxies.
    proxied: Option<Duration>,
    has_own_sessions: bool,
    fences_stalls: bool,
    properties: Vec<(String, String)>,
    users: Vec<String>,
    plugin: Option<&'static str>,
    agent: Option<String>,
    location: Option<FixedLocation>,
}

/// The fixed directory and ports of a cluster for local development.
#[derive(Clone, Debug)]
struct FixedLocation {
    directory: PathBuf,
    first_port: u16,
}

impl Default for KafkaBuilder {
    fn default() -> Self {
        Self {
            brokers: 1,
            version: KafkaVersion::default(),
            has_authorizer: false,
            proxied: None,
            has_own_sessions: false,
            fences_stalls: false,
            properties: Vec::new(),
            users: Vec::new(),
            plugin: None,
            agent: None,
            location: None,
        }
    }
}

impl KafkaBuilder {
    /// Sets the number of brokers, 1 by default. Topics and group offsets have up to three replicas.
    #[must_use]
    pub fn brokers(mut self, brokers: usize) -> Self {
        self.brokers = brokers.max(1);
        self
    }

    /// Selects the Kafka release; the newest by default.
    #[must_use]
    pub fn version(mut self, version: KafkaVersion) -> Self {
        self.version = version;
        self
    }

    /// Enforces [ACLs](KafkaCluster::acls), and requires SASL PLAIN on the client listener.
    ///
    /// The users are `ops` and those of [`Shared::unique_user`](crate::services::Shared::unique_user). Clients of the direct
    /// listener are super users.
    #[must_use]
    pub fn authorizer(mut self) -> Self {
        self.has_authorizer = true;
        let users =
            (1..=KafkaCluster::USERS).map(|number| format!("user-{number}")).chain(["ops".to_owned()]);
        let logins: Vec<_> =
            users.map(|user| format!("user_{user}=\"{}\"", KafkaCluster::PASSWORD)).collect();
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
        let protocols = "CLIENT:SASL_PLAINTEXT,DIRECT:PLAINTEXT,CONTROLLER:PLAINTEXT";
        self.property("super.users", "User:ANONYMOUS")
            .property("listener.security.protocol.map", protocols)
            .property("sasl.enabled.mechanisms", "PLAIN")
            .property(
                "listener.name.client.plain.sasl.jaas.config",
                format!("{module} required {};", logins.join(" ")),
            )
    }

    /// Puts a [`Proxy`] in front of each broker and advertises the proxy's port.
    #[must_use]
    pub fn proxied(self) -> Self {
        self.round_trip(Duration::ZERO)
    }

    /// Like [`proxied`](Self::proxied), for a distant cluster. The direct listener and replication are not delayed.
    #[must_use]
    pub fn round_trip(mut self, round_trip: Duration) -> Self {
        self.proxied = Some(round_trip);
        self
    }

    /// Lets the controller fence a single broker after a stall of three seconds, as it does one of several.
    #[must_use]
    pub fn fences_stalls(mut self) -> Self {
        self.fences_stalls = true;
        self
    }

    /// Starts each broker [in its own session](super::super::in_own_session).
    pub(crate) fn own_sessions(mut self) -> Self {
        self.has_own_sessions = true;
        self
    }

    /// Sets a broker property; overrides the defaults of this harness.
    #[must_use]
    pub fn property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.properties.push((name.into(), value.into()));
        self
    }

    /// Requires TLS and SCRAM-SHA-256 on the client listener, with a certificate that `authority` signs.
    #[must_use]
    pub fn sasl_ssl(self, authority: &Authority) -> Self {
        let protocols = "CLIENT:SASL_SSL,DIRECT:PLAINTEXT,CONTROLLER:PLAINTEXT";
        let login = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
        self.property("listener.security.protocol.map", protocols)
            .property("ssl.keystore.location", authority.key_store("kafka").display().to_string())
            .property("ssl.keystore.password", certificates::PASSWORD)
            .property("ssl.keystore.type", "PKCS12")
            .property("listener.name.client.sasl.enabled.mechanisms", "SCRAM-SHA-256")
            .property("listener.name.client.scram-sha-256.sasl.jaas.config", login)
    }

    /// Puts a class of `integration-tests/java` on the brokers' class path.
    #[must_use]
    pub fn plugin(mut self, class: &'static str) -> Self {
        self.plugin = Some(class);
        self
    }

    /// Runs the exporter in the cluster's only broker.
    #[must_use]
    pub fn jmx_exporter(mut self, exporter: &JmxExporter) -> Self {
        self.agent = Some(exporter.jvm_option());
        self
    }

    /// Refuses most topic settings, and every replication factor but `default.replication.factor`.
    #[must_use]
    pub fn topic_policy(self) -> Self {
        self.plugin("plugins.ManagedService")
            .property("create.topic.policy.class.name", "plugins.ManagedService$TopicPolicy")
    }

    /// Requires TLS, an unsigned JWT and the SASL extension `logicalCluster=lkc-1` on the client listener. A
    /// connection ends when its token expires.
    #[must_use]
    pub fn oauth(self, authority: &Authority) -> Self {
        let prefix = "listener.name.client.oauthbearer";
        let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
        self.sasl_ssl(authority)
            .plugin("plugins.ManagedService")
            .property("listener.name.client.sasl.enabled.mechanisms", "OAUTHBEARER")
            .property(
                format!("{prefix}.sasl.jaas.config"),
                format!("{module} required unsecuredLoginStringClaim_sub=\"broker\";"),
            )
            .property(format!("{prefix}.sasl.server.callback.handler.class"), "plugins.ManagedService$Login")
            .property("connections.max.reauth.ms", "3600000")
    }

    /// Adds a user who may authenticate by SCRAM-SHA-256, on listeners that have that mechanism.
    #[must_use]
    pub fn scram_user(mut self, name: &str, password: &str) -> Self {
        self.users.push(format!("SCRAM-SHA-256=[name={name},password={password}]"));
        self
    }

    /// Uses a fixed directory and, if they are free, fixed ports.
    pub(crate) fn at(mut self, directory: &Path, first_port: u16) -> Self {
        self.location = Some(FixedLocation { directory: directory.to_owned(), first_port });
        self
    }

    /// Starts the cluster and waits until all brokers serve.
    ///
    /// # Errors
    /// As [`KafkaCluster::start`].
    pub fn start(self) -> Result<KafkaCluster, ServiceError> {
        self.version.class_path()?;
        let zookeeper = self.version.uses_zookeeper().then(ZooKeeperServer::start).transpose()?;
        let id = random_cluster_id();
        let ports = (0..self.brokers).map(|index| self.take_ports(index)).collect::<Result<Vec<_>, _>>()?;
        let quorum = zookeeper.as_ref().map_or_else(|| voters(&ports), ZooKeeperServer::connect_string);
        let brokers: Result<Vec<_>, _> = thread::scope(|scope| {
            let (id, quorum, builder) = (&id, &quorum, &self);
            let prepare = |(index, ports)| scope.spawn(move || builder.prepare(index, ports, quorum, id));
            let preparing: Vec<_> = (1..).zip(ports).map(prepare).collect();
            let joined = preparing.into_iter().map(thread::ScopedJoinHandle::join);
            joined.map(|broker| broker.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
        });
        let inner = Inner { id, acls: OnceLock::new(), brokers: brokers?, _zookeeper: zookeeper };
        let mut cluster = KafkaCluster { inner: Arc::new(inner) };
        cluster.restart()?;
        // With ZooKeeper, the first broker chooses the cluster id.
        if self.version.uses_zookeeper()
            && let Some(inner) = Arc::get_mut(&mut cluster.inner)
        {
            inner.id = admin::cluster_id(&inner.brokers[0].direct_address())?;
        }
        Ok(cluster)
    }

    fn take_ports(&self, index: usize) -> Result<Ports, ServiceError> {
        let offset = u16::try_from(index).unwrap_or(u16::MAX);
        let client = match &self.location {
            Some(location) => PortLease::preferring(location.first_port.saturating_add(offset))?,
            None => PortLease::any()?,
        };
        let proxy = self.proxied.map(|time| Proxy::for_kafka(client.port(), time)).transpose()?;
        Ok(Ports { client, direct: PortLease::any()?, controller: PortLease::any()?, proxy })
    }

    fn prepare(&self, id: i32, ports: Ports, quorum: &str, cluster_id: &str) -> Result<Broker, ServiceError> {
        let directory = match &self.location {
            Some(location) => location.directory.join(format!("broker-{id}")),
            None => install::run_directory(&format!("kafka-{id}"))?,
        };
        std::fs::create_dir_all(&directory).context(format_args!("create {}", directory.display()))?;
        if let Some(class) = self.plugin {
            let classes =
                crate::java::compile(class, &self.version.class_path()?).context("compile a plug-in")?;
            std::os::unix::fs::symlink(classes, directory.join(PLUGINS)).context("link a plug-in")?;
        }
        let log_directory = directory.join("data");
        let properties = self.server_properties(id, &ports, quorum, &log_directory);
        let storage = Storage {
            version: self.version,
            cluster_id,
            properties: &properties,
            log_directory: &log_directory,
            users: &self.users,
        };
        Broker::prepare(id, ports, &directory, &storage, self.has_own_sessions, self.agent.as_deref())
    }

    fn server_properties(&self, id: i32, ports: &Ports, quorum: &str, log_directory: &Path) -> String {
        let (client, direct, controller) =
            (ports.client.port(), ports.direct.port(), ports.controller.port());
        let listener = |name: &str, port: u16| format!("{name}://127.0.0.1:{port}");
        let (advertised, peers) = (listener("CLIENT", ports.advertised()), listener("DIRECT", direct));
        let listeners = format!("{},{peers}", listener("CLIENT", client));
        let replicas = self.brokers.min(3).to_string();

        let mut text = if self.version.uses_zookeeper() {
            // The timeouts are the defaults since 2.5; the earlier 6 s expire on a busy machine.
            format!(
                "broker.id={id}\nzookeeper.connect={quorum}\nlisteners={listeners}\n\
                 zookeeper.session.timeout.ms=18000\nzookeeper.connection.timeout.ms=18000\n"
            )
        } else {
            format!(
                "node.id={id}\ncontroller.quorum.voters={quorum}\nlisteners={listeners},{}\n\
                 process.roles=broker,controller\ncontroller.listener.names=CONTROLLER\n",
                listener("CONTROLLER", controller)
            )
        };
        let _ =
            writeln!(text, "advertised.listeners={advertised},{peers}\nlog.dirs={}", log_directory.display());
        if self.has_authorizer {
            let _ = writeln!(text, "authorizer.class.name={}", self.version.authorizer_class());
        }
        let replicated = REPLICATED.iter().map(|name| (*name, replicas.as_str()));
        let overrides = self.properties.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let first_session = (self.brokers == 1 && !self.fences_stalls).then_some(FIRST_SESSION);
        for (name, value) in FIXED.iter().copied().chain(replicated).chain(first_session).chain(overrides) {
            let _ = writeln!(text, "{name}={value}");
        }
        text
    }
}

/// Internal topics default to three replicas, which a smaller cluster cannot create.
const REPLICATED: &[&str] = &[
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "share.coordinator.state.topic.replication.factor",
];

/// The only other deviations from Kafka's defaults. A test that needs more sets them with [`KafkaBuilder::property`].
const FIXED: &[(&str, &str)] = &[
    ("inter.broker.listener.name", "DIRECT"),
    ("listener.security.protocol.map", "CLIENT:PLAINTEXT,DIRECT:PLAINTEXT,CONTROLLER:PLAINTEXT"),
    // A single broker cannot meet the default of 2.
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    // Start-up time: the defaults create 150 internal partitions and allocate 128 MiB.
    ("offsets.topic.num.partitions", "4"),
    ("transaction.state.log.num.partitions", "2"),
    ("share.coordinator.state.topic.num.partitions", "2"),
    ("log.cleaner.dedupe.buffer.size", "4194304"),
    // Start-up time: a broker serves after its first heartbeats, and a killed one only after its old session expires.
    ("broker.heartbeat.interval.ms", "500"),
    ("broker.session.timeout.ms", "3000"),
];

fn voters(ports: &[Ports]) -> String {
    let voter = |(id, ports): (i32, &Ports)| format!("{id}@{}", ports.controller.address());
    (1..).zip(ports).map(voter).collect::<Vec<_>>().join(",")
}

/// Returns a random UUID in Kafka's format: 22 base64 characters, the last of which carries only two bits.
pub(super) fn random_cluster_id() -> String {
    std::iter::repeat_with(fastrand::alphanumeric).take(21).chain(['A']).collect()
}
