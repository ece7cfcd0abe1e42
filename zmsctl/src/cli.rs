//! The command line as a whole.

use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use zms_sdk::registry::NodeAcl;

use crate::{
    commands::{
        clients, cluster, config, consume, doctor, group, migration, produce, settings, top, topic, verify,
        watch,
    },
    context::{Context, Credential},
    error::{CommandError, EXIT_CODES},
    output::{
        text::duration,
        view::{Output, View},
    },
};

const ENVIRONMENT: &str = "\
Environment:
  ZMS_ZK       the same as --zk
  ZMS_ZK_AUTH  the same as --zk-auth; likewise ZMS_ZK_SASL, ZMS_ZK_CA, ZMS_ZK_CERTIFICATE and ZMS_ZK_KEY
  ZMS_ACL      the same as --acl
  ZMS_FORMAT   the same as --format of the add commands
  ZMS_IP       own addresses, which gray release looks at; found by itself unless set
  RUST_LOG     what to log to stderr; error unless set

Examples:
  export ZMS_ZK=zk1:2181,zk2:2181/prod
  zmsctl cluster add a --bootstrap kafka-a1:9092,kafka-a2:9092
  zmsctl topic create orders --cluster a --partitions 12 --replication 3 --register
  zmsctl group add billing --topic orders
  zmsctl produce orders --key 42 'hello'
  zmsctl clients --topic orders
  zmsctl topic migrate orders --to b --plan
  zmsctl topic migrate orders --to b
  zmsctl doctor
  zmsctl topic list --output json
";

fn after_help() -> String {
    format!("{EXIT_CODES}\n\n{ENVIRONMENT}")
}

/// Steers and checks what a ZMS registry describes: which Kafka cluster a topic lives on, and which groups read it.
#[derive(Debug, Parser)]
#[command(name = "zmsctl", version, after_help = after_help())]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) registry: RegistryArgs,

    /// Tables for people, JSON for programs.
    #[arg(long, short, global = true, value_enum, default_value_t, help_heading = "Global options")]
    pub(crate) output: Output,

    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct RegistryArgs {
    /// ZooKeeper servers, with a chroot behind them if there is one.
    #[arg(long, global = true, env = "ZMS_ZK", value_name = "HOST:PORT,…[/CHROOT]")]
    pub(crate) zk: Option<String>,

    /// User and password for ZooKeeper's digest scheme. Prefer the environment: arguments are seen by others.
    #[arg(long, global = true, env = "ZMS_ZK_AUTH", hide_env_values = true, value_name = "USER:PASSWORD")]
    pub(crate) zk_auth: Option<Credential>,

    /// The same for SASL (DIGEST-MD5), which servers may demand.
    #[arg(long, global = true, env = "ZMS_ZK_SASL", hide_env_values = true, value_name = "USER:PASSWORD")]
    pub(crate) zk_sasl: Option<Credential>,

    /// Encrypts the connection to ZooKeeper: the PEM file of the authority that signed the servers' certificates.
    #[arg(long, global = true, env = "ZMS_ZK_CA", value_name = "FILE")]
    pub(crate) zk_ca: Option<String>,

    /// The PEM file of this client's certificate, for servers that ask for one.
    #[arg(long, global = true, env = "ZMS_ZK_CERTIFICATE", value_name = "FILE")]
    pub(crate) zk_certificate: Option<String>,

    /// The PEM file of its private key.
    #[arg(long, global = true, env = "ZMS_ZK_KEY", value_name = "FILE")]
    pub(crate) zk_key: Option<String>,

    /// Who may do what with the nodes that are written: open, guarded (this identity may do everything, others read and
    /// register, and delete registrations under entries in properties format),
    /// or scheme:id:permissions,…. Nodes that exist keep theirs. Without it: guarded with --zk-auth or
    /// --zk-sasl, else open.
    #[arg(long, global = true, env = "ZMS_ACL", value_name = "ACL")]
    pub(crate) acl: Option<NodeAcl>,

    /// How long to wait for one answer of the registry or of a cluster.
    #[arg(long, global = true, default_value = "10s", value_parser = duration, value_name = "DURATION")]
    pub(crate) wait: Duration,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Kafka clusters.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Topics: which cluster each lives on.
    #[command(subcommand)]
    Topic(topic::Command),
    /// Consumer groups: which topic each reads.
    #[command(subcommand)]
    Group(group::Command),
    /// Moves of topics from one cluster to another; `topic migrate` begins one.
    #[command(subcommand)]
    Migrate(migration::Command),
    /// Backups of the settings that the ZMS console erases from entries.
    #[command(subcommand)]
    Settings(settings::Command),
    /// Configuration files of services.
    #[command(subcommand)]
    Config(config::Command),
    /// Who is connected.
    Clients(clients::ClientsArgs),
    /// Shows live what topics and groups do: rates, failures, latency, lag.
    #[command(after_help = top::EXAMPLES)]
    Top(top::TopArgs),
    /// Runs a command when a group or topic does not do as it should.
    #[command(after_help = watch::HELP)]
    Watch(watch::WatchArgs),
    /// Sends messages to a topic, as a service does.
    Produce(produce::ProduceArgs),
    /// Joins a group and prints its messages; they are then handled for the whole group.
    Consume(consume::ConsumeArgs),
    /// Sends numbered messages, handles them by a group, and reports loss, duplicates and reordering.
    Verify(verify::VerifyArgs),
    /// Checks registry, clusters, topics and groups, and says what to do.
    Doctor(doctor::DoctorArgs),
    /// Prints completions for a shell; try: source <(zmsctl completions bash)
    Completions {
        /// The shell.
        shell: Shell,
    },
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        match self {
            Self::Cluster(command) => command.run(context).await,
            Self::Topic(command) => command.run(context).await,
            Self::Group(command) => command.run(context).await,
            Self::Migrate(command) => command.run(context).await,
            Self::Settings(command) => command.run(context).await,
            Self::Config(command) => Ok(command.run()),
            Self::Clients(args) => args.run(&context.admin().await?).await,
            Self::Top(args) => args.run(context).await,
            Self::Watch(args) => args.run(context).await,
            Self::Produce(args) => args.run(context).await,
            Self::Consume(args) => args.run(context).await,
            Self::Verify(args) => args.run(context).await,
            Self::Doctor(args) => args.run(context).await,
            Self::Completions { .. } => Err(CommandError::Usage("completions need no registry".to_owned())),
        }
    }
}
