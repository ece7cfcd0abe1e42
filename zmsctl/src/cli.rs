//! The top-level command line: global options and subcommands.

use clap::{Parser, Subcommand};
use clap_complete::Shell;

use crate::{
    commands::{
        clients, cluster, config, consume, dlq, doctor, group, migrate, pool, produce, registry, secure,
        serve, settings, top, topic, verify, watch,
    },
    context::{Context, Output, RegistryArgs},
    error::CommandError,
    exit::EXIT_CODES,
    output::view::View,
};

const ENVIRONMENT: &str = "\
Environment:
  ZMS_ZK       same as --zk
  ZMS_ZK_AUTH  same as --zk-auth; likewise ZMS_ZK_SASL, ZMS_ZK_CA, ZMS_ZK_CERTIFICATE and ZMS_ZK_KEY
  ZMS_ACL      same as --acl
  ZMS_FORMAT   same as --format of the add commands
  ZMS_IP       this host's addresses, for gray release (default: detected)
  RUST_LOG     log filter for stderr (default: errors, throttles, and the events of `serve`)

  ZMS_SECRETS_ALLOW  the directories and variables that entries may refer to, such as /run/secrets,KAFKA_*
  ZMS_SECRETS_HOSTS  the servers that may get credentials over TLS, such as *.kafka.example.com
  ZMS_SECRETS_INSECURE_HOSTS  the servers that may also get them without TLS or its verification
  ZMS_TOKEN_FILE     the file with the OAUTHBEARER token; {cluster} stands for the cluster's name
  ZMS_TOKEN_COMMAND  a shell command that prints the token for the cluster $ZMS_CLUSTER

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

/// Manage the clusters, topics and consumer groups of a ZMS registry, and migrate topics between clusters.
#[derive(Debug, Parser)]
#[command(name = "zmsctl", version, after_help = after_help())]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) registry: RegistryArgs,

    /// The output format.
    #[arg(long, short, global = true, value_enum, default_value_t, help_heading = "Global options")]
    pub(crate) output: Output,
    /// Show the client library's own text with each error, and every step and check of a plan.
    #[arg(long, global = true, help_heading = "Global options")]
    pub(crate) verbose: bool,

    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Manage clusters.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Show and level the load of clusters that share a pool. `cluster set --pool` forms one.
    #[command(subcommand)]
    Pool(pool::Command),
    /// Manage topics and the cluster that each is routed to.
    #[command(subcommand)]
    Topic(topic::Command),
    /// Manage consumer groups and their offsets.
    #[command(subcommand)]
    Group(group::Command),
    /// Inspect and control migrations. Start one with `topic migrate`.
    #[command(subcommand)]
    Migrate(migrate::Command),
    /// Print the registry as a TOML file, for a backup or for version control.
    #[command(after_help = registry::export::HELP)]
    Export,
    /// Add and change the entries of a file that `export` has written, or of a request for new topics and groups.
    #[command(after_help = registry::apply::HELP)]
    Apply(registry::apply::ApplyArgs),
    /// Let only operators change the registry, and only services register in it. Services can keep running.
    #[command(after_help = secure::HELP)]
    Secure(secure::SecureArgs),
    /// Back up and restore the settings that the ZMS console erases from entries.
    #[command(subcommand)]
    Settings(settings::Command),
    /// Check a service's configuration file.
    #[command(subcommand)]
    Config(config::Command),
    /// List the connected producers and consumers.
    Clients(clients::ClientsArgs),
    /// Show live rates, failures, latency and lag of topics and groups.
    #[command(after_help = top::EXAMPLES)]
    Top(top::TopArgs),
    /// Evaluate alert rules on topics and groups, and run a command when one fires.
    #[command(after_help = watch::HELP)]
    Watch(watch::WatchArgs),
    /// Fail topics over to their standby clusters, and serve a web page, Prometheus metrics and JSON.
    #[command(after_help = serve::HELP)]
    Serve(serve::ServeArgs),
    /// Send messages to a topic through the SDK.
    Produce(produce::ProduceArgs),
    /// Join a consumer group, print its messages and commit their offsets.
    Consume(consume::ConsumeArgs),
    /// List and replay the dead letters of a consumer group.
    #[command(subcommand)]
    Dlq(dlq::Command),
    /// Send and consume numbered messages, and report loss, duplicates and reordering.
    Verify(verify::VerifyArgs),
    /// Check the registry, clusters, topics and groups, and suggest fixes.
    Doctor(doctor::DoctorArgs),
    /// Print shell completions, for example: source <(zmsctl completions bash)
    Completions {
        /// The shell.
        shell: Shell,
    },
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        match self {
            Self::Cluster(command) => Box::pin(command.run(context)).await,
            Self::Pool(command) => Box::pin(command.run(context)).await,
            Self::Topic(command) => Box::pin(command.run(context)).await,
            Self::Group(command) => command.run(context).await,
            Self::Migrate(command) => Box::pin(command.run(context)).await,
            Self::Export => registry::export::run(context).await,
            Self::Apply(args) => args.run(context).await,
            Self::Secure(args) => Box::pin(args.run(context)).await,
            Self::Settings(command) => command.run(context).await,
            Self::Config(command) => Ok(command.run()),
            Self::Clients(args) => args.run(&context.admin().await?).await,
            Self::Top(args) => args.run(context).await,
            Self::Watch(args) => args.run(context).await,
            Self::Serve(args) => args.run(context).await,
            Self::Produce(args) => args.run(context).await,
            Self::Consume(args) => args.run(context).await,
            Self::Dlq(command) => command.run(context).await,
            Self::Verify(args) => args.run(context).await,
            Self::Doctor(args) => args.run(context).await,
            Self::Completions { .. } => Err(CommandError::Usage("completions need no registry".to_owned())),
        }
    }
}
