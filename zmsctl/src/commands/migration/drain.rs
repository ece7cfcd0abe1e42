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
    drain_display::TopicCounts,
    options::{MigrationArgs, TimingArgs},
    plan::Plan,
    preflight::{Checklist, without_repeated_outages},
    report,
};
use crate::{
    context::Context,
    error::CommandError,
    output::{
        print::note,
        text::{first_few, plural, sanitize},
        view::{Output, View, table},
    },
    signal::Interrupt,
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  zmsctl cluster drain a --to b --plan            # for each topic, the checks that did not pass; changes nothing
  zmsctl cluster drain a --to b --concurrency 10
  zmsctl migrate status                           # in another shell: each migration and its blockers

After Ctrl-C, no more migrations start and the running ones complete. A second Ctrl-C stops immediately. Run the same
command again to resume.
";
pub(super) const RESULTS: &[&str] = &["topic", "state", "detail"];
/// How often the display is refreshed while nothing changes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// The source cluster.
    name: ClusterName,
    #[command(flatten)]
    options: MigrationArgs,
    /// The number of topics to migrate at a time.
    #[arg(long, default_value = "50", value_name = "NUMBER")]
    concurrency: NonZeroU16,
    /// Only run the preflight checks for each topic.
    #[arg(long)]
    plan: bool,
    /// Exit with 0 even if unregistered topics remain on the cluster.
    #[arg(long)]
    accept_unregistered_topics: bool,
    #[command(flatten)]
    timing: TimingArgs,
}

impl DrainArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        if self.plan {
            return self.plans(&self.migrator(context).await?, context.output()).await;
        }
        let options =
            DrainOptions::new(self.options.to_options()).concurrency(usize::from(self.concurrency.get()));
        let drain = async { Ok(self.migrator(context).await?.drain_cluster(&self.name, options)) };
        let ended = watch(drain, context.output()).await?;
        let was_interrupted =
            ended.topics.iter().any(|it| matches!(it.state, TopicState::Waiting | TopicState::Moving(_)));
        let inventory =
            if was_interrupted { None } else { self.inventory(&self.migrator(context).await?).await? };
        Ok(super::fence::add_to_drain_report(context, &ended, self.result(&ended, inventory.as_ref())).await)
    }

    /// Forced mode does not query the source.
    async fn inventory(&self, migrator: &Migrator) -> Result<Option<Inventory>, CommandError> {
        Ok(if self.options.mode() == Mode::Forced {
            None
        } else {
            Some(migrator.inventory(&self.name).await?)
        })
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
                let count = plural(names.len() as u64, kind);
                lines.push(format!("not in the registry, and left on {from}: {count}: {}", names.join(", ")));
            }
        }
        if !inventory.unregistered_topics.is_empty() && !self.accept_unregistered_topics {
            lines.push(format!(
                "  do: accept this with --accept-unregistered-topics, or register them: zmsctl cluster import {from}"
            ));
        }
        for (topic, groups) in &inventory.stranded_groups {
            lines.push(format!("groups that still consume {topic} on {from}: {}", groups.join(", ")));
        }
        lines.extend(Checklist(inventory.unknown.clone()).lines());
        lines.iter().map(|line| sanitize(line)).collect()
    }

    /// Fails unless both clusters are registered.
    async fn migrator(&self, context: &Context) -> Result<Migrator, CommandError> {
        for cluster in [&self.name, &self.options.to] {
            context.admin().await?.cluster(cluster).await?;
        }
        Ok(self.timing.migrator(context).await?.copy_rate(self.options.copy_rate))
    }

    async fn plans(&self, migrator: &Migrator, output: Output) -> Result<View, CommandError> {
        let plans = migrator.preflight_drain(&self.name, &self.options.to_options()).await?;
        let plans: Vec<Plan> =
            plans.into_iter().map(|(plan, preflight)| self.plan(plan, preflight)).collect();
        let inventory = self.inventory(migrator).await?;
        let remainder = self.remainder(inventory.as_ref());
        if output == Output::Json && !remainder.is_empty() {
            // Stdout is an array with one element for each registered topic.
            note(&json!({ "unregistered": inventory.as_ref().map(unregistered) }).to_string());
        }
        let blocked = plans.iter().filter(|plan| !plan.can_begin()).count();
        let failure = (blocked > 0).then(|| {
            CommandError::Refused(format!(
                "{blocked} of {} topics cannot be migrated; see the blocking checks",
                plans.len()
            ))
        });
        let value = Value::Array(plans.iter().map(Plan::value).collect());
        let total = format!(
            "{} of {} can migrate\n",
            plans.len() - blocked,
            plural(plans.len() as u64, "registered topic")
        );
        let lines: Vec<_> = plans.iter().map(Plan::brief).chain(remainder).chain([total]).collect();
        Ok(View::Report { value, text: without_repeated_outages(&lines.join("\n")), failure })
    }

    fn plan(&self, TopicPlan { topic, resumes, .. }: TopicPlan, preflight: Preflight) -> Plan {
        let mode = resumes.as_ref().map(|progress| &progress.mode).or(preflight.mode.as_ref());
        let mode = mode.cloned().unwrap_or_else(|| self.options.mode());
        let resumes = resumes.map(|progress| progress.phase);
        Plan { topic, from: self.name.clone(), to: self.options.to.clone(), mode, resumes, preflight }
    }

    fn result(&self, ended: &DrainProgress, inventory: Option<&Inventory>) -> View {
        let counts = TopicCounts::of(ended);
        let (from, to) = (&self.name, &self.options.to);
        let moved = counts.moved + counts.unverified;
        let message = format!("{moved} of {} are on {to}", plural(counts.all, "topic"));
        let unverified = (counts.unverified > 0).then(|| CommandError::WithCode {
            message: format!("{message}, but {} failed verification", counts.unverified),
            code: super::verify::UNVERIFIED,
        });
        let rows: Vec<_> = ended.topics.iter().map(row).collect();
        let value = json!({
            "from": from.as_str(),
            "to": to.as_str(),
            "moved": moved,
            "unverified": counts.unverified,
            "topics": ended.topics,
            "unregistered": inventory.map(unregistered),
        });
        let lines = [self.remainder(inventory), vec![message.clone()]].concat();
        let text = table(RESULTS, &rows) + &lines.join("\n") + "\n";
        let failure = match inventory.filter(|_| !self.accept_unregistered_topics) {
            _ if moved < counts.all => Some(message),
            _ if unverified.is_some() => None,
            Some(inventory) if !inventory.has_all_topics() => Some(format!(
                "{message}, but {from} did not list all its topics; fix the cause and run this again, or add --accept-unregistered-topics"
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
            failure: failure.map(|message| CommandError::WithCode { message, code: 32 }).or(unverified),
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

/// Displays the drain until it ends or the operator stops it.
pub(super) async fn watch(
    drain: impl Future<Output = Result<ClusterDrain, CommandError>>,
    output: Output,
) -> Result<DrainProgress, CommandError> {
    let mut interrupt = Interrupt::install()?;
    let mut drain = interrupt.cancellable(drain).await.unwrap_or_else(|| Err(not_started()))?;
    let mut display = super::drain_display::DrainDisplay::new(output);
    // None until the topics are listed.
    let mut progress = None;
    let mut is_stopping = false;
    let mut warned = std::collections::HashSet::new();
    let mut has_ended = false;
    while !has_ended {
        tokio::select! {
            // Progress is polled first, so that the report includes every migration that has started.
            biased;
            changed = timeout(REFRESH_INTERVAL, drain.changed()) => match changed {
                Ok(Some(changed)) => progress = Some(changed),
                Ok(None) => has_ended = true,
                Err(_elapsed) => {}
            },
            () = interrupt.received() => {
                if is_stopping {
                    return progress.ok_or_else(not_started);
                }
                is_stopping = true;
                drain.begin_no_more();
                display.print("starting no more migrations, and completing the running ones; press Ctrl-C again to stop now");
            }
        }
        for (topic, preflight) in drain.take_preflights().iter().filter(|_| output == Output::Table) {
            display.print(&Checklist::new(topic, preflight).brief(topic));
        }
        if let Some(progress) = &progress {
            display.show(progress);
            for warning in super::drain_display::copy_warnings(progress, output) {
                if warned.insert(warning.clone()) {
                    display.print(&warning);
                }
            }
        }
    }
    Ok(drain.end().await?)
}

fn not_started() -> CommandError {
    CommandError::WithCode {
        message: "interrupted before the start; nothing has changed".to_owned(),
        code: 32,
    }
}

pub(super) fn row(topic: &TopicDrain) -> Value {
    let (state, detail) = match &topic.state {
        TopicState::Waiting => ("not started", String::new()),
        TopicState::Moving(progress) => {
            ("stopped", format!("in phase {}; zmsctl migrate resume {}", progress.phase, topic.topic))
        }
        TopicState::Ended(report) => match report.ending {
            MigrationOutcome::Moved(_) => ("migrated", format!("{report}")),
            _ => ("not migrated", report::summary(report)),
        },
        TopicState::Failed(error @ MigrationError::Unverified { .. }) => {
            ("unverified", sanitize(&error.to_string()))
        }
        TopicState::Failed(error) => ("failed", sanitize(&error.to_string())),
    };
    json!({ "topic": topic.topic.as_str(), "state": state, "detail": detail })
}
