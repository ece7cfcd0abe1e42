//! `zmsctl cluster drain`.

use std::{future::Future, num::NonZeroU16, time::Duration};

use clap::Args;
use serde_json::{Value, json};
use tokio::time::timeout;
use zms_sdk::{
    ClusterName,
    migration::{
        ClusterDrain, DrainOptions, DrainProgress, Inventory, MigrationError, MigrationOutcome, Migrator,
        Mode, Preflight, TopicDrain, TopicPlan, TopicState,
    },
};

use super::{
    drain_display::Tally,
    options::{MoveArgs, PatienceArgs},
    plan::Plan,
    preflight::Checklist,
    report,
};
use crate::{
    context::Context,
    error::CommandError,
    output::{
        print::note,
        text::{counted, first_few, visible},
        view::{Output, View, table},
    },
    signal::Interrupt,
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  zmsctl cluster drain a --to b --plan            # for each topic, the checks that did not pass; changes nothing
  zmsctl cluster drain a --to b --concurrency 10
  zmsctl migrate status                           # meanwhile, elsewhere: what moves and what it waits for

Ctrl-C begins no more topics and sees those through that are on their way; once more, it stops at once. The same command
goes on where it stopped.
";
const RESULTS: &[&str] = &["topic", "state", "detail"];
/// How often the screen is looked after while nothing changes.
const LOOK: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// The cluster to empty.
    name: ClusterName,
    #[command(flatten)]
    how: MoveArgs,
    /// How many topics are on their way at a time.
    #[arg(long, default_value = "50", value_name = "NUMBER")]
    concurrency: NonZeroU16,
    /// Only runs the preflight checks for each topic.
    #[arg(long)]
    plan: bool,
    /// Exits with 0 although topics that are not in the registry stay on the cluster.
    #[arg(long)]
    accept_unregistered_topics: bool,
    #[command(flatten)]
    patience: PatienceArgs,
}

impl DrainArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        if self.plan {
            return self.plans(&self.moves(context).await?, context.output()).await;
        }
        let options = DrainOptions::new(self.how.options()).concurrency(usize::from(self.concurrency.get()));
        let drain = async { Ok(self.moves(context).await?.drain_cluster(&self.name, options)) };
        let ended = watch(drain, context.output()).await?;
        let was_interrupted =
            ended.topics.iter().any(|it| matches!(it.state, TopicState::Waiting | TopicState::Moving(_)));
        let inventory =
            if was_interrupted { None } else { self.inventory(&self.moves(context).await?).await? };
        Ok(super::fence::add_to_drain_report(context, &ended, self.result(&ended, inventory.as_ref())).await)
    }

    /// Forced mode does not query the source.
    async fn inventory(&self, moves: &Migrator) -> Result<Option<Inventory>, CommandError> {
        Ok(if self.how.mode() == Mode::Forced { None } else { Some(moves.inventory(&self.name).await?) })
    }

    /// Describes the topics and groups that stay on the cluster.
    fn remainder(&self, inventory: Option<&Inventory>) -> Vec<String> {
        let from = &self.name;
        let Some(inventory) = inventory else {
            return vec![format!("{from} was not checked for unregistered topics and groups")];
        };
        let mut lines = Vec::new();
        for (kind, names) in
            [("group", &inventory.unregistered_groups), ("topic", &inventory.unregistered_topics)]
        {
            if !names.is_empty() {
                let count = counted(names.len() as u64, kind);
                lines.push(format!("not in the registry, and left on {from}: {count}: {}", names.join(", ")));
            }
        }
        if let Some(topic) =
            inventory.unregistered_topics.first().filter(|_| !self.accept_unregistered_topics)
        {
            lines.push(format!(
                "  do: accept this with --accept-unregistered-topics, or register each topic: zmsctl topic add {topic} --cluster {from}"
            ));
        }
        for (topic, groups) in &inventory.stranded_groups {
            lines.push(format!("groups that still consume {topic} on {from}: {}", groups.join(", ")));
        }
        lines.extend(Checklist(inventory.unknown.clone()).lines());
        lines.iter().map(|line| visible(line)).collect()
    }

    /// For clusters that the registry knows.
    async fn moves(&self, context: &Context) -> Result<Migrator, CommandError> {
        for cluster in [&self.name, &self.how.to] {
            context.admin().await?.cluster(cluster).await?;
        }
        Ok(self.patience.moves(context).await?.copy_rate(self.how.copy_rate))
    }

    async fn plans(&self, moves: &Migrator, output: Output) -> Result<View, CommandError> {
        let plans = moves.preflight_drain(&self.name, &self.how.options()).await?;
        let plans: Vec<Plan> =
            plans.into_iter().map(|(plan, preflight)| self.plan(plan, preflight)).collect();
        let inventory = self.inventory(moves).await?;
        let remainder = self.remainder(inventory.as_ref());
        if output == Output::Json && !remainder.is_empty() {
            // Stdout is an array with one element for each registered topic.
            note(&json!({ "unregistered": inventory.as_ref().map(unregistered) }).to_string());
        }
        let stuck = plans.iter().filter(|plan| !plan.can_begin()).count();
        let failure = (stuck > 0).then(|| {
            CommandError::Refused(format!(
                "{stuck} of {} topics cannot be moved as things stand",
                plans.len()
            ))
        });
        let value = Value::Array(plans.iter().map(Plan::value).collect());
        let total = format!(
            "{} of {} can migrate\n",
            plans.len() - stuck,
            counted(plans.len() as u64, "registered topic")
        );
        let lines: Vec<_> = plans.iter().map(Plan::brief).chain(remainder).chain([total]).collect();
        Ok(View::Report { value, text: lines.join("\n"), failure })
    }

    fn plan(&self, TopicPlan { topic, resumes, .. }: TopicPlan, preflight: Preflight) -> Plan {
        let mode = resumes.as_ref().map_or_else(|| self.how.mode(), |progress| progress.mode.clone());
        let resumes = resumes.map(|progress| progress.phase);
        Plan { topic, from: self.name.clone(), to: self.how.to.clone(), mode, resumes, preflight }
    }

    fn result(&self, ended: &DrainProgress, inventory: Option<&Inventory>) -> View {
        let tally = Tally::of(ended);
        let (from, to) = (&self.name, &self.how.to);
        let moved = tally.moved + tally.unverified;
        let what = format!("{moved} of {} are on {to}", counted(tally.all, "topic"));
        let unverified = (tally.unverified > 0).then(|| CommandError::Found {
            what: format!("{what}, but {} failed verification", tally.unverified),
            code: super::verify::UNVERIFIED,
        });
        let rows: Vec<_> = ended.topics.iter().map(row).collect();
        let value = json!({
            "from": from.as_str(),
            "to": to.as_str(),
            "moved": moved,
            "unverified": tally.unverified,
            "topics": ended.topics,
            "unregistered": inventory.map(unregistered),
        });
        let lines = [self.remainder(inventory), vec![what.clone()]].concat();
        let text = table(RESULTS, &rows) + &lines.join("\n") + "\n";
        let failure = match inventory.filter(|_| !self.accept_unregistered_topics) {
            _ if moved < tally.all => Some(what),
            _ if unverified.is_some() => None,
            Some(inventory) if !inventory.has_all_topics() => Some(format!(
                "{what}, but {from} did not list all its topics; fix the cause and run this again, or add --accept-unregistered-topics"
            )),
            Some(Inventory { unregistered_topics: topics, .. }) if !topics.is_empty() => {
                let names: Vec<_> = topics.iter().map(String::as_str).collect();
                Some(format!("{from} is not empty: it has unregistered topics ({})", first_few(&names)))
            }
            _ => None,
        };
        View::Report {
            value,
            text,
            failure: failure.map(|what| CommandError::Found { what, code: 32 }).or(unverified),
        }
    }
}

fn unregistered(inventory: &Inventory) -> Value {
    json!({
        "topics": inventory.unregistered_topics,
        "groups": inventory.unregistered_groups,
        "strandedGroups": inventory.stranded_groups.iter().map(|(topic, groups)| (topic.as_str(), groups.clone())).collect::<Value>(),
        "unknown": Checklist(inventory.unknown.clone()).value(),
    })
}

/// Sees all moves through to their end, or to the operator's Ctrl-C.
async fn watch(
    drain: impl Future<Output = Result<ClusterDrain, CommandError>>,
    output: Output,
) -> Result<DrainProgress, CommandError> {
    let mut interrupt = Interrupt::watch()?;
    let mut drain = interrupt.before(drain).await.unwrap_or_else(|| Err(not_begun()))?;
    let mut screen = super::drain_display::Screen::new(output);
    // None until the topics are listed.
    let mut progress = None;
    let mut is_stopping = false;
    let mut warned = std::collections::HashSet::new();
    let mut has_ended = false;
    while !has_ended {
        tokio::select! {
            // What was begun counts before the wish to stop.
            biased;
            changed = timeout(LOOK, drain.changed()) => match changed {
                Ok(Some(changed)) => progress = Some(changed),
                Ok(None) => has_ended = true,
                Err(_nothing_new) => {}
            },
            () = interrupt.received() => {
                if is_stopping {
                    return progress.ok_or_else(not_begun);
                }
                is_stopping = true;
                drain.begin_no_more();
                screen.say("no more topics are begun; those on their way are seen through. Ctrl-C again stops at once");
            }
        }
        for (topic, preflight) in drain.take_preflights().iter().filter(|_| output == Output::Table) {
            screen.say(&Checklist::new(topic, preflight).brief(topic));
        }
        if let Some(progress) = &progress {
            screen.show(progress);
            for warning in super::drain_display::copy_warnings(progress, output) {
                if warned.insert(warning.clone()) {
                    screen.say(&warning);
                }
            }
        }
    }
    Ok(drain.end().await?)
}

fn not_begun() -> CommandError {
    CommandError::Found { what: "stopped before anything was done; nothing has changed".to_owned(), code: 32 }
}

fn row(topic: &TopicDrain) -> Value {
    let (state, detail) = match &topic.state {
        TopicState::Waiting => ("not begun", String::new()),
        TopicState::Moving(progress) => {
            ("stopped", format!("in phase {}; zmsctl migrate resume {}", progress.phase, topic.topic))
        }
        TopicState::Ended(report) => match report.ending {
            MigrationOutcome::Moved(_) => ("moved", format!("{report}")),
            _ => ("stayed", report::summary(report)),
        },
        TopicState::Failed(error @ MigrationError::Unverified { .. }) => {
            ("unverified", visible(&error.to_string()))
        }
        TopicState::Failed(error) => ("failed", visible(&error.to_string())),
    };
    json!({ "topic": topic.topic.as_str(), "state": state, "detail": detail })
}
