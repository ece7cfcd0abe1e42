//! `zmsctl topic`.

mod alter;
mod create;
mod delete;
mod grow;
mod list;
mod migrate;
mod presence;
mod reopen;
mod retire;
mod show;
mod standby;
mod tail;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use serde_json::{Value, json};
use zms_core::zmsctl;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::admin::{Admin, AdminError, EntryName, Safety, StatisticsLogger, TopicMeta};

use self::{create::CreateArgs, grow::GrowArgs, migrate::MigrateArgs, standby::StandbyArgs};
use crate::{
    args::{ForceArgs, GrayReleaseArgs, GrayReleaseChangeArgs, NewEntryArgs, parse_setting, update_settings},
    context::Context,
    error::CommandError,
    java_entries,
    listing::ListArgs,
    ops::{
        brokers::description::gray_release_json,
        edits::{
            ownership, switch_check,
            topic_edit::{self, TopicEdit, UnswitchedGroup, unswitched_groups},
        },
        failure_topics::links::loss::Losses,
        problem::PROBLEM,
    },
    output::{
        print::note,
        view::{View, list},
        warnings,
    },
    text::plural,
};

const COLUMNS: &[&str] = &["name", "cluster", "gate", "producer", "format", "standby"];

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
  zmsctl topic set orders --standby b
  zmsctl topic set orders --standby               # chosen from the pool of its cluster
  zmsctl topic set orders payments refunds --producer profile=throughput
  zmsctl topic set orders --cluster b --force     # manual switch; then for each group: group set G --cluster b
";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a topic on a cluster, and with --register in the registry too.
    #[command(after_help = create::EXAMPLES)]
    Create(CreateArgs),
    /// Register a topic. This does not create it in Kafka; see `topic create`.
    #[command(after_help = ADD_EXAMPLES)]
    Add(AddArgs),
    /// Change one or more topics. Running producers apply the change.
    #[command(after_help = SET_EXAMPLES)]
    Set(SetArgs),
    #[command(flatten)]
    Java(java_entries::Command),
    /// Migrate a topic and its consumer groups to another cluster while services keep running.
    #[command(after_help = migrate::EXAMPLES)]
    Migrate(MigrateArgs),
    /// Add partitions to a topic while services keep running, and keep the order per key.
    #[command(after_help = grow::EXAMPLES)]
    Grow(GrowArgs),
    /// Change a topic's Kafka configs, on its cluster, its standby and its former copies.
    #[command(after_help = alter::EXAMPLES)]
    Alter(alter::AlterArgs),
    /// Delete the copy of a topic that a migration has left on a cluster.
    #[command(after_help = retire::HELP)]
    Retire(retire::RetireArgs),
    /// Delete a topic with its records on every cluster, and remove it from the registry.
    #[command(after_help = delete::HELP)]
    Delete(delete::DeleteArgs),
    /// Remove the write fence that a migration has left on a cluster.
    #[command(after_help = reopen::EXAMPLES)]
    Reopen(reopen::ReopenArgs),
    /// Show a topic with its groups, partitions, replicas and Kafka settings. If its cluster does not answer within
    /// --wait, the registry's part is still shown.
    Show {
        /// The topic name.
        name: TopicName,
    },
    /// Print a topic's messages without joining a group.
    #[command(after_help = tail::ABOUT)]
    Tail(tail::TailArgs),
    /// List the topics, with their partition counts.
    #[command(after_help = list::EXAMPLES)]
    List(ListArgs),
    /// Remove a topic that no group or producer uses from the registry. Its records stay; see `topic delete`.
    Remove {
        /// The topic name.
        name: TopicName,
        #[command(flatten)]
        force: ForceArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// The topic name.
    name: TopicName,
    /// The cluster that hosts the topic.
    #[arg(long)]
    cluster: ClusterName,
    #[command(flatten)]
    gate: GrayReleaseArgs,
    #[command(flatten)]
    settings: SettingArgs,
    #[command(flatten)]
    entry: NewEntryArgs,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true).args([
    "cluster", "adopt", "standby", "no_standby", "gate_addresses", "gate_cluster", "no_gate", "statistics", "producer", "unset_producer",
])))]
pub(crate) struct SetArgs {
    /// The topic names. A failure of one does not affect the others.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<TopicName>,
    /// Switch the topic to this cluster immediately, without a migration. Needs --force while the topic has groups or
    /// connected producers.
    #[arg(long)]
    cluster: Option<ClusterName>,
    /// Declare that the existing topic of this name on that cluster is ours. Commands may then migrate to it,
    /// change it and delete it. On the topic's own cluster, this lets `pool rebalance` move an imported
    /// topic.
    #[arg(long, value_name = "CLUSTER")]
    adopt: Option<ClusterName>,
    #[command(flatten)]
    standby: StandbyArgs,
    #[command(flatten)]
    gate: GrayReleaseChangeArgs,
    #[command(flatten)]
    settings: SettingArgs,
    /// Remove a producer setting.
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
    #[arg(long, value_parser = parse_setting, value_name = "NAME=VALUE")]
    producer: Vec<(String, String)>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Statistics {
    Message,
    Disk,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        // Connects only when awaited, so that `migrate` can install its signal handler first.
        let admin = context.admin();
        match self {
            Self::Create(args) => args.run(context).await,
            Self::Add(args) => args.run(context).await,
            Self::Set(args) => args.run(context).await,
            Self::Migrate(args) => args.run(context).await,
            Self::Grow(args) => args.run(context).await,
            Self::Alter(args) => args.run(context).await,
            Self::Retire(args) => Box::pin(args.run(context)).await,
            Self::Delete(args) => Box::pin(args.run(context)).await,
            Self::Reopen(args) => args.run(context).await,
            Self::Java(command) => command.run(&admin.await?, EntryName::Topic).await,
            Self::Show { name } => show::run(context, name).await,
            Self::Tail(args) => args.run(context).await,
            Self::List(args) => list::run(context, &args).await,
            Self::Remove { name, force } => {
                warnings::accept_losses(
                    Box::pin(Losses::of_topic_removal(context, &name)).await?,
                    force.safety(),
                )?;
                admin.await?.remove_topic(&name, force.safety()).await?;
                Ok(View::removed("topic", name.as_str()))
            }
        }
    }
}

impl AddArgs {
    async fn run(self, context: &Context) -> Result<View, CommandError> {
        let admin = &context.admin().await?;
        let fill = |topic: &mut TopicMeta| {
            self.gate.apply(&mut topic.gate);
            self.settings.apply(topic, &[]);
        };
        let format = self.entry.format(admin, Some(&self.cluster)).await?;
        let topic = admin.add_topic(&self.name, format, &self.cluster, fill).await?;
        java_entries::warn(admin, [EntryName::Topic(self.name.clone())]).await;
        presence::warn(context, &self.cluster, [&self.name]).await;
        warnings::warn_of_dead_letters(context, &self.name).await;
        Ok(View::One(json(self.name.as_str(), &topic)))
    }
}

impl SetArgs {
    async fn run(mut self, context: &Context) -> Result<View, CommandError> {
        let admin = context.admin().await?;
        if let Some(cluster) = &self.adopt {
            ownership::adopt(context, &self.names, cluster).await?;
        }
        self.standby.choose(context, &self.names).await?;
        let edit = |topic: &mut TopicMeta| {
            if let Some(cluster) = &self.cluster {
                topic.cluster = cluster.clone();
            }
            self.standby.apply(topic);
            self.gate.apply(&mut topic.gate);
            self.settings.apply(topic, &self.unset_producer);
        };
        if self.gate.may_end() && self.force.safety() == Safety::Checked {
            Box::pin(switch_check::of_gray_releases(context, &self.names, edit)).await?;
        }
        let refusals = self.standby.prepare(context, &self.names).await?;
        let accepted = self.names.iter().zip(&refusals).filter(|(_, refusal)| refusal.is_none());
        let accepted: Vec<_> = accepted.map(|(name, _)| name.clone()).collect();
        let TopicEdit { results, changes, rerouted } =
            topic_edit::set(&admin, &accepted, (self.force.safety(), context.timeout()), edit).await;
        java_entries::warn(&admin, rerouted.into_iter().map(EntryName::Topic)).await;
        let view = self.report(&admin, refusals, results).await;
        if let Some(cluster) = &self.cluster {
            presence::warn(context, cluster, changes.keys()).await;
        }
        warnings::warn_after_topic_change(context, &changes).await;
        self.standby.follow_up(context, &changes.into_keys().collect::<Vec<_>>()).await;
        view
    }

    /// `results` are those of the topics without a refusal. Only `--standby` refuses any, and it excludes `--cluster`.
    async fn report(
        &self,
        admin: &Admin,
        refusals: Vec<Option<CommandError>>,
        results: Vec<Result<TopicMeta, AdminError>>,
    ) -> Result<View, CommandError> {
        let Some(cluster) = &self.cluster else {
            let mut results = results.into_iter().map(|result| result.map_err(Into::into));
            let all = refusals.into_iter().filter_map(|refusal| refusal.map(Err).or_else(|| results.next()));
            return results_view(&self.names, all);
        };
        let unswitched = unswitched_groups(admin, &self.names, cluster).await;
        let results = self.names.iter().zip(results).map(|(name, result)| match (result, &unswitched) {
            (Ok(topic), _) => {
                print_next_steps(name, cluster, unswitched.as_deref());
                Ok(topic)
            }
            (Err(AdminError::InUse { users, .. }), Ok(unswitched)) => {
                Err(in_use(name, &users, cluster, unswitched))
            }
            (Err(AdminError::InUse { .. }), Err(error)) => Err(error.clone().into()),
            (Err(error), _) => Err(error.into()),
        });
        results_view(&self.names, results)
    }
}

/// Shows a single topic, or one row per topic with the error of each that was not changed.
fn results_view(
    names: &[TopicName],
    results: impl Iterator<Item = Result<TopicMeta, CommandError>>,
) -> Result<View, CommandError> {
    let mut results: Vec<_> = results.collect();
    if let [name] = names {
        let topic =
            results.pop().ok_or_else(|| CommandError::Other(format!("topic {name}: no result")))??;
        return Ok(View::One(json(name.as_str(), &topic)));
    }
    let row = |(name, result): (&TopicName, &Result<TopicMeta, CommandError>)| match result {
        Ok(topic) => json(name.as_str(), topic),
        Err(failure) => json!({ "name": name.as_str(), PROBLEM: failure.to_string() }),
    };
    let rows: Vec<Value> = names.iter().zip(&results).map(row).collect();
    let failures: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    let failure = failures.first().map(|first| CommandError::WithCode {
        message: format!(
            "{} of {} could not be changed; see the PROBLEM column",
            failures.len(),
            plural(names.len(), "topic")
        ),
        code: first.code(),
    });
    Ok(View::Report { text: list(COLUMNS, &rows), value: Value::Array(rows), failure })
}

/// Explains the two ways to change the cluster of a topic that is in use.
fn in_use(
    name: &TopicName,
    users: &[String],
    cluster: &ClusterName,
    unswitched: &[UnswitchedGroup],
) -> CommandError {
    let groups = unswitched.iter().filter(|unswitched| unswitched.topic == *name);
    let commands: Vec<_> =
        groups.map(|it| format!("`{}`", zmsctl!("group set {} --cluster {}", it.group, cluster))).collect();
    let then = if commands.is_empty() { String::new() } else { format!(", then {}", commands.join(", ")) };
    let users = users.join(", ");
    CommandError::Refused(format!(
        "topic {name} is in use by {users}; to migrate it: `{}`; to switch it manually: add --force{then}",
        zmsctl!("topic migrate {} --to {}", name, cluster)
    ))
}

/// After a manual switch of a topic, prints the commands that switch its groups.
fn print_next_steps(
    name: &TopicName,
    cluster: &ClusterName,
    unswitched: Result<&[UnswitchedGroup], &AdminError>,
) {
    note(&format!("producers of {name} send to {cluster} from now on"));
    match unswitched {
        Ok(unswitched) => {
            for UnswitchedGroup { group, old, .. } in
                unswitched.iter().filter(|unswitched| unswitched.topic == *name)
            {
                note(&format!(
                    "group {group} still reads from {old}; next: {}",
                    zmsctl!("group set {} --cluster {}", group, cluster)
                ));
            }
        }
        // The topic has been changed, so this is only a note.
        Err(error) => {
            note(&format!(
                "cannot check which groups still read from another cluster ({error}); run zmsctl doctor"
            ));
        }
    }
}

impl SettingArgs {
    fn apply(&self, topic: &mut TopicMeta, unset: &[String]) {
        match self.statistics {
            Some(Statistics::Message) => topic.statistics = StatisticsLogger::Message,
            Some(Statistics::Disk) => topic.statistics = StatisticsLogger::Disk,
            None => {}
        }
        update_settings(&mut topic.producer, &self.producer, unset);
    }
}

fn json(name: &str, topic: &TopicMeta) -> Value {
    json!({
        "name": name,
        "cluster": topic.cluster.as_str(),
        "standby": topic.standby.as_ref().map(ClusterName::as_str),
        "gate": gray_release_json(topic.gate.as_ref()),
        "statisticsLogger": topic.statistics.as_str(),
        "producer": zms_core::metadata::property::masked(&topic.producer),
        "format": topic.format().to_string(),
    })
}
