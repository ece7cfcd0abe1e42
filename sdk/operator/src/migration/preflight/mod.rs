//! The checks that precede a migration. A plan, a run and a cluster drain all use the list in [`run_checks`].

mod activity;
mod backlog;
mod client_access;
mod consumers;
mod context;
mod drain_cache;
mod duration;
mod engines;
mod fence;
mod groups;
pub(super) mod grow;
mod history;
mod internal_topic;
mod java;
mod java_entries;
mod linked;
mod members;
mod new_partitions;
mod plain_groups;
mod plan;
mod producers;
mod reads;
mod replicas;
mod rights;
mod share_groups;
mod stray_clients;
mod streams;
mod target;
mod target_contents;
mod target_owner;
mod transactions;

use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all, join3};
use tokio::sync::watch;
use zms_core::{
    metadata::name::TopicName,
    migration::{
        Blocker, Cause, Check, CheckStatus, Coordinator, FenceKind, MigrationPlan, Mode, ObservedState,
        Warning,
    },
};

use self::context::Context;
pub use self::groups::PlannedGroup;
pub(super) use self::{
    activity::COMMIT_WINDOW, client_access::NAME as CLIENT_ACCESS, drain_cache::DrainCache,
    engines::NAME as ENGINES, internal_topic::NAME as INTERNAL_TOPIC, java_entries::recheck_java_entries,
    linked::preflight_linked, plan::OTHERS as OTHER_CHECKS, reads::NAME as READS,
    target_owner::NAME as TARGET_OWNER,
};
use super::{
    error::MigrationError,
    options::{MigrationOptions, PreflightScope},
    shared::Shared,
};

/// Runs every check that queries the brokers, concurrently. The results keep this order.
async fn run_checks(context: &Context<'_>) -> Vec<Check> {
    match context.options.checks {
        PreflightScope::Failover => {
            let replicas = context.if_inspectable(replicas::checks(context));
            let reads = Box::pin(reads::checks(context));
            let (java, replicas, reads) = join3(java_entries::checks(context), replicas, reads).await;
            return [java, replicas, reads].concat();
        }
        PreflightScope::Readiness => return run_readiness_checks(context).await,
        PreflightScope::All | PreflightScope::SingleTopic | PreflightScope::Standby => {}
    }
    // The effect on unregistered producers depends on the fence, so it is chosen first.
    let fence = fence::checks(context).await;
    // The other checks must not see the members that this one waits out.
    let streams = Box::pin(context.if_inspectable(streams::checks(context))).await;
    let checks: Vec<BoxFuture<'_, Vec<Check>>> = vec![
        Box::pin(linked::checks(context)),
        Box::pin(context.if_inspectable(internal_topic::checks(context))),
        Box::pin(engines::checks(context)),
        Box::pin(java_entries::checks(context)),
        Box::pin(context.if_inspectable(rights::checks(context))),
        Box::pin(context.if_inspectable(client_access::checks(context))),
        Box::pin(context.if_inspectable(consumers::checks(context))),
        Box::pin(context.if_inspectable(plain_groups::checks(context))),
        Box::pin(java::checks(context)),
        Box::pin(backlog::checks(context)),
        Box::pin(context.if_inspectable(producers::checks(context))),
        Box::pin(context.if_inspectable(transactions::checks(context))),
        Box::pin(context.if_inspectable(replicas::checks(context))),
        Box::pin(context.if_inspectable(target_owner::checks(context))),
        Box::pin(context.if_inspectable(target_contents::checks(context))),
        Box::pin(target::checks(context)),
        Box::pin(history::checks(context)),
    ];
    let mut checks = [fence, streams, join_all(checks).await.concat()].concat();
    checks.extend(reads::unless_explained(context, &checks).await);
    checks
}

async fn run_readiness_checks(context: &Context<'_>) -> Vec<Check> {
    let checks: Vec<BoxFuture<'_, Vec<Check>>> = vec![
        Box::pin(async { Vec::from_iter(fence::target_fence(context).await) }),
        Box::pin(context.if_inspectable(internal_topic::checks(context))),
        Box::pin(engines::checks(context)),
        Box::pin(java_entries::checks(context)),
        Box::pin(context.if_inspectable(rights::checks(context))),
        Box::pin(context.if_inspectable(client_access::checks(context))),
        Box::pin(context.if_inspectable(replicas::checks(context))),
        Box::pin(context.if_inspectable(target_owner::checks(context))),
        Box::pin(target::checks(context)),
    ];
    let mut checks = join_all(checks).await.concat();
    checks.extend(reads::unless_explained(context, &checks).await);
    checks
}

/// The results of all checks of one migration.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Preflight {
    /// Every result, including those that passed. A block whose risk was accepted appears as a warning.
    pub checks: Vec<Check>,
    /// The same results without those that passed: blocks are refusals, and the others are warnings.
    pub survey: MigrationPlan,
    /// The write fence that the source will get; `None` if it cannot be chosen yet.
    pub fence: Option<FenceKind>,
    /// The mode that was checked. A cluster drain chooses its own for the statistics topics.
    pub mode: Option<Mode>,
    #[doc(hidden)]
    pub groups: Vec<PlannedGroup>,
}

impl Preflight {
    /// Returns `true` if no check blocks the migration.
    pub fn can_begin(&self) -> bool {
        self.survey.refusals.is_empty()
    }

    /// Attributes the failed reads of a cluster that has timed out to that outage. Many reach their checks as
    /// text only.
    fn with_outages(mut self, shared: &Shared) -> Self {
        for check in &mut self.checks {
            let cluster = match &check.cause {
                Cause::FailedRead(cluster) => cluster,
                Cause::Refusal(refusal) if let Blocker::NoAnswer { fact, .. } = &**refusal => fact.cluster(),
                _ => continue,
            };
            if shared.clusters.first_timeout(cluster).is_some() {
                check.cause = Cause::Outage(cluster.clone());
            }
        }
        self
    }

    pub(super) fn push(&mut self, mut check: Check, options: &MigrationOptions) {
        if check.status == CheckStatus::Block && check.risk.is_some_and(|risk| options.accepts(risk)) {
            check.status = CheckStatus::Warn;
        }
        if options.requires_every_read() {
            check.require_read();
        }
        if self.checks.contains(&check) {
            return;
        }
        match check.status {
            CheckStatus::Pass => {}
            CheckStatus::Block => self.survey.refusals.push(Blocker::Check(Box::new(check.clone()))),
            CheckStatus::Warn | CheckStatus::Unknown => {
                self.survey.warnings.push(Warning::Check(Box::new(check.clone())));
            }
        }
        // Keep the results of one check together.
        let last = self.checks.iter().rposition(|other| other.name == check.name);
        self.checks.insert(last.map_or(self.checks.len(), |last| last + 1), check);
    }
}

/// Checks the migration that `coordinator` would start. Writes nothing.
pub(super) async fn run(
    shared: &Shared,
    topic: &TopicName,
    options: &MigrationOptions,
    coordinator: &Coordinator,
    state: &mut ObservedState,
    batch: &DrainCache,
) -> Preflight {
    // A controller repeats its checks of readiness by itself.
    let is_repeated = options.checks == PreflightScope::Readiness;
    let shared = &if is_repeated { shared.clone() } else { shared.patient_in(&options.mode) };
    let survey = survey(shared, topic, coordinator, state).await;
    let is_checkable = !survey.refusals.iter().any(plan::prevents_checks);
    let mut preflight = Preflight {
        checks: plan::results(topic, &options.mode, &survey),
        survey,
        fence: None,
        groups: Vec::new(),
        mode: Some(options.mode.clone()),
    };
    // A restore also explains a source that lacks the topic, which prevents the other checks.
    let is_forced = options.mode == Mode::Forced;
    for check in Box::pin(stray_clients::checks(shared, topic, state, is_forced)).await {
        preflight.push(check, options);
    }
    if let Some(check) = batch.obstacles.get(topic) {
        preflight.push(check.clone(), options);
    }
    let Some(entry) = state.topic.as_ref().filter(|_| is_checkable) else {
        return preflight.with_outages(shared);
    };
    let context = Context::new(shared, topic, &entry.value.cluster, options, state, batch);
    let checks = run_checks(&context).await;
    preflight.fence = context.fence.get().copied();
    if checks.iter().any(|check| check.name == super::target::SETTINGS) {
        // These results cover the settings that the coordinator compares.
        preflight.checks.retain(|check| check.name != super::target::SETTINGS);
    }
    for check in checks {
        preflight.push(check, options);
    }
    reads::add_timeouts(&mut preflight, &context);
    groups::add_to(&mut preflight, &context);
    if options.checks != PreflightScope::Readiness && !context.is_inspectable().await {
        // Not among the plan's warnings, where it would appear for every migration in a sandbox.
        let detail = "this engine does not report groups, writers, rights or replicas";
        preflight.checks.push(Check::unknown(
            plan::OTHERS,
            detail,
            "check them with the cluster's own tools",
        ));
    }
    preflight.checks.sort_by_key(|check| (check.name == "history", check.name.starts_with("target-")));
    preflight.with_outages(shared)
}

/// Returns the coordinator's own dry run, and adds the brokers' responses to `state`.
async fn survey(
    shared: &Shared,
    topic: &TopicName,
    coordinator: &Coordinator,
    state: &mut ObservedState,
) -> MigrationPlan {
    let mut survey = loop {
        let survey = coordinator.survey(shared.now(), state);
        if survey.look.is_empty() {
            break survey;
        }
        state.facts.extend(shared.clusters.ask(topic, survey.look).await);
    };
    for refusal in &mut survey.refusals {
        plan::name_missing_right(topic, refusal);
    }
    survey
}

/// Runs the checks at the start of a run, and publishes their results.
pub(super) struct PreflightGate {
    pub(super) options: MigrationOptions,
    pub(super) batch: Arc<DrainCache>,
    pub(super) results: watch::Sender<Option<Preflight>>,
}

impl PreflightGate {
    /// Returns the fence that the checks have chosen, or fails if one blocks the migration.
    pub(super) async fn check(
        self,
        shared: &Shared,
        topic: &TopicName,
        coordinator: &Coordinator,
        state: &mut ObservedState,
    ) -> Result<Option<FenceKind>, MigrationError> {
        // A topic that is taken along has waited for its parent since its linked topics were checked.
        let preflight = match self.batch.fresh_admission(topic).filter(|_| !self.options.is_taken_along) {
            Some(preflight) => preflight.clone(),
            None => run(shared, topic, &self.options, coordinator, state, &self.batch).await,
        };
        let (refusals, fence) = (preflight.survey.refusals.clone(), preflight.fence);
        self.results.send_replace(Some(preflight));
        if refusals.is_empty() { Ok(fence) } else { Err(MigrationError::Refused(refusals)) }
    }
}
