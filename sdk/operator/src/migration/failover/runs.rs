//! Keeps one coordinator running for each topic whose decision needs one.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use zms_core::{
    metadata::name::TopicName,
    migration::{Mode, SafetyOverrides, failover::Decision},
};
use zms_sdk_client::util::clock::unix_ms;

use super::{status::Events, topics::Topic};
use crate::migration::{
    MigrationHandle, MigrationOptions, MigrationOutcome, Migrator,
    action::Action,
    options::{Precondition, PreflightScope},
    text::first_few,
};

/// The number of topics that may be between the decision to migrate and their cutover.
const MAX_STARTING: usize = 50;
/// How long a decision stays valid. A controller that was suspended must not act on an outage that has ended.
const DECISION_TIMEOUT: Duration = Duration::from_secs(20);
/// The delay after a failed run, which doubles up to the maximum.
const FIRST_RETRY: Duration = Duration::from_millis(500);
const MAX_RETRY: Duration = Duration::from_secs(16);

pub(super) struct Runs {
    migrator: Migrator,
    running: BTreeMap<TopicName, Run>,
    failures: BTreeMap<TopicName, Failure>,
}

struct Run {
    handle: MigrationHandle,
    /// The decision that started the run. It is `Resume` once the run has written its migration.
    decision: Decision,
    began: Instant,
    has_cut_over: bool,
}

struct Failure {
    /// The delay applies only while the decision stays the same.
    decision: Decision,
    reason: String,
    retry_at: Instant,
    delay: Duration,
}

impl Run {
    fn is_new_migration(&self) -> bool {
        matches!(self.decision, Decision::FailOver(_) | Decision::FailBack(_))
    }

    /// A stalled run does not keep its place among the starting ones.
    fn is_starting(&self) -> bool {
        !self.has_cut_over && self.began.elapsed() < DECISION_TIMEOUT
    }
}

impl Runs {
    pub(super) fn new(migrator: Migrator) -> Self {
        Self { migrator, running: BTreeMap::new(), failures: BTreeMap::new() }
    }

    /// Reports the runs that have ended since the last call.
    pub(super) async fn collect(&mut self, events: &mut Events) {
        let ended = self.running.iter().filter(|(_, run)| run.handle.is_finished());
        for topic in ended.map(|(topic, _)| topic.clone()).collect::<Vec<_>>() {
            let Some(run) = self.running.remove(&topic) else { continue };
            let started_at_ms = run.handle.progress().started_at_ms;
            match run.handle.end().await {
                Ok(mut report) => {
                    // Another controller may have begun the migration.
                    if started_at_ms > 0 {
                        report.took =
                            report.took.max(Duration::from_millis(unix_ms().saturating_sub(started_at_ms)));
                    }

                    self.failures.remove(&topic);
                    if report.ending != MigrationOutcome::NothingToDo {
                        events.push(Some(&topic), format!("the migration has ended: {report}"));
                    }
                }
                Err(error) => self.failed(topic, run.decision, error.to_string(), events),
            }
        }
    }

    fn failed(&mut self, topic: TopicName, decision: Decision, reason: String, events: &mut Events) {
        let last = self.failures.get(&topic);
        if last.is_none_or(|last| last.reason != reason) {
            events.warn(&topic, format!("the migration failed: {reason}"));
        }
        let delay = last.map_or(FIRST_RETRY, |last| (last.delay * 2).min(MAX_RETRY));
        self.failures.insert(topic, Failure { decision, reason, retry_at: Instant::now() + delay, delay });
    }

    /// Starts and stops runs so that they match the decisions. A topic that is not listed loses its run.
    pub(super) fn apply(&mut self, decisions: &[(Topic, Decision)], events: &mut Events) {
        for (topic, _) in decisions.iter().filter(|(topic, _)| topic.has_cut_over()) {
            let Some(run) = self.running.get_mut(&topic.name) else { continue };
            let to = topic.record().and_then(|record| record.to.as_ref());
            let is_news = !std::mem::replace(&mut run.has_cut_over, true) && run.decision != Decision::Abort;
            if let Some(to) = to.filter(|_| is_news) {
                events.push(
                    Some(&topic.name),
                    format!("the route now leads to {to}; draining the previous cluster"),
                );
            }
        }
        for (topic, _) in decisions.iter().filter(|(_, decision)| !needs_run(decision)) {
            let running = self.running.get(&topic.name).map(|run| &run.decision);
            let last = running.or(self.failures.get(&topic.name).map(|failure| &failure.decision));
            if matches!(last, Some(Decision::FailOver(to)) if to != topic.cluster()) {
                events.warn(
                    &topic.name,
                    format!("the failover is given up; the topic stays on {}", topic.cluster()),
                );
            }
        }
        let wanted: BTreeMap<_, _> = decisions.iter().map(|(topic, it)| (&topic.name, it)).collect();
        self.failures.retain(|topic, failure| wanted.get(topic) == Some(&&failure.decision));
        self.running.retain(|topic, run| match wanted.get(topic) {
            Some(Decision::Resume) if run.is_new_migration() => {
                run.decision = Decision::Resume;
                true
            }
            Some(decision) if needs_run(decision) => **decision == run.decision,
            // The run verifies the migration that has just ended.
            _ => matches!(run.decision, Decision::Resume | Decision::Abort),
        });
        let mut starting = self.running.values().filter(|run| run.is_starting()).count();
        for (topic, decision) in decisions {
            let is_early = self.failures.get(&topic.name).is_some_and(|it| Instant::now() < it.retry_at);
            let has_cut_over = topic.has_cut_over();
            if is_early
                || self.running.contains_key(&topic.name)
                || (!has_cut_over && starting >= MAX_STARTING)
            {
                continue;
            }
            let Some(handle) = self.start(topic, decision) else { continue };
            if !self.failures.contains_key(&topic.name) {
                match decision {
                    Decision::Resume | Decision::FailBack(_) => {
                        events.push(Some(&topic.name), describe(topic, decision));
                    }
                    _ => events.warn(&topic.name, describe(topic, decision)),
                }
            }
            starting += usize::from(!has_cut_over);
            let run = Run { handle, decision: decision.clone(), began: Instant::now(), has_cut_over };
            self.running.insert(topic.name.clone(), run);
        }
    }

    fn start(&self, topic: &Topic, decision: &Decision) -> Option<MigrationHandle> {
        let precondition = Precondition {
            entry_version: topic.entry.version,
            record_version: topic.record_version,
            deadline: Instant::now() + DECISION_TIMEOUT,
        };
        // The controller decides about each retry and dead-letter topic by its own standby.
        let run = |action| self.migrator.run_alone(&topic.name, action, Arc::default());
        let start = |options: MigrationOptions| run(Action::Start(Box::new(options.only_if(precondition))));
        let resume = |source_is_dead| {
            run(Action::Resume(SafetyOverrides { source_is_dead, ..SafetyOverrides::default() }, Vec::new()))
        };
        Some(match decision {
            Decision::FailOver(to) => {
                start(MigrationOptions::to(to.clone()).mode(Mode::Forced).checks(PreflightScope::Failover))
            }
            Decision::FailBack(to) => {
                start(MigrationOptions::to(to.clone()).checks(PreflightScope::SingleTopic))
            }
            Decision::Resume => resume(false),
            Decision::Force => resume(true),
            Decision::Abort => self.migrator.abort(&topic.name),
            _ => return None,
        })
    }

    /// Stops the runs whose decision has to be confirmed before they write.
    pub(super) fn stop_unconfirmed(&mut self) {
        self.running.retain(|_, run| run.decision == Decision::Resume);
    }

    pub(super) fn stop_all(&mut self) {
        self.running.clear();
        self.failures.clear();
    }

    pub(super) fn is_starting(&self) -> bool {
        self.running.values().any(Run::is_starting)
    }

    /// Returns why the last run for the topic's current decision failed.
    pub(super) fn failure(&self, topic: &TopicName) -> Option<&str> {
        self.failures.get(topic).map(|failure| failure.reason.as_str())
    }

    /// Returns why the topic's last run failed, or else what its run waits for.
    pub(super) fn obstacle(&self, topic: &TopicName) -> Option<String> {
        let blockers = self.running.get(topic).map_or_default(|run| run.handle.progress().waits_for);
        if blockers.is_empty() {
            return self.failure(topic).map(str::to_owned);
        }
        Some(first_few(blockers.iter().map(ToString::to_string)))
    }
}

pub(super) fn needs_run(decision: &Decision) -> bool {
    matches!(
        decision,
        Decision::FailOver(_) | Decision::FailBack(_) | Decision::Resume | Decision::Force | Decision::Abort
    )
}

/// Describes the action of a decision that [needs a run](needs_run).
pub(super) fn describe(topic: &Topic, decision: &Decision) -> String {
    let cluster = &topic.entry.value.cluster;
    match decision {
        Decision::FailOver(to) => format!("failing over from {cluster} to {to}"),
        Decision::FailBack(to) => format!("failing back from {cluster} to {to}"),
        Decision::Force => format!("forcing the running migration, because {cluster} is down"),
        Decision::Abort => format!("aborting the migration; the topic stays on {cluster}"),
        _ => "resuming the migration".to_owned(),
    }
}
