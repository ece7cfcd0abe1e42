//! `zmsctl topic migrate` with several topics.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tokio::time::timeout;
use zms_sdk::{
    ClusterName, TopicName,
    migration::{
        ClusterDrain, DrainProgress, MigrationError, MigrationOutcome, Migrator, TopicDrain, TopicPlan,
        TopicState, failure_topics::Selection,
    },
};

use super::{
    drain_display::TopicCounts,
    drain_monitor::{REFRESH_INTERVAL, RESULTS, Watcher, row},
    failure_topics::{Runs, inspection},
    monitor::{INTERRUPTED, PAUSED, STOP_TIMEOUT, not_started, pauses_producers},
    options::MigrationArgs,
    plan::Plan,
};
use crate::{
    context::{Context, Output},
    error::CommandError,
    output::view::{View, table},
    signal::Interrupt,
    text::plural,
};

/// Topics that migrate in one command.
pub(crate) struct Together<'a> {
    context: &'a Context,
    named: Vec<TopicName>,
    /// The named topics and their retry and dead-letter topics, sorted.
    all: Vec<TopicName>,
    selection: Selection,
    options: &'a MigrationArgs,
}

impl<'a> Together<'a> {
    pub(crate) fn new(
        context: &'a Context,
        named: Vec<TopicName>,
        selection: Selection,
        options: &'a MigrationArgs,
    ) -> Self {
        let mut all: Vec<_> =
            selection.covered.iter().map(|it| &it.topic.name).chain(&named).cloned().collect();
        all.sort();
        Self { context, named, all, selection, options }
    }

    /// Returns the cluster of each named topic. Fails unless all are registered, so that a misspelled name
    /// starts nothing.
    async fn clusters(&self) -> Result<BTreeMap<&TopicName, ClusterName>, CommandError> {
        let admin = self.context.admin().await?;
        let mut clusters = BTreeMap::new();
        for name in &self.named {
            clusters.insert(name, admin.topic(name).await?.cluster);
        }
        Ok(clusters)
    }

    /// Returns the topics that are not `listed`, because they are on the target.
    fn already_there(&self, is_listed: impl Fn(&TopicName) -> bool) -> Vec<&str> {
        self.all.iter().filter(|name| !is_listed(name)).map(TopicName::as_str).collect()
    }

    fn describe_already_there(&self, topics: &[&str]) -> Option<String> {
        (!topics.is_empty()).then(|| format!("already on {}: {}", self.options.to, topics.join(", ")))
    }

    pub(crate) async fn plan(&self, migrator: &Migrator) -> Result<View, CommandError> {
        let to = &self.options.to;
        let clusters = self.clusters().await?;
        let mut plans = inspection::plans(&self.selection, migrator, self.options).await?;
        let obstacle = inspection::obstacle(&self.selection, &plans, self.options);
        for (plan, preflight) in migrator.preflight_together(&self.named, &self.options.to_options()).await? {
            let TopicPlan { topic, resumes, .. } = plan;
            let current = clusters.get(&topic).unwrap_or(to);
            let (from, mode, resumes) = match resumes {
                Some(progress) => (progress.from, progress.mode, Some(progress.phase)),
                None => (None, self.options.mode(), None),
            };
            let from = from.unwrap_or_else(|| current.clone());
            let mut plan = Plan { topic, from, to: to.clone(), mode, resumes, preflight };
            if let Some(check) = &obstacle {
                plan.refuse(check.clone());
            }
            plans.push(plan);
        }
        plans.sort_by(|one, other| one.topic.cmp(&other.topic));
        let blocked: Vec<_> =
            plans.iter().filter(|plan| !plan.can_begin()).map(|plan| plan.topic.as_str()).collect();
        let failure = (!blocked.is_empty()).then(|| {
            CommandError::Refused(format!(
                "{} cannot be migrated to {to}; see the blocking checks",
                blocked.join(", ")
            ))
        });
        let there = self.already_there(|name| plans.iter().any(|plan| plan.topic == *name));
        let there = self.describe_already_there(&there).map(|line| line + "\n");
        let texts: Vec<_> = plans.iter().map(Plan::text).chain(there).collect();
        let value = Value::Array(plans.iter().map(Plan::value).collect());
        Ok(View::Report { value, text: texts.join("\n"), failure })
    }

    pub(crate) async fn migrate(
        mut self,
        migrator: &Migrator,
        mut interrupt: Interrupt,
    ) -> Result<View, CommandError> {
        let refusal = interrupt.cancellable(self.refusal(migrator)).await;
        if let Some(refusal) = refusal.unwrap_or_else(|| Err(not_started(&self.named[0])))? {
            return Ok(self.report(refusal, false).await);
        }
        let selection = std::mem::take(&mut self.selection);
        let mut others =
            Runs::begin(self.context, migrator, selection, |it| Some(self.options.action(it))).await?;
        let drain = migrator.start_together(&self.named, self.options.to_options());
        let ended = self.follow(drain, &mut others, &mut interrupt).await;
        if ended.is_err() {
            others.begin_stopping();
        }
        others.finish(&mut interrupt).await;
        let mut ended = ended.map_err(|error| others.add_to_error(&self.named[0], error))?;
        ended.topics.extend(others.progress().topics);
        Ok(self.report(ended, others.is_stopping()).await)
    }

    /// Returns the state of each topic if a retry or dead-letter topic keeps them all from starting.
    async fn refusal(&self, migrator: &Migrator) -> Result<Option<DrainProgress>, CommandError> {
        let clusters = self.clusters().await?;
        if !inspection::holds_parents(&self.selection, self.options) {
            return Ok(None);
        }
        let plans = inspection::plans(&self.selection, migrator, self.options).await?;
        if inspection::obstacle(&self.selection, &plans, self.options).is_none() {
            return Ok(None);
        }
        let named = clusters.into_iter().filter(|(_, cluster)| *cluster != self.options.to);
        let named = named.map(|(topic, _)| TopicDrain { topic: topic.clone(), state: TopicState::Waiting });
        let others = plans.into_iter().map(|plan| {
            let state = if plan.can_begin() {
                TopicState::Waiting
            } else {
                TopicState::Failed(MigrationError::Refused(plan.preflight.survey.refusals))
            };
            TopicDrain { topic: plan.topic, state }
        });
        Ok(Some(DrainProgress { topics: named.chain(others).collect() }))
    }

    /// Displays all migrations until those of the named topics have ended or are interrupted.
    async fn follow(
        &self,
        mut drain: ClusterDrain,
        others: &mut Runs,
        interrupt: &mut Interrupt,
    ) -> Result<DrainProgress, CommandError> {
        let output = self.context.output();
        let mut watcher = Watcher::new(output, output == Output::Table);
        // None until the topics are listed.
        let mut progress = None;
        loop {
            tokio::select! {
                // Progress is polled first, so that the report includes every migration that has started.
                biased;
                changed = timeout(REFRESH_INTERVAL, drain.changed()) => match changed {
                    Ok(Some(changed)) => progress = Some(changed),
                    Ok(None) => {
                        watcher.show(&drain, progress.as_ref());
                        return Ok(drain.end().await?);
                    }
                    Err(_elapsed) => {}
                },
                () = others.changed() => {}
                () = interrupt.received() => {
                    if others.begin_stopping() {
                        break;
                    }
                    drain.begin_no_more();
                    if has_paused_producers(progress.as_ref()) || others.pauses_producers() {
                        watcher.display.print(PAUSED);
                    }
                }
            }
            if others.is_stopping() && !has_paused_producers(progress.as_ref()) && !others.pauses_producers()
            {
                break;
            }
            for TopicDrain { topic, state } in progress.iter().flat_map(|progress| &progress.topics) {
                match state {
                    TopicState::Moving(progress) => others.observe(progress),
                    TopicState::Ended(report) if matches!(report.ending, MigrationOutcome::Moved(_)) => {
                        others.release(topic);
                    }
                    TopicState::Failed(MigrationError::Unverified { .. }) => others.release(topic),
                    _ => {}
                }
            }
            watcher.show(&drain, progress.as_ref());
            for line in others.update().await {
                watcher.display.print(&line);
            }
        }
        drop(drain);
        others.stop().await;
        let mut progress = progress.ok_or_else(|| not_started(&self.named[0]))?;
        // Without an answer, the report has the phases that were last seen.
        let _ = timeout(STOP_TIMEOUT, self.read_phases(&mut progress)).await;
        Ok(progress)
    }

    /// A coordinator may have advanced since its last progress.
    async fn read_phases(&self, progress: &mut DrainProgress) -> Result<(), CommandError> {
        let admin = self.context.admin().await?;
        for TopicDrain { topic, state } in &mut progress.topics {
            if let TopicState::Moving(progress) = state {
                progress.phase = admin.migration(topic).await?.unwrap_or_default().phase;
            }
        }
        Ok(())
    }

    async fn report(&self, mut ended: DrainProgress, was_interrupted: bool) -> View {
        let to = &self.options.to;
        ended.topics.sort_by(|one, other| one.topic.cmp(&other.topic));
        let there = self.already_there(|name| ended.topics.iter().any(|listed| listed.topic == *name));
        let counts = TopicCounts::of(&ended);
        let moved = counts.moved + counts.unverified;
        let skipped = there.len() as u64;
        let message = format!("{} of {} are on {to}", moved + skipped, plural(counts.all + skipped, "topic"));
        let rows: Vec<_> = ended.topics.iter().map(row).collect();
        let lines: Vec<_> =
            self.describe_already_there(&there).into_iter().chain([message.clone()]).collect();
        let text = table(RESULTS, &rows) + &lines.join("\n") + "\n";
        let value = json!({
            "to": to.as_str(),
            "moved": moved,
            "unverified": counts.unverified,
            "topics": ended.topics,
            "alreadyThere": there,
        });
        let failure = match counts.failure(&message) {
            Some(_) if was_interrupted => Some(CommandError::WithCode {
                message: format!("interrupted; {message}, and the same command resumes the others"),
                code: INTERRUPTED,
            }),
            failure => failure,
        };
        super::fence::add_to_drain_report(self.context, &ended, View::Report { value, text, failure }).await
    }
}

fn has_paused_producers(progress: Option<&DrainProgress>) -> bool {
    let mut topics = progress.into_iter().flat_map(|progress| &progress.topics);
    topics.any(|topic| matches!(&topic.state, TopicState::Moving(progress) if pauses_producers(progress)))
}
