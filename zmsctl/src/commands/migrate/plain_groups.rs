//! `zmsctl migrate wait` and `zmsctl migrate dismiss`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::json;
use tokio::time::{Instant, sleep};
use zms_core::metadata::name::shell_quoted;
use zms_sdk::{
    TopicName,
    migration::{
        Phase,
        hand_over::{HandOver, State},
    },
};

use crate::{
    context::{Context, Output},
    error::CommandError,
    exit::Exit,
    ops::migration::plain_groups,
    output::{print::note, view::View},
    text::{first_few, sanitize},
    time::parse_duration,
};

pub(super) const WAIT_HELP: &str = "\
The exit code is 33 if a group has missed records, or if the time has run out. Without group names, it is also
33 if the source does not list all of its groups.

Examples:
  zmsctl migrate wait orders connect-lake && systemctl restart connect
  zmsctl migrate wait orders --until moved --timeout 10m
";
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct WaitArgs {
    /// The topic.
    topic: TopicName,
    /// The groups to wait for. Default: all groups of the topic that do not use the SDK.
    groups: Vec<String>,
    /// The state to wait for. A later state counts too.
    #[arg(long, value_enum, default_value_t)]
    until: Until,
    /// How long to wait. Default: without a limit.
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    timeout: Option<Duration>,
}

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
enum Until {
    /// The group has read the old cluster to its end, so a Streams application can be stopped.
    Drained,
    /// The group can restart on the new cluster.
    #[default]
    Ready,
    /// The group has run on the new cluster.
    Moved,
}

impl WaitArgs {
    pub(super) async fn run(self, context: &Context) -> Result<View, CommandError> {
        context.admin().await?.topic(&self.topic).await?;
        let migrator = context.migrator().await?;
        let began = Instant::now();
        let mut shown = Vec::new();
        loop {
            let record = context.admin().await?.migration(&self.topic).await?.unwrap_or_default();
            if record.id.is_empty() {
                return Err(CommandError::Refused(format!("{} was never migrated", self.topic)));
            }
            // A migration finds the groups before its cutover, or soon after it.
            let is_early = record.phase.is_before_the_flip();
            let (mut states, gaps) = migrator.follow_hand_overs(&self.topic, self.groups.is_empty()).await?;
            states.retain(|it| self.groups.is_empty() || self.groups.contains(&it.group));
            let is_absent = |name: &&String| states.iter().all(|it| it.group != **name);
            let mut pending: Vec<_> = self.groups.iter().filter(is_absent).map(String::as_str).collect();
            if !pending.is_empty() && record.phase == Phase::Idle {
                return Err(no_such_group(&self.topic, &first_few(&pending)));
            }
            pending.extend(states.iter().filter(|it| !self.is_reached(it)).map(|it| it.group.as_str()));
            let failure = if let Some(missed) = states.iter().find(|it| it.state == State::Missed) {
                Some(format!("group {} has missed records", missed.group))
            } else if pending.is_empty() && !is_early {
                gaps.first().map(|gap| {
                    format!("other groups may exist, because {}; name the groups to wait for", gap.detail)
                })
            } else if self.timeout.is_some_and(|timeout| began.elapsed() >= timeout) {
                let awaited = if is_early { "the cutover".to_owned() } else { first_few(&pending) };
                Some(format!("timed out while waiting for {awaited}"))
            } else {
                let remedies: Vec<_> = states.iter().map(|it| (it.state, it.remedy.clone())).collect();
                if std::mem::replace(&mut shown, remedies) != shown && context.output() == Output::Table {
                    note(describe(&states).trim_end());
                }
                sleep(INTERVAL).await;
                continue;
            };
            let failure = failure.map(|message| CommandError::WithCode { message, code: Exit::Unverified });
            return Ok(View::Report { value: json!(states), text: describe(&states), failure });
        }
    }

    fn is_reached(&self, status: &HandOver) -> bool {
        match self.until {
            Until::Drained => status.drained,
            Until::Ready => matches!(status.state, State::Ready | State::Moved),
            Until::Moved => status.state == State::Moved,
        }
    }
}

pub(super) async fn dismiss(context: &Context, topic: &TopicName, group: &str) -> Result<View, CommandError> {
    let before =
        context.migrator().await?.dismiss(topic, group).await?.ok_or_else(|| no_such_group(topic, group))?;
    let mut lines =
        vec![format!("group {group} is dismissed from {topic}"), format!("  before that: {}", before.detail)];
    if context.groups_of(topic).await?.iter().any(|registered| registered == group) {
        let remove = format!("zmsctl group remove {}", shell_quoted(group));
        lines.push(format!("  its entry still makes commands wait for it; if it is gone for good: {remove}"));
    }
    let text = lines.iter().map(|line| sanitize(line) + "\n").collect();
    Ok(View::Report {
        value: json!({ "topic": topic.as_str(), "dismissed": group, "before": before }),
        text,
        failure: None,
    })
}

fn describe(states: &[HandOver]) -> String {
    if states.is_empty() {
        return "no plain group is known\n".to_owned();
    }
    plain_groups::text_of_all("", states)
}

fn no_such_group(topic: &TopicName, name: &str) -> CommandError {
    CommandError::Missing(format!(
        "{topic} has no plain group {name}; `zmsctl migrate status {topic}` lists its groups"
    ))
}
