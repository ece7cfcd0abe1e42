//! Checks and runs the migration of one topic together with those of its retry and dead-letter topics.

use std::{collections::BTreeMap, slice, sync::Arc, time::Duration};

use futures_util::future::{join, try_join_all};
use tokio::sync::watch;
use zms_core::{
    metadata::name::{GroupName, TopicName},
    migration::{Blocker, Check, Remedy, Warning},
    text::escaped,
    zmsctl,
};
use zms_sdk_client::registry::port::RegistryError;

use super::{Action, CHECK, Covered, Selection, links, obstacle};
use crate::{
    admin::{AdminError, GroupLinks},
    migration::{
        ClusterDrain, DrainProgress, MigrationError, MigrationHandle, MigrationOptions, MigrationOutcome,
        MigrationProgress, MigrationReport, Migrator, Preflight, TopicDrain, TopicPlan, TopicState,
        drain::{listing_failed, plan_job},
        handle::Updates,
        preflight::DrainCache,
        scheduler::CONCURRENCY,
    },
};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Selection {
    /// Returns the dry run of each [unfinished](Self::unfinished) topic, in their order.
    ///
    /// # Errors
    /// Fails if a request to the registry fails, or a node that it needs cannot be read.
    pub async fn preflight(
        &self,
        migrator: &Migrator,
        options: &MigrationOptions,
    ) -> Result<Vec<(TopicPlan, Preflight)>, MigrationError> {
        let jobs: Vec<_> = self.unfinished().map(|it| it.job(it.following(options))).collect();
        let batch = DrainCache::default();
        try_join_all(jobs.iter().map(|job| plan_job(migrator, job, &batch)).collect::<Vec<_>>()).await
    }

    /// Returns the check that refuses the parents because of the `blocked` topics. There is none once a
    /// parent has started, or in forced mode.
    pub fn obstacle<'a>(
        &self,
        options: &MigrationOptions,
        blocked: impl IntoIterator<Item = &'a TopicName>,
    ) -> Option<Check> {
        obstacle(blocked).filter(|_| self.can_hold_parents(options))
    }

    /// Checks the topics. If they are an [obstacle](Self::obstacle), returns it with the plans of those that
    /// are blocked.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn refusal(
        &self,
        migrator: &Migrator,
        options: &MigrationOptions,
    ) -> Result<Option<(Check, Vec<TopicPlan>)>, MigrationError> {
        if !self.can_hold_parents(options) {
            return Ok(None);
        }
        let plans = self.preflight(migrator, options).await?.into_iter();
        let blocked: Vec<_> =
            plans.filter(|(_, preflight)| !preflight.can_begin()).map(|(plan, _)| plan).collect();
        Ok(obstacle(blocked.iter().map(|plan| &plan.topic)).map(|check| (check, blocked)))
    }

    fn can_hold_parents(&self, options: &MigrationOptions) -> bool {
        self.is_new() && options.waits_for_followers()
    }

    /// Runs `action` on the parent, and the result of `action_for` on each covered topic. The caller gets a
    /// handle for the parent alone, and one for the others.
    pub fn run(
        &self,
        migrator: &Migrator,
        parent: &TopicName,
        action: Action,
        action_for: impl Fn(&Covered) -> Option<Action>,
    ) -> (MigrationHandle, ClusterDrain) {
        let run = migrator.run_alone(parent, action, Arc::default());
        let others = self.schedule(migrator, parent, run.cutover.clone(), action_for);
        (run, others)
    }

    fn schedule(
        &self,
        migrator: &Migrator,
        parent: &TopicName,
        cutover: watch::Receiver<bool>,
        action_for: impl Fn(&Covered) -> Option<Action>,
    ) -> ClusterDrain {
        let jobs = self.covered.iter().filter_map(|it| Some(it.job(action_for(it)?))).collect();
        let parent = parent.clone();
        ClusterDrain::spawn(migrator, CONCURRENCY, |mut scheduler| async move {
            scheduler.cutovers.insert(parent, cutover);
            scheduler.run(jobs, DrainCache::default()).await;
            Ok(())
        })
    }

    fn staying_checks(&self) -> Vec<Check> {
        self.staying.iter().map(|(topic, reason)| stays(&topic.name, reason.clone())).collect()
    }
}

impl Migrator {
    /// Returns the retry topic and the dead-letter topics of each of a topic's groups.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn failure_topics(
        &self,
        topic: &TopicName,
    ) -> Result<BTreeMap<GroupName, GroupLinks>, MigrationError> {
        Ok(links::by_group(&self.shared, topic).await?)
    }

    /// Returns a check for each retry and dead-letter topic that is not on the target.
    pub(in crate::migration) async fn check_followers(
        &self,
        topic: &TopicName,
        options: &MigrationOptions,
    ) -> Result<Vec<Check>, MigrationError> {
        let selection =
            Selection::for_target(self, slice::from_ref(topic), &options.to).await.map_err(listing_failed)?;
        let mut checks = selection.staying_checks();
        for (plan, preflight) in selection.preflight(self, options).await? {
            checks.push(if preflight.can_begin() {
                Check::pass(CHECK, format!("{} migrates too", plan.topic))
            } else if selection.can_hold_parents(options) {
                cannot_follow(plan)
            } else {
                stays(&plan.topic.clone(), cannot_follow(plan).detail)
            });
        }
        Ok(checks)
    }

    /// Runs `action` in a task that also moves the topic's retry and dead-letter topics.
    pub(in crate::migration) fn run_with_followers(
        &self,
        topic: &TopicName,
        action: Action,
    ) -> MigrationHandle {
        MigrationHandle::spawn(self, topic, |migrator, topic, updates| async move {
            migrator.perform_with_followers(&topic, action, updates).await
        })
    }

    async fn perform_with_followers(
        &self,
        topic: &TopicName,
        action: Action,
        updates: Updates,
    ) -> Result<MigrationReport, MigrationError> {
        let mut batch = DrainCache::default();
        if let Action::Start(options) = &action
            && options.waits_for_followers()
            && let selection = self.select_followers(topic, &action).await?
            && let Some((mut check, blocked)) = Box::pin(selection.refusal(self, options)).await?
        {
            // The caller sees no plan of those topics, so the check carries their reasons.
            let reasons: Vec<_> = blocked.into_iter().map(|plan| cannot_follow(plan).detail).collect();
            check.detail = reasons.join("; ");
            batch.obstacles.insert(topic.clone(), check);
        }
        let progress = updates.progress.clone();
        let cutover = updates.cutover.subscribe();
        let followers = Arc::clone(&updates.followers);
        let start = || async {
            let started = Box::pin(self.start_followers(topic, &action, cutover.clone())).await?;
            followers.get_or_init(|| started.0.progress.clone());
            Ok::<_, MigrationError>(started)
        };
        let at_cutover = async {
            cutover.clone().wait_for(|is_cut_over| *is_cut_over).await.ok()?;
            Some(start().await)
        };
        let (result, started) =
            join(self.perform(topic, action.clone(), Arc::new(batch), updates), at_cutover).await;
        let (others, checks) = match (started, &result) {
            (Some(started), _) => started?,
            // An earlier run may have stopped between the end of this migration and that of the others.
            (None, Ok(report)) if report.ending == MigrationOutcome::NothingToDo => start().await?,
            (None, _) => return result,
        };
        if !matches!(result, Ok(_) | Err(MigrationError::Unverified { .. })) {
            stop_after_pause(others).await;
            return result;
        }
        for check in checks {
            tracing::warn!(%topic, "{}", escaped(&check.detail));
            progress.send_modify(|progress| progress.warnings.push(Warning::Check(Box::new(check))));
        }
        let failure = follow(others, &progress).await?.topics.into_iter().find_map(failure_of);
        result.and_then(|report| failure.map_or(Ok(report), Err))
    }

    /// Like a coordinator, it waits for the registry.
    async fn select_followers(
        &self,
        topic: &TopicName,
        action: &Action,
    ) -> Result<Selection, MigrationError> {
        loop {
            let selection = match action {
                Action::Start(options) => {
                    Selection::for_target(self, slice::from_ref(topic), &options.to).await
                }
                _ => Selection::of_last_migration(self, topic).await,
            };
            match selection {
                Err(AdminError::Registry(RegistryError::Unavailable { .. })) => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                selection => return selection.map_err(listing_failed),
            }
        }
    }

    /// Also returns a warning for each topic that stays.
    async fn start_followers(
        &self,
        topic: &TopicName,
        action: &Action,
        cutover: watch::Receiver<bool>,
    ) -> Result<(ClusterDrain, Vec<Check>), MigrationError> {
        let mut selection = self.select_followers(topic, action).await?;
        selection.covered = selection.unfinished().cloned().collect();
        let others = selection.schedule(self, topic, cutover, |covered| match action {
            Action::Start(options) => Some(covered.following(options)),
            Action::Resume(overrides, groups) => covered.resuming(&selection.record, overrides, groups),
            Action::Abort => None,
        });
        Ok((others, selection.staying_checks()))
    }
}

async fn stop_after_pause(mut others: ClusterDrain) {
    while others.pauses_producers() && others.changed().await.is_some() {}
}

/// Waits for the other topics, and shows their blockers in the parent's progress.
async fn follow(
    mut others: ClusterDrain,
    parent: &watch::Sender<MigrationProgress>,
) -> Result<DrainProgress, MigrationError> {
    while let Some(progress) = others.changed().await {
        let mut blockers = Vec::new();
        for TopicDrain { topic, state } in progress.topics {
            let TopicState::Moving(progress) = state else { continue };
            let check = |blocker| {
                Check::block(
                    CHECK,
                    format!("{topic}: {blocker}"),
                    zmsctl!("migrate status {}", topic).to_string(),
                )
            };
            blockers.extend(progress.waits_for.iter().map(|it| Blocker::Check(Box::new(check(it)))));
        }
        parent.send_if_modified(|parent| {
            std::mem::replace(&mut parent.waits_for, blockers) != parent.waits_for
        });
    }
    others.end().await
}

/// Returns the error of a topic that has not reached the target.
fn failure_of(TopicDrain { topic, state }: TopicDrain) -> Option<MigrationError> {
    match state {
        TopicState::Ended(report) if matches!(report.ending, MigrationOutcome::Aborted(_)) => {
            let remedy = format!("migrate {topic} before you switch its cluster off");
            let check = Check::block(CHECK, format!("{topic} has not followed: {report}"), remedy);
            Some(MigrationError::Refused(vec![Blocker::Check(Box::new(check))]))
        }
        TopicState::Failed(error) => Some(error),
        _ => None,
    }
}

fn cannot_follow(TopicPlan { topic, survey, .. }: TopicPlan) -> Check {
    let detail = format!("{topic} cannot follow: {}", MigrationError::Refused(survey.refusals));
    Check::block(CHECK, detail, Remedy::ResolveBlocksOf(vec![topic]))
}

fn stays(topic: &TopicName, detail: String) -> Check {
    Check::warn(CHECK, detail, format!("migrate {topic} before you switch its cluster off"))
}
