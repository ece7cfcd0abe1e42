//! What commands reach: the registry, and through it the clusters. The one place where handles are opened.

use std::{fmt, sync::Arc, time::Duration};

use tokio::sync::OnceCell;

use zms_sdk::{
    ClusterName, Zms, ZmsBuilder,
    admin::{Admin, AdminError, ClusterMeta},
    migration::{CoordinatorConfig, Migrator},
    registry::{NodeAcl, ZooKeeper, ZooKeeperOptions, ZooKeeperTls},
    spi::Engines,
    spi::{ClusterAdmin, Engine, SharedRegistry},
};

use crate::{cli::RegistryArgs, error::CommandError, output::view::Output};

/// What `zmsctl clients` and the brokers' logs show of a command.
const INSTANCE: &str = "zmsctl";

/// The global options, and the connection that they lead to: opened when first needed.
pub(crate) struct Context {
    source: Source,
    wait: Duration,
    output: Output,
    registry: OnceCell<SharedRegistry>,
}

/// Where the registry is.
enum Source {
    ZooKeeper(RegistryArgs),
    #[cfg(test)]
    Memory(zms_sdk::testing::MemoryRegistry),
}

impl Context {
    pub(crate) fn new(registry: RegistryArgs, output: Output) -> Self {
        let wait = registry.wait;
        Self { source: Source::ZooKeeper(registry), wait, output, registry: OnceCell::new() }
    }

    #[cfg(test)]
    pub(crate) fn memory(registry: &zms_sdk::testing::MemoryRegistry, output: Output) -> Self {
        let source = Source::Memory(registry.clone());
        Self { source, wait: Duration::from_secs(5), output, registry: OnceCell::new() }
    }

    /// How long one answer is waited for.
    pub(crate) fn wait(&self) -> Duration {
        self.wait
    }

    /// For commands that print as they go.
    pub(crate) fn output(&self) -> Output {
        self.output
    }

    /// The registry's address, for people.
    pub(crate) fn registry_name(&self) -> String {
        match &self.source {
            Source::ZooKeeper(args) => args.zk.clone().unwrap_or_default(),
            #[cfg(test)]
            Source::Memory(_) => "memory".to_owned(),
        }
    }

    /// Returns the connection to the registry, opening it on first use.
    pub(crate) async fn registry(&self) -> Result<SharedRegistry, CommandError> {
        self.registry.get_or_try_init(|| self.connect()).await.cloned()
    }

    /// The registry's editor.
    pub(crate) async fn admin(&self) -> Result<Admin, CommandError> {
        Ok(Admin::new(self.registry().await?))
    }

    /// What runs moves, with these times to wait.
    pub(crate) async fn moves(&self, settings: CoordinatorConfig) -> Result<Migrator, CommandError> {
        Ok(Migrator::with(self.registry().await?, settings))
    }

    /// A handle as a service has it, with a session of its own. No snapshot: an operator wants to see the registry as
    /// it is. Whoever opens it closes it.
    pub(crate) async fn zms(&self) -> Result<Zms, CommandError> {
        let builder = self.builder()?.instance(INSTANCE).without_snapshot().resolve_timeout(self.wait);
        Ok(builder.connect().await?)
    }

    /// Opens an admin client for one of the registry's clusters.
    pub(crate) fn cluster_admin(
        &self,
        name: &ClusterName,
        meta: &ClusterMeta,
    ) -> Result<Arc<dyn ClusterAdmin>, CommandError> {
        match &self.source {
            Source::ZooKeeper(_) => open_cluster(name, meta),
            #[cfg(test)]
            Source::Memory(_) => Err(CommandError::Other("an in-memory registry has no brokers".to_owned())),
        }
    }

    /// Ends the registry's session.
    pub(crate) async fn close(&self) {
        if let Some(registry) = self.registry.get() {
            // A registry that does not answer must not hold the end; its session ends by itself.
            let _late = tokio::time::timeout(self.wait, registry.close()).await;
        }
    }

    async fn connect(&self) -> Result<SharedRegistry, CommandError> {
        match &self.source {
            Source::ZooKeeper(args) => {
                let registry = ZooKeeper::connect(options(args)?).await.map_err(AdminError::from)?;
                Ok(Arc::new(registry))
            }
            #[cfg(test)]
            Source::Memory(registry) => Ok(registry.shared()),
        }
    }

    fn builder(&self) -> Result<ZmsBuilder, CommandError> {
        match &self.source {
            Source::ZooKeeper(args) => Ok(Zms::builder().zookeeper_with(options(args)?)),
            #[cfg(test)]
            Source::Memory(registry) => Ok(Zms::builder().registry(registry.connect().shared())),
        }
    }
}

fn options(args: &RegistryArgs) -> Result<ZooKeeperOptions, CommandError> {
    let Some(zk) = &args.zk else {
        let reason = "no registry given; use --zk <host:port,…[/chroot]> or set ZMS_ZK".to_owned();
        return Err(CommandError::Usage(reason));
    };
    let mut options = ZooKeeperOptions::new(zk).connect_timeout(args.wait).request_timeout(args.wait);
    let mut acl = NodeAcl::open();
    if let Some(credential) = &args.zk_auth {
        let (user, password) = credential.parts("--zk-auth (or ZMS_ZK_AUTH)")?;
        (options, acl) = (options.digest(user, password), NodeAcl::guarded());
    }
    if let Some(credential) = &args.zk_sasl {
        let (user, password) = credential.parts("--zk-sasl (or ZMS_ZK_SASL)")?;
        (options, acl) = (options.sasl(user, password), NodeAcl::guarded());
    }
    if let Some(tls) = certificates(args)? {
        options = options.tls(tls);
    }
    Ok(options.acl(args.acl.clone().unwrap_or(acl)))
}

fn certificates(args: &RegistryArgs) -> Result<Option<ZooKeeperTls>, CommandError> {
    let file = |path: &String| format!("${{file:{path}}}");
    match (&args.zk_ca, &args.zk_certificate, &args.zk_key) {
        (None, None, None) => Ok(None),
        (Some(ca), None, None) => Ok(Some(ZooKeeperTls::new(file(ca)))),
        (Some(ca), Some(certificate), Some(key)) => {
            Ok(Some(ZooKeeperTls::new(file(ca)).identity(file(certificate), file(key))))
        }
        _ => {
            Err(CommandError::Usage("--zk-certificate and --zk-key go together, and with --zk-ca".to_owned()))
        }
    }
}

/// User and password; never shown.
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

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credential")
    }
}

/// A cluster to ask, as its entry describes it. Read `meta` with [`Admin::connectable_cluster`].
pub(crate) fn open_cluster(
    name: &ClusterName,
    meta: &ClusterMeta,
) -> Result<Arc<dyn ClusterAdmin>, CommandError> {
    let engines = Engines::default();
    let spec = engines.resolve(name, meta).map_err(|fault| CommandError::Refused(fault.to_string()))?;
    engines.open_admin(&spec).map_err(|error| CommandError::Refused(error.to_string()))
}

/// Asks a cluster, which blocks, away from the tasks.
pub(crate) async fn ask<T: Send + 'static>(
    question: impl FnOnce() -> Result<T, CommandError> + Send + 'static,
) -> Result<T, CommandError> {
    let answer = tokio::task::spawn_blocking(question).await;
    answer.unwrap_or_else(|error| {
        Err(CommandError::Other(format!("a question to a cluster broke off: {error}")))
    })
}
