//! `zmsctl cluster drain`.

use std::{collections::BTreeMap, num::NonZeroU16};

use clap::{ArgGroup, Args};
use serde_json::{Value, json};
use zms_core::metadata::PoolSettings;
use zms_sdk::{
    ClusterName, TopicName,
    migration::{
        Blocker, Check, DrainOptions, DrainProgress, Inventory, MigrationError, MigrationPlan, Migrator,
        Mode, Preflight, TopicDrain, TopicPlan, TopicState,
    },
};

use crate::{
    context::{Context, Output},
    error::CommandError,
    foreground::{
        drain_monitor::{RESULTS, Style, row, was_interrupted, watch},
        next_command,
        options::{MigrationFlags, TimingArgs},
        plan::Plan,
    },
    ops::{
        migration::{
            checklist::{Checklist, without_repeated_outages},
            drain_result::{TopicCounts, remainder_failure},
        },
        placement::{LoadRow, spread::Spread},
    },
    output::{
        placement,
        print::note,
        view::{View, table},
        warnings,
    },
    text::{plural, sanitize, topics_in_place},
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  zmsctl cluster drain a --to b --plan            # for each topic, the checks that did not pass; changes nothing
  zmsctl cluster drain a --to b --concurrency 10
  zmsctl cluster drain a --to-pool main           # each topic goes to the cluster with the lowest load
  zmsctl migrate status                           # in another shell: each migration and its blockers

After Ctrl-C, no more migrations start and the running ones complete. A second Ctrl-C stops immediately. Run the same
command again to resume.
";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("target").required(true).args(["to", "to_pool"])))]
pub(crate) struct DrainArgs {
    /// The source cluster.
    name: ClusterName,
    /// The target cluster.
    #[arg(long, value_name = "CLUSTER")]
    to: Option<ClusterName>,
    /// Spread the topics over the other clusters of this pool, within their limits.
    #[arg(long, value_parser = PoolSettings::parse_name, value_name = "POOL")]
    to_pool: Option<String>,
    #[command(flatten)]
    options: MigrationFlags,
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
        self.options.validate()?;
        if self.plan {
            return self.plans(context).await;
        }
        let mut unplaced = BTreeMap::new();
        let drain = async {
            let migrator = self.migrator(context).await?;
            let options = self.options.to_options(self.to.as_ref().unwrap_or(&self.name));
            let options = DrainOptions::new(options).concurrency(self.concurrency.get().into());
            let Some(spread) = self.spread(context, &migrator).await? else {
                return Ok(migrator.drain_cluster(&self.name, options));
            };
            if context.output() == Output::Table {
                note(describe_loads(&spread.loads).trim_end());
            }
            unplaced = spread.unplaced;
            Ok(migrator.start_each(spread.targets, options))
        };
        let mut ended = Box::pin(watch(drain, context.output(), Style::Drain)).await?;
        ended.topics.extend(unplaced.into_iter().map(|(topic, reason)| {
            let refusal = MigrationError::Refused(vec![Blocker::Check(Box::new(reason))]);
            TopicDrain { topic, state: TopicState::Failed(refusal) }
        }));
        let inventory = if was_interrupted(&ended) {
            None
        } else {
            self.inventory(&self.migrator(context).await?).await?
        };
        if inventory.is_some() {
            Box::pin(warnings::warn_of_messages_left(context, &self.name)).await;
        }
        Ok(crate::foreground::fence::add_to_drain_report(
            context,
            &ended,
            self.result(&ended, inventory.as_ref()),
        )
        .await)
    }

    /// Returns `None` for a drain to one cluster.
    async fn spread(&self, context: &Context, migrator: &Migrator) -> Result<Option<Spread>, CommandError> {
        let Some(pool) = &self.to_pool else { return Ok(None) };
        self.options.refuse_forced("--to-pool")?;
        Spread::plan(context, migrator, (&self.name, pool), |to| self.options.to_options(to)).await.map(Some)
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
        lines.iter().map(|line| sanitize(line)).chain(Checklist(inventory.unknown.clone()).lines()).collect()
    }

    /// Fails unless both clusters are registered.
    async fn migrator(&self, context: &Context) -> Result<Migrator, CommandError> {
        for cluster in self.to.iter().chain([&self.name]).rev() {
            context.admin().await?.cluster(cluster).await?;
        }
        Ok(self.timing.migrator(context).await?.copy_rate(self.options.copy_rate))
    }

    async fn plans(&self, context: &Context) -> Result<View, CommandError> {
        let (migrator, output) = (&self.migrator(context).await?, context.output());
        let to = self.to.as_ref().unwrap_or(&self.name);
        let options = self.options.to_options(to);
        let (plans, loads): (Vec<Plan>, _) = match self.spread(context, migrator).await? {
            None => {
                let plans = migrator.preflight_drain(&self.name, &options).await?;
                (plans.into_iter().map(|(plan, preflight)| self.plan(plan, preflight, to)).collect(), None)
            }
            Some(Spread { targets, unplaced, loads }) => {
                let plans = migrator.preflight_each(targets.clone(), &options).await?.into_iter();
                let plans = plans.map(|(plan, preflight)| (&targets[&plan.topic], plan, preflight));
                let plans = plans.map(|(to, plan, preflight)| self.plan(plan, preflight, to));
                let staying = unplaced.into_iter().map(|(topic, reason)| self.refusal(topic, reason));
                (plans.chain(staying).collect(), Some(describe_loads(&loads)))
            }
        };
        let inventory = self.inventory(migrator).await?;
        let remainder = self.remainder(inventory.as_ref());
        if output == Output::Json && !remainder.is_empty() {
            // Stdout is an array with one element for each registered topic.
            note(&json!({ "unregistered": inventory.as_ref().map(unregistered) }).to_string());
        }
        let blocked = plans.iter().filter(|plan| !plan.can_begin()).count();
        let failure = (blocked > 0).then(|| {
            CommandError::Refused(format!(
                "{blocked} of {} cannot be migrated; see the blocking checks",
                plural(plans.len(), "topic")
            ))
        });
        let value = Value::Array(plans.iter().map(Plan::value).collect());
        let total = format!(
            "{} of {} can migrate\n",
            plans.len() - blocked,
            plural(plans.len() as u64, "registered topic")
        );
        let brief = |plan: &Plan| match &loads {
            Some(_) if plan.can_begin() => format!("to {}: {}", plan.to, plan.brief()),
            _ => plan.brief(),
        };
        let briefs: Vec<_> = plans.iter().map(brief).collect();
        let lines: Vec<_> = briefs.into_iter().chain(loads).chain(remainder).chain([total]).collect();
        let text = without_repeated_outages(&lines.join("\n"));
        Ok(next_command::add(View::Report { value, text, failure }, &plans))
    }

    fn plan(
        &self,
        TopicPlan { topic, resumes, .. }: TopicPlan,
        preflight: Preflight,
        to: &ClusterName,
    ) -> Plan {
        let mode = resumes.as_ref().map(|progress| &progress.mode).or(preflight.mode.as_ref());
        let mode = mode.cloned().unwrap_or_else(|| self.options.mode());
        let resumes = resumes.map(|progress| progress.phase);
        Plan { topic, from: self.name.clone(), to: to.clone(), mode, resumes, preflight }
    }

    /// The plan of a topic that stays where it is.
    fn refusal(&self, topic: TopicName, reason: Check) -> Plan {
        let plan = TopicPlan { topic, resumes: None, survey: MigrationPlan::default() };
        let mut plan = self.plan(plan, Preflight::default(), &self.name);
        plan.refuse(reason);
        plan
    }

    fn result(&self, ended: &DrainProgress, inventory: Option<&Inventory>) -> View {
        let counts = TopicCounts::of(ended);
        let from = &self.name;
        let pool = || format!("other clusters of pool {}", self.to_pool.as_deref().unwrap_or_default());
        let to = self.to.as_ref().map_or_else(pool, ClusterName::to_string);
        let moved = counts.moved + counts.unverified;
        let message = topics_in_place(moved, counts.all, &format!("on {to}"));
        let rows: Vec<_> = ended.topics.iter().map(row).collect();
        let value = json!({
            "from": from.as_str(),
            "to": self.to.as_ref().map(ClusterName::as_str),
            "toPool": self.to_pool,
            "moved": moved,
            "unverified": counts.unverified,
            "topics": ended.topics,
            "unregistered": inventory.map(unregistered),
        });
        let lines = [self.remainder(inventory), vec![message.clone()]].concat();
        let text = table(RESULTS, &rows) + &lines.join("\n") + "\n";
        let inventory = inventory.filter(|_| !self.accept_unregistered_topics);
        let failure = counts.failure(&message).or_else(|| remainder_failure(from, inventory?, &message));
        View::Report { value, text, failure }
    }
}

fn describe_loads([before, after]: &[Vec<LoadRow>; 2]) -> String {
    format!("Before:\n{}After:\n{}", placement::loads(before), placement::loads(after))
}

fn unregistered(inventory: &Inventory) -> Value {
    json!({
        "topics": inventory.unregistered_topics,
        "groups": inventory.unregistered_groups,
        "strandedGroups": inventory.stranded_groups.iter().map(|(topic, groups)| (topic.as_str(), groups.clone())).collect::<Value>(),
        "unknown": Checklist(inventory.unknown.clone()).value(),
    })
}
