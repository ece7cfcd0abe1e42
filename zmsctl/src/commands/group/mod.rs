//! `zmsctl group`.

mod java_warnings;
mod lag;
mod lag_totals;
mod link_args;
mod list;
mod reset;

use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};
use zms_sdk_client::{ClusterName, GroupName, TopicName, consumer::ConsumeFrom};
use zms_sdk_operator::admin::{Admin, EntryName, Format, GroupMeta, Safety};

use self::link_args::LinkArgs;
use crate::{
    args::{ForceArgs, GrayReleaseArgs, GrayReleaseChangeArgs, NewEntryArgs, parse_setting, update_settings},
    context::Context,
    error::CommandError,
    java_entries,
    ops::{
        brokers::description::gray_release_json,
        edits::{
            group_edit::{self, Addition, GroupEdit, common_cluster},
            switch_check,
        },
        failure_topics::links::{loss::Losses, topics_of},
    },
    output::{print::note, view::View, warnings},
    time,
};

const ADD_EXAMPLES: &str = "\
Examples:
  zmsctl group add billing --topic orders
  zmsctl group add billing --topic orders --retries --dead-letters
  zmsctl group add ledger --topic orders,payments
  zmsctl group add audit --topic orders --consume-from latest --consumer sessionTimeout=10s
";
const SET_EXAMPLES: &str = "\
Examples:
  zmsctl group set billing --suspend
  zmsctl group set billing --suspend false
  zmsctl group set billing --retries --dead-letters
  zmsctl group set billing --retries false
  zmsctl group set billing --topic refunds
  zmsctl group set billing --topic orders,refunds
  zmsctl group set billing --consume-from 2024-05-01T12:00:00Z
";

const LAG_EXAMPLES: &str = "\
Examples:
  zmsctl group lag billing
  zmsctl group lag 'billing-*'      # one row for each matching group
  zmsctl group lag billing --cluster a --output json
";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Register a consumer group for one or more topics, on their cluster.
    #[command(after_help = ADD_EXAMPLES)]
    Add(AddArgs),
    /// Change a group. Running consumers apply the change, but use a new retry or dead-letter topic after a
    /// restart.
    #[command(after_help = SET_EXAMPLES)]
    Set(SetArgs),
    #[command(flatten)]
    Java(java_entries::Command),
    /// Show a group.
    Show {
        /// The group name.
        name: GroupName,
    },
    /// List the groups, with their lag.
    #[command(after_help = list::EXAMPLES)]
    List(list::GroupListArgs),
    /// Show a group's lag and the reasons for it. Each partition has its committed offset, the age of its
    /// oldest unhandled record, and its member with any problem that the member reports. Covers both clusters
    /// of a migration. Without a committed offset, the whole log counts as lag. Also shows the group's waiting
    /// retries and its unreplayed dead letters, from all clusters.
    #[command(after_help = LAG_EXAMPLES)]
    Lag {
        /// The group name. With the wildcards *, ? or [a-z], the total lag of each matching group is shown.
        name: GroupName,
        /// Query only this cluster, for example the source of a migration.
        #[arg(long)]
        cluster: Option<ClusterName>,
    },
    /// Reset the committed offsets of a group that has no members.
    #[command(after_help = reset::EXAMPLES)]
    ResetOffsets(reset::ResetArgs),
    /// Remove a group without members or waiting retries from the registry. Its committed offsets stay in
    /// Kafka.
    Remove {
        /// The group name.
        name: GroupName,
        #[command(flatten)]
        force: ForceArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// The group name.
    name: GroupName,
    /// The topic that the group consumes. Repeat it, or separate names with commas, for several topics of one cluster.
    /// Their entry is JSON, which ZMS's Java clients cannot read.
    #[arg(long, required = true, value_delimiter = ',')]
    topic: Vec<TopicName>,
    #[command(flatten)]
    gate: GrayReleaseArgs,
    #[command(flatten)]
    settings: SettingArgs,
    #[command(flatten)]
    links: LinkArgs,
    #[command(flatten)]
    entry: NewEntryArgs,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true).args([
    "topic", "cluster", "gate_addresses", "gate_cluster", "no_gate", "consume_from", "broadcast", "suspend",
    "consumer", "unset_consumer", "retries", "dead_letters",
])))]
pub(crate) struct SetArgs {
    /// The group name.
    name: GroupName,
    /// Replace the group's topics, and bind it to their cluster unless --cluster is given. Repeat it, or separate names
    /// with commas, for several topics. Removing a topic is refused while a connected consumer reads it.
    #[arg(long, value_delimiter = ',')]
    topic: Vec<TopicName>,
    /// Switch the group to this cluster after a manual switch of its topic. Refused unless the topic is on it.
    #[arg(long)]
    cluster: Option<ClusterName>,
    /// Give up the group's unread records on the clusters that its topic was on before. Its consumers
    /// otherwise wait for those clusters, even if they do not respond.
    #[arg(long, requires = "cluster")]
    accept_loss: bool,
    #[command(flatten)]
    gate: GrayReleaseChangeArgs,
    #[command(flatten)]
    settings: SettingArgs,
    /// Remove a consumer setting.
    #[arg(long, value_name = "NAME")]
    unset_consumer: Vec<String>,
    #[command(flatten)]
    links: LinkArgs,
    #[command(flatten)]
    force: ForceArgs,
}

#[derive(Debug, Args)]
struct SettingArgs {
    /// Where to start without a committed offset: earliest, latest, a date (UTC), a time such as 2024-05-01T12:00Z, or
    /// timestamp:MILLISECONDS. With anything but earliest, ZMS's Java consumers start at offset 0, or at the log end if
    /// offset 0 has been deleted.
    #[arg(long, value_parser = time::consume_from, value_name = "earliest|latest|TIME")]
    consume_from: Option<ConsumeFrom>,
    /// Deliver every message to every instance. ZMS's Java consumers ignore it.
    #[arg(long, num_args = 0..=1, default_missing_value = "true", value_name = "true|false")]
    broadcast: Option<bool>,
    /// Pause consumption. ZMS's Java consumers ignore it.
    #[arg(long, num_args = 0..=1, default_missing_value = "true", value_name = "true|false")]
    suspend: Option<bool>,
    /// A setting for all SDK members, such as sessionTimeout=30s or fetch.min.bytes=1024. Durations without a unit are in
    /// milliseconds.
    #[arg(long, value_parser = parse_setting, value_name = "NAME=VALUE")]
    consumer: Vec<(String, String)>,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let admin = &context.admin().await?;
        match self {
            Self::Add(args) => Box::pin(args.run(context)).await,
            Self::Set(args) => Box::pin(args.run(context)).await,
            Self::Java(command) => command.run(admin, EntryName::Group).await,
            Self::Show { name } => {
                let group = admin.group(&name).await?;
                java_warnings::warn(admin, &name, &group, admin.members(&name).await).await;
                Ok(View::One(json(name.as_str(), &group)))
            }
            Self::List(args) => args.run(context).await,
            Self::Lag { name, cluster } => match lag_totals::matching(admin, &name).await? {
                None => Box::pin(lag::run(context, name, cluster)).await,
                Some(groups) => lag_totals::run(context, groups, cluster.as_ref()).await,
            },
            Self::ResetOffsets(args) => Box::pin(args.run(context)).await,
            Self::Remove { name, force } => {
                // The removal reports an entry that cannot be read.
                let before = admin.group(&name).await.ok();
                if let Some(before) = &before {
                    warnings::accept_losses(
                        Box::pin(Losses::of_group_change(context, &name, before, None)).await?,
                        force.safety(),
                    )?;
                }
                admin.remove_group(&name, force.safety()).await?;
                if let Some(before) = &before {
                    link_args::note_unlinked(before, None);
                    Box::pin(warnings::warn_of_backlog(context, &name, before)).await;
                }
                Ok(View::removed("group", name.as_str()))
            }
        }
    }
}

impl AddArgs {
    async fn run(self, context: &Context) -> Result<View, CommandError> {
        let admin = &context.admin().await?;
        let name = &self.name;
        let link = self.links.change(name)?;
        let fill = |group: &mut GroupMeta| {
            link(group);
            group.set_topics(&self.topic);
            self.gate.apply(&mut group.gate);
            self.settings.apply(group, &[]);
        };
        let cluster = common_cluster(admin, &self.topic).await?;
        let first = &self.topic[0];
        let format = if self.topic.iter().all(|topic| topic == first) {
            self.entry.format(admin, Some(&cluster)).await?
        } else {
            self.entry.requested().unwrap_or(Format::Json)
        };
        if self.links.adds() {
            let addition = Addition::preview(admin, name, format, first, fill).await?;
            link_args::set_up(context, admin, addition.as_change(name)).await?;
            if addition.exists {
                warnings::create_group_on_brokers(admin, name, &addition.entry, context.timeout()).await;
                return Ok(View::One(json(name.as_str(), &addition.entry)));
            }
        }
        let group = admin.add_group(name, format, first, fill).await?;
        if !context.has_registry() {
            // The entry ends with the command, and only the topics stay.
            let (retries, dead_letters) = (group.retry_topic.as_ref(), group.dead_letter_topic.as_ref());
            return Ok(View::One(json!({
                "name": name.as_str(),
                "retryTopic": retries.map(TopicName::as_str),
                "deadLetterTopic": dead_letters.map(TopicName::as_str),
            })));
        }
        warnings::create_group_on_brokers(admin, name, &group, context.timeout()).await;
        java_warnings::note_for_new_group(admin, &group).await;
        java_entries::warn(admin, [EntryName::Group(self.name.clone())]).await;
        Ok(View::One(json(self.name.as_str(), &group)))
    }
}

impl SetArgs {
    async fn run(self, context: &Context) -> Result<View, CommandError> {
        let admin = context.admin().await?;
        let cluster = match &self.cluster {
            None if !self.topic.is_empty() => Some(common_cluster(&admin, &self.topic).await?),
            cluster => cluster.clone(),
        };
        // Read first: a Java consumer deletes its registration while it restarts for a change.
        let members = admin.members(&self.name).await;
        let link = self.links.change(&self.name)?;
        let edit = |group: &mut GroupMeta, unset: &[String]| {
            group.set_topics(&self.topic);
            if let Some(cluster) = &cluster {
                group.set_cluster(cluster);
            }
            self.gate.apply(&mut group.gate);
            self.settings.apply(group, unset);
            if self.settings.broadcast == Some(true) && self.force.safety() == Safety::Forced {
                group.retry_topic = None;
            }
            link(group);
        };
        self.prepare_links(context, &admin, |group| edit(group, &[])).await?;
        let change = |group: &mut GroupMeta| edit(group, &self.unset_consumer);
        let may_leave = self.cluster.is_some() || self.gate.may_end();
        if may_leave && !self.accept_loss && self.force.safety() == Safety::Checked {
            Box::pin(switch_check::of_group(context, &self.name, change)).await?;
        }
        let edited = GroupEdit::perform(&admin, &self.name, self.force.safety(), change).await?;
        if self.accept_loss {
            admin.give_up_former_clusters(&self.name).await?;
        }
        let group = &edited.after;
        if edited.needs_restart() {
            if !members.as_ref().is_ok_and(Vec::is_empty) {
                note(&format!("running consumers of {} keep their topics until they restart", self.name));
            }
        } else if self.accept_loss {
            note(&format!("consumers of {} leave their backlog on other clusters unread", self.name));
        } else if cluster.is_some() {
            note(&format!(
                "running consumers of {} finish their backlog on the current cluster, then read from {}",
                self.name, group.cluster
            ));
        }
        if cluster.is_some() || edited.changes_gray_release() {
            warnings::create_group_on_brokers(&admin, &self.name, group, context.timeout()).await;
        }
        warnings::advise_restart(&admin, edited.as_change(&self.name)).await;
        java_warnings::warn(&admin, &self.name, group, members).await;
        if let Some(before) = &edited.before {
            link_args::note_unlinked(before, Some(group));
            if edited.changes_route() {
                java_entries::warn(&admin, [EntryName::Group(self.name.clone())]).await;
            }
            for after in group.per_topic() {
                if let Some(before) = before.for_topic(&after.topic) {
                    warnings::warn_after_group_change(context, &self.name, &before, &after).await;
                }
            }
        }
        Ok(View::One(json(self.name.as_str(), group)))
    }

    /// Checks that `edit` leaves no failed message unattended, and sets up the topics that the entry will
    /// name.
    async fn prepare_links(
        &self,
        context: &Context,
        admin: &Admin,
        edit: impl Fn(&mut GroupMeta),
    ) -> Result<(), CommandError> {
        let name = &self.name;
        let losses = group_edit::losses(context, name, self.links.adds_retries(), &edit).await?;
        warnings::accept_losses(losses, self.force.safety())?;
        if self.links.adds() {
            let preview = GroupEdit::preview(admin, name, self.force.safety(), edit).await?;
            link_args::set_up(context, admin, preview.as_change(name)).await?;
        }
        Ok(())
    }
}

impl SettingArgs {
    fn apply(&self, group: &mut GroupMeta, unset: &[String]) {
        group.consume_from = self.consume_from.unwrap_or(group.consume_from);
        group.broadcast = self.broadcast.unwrap_or(group.broadcast);
        group.suspend = self.suspend.unwrap_or(group.suspend);
        update_settings(&mut group.consumer, &self.consumer, unset);
    }
}

/// Names a group's cluster, or that of each topic while they differ.
fn clusters_of(group: &GroupMeta) -> String {
    let clusters: Vec<_> = group.topic_clusters().into_iter().map(ClusterName::as_str).collect();
    if clusters.iter().all(|cluster| *cluster == group.cluster.as_str()) {
        group.cluster.to_string()
    } else {
        clusters.join(",")
    }
}

fn json(name: &str, group: &GroupMeta) -> Value {
    json!({
        "name": name,
        "topic": topics_of(group),
        "cluster": clusters_of(group),
        "consumeFrom": group.consume_from.to_string(),
        "broadcast": group.broadcast,
        "suspend": group.suspend,
        "gate": gray_release_json(group.gate.as_ref()),
        "consumer": zms_core::metadata::property::masked(&group.consumer),
        "format": group.format().to_string(),
        "retryTopic": group.retry_topic.as_ref().map(TopicName::as_str),
        "deadLetterTopic": group.dead_letter_topic.as_ref().map(TopicName::as_str),
    })
}
