//! `zmsctl pool rebalance`.

use std::{collections::BTreeMap, fmt::Write as _, num::NonZeroU16};

use clap::Args;
use serde_json::json;
use zms_core::metadata::PoolSettings;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::migration::{DrainOptions, DrainProgress, Migrator};

use super::{proposal::Proposal, unknown_loads};
use crate::{
    args::removal::{AutoCreationArgs, Confirmation},
    context::{Context, Output},
    error::CommandError,
    exit::Exit,
    foreground::{
        drain_monitor,
        options::{MigrationFlags, TimingArgs},
    },
    ops::{
        inventory::Inventory,
        placement::{
            PoolLoad,
            rebalance::{FormerCopies, Rebalance, may_retire_after, split_retirements},
        },
        removal::{
            reason,
            retire::{Overrides, retire_all},
        },
    },
    output::{placement::loads, print::note, removal::Report, view::View},
    signal::Interrupt,
    text::plural,
};

pub(super) const HELP: &str = "\
A rebalance starts if a cluster's replicas or traffic, in percent of its limit, are more than 10 points from the pool's
mean. If a cluster has a load of 80%, 2 points suffice. It ends when all are within 2 points, or no move helps.

Topics that share a group move together, and with their groups' retry and dead-letter topics. They stay if one has
migrated in the last day, if no client has ever registered for one, if a stopped group has unread records, or if a
preflight check blocks. They never move to a standby. Unfinished migrations within the pool are resumed, so after Ctrl-C
run the same command.

With --retire, a former copy that has unhandled records is kept, and a later run deletes it once nobody needs it.

Examples:
  zmsctl pool rebalance main --plan
  zmsctl pool rebalance main --max-moves 5 --exclude 'payments-*'
  zmsctl pool rebalance main --retire --yes
";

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
        self.flags.validate()?;
        self.flags.refuse_forced("a rebalance")?;
        let migrator = self.timing.migrator(context).await?.copy_rate(self.flags.copy_rate);
        let plan = Box::pin(self.plan(context, &migrator)).await?;
        let proposal = Proposal::new(&plan);
        let routes = plan.routes();
        let FormerCopies { to_retire, refusal, .. } = plan.copies.unwrap_or_default();
        if self.plan || refusal.is_some() {
            let failure = refusal.as_ref().map(reason).or(proposal.shortfall).map(CommandError::Refused);
            return Ok(View::Report {
                text: proposal.text + "Nothing was changed.\n",
                value: proposal.value,
                failure,
            });
        }
        if context.output() == Output::Table {
            note(proposal.text.trim_end());
        }
        let copies = to_retire.len();
        if copies > 0 {
            self.confirmation
                .obtain(&format!("delete the former copies of {}", plural(copies as u64, "topic")))
                .await?;
        }
        let (early, mut late) = split_retirements(to_retire, &routes);
        let mut retired = Vec::new();
        if !early.is_empty() {
            retired = retire_all(context, &early, self.overrides()).await?;
            if retired.len() < early.len() {
                let Report { text, value, failure } = Report::of(&retired, copies);
                return Ok(View::Report { value: json!({ "retired": value }), text, failure });
            }
        }
        let ended = self.migrate(context, &migrator, routes).await?;
        let (mut text, mut failure) = drain_monitor::outcome(&ended, "on their new clusters");
        let mut value = proposal.value;
        value["topics"] = json!(ended.topics);
        late.retain(|it| may_retire_after(&it.topic, &ended));
        if copies > 0 {
            retired.extend(retire_all(context, &late, self.overrides()).await?);
            let report = Report::of(&retired, early.len() + late.len());
            text += &report.text;
            value["retired"] = report.value;
            failure = failure.or(report.failure);
        }
        let rows = PoolLoad::read(context, &context.admin().await?, &self.name, None).await?.rows();
        let _ = write!(text, "Now:\n{}", loads(&rows));
        let shortfall =
            proposal.shortfall.map(|message| CommandError::WithCode { message, code: Exit::Incomplete });
        let failure = failure.or(shortfall).or(unknown_loads(&rows));
        value["now"] = json!(rows);
        Ok(View::Report { value, text, failure })
    }

    /// A rebalance chooses the topics itself, so it accepts no loss.
    fn overrides(&self) -> Overrides {
        Overrides { auto_creation: self.auto_creation.accept_auto_creation, loss: false }
    }

    fn excludes(&self, topic: &TopicName) -> bool {
        self.exclude.iter().any(|pattern| pattern.matches(topic.as_str()))
    }

    async fn plan(&self, context: &Context, migrator: &Migrator) -> Result<Rebalance, CommandError> {
        let inventory = &Inventory::for_dry_run(context).await?;
        let load = PoolLoad::read(context, &inventory.admin, &self.name, None).await?;
        Rebalance::check_loads(&load)?;
        for warning in Rebalance::check_exclusions(&load, &self.exclude, self.retire)? {
            note(&format!("warning: {warning}"));
        }
        let includes = |topic: &TopicName| !self.excludes(topic);
        let max_moves = self.max_moves.unwrap_or(usize::MAX);
        let mut plan =
            Rebalance::plan(inventory, migrator, load, max_moves, includes, |to| self.flags.to_options(to))
                .await?;
        if self.retire {
            plan.plan_retirements(inventory, self.overrides(), self.flags.copy_history, includes).await?;
        }
        Ok(plan)
    }

    async fn migrate(
        &self,
        context: &Context,
        migrator: &Migrator,
        routes: BTreeMap<TopicName, (ClusterName, ClusterName)>,
    ) -> Result<DrainProgress, CommandError> {
        let Some((_, any)) = routes.values().next() else { return Ok(DrainProgress::default()) };
        let options =
            DrainOptions::new(self.flags.to_options(any)).concurrency(self.concurrency.get().into());
        let targets = routes.into_iter().map(|(topic, (_, to))| (topic, to)).collect();
        let mut interrupt = Interrupt::install()?;
        let drain = migrator.start_each(targets, options);
        Ok(drain_monitor::watch(drain, &mut interrupt, context.output(), drain_monitor::Style::Rebalance)
            .await?
            .0)
    }
}
