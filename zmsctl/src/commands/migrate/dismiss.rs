//! `zmsctl migrate dismiss`.

use clap::{ArgGroup, Args, ValueEnum};
use glob::Pattern;
use serde_json::json;
use zms_sdk_client::{ClusterName, TopicName};

use super::wait::no_such_group;
use crate::{
    args::removal::Confirmation,
    context::{Context, Output},
    error::CommandError,
    ops::migration::dismissal::{self, Candidate, GroupState, Selected, Selector},
    output::{
        print::note,
        view::{View, table},
    },
    text::{
        fold::{LINE_OF_NAMES, names_within},
        plural, sanitize,
    },
    wrap,
};

pub(super) const HELP: &str = "\
With --match or --state, the command first shows each group and what it would miss. It leaves running groups alone,
except with --state missed, and removes the entries of groups that no client of the registry has ever used.

Examples:
  zmsctl migrate dismiss orders nightly
  zmsctl migrate dismiss --cluster a --state stopped --plan
  zmsctl migrate dismiss --cluster a --match 'console-consumer-*' --yes
  zmsctl migrate dismiss --state deleted
";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("groups").required(true).multiple(true).args(["group", "patterns", "state"])))]
pub(crate) struct DismissArgs {
    /// The topic. Default: all topics.
    topic: Option<TopicName>,
    /// The group's name on the brokers.
    #[arg(conflicts_with_all = ["patterns", "state", "cluster", "plan"])]
    group: Option<String>,
    /// Only the topics that are on this cluster, or have left it.
    #[arg(long, value_name = "CLUSTER")]
    cluster: Option<ClusterName>,
    /// Select the groups that match this pattern. Repeatable.
    #[arg(long = "match", value_name = "GLOB")]
    patterns: Vec<Pattern>,
    /// Select the groups in this state.
    #[arg(long, value_enum)]
    state: Option<StateArg>,
    /// Only show the selected groups.
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum StateArg {
    /// It has no members and does not commit. That includes a job between two of its runs.
    Stopped,
    /// The brokers have neither members nor offsets of it: it was deleted, or its offsets have expired.
    Deleted,
    /// It has missed records. One that runs on the topic's cluster gives up only those.
    Missed,
}

impl DismissArgs {
    pub(super) async fn run(self, context: &Context) -> Result<View, CommandError> {
        if let Some((topic, group)) = self.topic.as_ref().zip(self.group.as_ref()) {
            return one(context, topic, group).await;
        }
        let admin = context.admin().await?;
        if let Some(topic) = &self.topic {
            admin.topic(topic).await?;
        }
        if let Some(cluster) = &self.cluster {
            admin.cluster(cluster).await?;
        }
        let mut migrator = context.migrator().await?;
        let mut selected = self.selector().select(context, &migrator).await?;
        if self.plan || selected.groups.is_empty() {
            let summary =
                format!("{} would be dismissed; nothing was changed", plural(selected.groups.len(), "group"));
            return Ok(report(&selected, listing(&selected) + &summary + "\n", false));
        }
        if context.output() == Output::Table {
            note(listing(&selected).trim_end());
        }
        self.confirmation.obtain(&format!("dismiss {}", plural(selected.groups.len(), "group"))).await?;
        if self.confirmation.has_asked() {
            // A group may have started while the question was open.
            migrator = context.migrator().await?;
            let confirmed =
                std::mem::replace(&mut selected, self.selector().select(context, &migrator).await?);
            let was_shown = |now: &Candidate| {
                confirmed.groups.iter().any(|it| it.group == now.group && it.topics == now.topics)
            };
            selected.groups.retain(was_shown);
        }
        let kept = dismissal::dismiss(&admin, &migrator, &selected.groups).await?;
        let mut text = format!("dismissed {}\n", plural(selected.groups.len(), "group"));
        if !kept.is_empty() {
            let names = names_within(kept.iter().map(String::as_str), LINE_OF_NAMES);
            text += &wrap::hanging(
                "",
                &format!("these keep their entries, because a topic is migrating: {names}"),
            );
            text.push('\n');
        }
        for candidate in &mut selected.groups {
            candidate.removes_entry &= !kept.contains(&candidate.group);
        }
        Ok(report(&selected, text, true))
    }

    fn selector(&self) -> Selector<'_> {
        let state = self.state.map(|state| match state {
            StateArg::Stopped => GroupState::Stopped,
            StateArg::Deleted => GroupState::Deleted,
            StateArg::Missed => GroupState::Missed,
        });
        Selector {
            topic: self.topic.as_ref(),
            cluster: self.cluster.as_ref(),
            patterns: &self.patterns,
            state,
        }
    }
}

fn listing(Selected { groups, spared, unused, .. }: &Selected) -> String {
    let row = |Candidate { group, state, unread, topics, removes_entry }: &Candidate| {
        let topics = names_within(topics.iter().map(String::as_str), LINE_OF_NAMES / 3);
        let entry = removes_entry.then_some("to remove");
        json!({ "group": group, "state": state, "unread": unread, "entry": entry, "topics": topics })
    };
    let rows: Vec<_> = groups.iter().map(row).collect();
    let mut text = if rows.is_empty() {
        String::new()
    } else {
        table(&["group", "state", "unread", "entry", "topics"], &rows)
    };
    if !spared.is_empty() {
        let names = names_within(spared.iter().map(String::as_str), LINE_OF_NAMES);
        text +=
            &(wrap::hanging("", &format!("left alone, because they run or cannot be read: {names}")) + "\n");
    }
    if !unused.is_empty() {
        let names = names_within(unused.iter().map(String::as_str), LINE_OF_NAMES);
        let line = format!(
            "left alone, because they may have yet to run for the first time: {names}. Add --match for those \
             that were deleted"
        );
        text += &(wrap::hanging("", &line) + "\n");
    }
    text
}

fn report(Selected { groups, spared, unused, gaps }: &Selected, text: String, is_done: bool) -> View {
    let spared = [&spared[..], unused].concat();
    let failure =
        gaps.first().map(|gap| CommandError::Unavailable(format!("other groups may match, because {gap}")));
    View::Report { value: json!({ "plan": !is_done, "groups": groups, "leftAlone": spared }), text, failure }
}

async fn one(context: &Context, topic: &TopicName, group: &str) -> Result<View, CommandError> {
    let before =
        context.migrator().await?.dismiss(topic, group).await?.ok_or_else(|| no_such_group(topic, group))?;
    let lines =
        [format!("group {group} is dismissed from {topic}"), format!("  before that: {}", before.detail)];
    let text = lines.iter().map(|line| sanitize(line) + "\n").collect();
    Ok(View::Report {
        value: json!({ "topic": topic.as_str(), "dismissed": group, "before": before }),
        text,
        failure: None,
    })
}
