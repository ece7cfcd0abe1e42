//! `zmsctl topic`.

mod create;
mod reopen;

use std::collections::BTreeMap;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use serde_json::{Value, json};
use zms_core::metadata::name::shell_quoted;
use zms_sdk::{
    ClusterName, TopicName,
    admin::{Admin, AdminError, EntryName, Format, StatisticsLogger, TopicMeta},
};

use self::create::CreateArgs;
use crate::{
    args::{ForceArgs, GateArgs, GateChangeArgs, NewArgs, apply, gate_json, setting},
    commands::migration::start::{self, MigrateArgs},
    context::Context,
    error::CommandError,
    java_entries,
    output::{
        print::note,
        view::{PROBLEM, View, list},
    },
    unread::{self, TopicChange, clusters_of},
};

const COLUMNS: &[&str] = &["name", "cluster", "gate", "producer", "format"];

const ADD_EXAMPLES: &str = "\
Examples:
  zmsctl topic add orders --cluster a
  zmsctl topic add orders --cluster a --producer profile=throughput --producer linger=20ms
  zmsctl topic add orders --cluster a --gate-addresses 10.0.0.7,10.0.0.8 --gate-cluster b
";

const SET_EXAMPLES: &str = "\
Examples:
  zmsctl topic set orders --producer linger=20ms --unset-producer compression
  zmsctl topic set orders --gate-addresses 10.0.0.7 --gate-cluster b
  zmsctl topic set orders --no-gate
  zmsctl topic set orders payments refunds --producer profile=throughput
  zmsctl topic set orders --cluster b --force     # at once, moves no message; then each group: group set G --cluster b
";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Creates a topic on its Kafka cluster, and with --register in the registry too.
    #[command(after_help = create::EXAMPLES)]
    Create(CreateArgs),
    /// Adds a topic to the registry; on the Kafka cluster it must exist, or be created by `topic create`.
    #[command(after_help = ADD_EXAMPLES)]
    Add(AddArgs),
    /// Changes one topic or many; running producers follow.
    #[command(after_help = SET_EXAMPLES)]
    Set(SetArgs),
    #[command(flatten)]
    Java(java_entries::Command),
    /// Moves a topic to another cluster while services send and read, with its groups and what is left to handle.
    #[command(after_help = start::EXAMPLES)]
    Migrate(MigrateArgs),
    /// Removes the write fence that a migration has left on a cluster.
    #[command(after_help = reopen::EXAMPLES)]
    Reopen(reopen::ReopenArgs),
    /// Shows a topic.
    Show {
        /// Its name.
        name: TopicName,
    },
    /// Lists all topics.
    List,
    /// Removes a topic that no group and no producer uses from the registry; on the Kafka cluster it stays.
    Remove {
        /// Its name.
        name: TopicName,
        #[command(flatten)]
        force: ForceArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// Its name.
    name: TopicName,
    /// The cluster that it lives on.
    #[arg(long)]
    cluster: ClusterName,
    #[command(flatten)]
    gate: GateArgs,
    #[command(flatten)]
    settings: SettingArgs,
    #[command(flatten)]
    new: NewArgs,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true).args([
    "cluster", "gate_addresses", "gate_cluster", "no_gate", "statistics", "producer", "unset_producer",
])))]
pub(crate) struct SetArgs {
    /// Their names. Each is changed, or not, by itself.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<TopicName>,
    /// Another cluster, at once and without moving a message. Refused while groups are bound to the topic or producers
    /// are connected, unless forced.
    #[arg(long)]
    cluster: Option<ClusterName>,
    #[command(flatten)]
    gate: GateChangeArgs,
    #[command(flatten)]
    settings: SettingArgs,
    /// Removes a producer setting.
    #[arg(long, value_name = "NAME")]
    unset_producer: Vec<String>,
    #[command(flatten)]
    force: ForceArgs,
}

#[derive(Debug, Args)]
struct SettingArgs {
    /// Where clients send their statistics.
    #[arg(long, value_enum)]
    statistics: Option<Statistics>,
    /// A setting for all producers of the topic, such as linger=20ms or compression.type=lz4. Durations without a unit
    /// are in milliseconds.
    #[arg(long, value_parser = setting, value_name = "NAME=VALUE")]
    producer: Vec<(String, String)>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Statistics {
    Message,
    Disk,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        // Reached by those that need it at once. Others watch for Ctrl-C first.
        let admin = context.admin();
        match self {
            Self::Create(args) => args.run(context).await,
            Self::Add(args) => args.run(&admin.await?).await,
            Self::Set(args) => args.run(context).await,
            Self::Migrate(args) => args.run(context).await,
            Self::Reopen(args) => args.run(context).await,
            Self::Java(command) => command.run(&admin.await?, EntryName::Topic).await,
            Self::Show { name } => {
                let topic = admin.await?.topic(&name).await?;
                Ok(View::One(json(name.as_str(), &topic)))
            }
            Self::List => Ok(View::entries(COLUMNS, &admin.await?.topics().await?, json)),
            Self::Remove { name, force } => {
                admin.await?.remove_topic(&name, force.safety()).await?;
                Ok(View::removed("topic", name.as_str()))
            }
        }
    }
}

impl AddArgs {
    async fn run(self, admin: &Admin) -> Result<View, CommandError> {
        let fill = |topic: &mut TopicMeta| {
            self.gate.apply(&mut topic.gate);
            self.settings.apply(topic, &[]);
        };
        let format = self.new.format(admin, Some(&self.cluster)).await?;
        let topic = admin.add_topic(&self.name, format, &self.cluster, fill).await?;
        java_entries::warn(admin, [EntryName::Topic(self.name.clone())]).await;
        Ok(View::One(json(self.name.as_str(), &topic)))
    }
}

impl SetArgs {
    async fn run(self, context: &Context) -> Result<View, CommandError> {
        let admin = context.admin().await?;
        let mut before = BTreeMap::new();
        let change = |name: &TopicName, topic: &mut TopicMeta| {
            before.insert(name.clone(), clusters_of(&topic.cluster, topic.gate.as_ref()));
            if let Some(cluster) = &self.cluster {
                topic.cluster = cluster.clone();
            }
            self.gate.apply(&mut topic.gate);
            self.settings.apply(topic, &self.unset_producer);
        };
        let results = admin.set_topics(&self.names, self.force.safety(), change).await;
        let changes = self.names.iter().zip(&results).filter_map(|(name, result)| {
            let meta = result.as_ref().ok()?.clone();
            let left = before.get(name)? - &clusters_of(&meta.cluster, meta.gate.as_ref());
            Some((name.clone(), TopicChange { meta, left }))
        });
        let changes: BTreeMap<_, _> = changes.collect();
        let rerouted = changes.iter().filter(|(name, TopicChange { meta, .. })| {
            meta.format() == Format::Properties
                && before.get(*name) != Some(&clusters_of(&meta.cluster, meta.gate.as_ref()))
        });
        java_entries::warn(&admin, rerouted.map(|(name, _)| EntryName::Topic(name.clone()))).await;
        let view = self.report(&admin, results).await;
        unread::warn_after_topic_change(context, &changes).await;
        view
    }

    async fn report(
        &self,
        admin: &Admin,
        results: Vec<Result<TopicMeta, AdminError>>,
    ) -> Result<View, CommandError> {
        let Some(cluster) = &self.cluster else { return answer(&self.names, results.into_iter().map(told)) };
        let behind = left_behind(admin, &self.names, cluster).await;
        let results = self.names.iter().zip(results).map(|(name, result)| match (result, &behind) {
            (Ok(topic), _) => {
                say_what_is_next(name, cluster, behind.as_deref());
                Ok(topic)
            }
            (Err(AdminError::InUse { users, .. }), Ok(behind)) => Err(in_use(name, &users, cluster, behind)),
            (Err(AdminError::InUse { .. }), Err(error)) => Err(error.clone().into()),
            (Err(error), _) => Err(error.into()),
        });
        answer(&self.names, results)
    }
}

fn told(result: Result<TopicMeta, AdminError>) -> Result<TopicMeta, CommandError> {
    result.map_err(Into::into)
}

/// One topic, or a row for each of several, with why it was not changed.
fn answer(
    names: &[TopicName],
    results: impl Iterator<Item = Result<TopicMeta, CommandError>>,
) -> Result<View, CommandError> {
    let mut results: Vec<_> = results.collect();
    if let [name] = names {
        let topic =
            results.pop().ok_or_else(|| CommandError::Other(format!("topic {name}: no answer")))??;
        return Ok(View::One(json(name.as_str(), &topic)));
    }
    let row = |(name, result): (&TopicName, &Result<TopicMeta, CommandError>)| match result {
        Ok(topic) => json(name.as_str(), topic),
        Err(failure) => json!({ "name": name.as_str(), PROBLEM: failure.to_string() }),
    };
    let rows: Vec<Value> = names.iter().zip(&results).map(row).collect();
    let failures: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    let failure = failures.first().map(|first| CommandError::Found {
        what: format!(
            "{} of {} topics were not changed; see the column PROBLEM",
            failures.len(),
            names.len()
        ),
        code: first.code(),
    });
    Ok(View::Report { text: list(COLUMNS, &rows), value: Value::Array(rows), failure })
}

/// What uses the topic need not end: producers follow by themselves, and each group when it is told.
fn in_use(name: &TopicName, users: &[String], cluster: &ClusterName, behind: &[Behind]) -> CommandError {
    let groups = behind.iter().filter(|behind| behind.topic == *name);
    let commands: Vec<_> = groups
        .map(|it| format!("`zmsctl group set {} --cluster {cluster}`", shell_quoted(&it.group)))
        .collect();
    let then = if commands.is_empty() { String::new() } else { format!(", then {}", commands.join(", ")) };
    let users = users.join(", ");
    CommandError::Refused(format!(
        "topic {name} is in use by {users}; to move it live: `zmsctl topic migrate {name} --to {cluster}`; by hand: add \
         --force{then}"
    ))
}

/// A topic moved by hand is half of the work: its groups still read where they read before.
fn say_what_is_next(name: &TopicName, cluster: &ClusterName, behind: Result<&[Behind], &AdminError>) {
    note(&format!("producers of {name} send to {cluster} from now on"));
    match behind {
        Ok(behind) => {
            for Behind { group, old, .. } in behind.iter().filter(|behind| behind.topic == *name) {
                note(&format!(
                    "group {group} still reads from {old}; next: zmsctl group set {} --cluster {cluster}",
                    shell_quoted(group)
                ));
            }
        }
        // The topic was changed, whatever can be said of its groups.
        Err(error) => {
            note(&format!(
                "which of its groups still read elsewhere is not known ({error}); zmsctl doctor tells"
            ));
        }
    }
}

/// A group that reads its topic elsewhere.
struct Behind {
    group: String,
    topic: TopicName,
    old: ClusterName,
}

/// The groups of these topics that read elsewhere than on a cluster.
async fn left_behind(
    admin: &Admin,
    topics: &[TopicName],
    cluster: &ClusterName,
) -> Result<Vec<Behind>, AdminError> {
    let groups = admin.groups().await?.into_iter().filter_map(|entry| Some((entry.name, entry.meta.ok()??)));
    let behind = groups.filter(|(_, group)| group.cluster != *cluster && topics.contains(&group.topic));
    Ok(behind.map(|(name, group)| Behind { group: name, topic: group.topic, old: group.cluster }).collect())
}

impl SettingArgs {
    fn apply(&self, topic: &mut TopicMeta, unset: &[String]) {
        match self.statistics {
            Some(Statistics::Message) => topic.statistics = StatisticsLogger::Message,
            Some(Statistics::Disk) => topic.statistics = StatisticsLogger::Disk,
            None => {}
        }
        apply(&mut topic.producer, &self.producer, unset);
    }
}

fn json(name: &str, topic: &TopicMeta) -> Value {
    json!({
        "name": name,
        "cluster": topic.cluster.as_str(),
        "gate": gate_json(topic.gate.as_ref()),
        "statisticsLogger": topic.statistics.as_str(),
        "producer": topic.producer,
        "format": topic.format().to_string(),
    })
}
