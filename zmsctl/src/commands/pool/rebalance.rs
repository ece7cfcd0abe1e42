//! `zmsctl pool rebalance`.

use std::{collections::BTreeMap, fmt::Write as _, num::NonZeroU16};

use clap::Args;
use serde_json::json;
use zms_core::{metadata::PoolSettings, placement::Assignment, stats::statistics::is_internal};
use zms_sdk::{
    ClusterName, TopicName,
    migration::{Check, DrainOptions, DrainProgress, MigrationOutcome, Migrator, TopicState},
};

use super::{proposal::Proposal, unknown_loads};
use crate::{
    args::removal::{AutoCreationArgs, Confirmation},
    context::{Context, Output},
    error::CommandError,
    migration::{
        drain_monitor::{self, INCOMPLETE},
        options::{MigrationFlags, TimingArgs},
    },
    ops::{
        placement::{PoolLoad, moves::CheckedMoves},
        removal::retire,
    },
    output::{placement::loads, print::note, removal::Report, view::View},
    text::plural,
    time::now_ms,
};

pub(super) const HELP: &str = "\
A rebalance starts if a cluster's replicas or traffic, in percent of its limit, are more than 10 points from the pool's
mean. If a cluster has a load of 80%, 2 points suffice. It ends when all are within 2 points, or no move helps.

Topics that share a group move together, and with their groups' retry and dead-letter topics. They stay if one has
migrated in the last day or its preflight checks block, and they never move to a standby. Unfinished migrations within
the pool are resumed, so after Ctrl-C run the same command.

Examples:
  zmsctl pool rebalance main --plan
  zmsctl pool rebalance main --max-moves 5 --exclude 'payments-*'
  zmsctl pool rebalance main --retire --yes
";

/// A topic that has migrated stays this long, because the traffic of the last day is not on its new cluster.
const REST_MS: u64 = 24 * 3_600_000;

#[derive(Debug, Args)]
pub(crate) struct RebalanceArgs {
    /// The pool.
    #[arg(value_parser = PoolSettings::parse_name)]
    name: String,
    /// Only show the moves, their checks and the resulting loads.
    #[arg(long)]
    plan: bool,
    /// Move at most this many topics. Topics that move together count as one. Default: as many as it takes.
    #[arg(long, value_name = "NUMBER")]
    max_moves: Option<usize>,
    /// Neither move nor retire the topics that match this pattern. Repeatable.
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<glob::Pattern>,
    /// Afterwards, delete the copies that this and earlier migrations have left in the pool, as `topic
    /// retire` does.
    #[arg(long)]
    retire: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    auto_creation: AutoCreationArgs,
    /// The number of topics to migrate at a time.
    #[arg(long, default_value = "50", value_name = "NUMBER")]
    concurrency: NonZeroU16,
    #[command(flatten)]
    flags: MigrationFlags,
    #[command(flatten)]
    timing: TimingArgs,
}

impl RebalanceArgs {
    pub(super) async fn run(self, context: &Context) -> Result<View, CommandError> {
        self.flags.refuse_forced("a rebalance")?;
        let migrator = self.timing.migrator(context).await?.copy_rate(self.flags.copy_rate);
        let proposal = self.propose(context, &migrator).await?;
        let mut refusal = None;
        for cluster in proposal.retirements.keys() {
            let obstacle =
                retire::cluster_obstacle(context, cluster, self.auto_creation.accept_auto_creation).await?;
            let reason = |check: Check| format!("{}; do: {}", check.detail, check.remedy.unwrap_or_default());
            refusal = refusal.or(obstacle.map(reason).map(CommandError::Refused));
        }
        if self.plan || refusal.is_some() {
            let failure = refusal.or(proposal.shortfall.map(CommandError::Refused));
            return Ok(View::Report {
                text: proposal.text + "Nothing was changed.\n",
                value: proposal.value,
                failure,
            });
        }
        if context.output() == Output::Table {
            note(proposal.text.trim_end());
        }
        let copies: usize = proposal.retirements.values().map(Vec::len).sum();
        if copies > 0 {
            self.confirmation
                .obtain(&format!("delete the former copies of {}", plural(copies as u64, "topic")))
                .await?;
        }
        let ended = self.migrate(context, &migrator, &proposal).await?;
        let (mut text, mut failure) = drain_monitor::outcome(&ended, "on their new clusters");
        let mut value = proposal.value;
        value["topics"] = json!(ended.topics);
        if copies > 0 && !drain_monitor::was_interrupted(&ended) {
            let copies = without_unverified(proposal.retirements, &ended);
            let retired =
                retire::retire_all(context, &copies, self.auto_creation.accept_auto_creation).await?;
            let retired = Report::of(&retired, copies.values().map(Vec::len).sum());
            text += &retired.text;
            value["retired"] = retired.value;
            failure = failure.or(retired.failure);
        }
        let rows = PoolLoad::read(context, &context.admin().await?, &self.name, None).await?.rows();
        let _ = write!(text, "Now:\n{}", loads(&rows));
        let shortfall =
            proposal.shortfall.map(|message| CommandError::WithCode { message, code: INCOMPLETE });
        let failure = failure.or(shortfall).or(unknown_loads(&rows));
        value["now"] = json!(rows);
        Ok(View::Report { value, text, failure })
    }

    fn excludes(&self, topic: &TopicName) -> bool {
        self.exclude.iter().any(|pattern| pattern.matches(topic.as_str()))
    }

    /// With `--retire`, a misspelt pattern would delete the copies that it was meant to keep.
    fn check_patterns(&self, load: &PoolLoad) -> Result<(), CommandError> {
        let former = load.former_copies.iter().map(|(_, topic)| topic);
        let topics = load.units.iter().flat_map(|unit| &unit.topics).chain(load.running.keys()).chain(former);
        for pattern in
            self.exclude.iter().filter(|it| !topics.clone().any(|topic| it.matches(topic.as_str())))
        {
            let message = format!("--exclude '{pattern}' matches no topic of pool {}", self.name);
            if self.retire {
                return Err(CommandError::Refused(format!("{message}; nothing was changed")));
            }
            note(&format!("warning: {message}"));
        }
        Ok(())
    }

    async fn propose(&self, context: &Context, migrator: &Migrator) -> Result<Proposal, CommandError> {
        let mut load = PoolLoad::read(context, &context.admin().await?, &self.name, None).await?;
        if let Some((cluster, problem)) = load.members.iter().find_map(|it| Some((&it.name, it.problem()?))) {
            return Err(CommandError::Unavailable(format!(
                "{problem}; fix that, or take the cluster out of the pool: zmsctl cluster set {cluster} --no-pool"
            )));
        }
        self.check_patterns(&load)?;
        let mut resting = Vec::new();
        for (names, unit) in load.units.iter().zip(&mut load.model.units) {
            let is_resting = names.migrated_at_ms.is_some_and(|at| now_ms().saturating_sub(at) < REST_MS);
            unit.is_pinned |=
                is_resting || names.topics.iter().any(|it| self.excludes(it) || is_internal(it.as_str()));
            resting.extend(names.topics.iter().filter(|_| is_resting).cloned());
        }
        let level = |assignment: &mut Assignment<'_>| assignment.level(self.max_moves.unwrap_or(usize::MAX));
        let checked = CheckedMoves::plan(&mut load, migrator, |to| self.flags.to_options(to), level).await?;
        let includes = |topic: &TopicName| !self.excludes(topic);
        let mut proposal = Proposal::new(&load, &checked, &resting, includes);
        if self.retire {
            proposal.add_retirements(&load, includes);
        }
        Ok(proposal)
    }

    async fn migrate(
        &self,
        context: &Context,
        migrator: &Migrator,
        proposal: &Proposal,
    ) -> Result<DrainProgress, CommandError> {
        let Some((_, any)) = proposal.routes.values().next() else { return Ok(DrainProgress::default()) };
        let options =
            DrainOptions::new(self.flags.to_options(any)).concurrency(self.concurrency.get().into());
        let targets = proposal.routes.iter().map(|(topic, (_, to))| (topic.clone(), to.clone())).collect();
        drain_monitor::watch_quietly(async { Ok(migrator.start_each(targets, options)) }, context.output())
            .await
    }
}

/// Keeps the copies of the topics whose migration has failed or was not verified.
fn without_unverified(
    mut copies: BTreeMap<ClusterName, Vec<TopicName>>,
    ended: &DrainProgress,
) -> BTreeMap<ClusterName, Vec<TopicName>> {
    for topic in &ended.topics {
        if !matches!(&topic.state, TopicState::Ended(report) if matches!(report.ending, MigrationOutcome::Moved(_)))
        {
            for topics in copies.values_mut() {
                topics.retain(|name| *name != topic.topic);
            }
        }
    }
    copies
}
