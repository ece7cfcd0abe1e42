//! `zmsctl cluster`.

mod drain;
mod import;
mod remove;

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};
use zms_core::{metadata::PoolSettings, zmsctl};
use zms_sdk_client::ClusterName;
use zms_sdk_operator::admin::{
    Admin, AdminError, BrokerKind, ClusterMeta, EntryName, Format, shown_properties,
};

use self::{drain::DrainArgs, import::ImportArgs};
use crate::{
    args::{ForceArgs, NewEntryArgs, parse_setting, update_settings},
    context::{Context, Output},
    error::CommandError,
    java_entries,
    ops::{edits::clusters, migration::drain_job::DrainJob, registry::dry_run::DryRun},
    output::{print::note, view::View},
};

const COLUMNS: &[&str] = &["name", "broker", "bootstrap", "clusterId", "format", "pool"];

/// The highest limit that the file of `apply` accepts too.
const MAX_LIMIT: u64 = i32::MAX as u64;

const ADD_EXAMPLES: &str = "\
Examples:
  zmsctl cluster add a --bootstrap a1:9092,a2:9092
  export ZMS_SECRETS_ALLOW=KAFKA_PW ZMS_SECRETS_HOSTS=b1
  zmsctl cluster add b --bootstrap b1:9093 --format properties \\
    --property security.protocol=SASL_SSL --property sasl.mechanism=SCRAM-SHA-512 \\
    --property sasl.username=svc --property 'sasl.password=${env:KAFKA_PW}'
  zmsctl cluster add r --broker rocketmq --bootstrap ns1:9876,ns2:9876
";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Register a cluster, with the cluster id that its brokers report.
    #[command(after_help = ADD_EXAMPLES)]
    Add(AddArgs),
    /// Register the topics and consumer groups that a cluster already has. Safe to repeat.
    #[command(after_help = import::HELP)]
    Import(ImportArgs),
    /// Change a cluster. Running clients apply the change. A new address or new credentials are tried first.
    Set(SetArgs),
    #[command(flatten)]
    Java(java_entries::Command),
    /// Show a cluster, with plaintext secrets redacted.
    Show {
        /// The cluster name.
        name: ClusterName,
    },
    /// List all clusters.
    List,
    /// Migrate all topics of a cluster to another one or to a pool, several at a time, while services keep
    /// running.
    #[command(after_help = drain::EXAMPLES)]
    Drain(DrainArgs),
    /// Remove a RocketMQ broker that is gone for good from all topics, and give up its unread messages.
    ///
    /// Keys move to other queues, and consumers whose partitions get new numbers need a restart.
    ForgetBroker {
        /// The cluster name.
        name: ClusterName,
        /// The broker's brokerName.
        broker: String,
    },
    /// Remove a cluster that no topic or group uses, and that has no unhandled message of a group. Names the
    /// topics that stay on its brokers.
    ///
    /// With --force, the groups' unhandled messages are abandoned: they stay on the brokers, and no group
    /// receives them.
    Remove {
        /// The cluster name.
        name: ClusterName,
        #[command(flatten)]
        force: ForceArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// The cluster name.
    name: ClusterName,
    /// Kafka's bootstrap servers, or RocketMQ's name servers.
    #[arg(long, value_name = "HOST:PORT,…")]
    bootstrap: String,
    /// The kind of broker.
    #[arg(long, value_enum, default_value_t, ignore_case = true)]
    broker: BrokerArg,
    #[command(flatten)]
    settings: SettingArgs,
    /// Do not record the cluster id. Clients then cannot detect a different cluster at the same address.
    #[arg(long, conflicts_with = "kafka_id")]
    no_kafka_id: bool,
    #[command(flatten)]
    entry: NewEntryArgs,
}

#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
enum BrokerArg {
    #[default]
    Kafka,
    Rocketmq,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true).args([
    "bootstrap", "kafka_id", "server_ips", "property", "unset_property", "pool", "no_pool", "max_replicas", "max_rate",
])))]
pub(crate) struct SetArgs {
    /// The cluster name.
    name: ClusterName,
    /// Bootstrap servers.
    #[arg(long, value_name = "HOST:PORT,…")]
    bootstrap: Option<String>,
    #[command(flatten)]
    settings: SettingArgs,
    /// Remove a property.
    #[arg(long, value_name = "NAME")]
    unset_property: Vec<String>,
    /// Take the cluster out of its pool, and remove its limits. Its topics stay.
    #[arg(long, conflicts_with_all = ["pool", "max_replicas", "max_rate"])]
    no_pool: bool,
    /// Store an address or credentials even if they do not work from here.
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
struct SettingArgs {
    /// The Kafka cluster id. Clients refuse brokers that report a different one. An empty value removes it.
    #[arg(long, value_name = "ID")]
    kafka_id: Option<String>,
    /// The Kafka cluster's own ZooKeeper, where ZMS's console reads topic settings. Empty removes it.
    #[arg(long, value_name = "HOST:PORT,…")]
    server_ips: Option<String>,
    /// A property for all clients of the cluster, by librdkafka's name. Write secrets as ${env:NAME} or ${file:/path}.
    #[arg(long, value_parser = parse_setting, value_name = "NAME=VALUE")]
    property: Vec<(String, String)>,
    /// The pool, among whose clusters topics are placed by load.
    #[arg(long, value_parser = PoolSettings::parse_name, value_name = "POOL")]
    pool: Option<String>,
    /// The most partition replicas that placement puts on the cluster. 0 restores the default of 4,000 for
    /// each broker.
    #[arg(long, value_parser = clap::value_parser!(u64).range(..=MAX_LIMIT), value_name = "NUMBER")]
    max_replicas: Option<u64>,
    /// The most traffic that placement puts on the cluster, in messages per second. A message counts once for
    /// each replica and each group. 0 removes the limit, and traffic then plays no part.
    #[arg(long, value_parser = clap::value_parser!(u64).range(..=MAX_LIMIT), value_name = "NUMBER")]
    max_rate: Option<u64>,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        // Connects only when awaited, so that `drain` can install its signal handler first.
        let admin = context.admin();
        match self {
            Self::Add(args) => args.run(&admin.await?, context.timeout()).await,
            Self::Set(args) => args.run(&admin.await?, context.timeout()).await,
            Self::Import(args) => args.run(context).await,
            Self::Drain(args) => args.run(context).await,
            Self::Java(command) => command.run(&admin.await?, EntryName::Cluster).await,
            Self::Show { name } => {
                let admin = admin.await?;
                let mut value = json(name.as_str(), &admin.cluster(&name).await?);
                if let Some(job) =
                    DrainJob::read(&**admin.registry(), &name).await.map_err(AdminError::from)?
                {
                    let drain = job.status(&admin, &name).await?;
                    value["drain"] =
                        if context.output() == Output::Json { json!(drain) } else { json!(drain.counts()) };
                }
                Ok(View::One(value))
            }
            Self::List => Ok(View::entries(COLUMNS, &admin.await?.clusters().await?, json)),
            Self::ForgetBroker { name, broker } => {
                let topics = clusters::forget_broker(context, name.clone(), broker.clone()).await?;
                let text = format!("removed the queues of {broker} from: {}\n", topics.join(", "));
                let value = json!({ "cluster": name.as_str(), "broker": broker, "topics": topics });
                Ok(View::Report { text, value, failure: None })
            }
            Self::Remove { name, force } => Box::pin(remove::run(context, &name, force.safety())).await,
        }
    }
}

impl AddArgs {
    async fn run(self, admin: &Admin, timeout: Duration) -> Result<View, CommandError> {
        let fill = |cluster: &mut ClusterMeta| {
            cluster.bootstrap.clone_from(&self.bootstrap);
            cluster.broker = match self.broker {
                BrokerArg::Kafka => BrokerKind::Kafka,
                BrokerArg::Rocketmq => BrokerKind::RocketMq,
            };
            self.settings.apply(cluster, &[]);
        };
        let mut planned = ClusterMeta::new("", Format::Json, "");
        fill(&mut planned);
        if let Some(pool) = &self.settings.pool {
            clusters::check_pool(admin, pool, &self.name, &planned).await?;
        }
        let mut cluster = admin.add_cluster(&self.name, self.entry.format(admin, None).await?, fill).await?;
        java_entries::warn(admin, [EntryName::Cluster(self.name.clone())]).await;
        if self.settings.kafka_id.is_none() && !self.no_kafka_id {
            match clusters::stable_id(admin, &self.name, &cluster, timeout.min(clusters::ID_TIMEOUT)).await {
                Ok(None) => {}
                Ok(Some(id)) => {
                    cluster =
                        admin.set_cluster(&self.name, |cluster| cluster.kafka_id = Some(id.clone())).await?;
                    record_producer_expiration(admin, &self.name).await?;
                }
                Err(failure) if cluster.broker != BrokerKind::Kafka => {
                    note(&format!("warning: the cluster was added, but cannot be used from here: {failure}"));
                }
                Err(failure) => note(&format!(
                    "added without a Kafka id ({failure}); clients cannot detect a different cluster at this \
                     address. Once that is resolved, run: {}",
                    zmsctl!("doctor --cluster {}", self.name)
                )),
            }
        } else {
            record_producer_expiration(admin, &self.name).await?;
        }
        Ok(View::One(json(self.name.as_str(), &cluster)))
    }
}

impl SetArgs {
    async fn run(self, admin: &Admin, timeout: Duration) -> Result<View, CommandError> {
        let apply = |cluster: &mut ClusterMeta, warns: bool| {
            if let Some(bootstrap) = &self.bootstrap {
                cluster.bootstrap.clone_from(bootstrap);
            }
            let mut unset = self.unset_property.clone();
            unset.retain(|name| warns || cluster.properties.contains_key(name));
            self.settings.apply(cluster, &unset);
            if self.no_pool {
                cluster.set_pool_settings(&PoolSettings::default());
            }
        };
        if let Some(pool) = &self.settings.pool {
            clusters::check_pool(admin, pool, &self.name, &admin.cluster(&self.name).await?).await?;
        }
        let trial = Admin::new(DryRun::over(admin.registry().clone()));
        trial.set_cluster(&self.name, |cluster| apply(cluster, false)).await?;
        if !self.force {
            clusters::try_connection((admin, &trial), &self.name, timeout).await?;
        }
        let cluster = admin.set_cluster(&self.name, |cluster| apply(cluster, true)).await?;
        if self.bootstrap.is_some() {
            record_producer_expiration(admin, &self.name).await?;
        }
        Ok(View::One(json(self.name.as_str(), &cluster)))
    }
}

impl SettingArgs {
    fn apply(&self, cluster: &mut ClusterMeta, unset: &[String]) {
        if let Some(id) = &self.kafka_id {
            cluster.kafka_id = Some(id.clone()).filter(|id| !id.is_empty());
        }
        if let Some(address) = &self.server_ips {
            cluster.set_server_ips(address);
        }
        update_settings(&mut cluster.properties, &self.property, unset);
        if self.pool.is_some() || self.max_replicas.is_some() || self.max_rate.is_some() {
            // Unreadable values are replaced, so that this command can repair them.
            let PoolSettings { pool, max_replicas, max_rate } = cluster.pool_settings().unwrap_or_default();
            cluster.set_pool_settings(&PoolSettings {
                pool: self.pool.clone().or(pool),
                max_replicas: self.max_replicas.or(max_replicas).filter(|limit| *limit > 0),
                max_rate: self.max_rate.or(max_rate).filter(|limit| *limit > 0),
            });
        }
    }
}

async fn record_producer_expiration(admin: &Admin, name: &ClusterName) -> Result<(), CommandError> {
    if let Some(warning) = clusters::record_producer_expiration(admin, name).await? {
        note(&warning);
    }
    Ok(())
}

fn json(name: &str, cluster: &ClusterMeta) -> Value {
    let PoolSettings { pool, max_replicas, max_rate } = cluster.pool_settings().unwrap_or_default();
    json!({
        "name": name,
        "bootstrap": cluster.bootstrap,
        "broker": cluster.broker.as_str(),
        "clusterId": cluster.kafka_id,
        "serverIps": cluster.server_ips(),
        "properties": shown_properties(cluster),
        "format": cluster.format().to_string(),
        "pool": pool,
        "maxReplicas": max_replicas,
        "maxRate": max_rate,
    })
}
