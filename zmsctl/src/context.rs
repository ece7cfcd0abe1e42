//! Opens the sessions that commands use: those of the registry and of SDK clients.

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use clap::Args;
use tokio::sync::OnceCell;
use zms_core::{metadata::path, migration::History};
use zms_sdk_client::{
    TopicName, Zms, ZmsBuilder,
    registry::{DirectRegistry, NodeAcl, ZooKeeper, ZooKeeperOptions, ZooKeeperTls, port::SharedRegistry},
};
use zms_sdk_operator::{
    admin::{Admin, AdminError},
    migration::{CoordinatorConfig, Migrator},
};

use crate::{command_line, error::CommandError, time::parse_duration};

/// The instance name in registrations and broker logs.
const INSTANCE: &str = "zmsctl";
pub(crate) const NO_REGISTRY: &str = "no registry given; use --zk <host:port,…[/chroot]> or set ZMS_ZK";

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct RegistryArgs {
    /// ZooKeeper connection string, with an optional chroot. Without one, the commands for a single service use
    /// the brokers in ZMS_KAFKA.
    #[arg(long, global = true, env = "ZMS_ZK", value_name = "HOST:PORT,…[/CHROOT]")]
    zk: Option<String>,

    /// Credentials for ZooKeeper's digest scheme. Prefer the environment variable: other users can see arguments.
    #[arg(long, global = true, env = "ZMS_ZK_AUTH", hide_env_values = true, value_name = "USER:PASSWORD")]
    zk_auth: Option<Credential>,

    /// Credentials for SASL (DIGEST-MD5) authentication to ZooKeeper.
    #[arg(long, global = true, env = "ZMS_ZK_SASL", hide_env_values = true, value_name = "USER:PASSWORD")]
    zk_sasl: Option<Credential>,

    /// Connect to ZooKeeper over TLS, trusting the CA certificate in this PEM file.
    #[arg(long, global = true, env = "ZMS_ZK_CA", value_name = "FILE")]
    zk_ca: Option<String>,

    /// The client certificate (PEM), for ZooKeeper servers that require one.
    #[arg(long, global = true, env = "ZMS_ZK_CERTIFICATE", value_name = "FILE")]
    zk_certificate: Option<String>,

    /// The private key (PEM) of the client certificate.
    #[arg(long, global = true, env = "ZMS_ZK_KEY", value_name = "FILE")]
    zk_key: Option<String>,

    /// The ACL of the ZooKeeper nodes that this command creates; not a Kafka ACL. open: everyone may change them. guarded:
    /// only operators, who are those of `secure`, or else the user of --zk-auth or --zk-sasl. Or a list as in
    /// zkCli.sh, such as auth::cdrwa,world:anyone:r. Default: guarded if a user is given, otherwise open.
    #[arg(long, global = true, env = "ZMS_ACL", value_name = "ACL")]
    acl: Option<NodeAcl>,

    /// How long to wait for ZooKeeper or a broker to answer one request, such as 30s. It does not limit how long the whole
    /// command runs.
    #[arg(long, global = true, default_value = "10s", value_parser = parse_duration, value_name = "DURATION")]
    wait: Duration,
}

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum Output {
    #[default]
    Table,
    Json,
}

/// The global options, and the registry connection, which is opened on first use.
pub(crate) struct Context {
    source: RegistrySource,
    timeout: Duration,
    output: Output,
    is_cached: bool,
    registry: OnceCell<SharedRegistry>,
}

#[derive(Clone)]
enum RegistrySource {
    ZooKeeper(RegistryArgs),
    /// Only the address of a Kafka cluster is known, so the entries last for one command.
    Kafka(String),
    #[cfg(test)]
    Memory(zms_sdk_client::registry::MemoryRegistry),
}

impl Context {
    pub(crate) fn new(registry: RegistryArgs, output: Output) -> Self {
        let timeout = registry.wait;
        let has_registry = registry.zk.as_ref().is_some_and(|zk| !zk.is_empty());
        let kafka = std::env::var("ZMS_KAFKA").ok().filter(|kafka| !kafka.is_empty() && !has_registry);
        Self {
            source: kafka.map_or(RegistrySource::ZooKeeper(registry), RegistrySource::Kafka),
            timeout,
            output,
            is_cached: false,
            registry: OnceCell::new(),
        }
    }

    #[cfg(test)]
    pub(crate) fn memory(registry: &zms_sdk_client::registry::MemoryRegistry, output: Output) -> Self {
        let source = RegistrySource::Memory(registry.clone());
        Self { source, timeout: Duration::from_secs(5), output, is_cached: false, registry: OnceCell::new() }
    }

    /// Returns a context with the same options and a registry session of its own, which the caller must close.
    /// It keeps each node that it reads until the node changes.
    pub(crate) fn for_monitoring(&self) -> Self {
        Self { source: self.source.clone(), is_cached: true, registry: OnceCell::new(), ..*self }
    }

    /// The timeout for one request, from `--wait`.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(crate) fn output(&self) -> Output {
        self.output
    }

    /// Returns `false` if the command has only the address of a Kafka cluster.
    pub(crate) fn has_registry(&self) -> bool {
        !matches!(self.source, RegistrySource::Kafka(_))
    }

    /// The registry's address, for display.
    pub(crate) fn registry_name(&self) -> String {
        match &self.source {
            RegistrySource::ZooKeeper(args) => args.zk.clone().unwrap_or_default(),
            RegistrySource::Kafka(bootstrap) => bootstrap.clone(),
            #[cfg(test)]
            RegistrySource::Memory(_) => "memory".to_owned(),
        }
    }

    /// Returns the connection to the registry, opening it on first use.
    pub(crate) async fn registry(&self) -> Result<SharedRegistry, CommandError> {
        let connect = || async {
            let registry = self.connect().await?;
            Ok(registry.cached().filter(|_| self.is_cached).unwrap_or(registry))
        };
        self.registry.get_or_try_init(connect).await.cloned()
    }

    pub(crate) async fn admin(&self) -> Result<Admin, CommandError> {
        Ok(Admin::new(self.registry().await?))
    }

    pub(crate) async fn migrator(&self) -> Result<Migrator, CommandError> {
        self.migrator_with(CoordinatorConfig::default()).await
    }

    pub(crate) async fn migrator_with(&self, config: CoordinatorConfig) -> Result<Migrator, CommandError> {
        Ok(Migrator::with(self.registry().await?, config)
            .waiting(self.timeout)
            .run_by(&command_line::current()))
    }

    /// Reads the end offsets that the topic's past migrations recorded.
    pub(crate) async fn migration_history(&self, topic: &TopicName) -> Result<History, CommandError> {
        let path = path::migration_history(topic);
        let node = self.registry().await?.read(&path).await.map_err(AdminError::from)?;
        let history = node.map_or(Ok(None), |node| History::parse(&path, &node.data));
        Ok(history.map_err(AdminError::Unreadable)?.unwrap_or_default())
    }

    /// Returns the names of the groups that are registered for a topic.
    pub(crate) async fn groups_of(&self, topic: &TopicName) -> Result<BTreeSet<String>, CommandError> {
        let mut groups = self.admin().await?.groups().await?;
        groups.retain(|entry| matches!(&entry.meta, Ok(Some(group)) if group.topic_names().contains(topic)));
        Ok(groups.into_iter().map(|entry| entry.name).collect())
    }

    /// Connects an SDK client with its own registry session, which the caller must close. It uses no snapshot, so that
    /// the operator never sees stale routes.
    pub(crate) async fn zms(&self) -> Result<Zms, CommandError> {
        let builder = self.builder()?.instance(INSTANCE).without_snapshot().resolve_timeout(self.timeout);
        Ok(builder.connect().await?)
    }

    /// Returns the options for a command that opens a session of its own.
    pub(crate) fn zookeeper_options(&self) -> Result<ZooKeeperOptions, CommandError> {
        match &self.source {
            RegistrySource::ZooKeeper(args) => options(args),
            RegistrySource::Kafka(_) => Err(CommandError::Usage(NO_REGISTRY.to_owned())),
            #[cfg(test)]
            RegistrySource::Memory(_) => {
                Err(CommandError::Other("an in-memory registry has no ACLs".to_owned()))
            }
        }
    }

    /// Closes the registry session.
    pub(crate) async fn close(&self) {
        if let Some(registry) = self.registry.get() {
            // An unresponsive registry must not delay the exit. The session then expires.
            let _ = tokio::time::timeout(self.timeout, registry.close()).await;
        }
    }

    async fn connect(&self) -> Result<SharedRegistry, CommandError> {
        match &self.source {
            RegistrySource::ZooKeeper(args) => {
                let registry = ZooKeeper::connect(options(args)?).await.map_err(AdminError::from)?;
                Ok(Arc::new(registry))
            }
            RegistrySource::Kafka(bootstrap) => {
                Ok(Arc::new(DirectRegistry::open(bootstrap).await.map_err(AdminError::from)?))
            }
            #[cfg(test)]
            RegistrySource::Memory(registry) => Ok(registry.shared()),
        }
    }

    fn builder(&self) -> Result<ZmsBuilder, CommandError> {
        match &self.source {
            // The shell may have ZMS_KAFKA for a service that has not joined the registry yet.
            RegistrySource::ZooKeeper(args) => Ok(Zms::builder().kafka("").zookeeper_with(options(args)?)),
            RegistrySource::Kafka(bootstrap) => Ok(Zms::builder().kafka(bootstrap)),
            #[cfg(test)]
            RegistrySource::Memory(registry) => Ok(Zms::builder().registry(registry.connect().shared())),
        }
    }
}

fn options(args: &RegistryArgs) -> Result<ZooKeeperOptions, CommandError> {
    let Some(zk) = &args.zk else {
        return Err(CommandError::Usage(NO_REGISTRY.to_owned()));
    };
    let mut options = ZooKeeperOptions::new(zk).connect_timeout(args.wait).request_timeout(args.wait);
    if let Some(credential) = &args.zk_auth {
        let (user, password) = credential.parts("--zk-auth (or ZMS_ZK_AUTH)")?;
        options = options.digest(user, password);
    }
    if let Some(credential) = &args.zk_sasl {
        let (user, password) = credential.parts("--zk-sasl (or ZMS_ZK_SASL)")?;
        options = options.sasl(user, password);
    }
    if let Some(tls) = tls_options(args)? {
        options = options.tls(tls);
    }
    Ok(args.acl.clone().into_iter().fold(options, ZooKeeperOptions::acl))
}

fn tls_options(args: &RegistryArgs) -> Result<Option<ZooKeeperTls>, CommandError> {
    let file = |path: &String| format!("${{file:{path}}}");
    match (&args.zk_ca, &args.zk_certificate, &args.zk_key) {
        (None, None, None) => Ok(None),
        (Some(ca), None, None) => Ok(Some(ZooKeeperTls::new(file(ca)))),
        (Some(ca), Some(certificate), Some(key)) => {
            Ok(Some(ZooKeeperTls::new(file(ca)).identity(file(certificate), file(key))))
        }
        _ => Err(CommandError::Usage(
            "--zk-certificate and --zk-key require each other and --zk-ca".to_owned(),
        )),
    }
}

/// A `user:password` pair, which `Debug` redacts.
#[derive(Clone)]
pub(crate) struct Credential(String);

impl Credential {
    fn parts(&self, option: &str) -> Result<(&str, &str), CommandError> {
        let parts = self.0.split_once(':').filter(|(user, _)| !user.is_empty());
        parts.ok_or_else(|| CommandError::Usage(format!("{option} is not of the form user:password")))
    }
}

impl From<String> for Credential {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<Credential> for String {
    fn from(credential: Credential) -> Self {
        credential.0
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credential")
    }
}

/// Runs blocking Kafka requests on tokio's blocking pool.
pub(crate) async fn run_blocking<T: Send + 'static>(
    request: impl FnOnce() -> Result<T, CommandError> + Send + 'static,
) -> Result<T, CommandError> {
    let result = tokio::task::spawn_blocking(request).await;
    result.unwrap_or_else(|error| Err(CommandError::Other(format!("a Kafka request task failed: {error}"))))
}
