//! `zmsctl topic create`: creates a topic on its brokers, and optionally registers it.

use clap::Args;
use serde_json::json;
use zms_core::{metadata::PoolSettings, zmsctl};
use zms_sdk_client::{ClusterName, TopicName, engine::NewTopic};
use zms_sdk_operator::admin::{Admin, AdminError, EntryName, Format, Safety};

use super::standby::StandbyArgs;
use crate::{
    args::{NewEntryArgs, parse_config},
    context::Context,
    error::CommandError,
    java_entries,
    ops::{edits::topic_creation::create, placement::PoolLoad, repair::ensure_not_moved},
    output::{
        print::note,
        view::{View, fields},
        warnings,
    },
};

pub(super) const EXAMPLES: &str = "\
Without --cluster, the topic is created on the cluster that its registry entry names. Use --cluster to create it
elsewhere, for example on the target of a migration.

With --pool, the command chooses the cluster that has the lowest load with the topic, and prints the reason for each.

Examples:
  zmsctl topic create orders --pool main --partitions 12 --standby
  zmsctl topic create orders --cluster a --partitions 12 --replication 3 --register
  zmsctl topic create orders --cluster b --partitions 12 --config retention.ms=7d
";

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// The topic name.
    name: TopicName,
    /// The cluster to create it on.
    #[arg(long)]
    cluster: Option<ClusterName>,
    /// Choose the cluster from this pool, and register the topic.
    #[arg(long, value_parser = PoolSettings::parse_name, conflicts_with = "cluster", value_name = "POOL")]
    pool: Option<String>,
    /// With --pool, also choose a standby from it.
    #[arg(long, requires = "pool", conflicts_with = "cluster")]
    standby: bool,
    /// The number of partitions. `topic grow` adds more later, and keeps the order per key.
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..=100_000))]
    partitions: i32,
    /// The replication factor. Default: that of the brokers.
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..=100))]
    replication: Option<i32>,
    /// A Kafka topic config, such as retention.ms=7d or retention.bytes=10GiB. Repeatable.
    #[arg(long, value_parser = parse_config, value_name = "NAME=VALUE")]
    config: Vec<(String, String)>,
    /// Also add the topic to the registry, unless it is already registered.
    #[arg(long)]
    register: bool,
    #[command(flatten)]
    entry: NewEntryArgs,
}

impl CreateArgs {
    pub(crate) async fn run(mut self, context: &Context) -> Result<View, CommandError> {
        let admin = context.admin().await?;
        let registered = match admin.topic(&self.name).await {
            Ok(topic) => Some(topic.cluster),
            Err(AdminError::Missing { .. }) => None,
            Err(error) => return Err(error.into()),
        };
        let standby = self.place(context, &admin, registered.as_ref()).await?;
        let cluster = self.cluster(registered.as_ref())?;
        ensure_not_moved(context, &self.name, &cluster).await?;
        let replicas = if self.register && registered.is_none() {
            let format = self.entry.format(&admin, Some(&cluster)).await?;
            admin.check_format(format, &cluster).await?;
            let replicas = create(context, self.request(), &cluster).await?;
            self.register(&admin, &cluster, format).await?;
            java_entries::warn(&admin, [EntryName::Topic(self.name.clone())]).await;
            warnings::warn_of_dead_letters(context, &self.name).await;
            replicas
        } else {
            create(context, self.request(), &cluster).await?
        };
        if registered.as_ref().is_some_and(|home| *home != cluster)
            && let Err(error) = context.migrator().await?.adopt(&self.name, &cluster).await
        {
            note(&format!("warning: the registry does not record that this copy is ours: {error}"));
        }
        let registered = registered.or_else(|| self.register.then(|| cluster.clone()));
        let registered = registered.filter(|_| context.has_registry());
        let mut value = json!({
            "created": self.name.as_str(),
            "cluster": cluster.as_str(),
            "partitions": self.partitions,
            "replication": replicas.map_or_else(|| json!("the brokers' default"), |replicas| json!(replicas)),
            "registeredOn": registered.as_ref().map(ClusterName::as_str),
        });
        let mut failure = None;
        if let Some(standby) = standby {
            failure = self.set_standby(context, &admin, &standby).await.err();
            value["standby"] = failure.is_none().then(|| standby.to_string()).into();
        }
        let text = fields(&value);
        // In JSON, `replication` is the request and `replicationFactor` the result.
        value["replication"] = self.replication.map_or_else(|| json!("default"), |replicas| json!(replicas));
        value["replicationFactor"] = json!(replicas);
        Ok(View::Report { value, text, failure })
    }

    /// Chooses the cluster if a pool was named, and returns the standby if one was requested. Both are chosen
    /// before anything is created.
    async fn place(
        &mut self,
        context: &Context,
        admin: &Admin,
        registered: Option<&ClusterName>,
    ) -> Result<Option<ClusterName>, CommandError> {
        let (Some(pool), name) = (&self.pool, &self.name) else { return Ok(None) };
        if let Some(cluster) = registered {
            return Err(CommandError::Exists(format!(
                "topic {name} is already registered on cluster {cluster}"
            )));
        }
        let mut load = PoolLoad::read(context, admin, pool, None).await?;
        if let Some(cluster) = load.holder_of(name) {
            return Err(CommandError::Exists(format!(
                "topic {name} already exists on cluster {cluster}; `{}` registers it",
                zmsctl!("topic add {} --cluster {}", name, cluster)
            )));
        }
        let request = self.request();
        let mut demand = load.demand_of(&request);
        let cluster = load.choose_for(&request, &demand).await.announce("the cluster", context.output())?;
        demand.excluded.extend(load.index_of(&cluster));
        (self.cluster, self.register) = (Some(cluster), true);
        if !self.standby {
            return Ok(None);
        }
        load.choose_for(&request, &demand).await.announce("the standby", context.output()).map(Some)
    }

    async fn set_standby(
        &self,
        context: &Context,
        admin: &Admin,
        standby: &ClusterName,
    ) -> Result<(), CommandError> {
        let (args, topics) = (StandbyArgs::to(standby.clone()), [self.name.clone()]);
        if let Some(refusal) = args.prepare(context, &topics).await?.into_iter().flatten().next() {
            return Err(CommandError::Refused(format!("the topic was created without a standby: {refusal}")));
        }
        admin.set_topic(&self.name, Safety::Checked, |topic| args.apply(topic)).await?;
        args.follow_up(context, &topics).await;
        Ok(())
    }

    fn request(&self) -> NewTopic {
        NewTopic {
            topic: self.name.clone(),
            partitions: self.partitions,
            replication: self.replication,
            settings: self.config.iter().cloned().collect(),
        }
    }

    fn cluster(&self, registered: Option<&ClusterName>) -> Result<ClusterName, CommandError> {
        let name = &self.name;
        match (&self.cluster, registered) {
            (Some(requested), Some(registered)) if self.register && requested != registered => {
                Err(CommandError::Refused(format!(
                    "topic {name} is registered on cluster {registered}, not {requested}; without --register it is created \
                     on {requested} and stays registered on {registered}"
                )))
            }
            (Some(requested), _) => Ok(requested.clone()),
            (None, Some(registered)) => Ok(registered.clone()),
            (None, None) => Err(CommandError::Usage(format!(
                "topic {name} is not in the registry; add --cluster <cluster>, and \
                 --register to register it"
            ))),
        }
    }

    async fn register(
        &self,
        admin: &Admin,
        cluster: &ClusterName,
        format: Format,
    ) -> Result<(), CommandError> {
        let name = &self.name;
        match admin.add_topic(name, format, cluster, |_| ()).await {
            Ok(_) | Err(AdminError::Exists { .. }) => Ok(()),
            Err(error) => Err(CommandError::Other(format!(
                "topic {name} was created on cluster {cluster}, but not registered: {error}; after the fix, \
                 run `{}`",
                zmsctl!("topic add {} --cluster {}", name, cluster)
            ))),
        }
    }
}
