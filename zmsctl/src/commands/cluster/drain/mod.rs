//! `zmsctl cluster drain`.

mod choices;
mod plan;
mod report;

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::{
    admin::AdminError,
    migration::{
        Blocker, Check, ClusterDrain, DrainOptions, MigrationError, Migrator, TopicDrain, TopicState,
        presence::Subject,
    },
};

use self::choices::{Choices, Given};
use crate::{
    context::{Context, Output},
    error::CommandError,
    foreground::drain_monitor::{Style, not_started, was_interrupted, watch},
    ops::{
        migration::drain_job::DrainJob,
        placement::{LoadRow, spread::Spread},
    },
    output::{placement, print::note, view::View},
    signal::Interrupt,
    text::{
        fold::{LINE_OF_NAMES, names_within},
        sanitize,
    },
    time::now_ms,
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  zmsctl cluster drain a --to b --plan            # the decisions, the groups and what stays; changes nothing
  zmsctl cluster drain a --to b --copy-history-of prices
  zmsctl cluster drain a --to-pool main           # each topic goes to the cluster with the lowest load
  zmsctl migrate status                           # in another shell: the progress, and what it waits for
  zmsctl cluster drain a                          # continues with the stored options, from any host

After Ctrl-C, no more migrations start and the running ones complete. A second Ctrl-C stops immediately.
";

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// The source cluster.
    name: ClusterName,
    /// Only run the preflight checks, and print what must be decided.
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    given: Given,
}

/// A drain with the options that apply, whether they were given or stored.
struct Drain<'a> {
    context: &'a Context,
    from: &'a ClusterName,
    /// The words from which `choices` were parsed.
    words: Vec<String>,
    choices: Choices,
}

impl DrainArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        if self.plan {
            return Box::pin(self.resolve(context).await?.plan()).await;
        }
        let mut interrupt = Interrupt::install()?;
        let drain =
            interrupt.cancellable(self.resolve(context)).await.unwrap_or_else(|| Err(not_started()))?;
        Box::pin(drain.run(interrupt)).await
    }

    async fn resolve<'a>(&'a self, context: &'a Context) -> Result<Drain<'a>, CommandError> {
        let from = &self.name;
        let mut words = self.given.0.clone();
        let mut stored = None;
        if !Choices::parse(&words)?.has_target() {
            stored = DrainJob::read(&*context.registry().await?, from).await.map_err(AdminError::from)?;
            words = stored.iter().flat_map(|job| job.options.clone()).chain(words).collect();
        }
        let choices = Choices::parse(&words)?;
        if !choices.has_target() {
            let reason =
                format!("{from} has no unfinished drain to continue; start one with --to or --to-pool");
            return Err(CommandError::Usage(reason));
        }
        if words != self.given.0 && context.output() == Output::Table {
            note(&sanitize(&format!("continuing the drain of {from} with {}", words.join(" "))));
        }
        for cluster in choices.to.iter().chain([from]) {
            context.admin().await?.cluster(cluster).await?;
        }
        let drain = Drain { context, from, words, choices };
        if let Some(stored) = stored.filter(|_| !self.given.0.is_empty()) {
            drain.refuse_late_copy(stored).await?;
        }
        Ok(drain)
    }
}

impl Drain<'_> {
    async fn run(&self, mut interrupt: Interrupt) -> Result<View, CommandError> {
        let started = interrupt.cancellable(Box::pin(self.start())).await;
        let Started { migrator, drain, mut unplaced, earlier, listed } =
            started.unwrap_or_else(|| Err(not_started()))?;
        let style = Style::Cluster { earlier: earlier.len() as u64 };
        let (mut ended, preflights) = tokio::select! {
            watched = watch(drain, &mut interrupt, self.context.output(), style) => watched?,
            never = migrator.show_presence(Subject::Drain(self.from)) => match never {},
        };
        if !was_interrupted(&ended) {
            let is_new = |topic: &TopicName| {
                !listed.contains(topic.as_str()) && ended.topics.iter().all(|it| it.topic != *topic)
            };
            for topic in self.topics_on_source().await?.iter().flat_map(TopicName::new).filter(is_new) {
                let detail = format!("it came to {} while the drain ran", self.from);
                unplaced.entry(topic).or_insert(Check::block("registry", detail, "continue the drain"));
            }
        }
        ended.topics.extend(unplaced.into_iter().map(|(topic, reason)| {
            let refusal = MigrationError::Refused(vec![Blocker::Check(Box::new(reason))]);
            TopicDrain { topic, state: TopicState::Failed(refusal) }
        }));
        Box::pin(self.report(&ended, &preflights, &earlier)).await
    }

    async fn start(&self) -> Result<Started, CommandError> {
        let migrator = self.migrator().await?;
        let each = self.choices.options(self.context).await?(self.choices.to.as_ref().unwrap_or(self.from));
        let options = DrainOptions::new(each).concurrency(self.choices.concurrency.get().into());
        let spread = self.spread(&migrator).await?;
        let listed = self.topics_on_source().await?;
        let earlier = self.store(listed.clone()).await?;
        let Some(Spread { targets, unplaced, loads }) = spread else {
            let drain = migrator.drain_cluster(self.from, options);
            return Ok(Started { migrator, drain, unplaced: BTreeMap::new(), earlier, listed });
        };
        if self.context.output() == Output::Table {
            note(describe_loads(&loads).trim_end());
        }
        Ok(Started { drain: migrator.start_each(targets, options), migrator, unplaced, earlier, listed })
    }

    async fn topics_on_source(&self) -> Result<BTreeSet<String>, CommandError> {
        let entries = self.context.admin().await?.topics().await?.into_iter();
        let on_source =
            entries.filter(|entry| matches!(&entry.meta, Ok(Some(it)) if it.cluster == *self.from));
        Ok(on_source.map(|entry| entry.name).collect())
    }

    /// Fails if the flags that continue a drain ask for the history of a topic that has started without it.
    async fn refuse_late_copy(&self, stored: DrainJob) -> Result<(), CommandError> {
        let before = Choices::parse(&stored.options)?;
        let admin = self.context.admin().await?;
        let status = stored.status(&admin, self.from).await?;
        let started = status.running.iter().chain(&status.migrated).map(String::as_str);
        let late: Vec<_> = started.filter(|it| self.choices.copies(it) && !before.copies(it)).collect();
        if late.is_empty() {
            return Ok(());
        }
        Err(CommandError::Refused(format!(
            "it is too late to copy the history of {}; nothing was changed. Name only the topics that have not \
             started with --copy-history-of. Before its cutover, `zmsctl migrate abort TOPIC` undoes a start",
            names_within(late, LINE_OF_NAMES)
        )))
    }

    /// Stores the drain, and returns those of its topics that earlier commands have migrated.
    async fn store(&self, mut topics: BTreeSet<String>) -> Result<Vec<String>, CommandError> {
        let admin = self.context.admin().await?;
        let registry = &**admin.registry();
        let mut earlier = Vec::new();
        if let Some(job) = DrainJob::read(registry, self.from).await.map_err(AdminError::from)? {
            let status = job.status(&admin, self.from).await?;
            if !status.coordinators.is_empty() {
                self.warn(&format!("this drain is also {}", status.coordinators.describe()));
            }
            earlier = status.migrated;
            topics.extend(status.job.topics);
        }
        let to = self.choices.to.as_ref().map(ToString::to_string);
        let job = DrainJob { to, options: self.words.clone(), last_run_at_ms: now_ms(), topics };
        // The migrations do not need the node, and an emergency must not fail for it.
        if let Err(error) = job.store(registry, self.from).await {
            self.warn(&format!("other operators will not see this drain: {error}"));
        }
        Ok(earlier)
    }

    fn warn(&self, warning: &str) {
        note(&match self.context.output() {
            Output::Table => format!("warning: {warning}"),
            Output::Json => serde_json::json!({ "warning": warning }).to_string(),
        });
    }

    /// Returns `None` for a drain to one cluster.
    async fn spread(&self, migrator: &Migrator) -> Result<Option<Spread>, CommandError> {
        let Some(pool) = &self.choices.to_pool else { return Ok(None) };
        self.choices.flags.refuse_forced("--to-pool")?;
        let options = self.choices.options(self.context).await?;
        Spread::plan(self.context, migrator, (self.from, pool), options).await.map(Some)
    }

    async fn migrator(&self) -> Result<Migrator, CommandError> {
        Ok(self.choices.timing.migrator(self.context).await?.copy_rate(self.choices.flags.copy_rate))
    }

    /// Names the target for a sentence.
    fn destination(&self) -> String {
        let pool =
            || format!("other clusters of pool {}", self.choices.to_pool.as_deref().unwrap_or_default());
        self.choices.to.as_ref().map_or_else(pool, ClusterName::to_string)
    }
}

struct Started {
    migrator: Migrator,
    drain: ClusterDrain,
    /// The topics for which the pool has no room.
    unplaced: BTreeMap<TopicName, Check>,
    earlier: Vec<String>,
    /// The topics that were on the source at the start.
    listed: BTreeSet<String>,
}

fn describe_loads([before, after]: &[Vec<LoadRow>; 2]) -> String {
    format!("Before:\n{}After:\n{}", placement::loads(before), placement::loads(after))
}
