//! Starts, resumes or aborts the migration of exactly one topic.

use std::sync::Arc;

use zms_core::{
    consumer::retry_topic,
    metadata::{
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{
        BrokerQuery, BrokerResponse, Check, Coordinator, Mode, Phase, Record, Risk, SafetyOverrides, Task,
        Versioned, Write, WriteOp,
    },
};
use zms_sdk_client::registry::{port::RegistryError, write::commit};

use super::{
    MigrationError, MigrationHandle, MigrationOptions, MigrationOutcome, MigrationProgress, MigrationReport,
    Migrator, Preflight,
    driver::Driver,
    failure_topics::{CHECK, Position},
    handle::Updates,
    preflight::{DrainCache, PreflightGate},
};
use crate::admin::Admin;

/// The action on one topic.
#[derive(Debug, Clone)]
pub enum Action {
    /// Starts a migration.
    Start(Box<MigrationOptions>),
    /// Resumes the migration, or verifies one that has ended. The groups switch without start offsets.
    Resume(SafetyOverrides, Vec<GroupName>),
    /// Aborts the migration.
    Abort,
}

impl Action {
    /// Resumes the migration without any override.
    pub fn resume() -> Self {
        Self::Resume(SafetyOverrides::default(), Vec::new())
    }
}

impl Migrator {
    /// Runs `action` in a task, and leaves the topic's retry and dead-letter topics alone.
    pub(super) fn run_alone(
        &self,
        topic: &TopicName,
        action: Action,
        batch: Arc<DrainCache>,
    ) -> MigrationHandle {
        MigrationHandle::spawn(self, topic, |migrator, topic, updates| async move {
            migrator.perform(&topic, action, batch, updates).await
        })
    }

    /// Runs `action` to its end, and announces the cutover.
    pub(super) async fn perform(
        &self,
        topic: &TopicName,
        action: Action,
        batch: Arc<DrainCache>,
        updates: Updates,
    ) -> Result<MigrationReport, MigrationError> {
        let mut progress = updates.progress.subscribe();
        let announce = async {
            let is_cut_over = progress.wait_for(has_cut_over).await.is_ok();
            updates.cutover.send_replace(is_cut_over);
            std::future::pending().await
        };
        let run = async {
            let coordinator = match action {
                Action::Start(options) => return self.start_or_join(topic, &options, batch, &updates).await,
                Action::Resume(overrides, groups) => {
                    self.coordinator(topic, Task::Resume, overrides).without_offsets(groups)
                }
                Action::Abort => self.coordinator(topic, Task::Abort, SafetyOverrides::default()),
            };
            self.drive(topic, coordinator, None, &updates).await
        };
        let result = tokio::select! {
            biased;
            result = run => result,
            never = announce => never,
        };
        if matches!(
            result,
            Ok(MigrationReport { ending: MigrationOutcome::Moved(_), .. })
                | Err(MigrationError::Unverified { .. })
        ) {
            updates.cutover.send_replace(true);
        }
        result
    }

    /// Applies [`MigrationOptions::await_producers`] to the topic's running migration. A source that is
    /// already fenced stays so.
    ///
    /// # Errors
    /// Fails if a request to the registry fails, or a node that it needs cannot be read.
    pub async fn update_wait(
        &self,
        topic: &TopicName,
        options: &MigrationOptions,
    ) -> Result<(), MigrationError> {
        let Some(period) = options.awaits_producers() else { return Ok(()) };
        while let Some(Versioned { value: mut record, version, .. }) = self.record(topic).await? {
            let can_stay_open = record.is_running()
                && matches!(record.mode, Mode::Ordered | Mode::Fast)
                && record.history_copy.is_none();
            if !can_stay_open || record.terms.awaits_producers == Some(period) {
                break;
            }
            record.terms.awaits_producers = Some(period);
            let ops = vec![WriteOp::Set { path: path::migration(topic), data: record.encode(), version }];
            let write = Write { purpose: "await plain producers".to_owned(), ops };
            match commit(&*self.shared.registry, write).await {
                Err(RegistryError::Conflict { .. }) => {}
                result => return Ok(result?),
            }
        }
        Ok(())
    }

    pub(super) async fn drive(
        &self,
        topic: &TopicName,
        coordinator: Coordinator,
        gate: Option<PreflightGate>,
        updates: &Updates,
    ) -> Result<MigrationReport, MigrationError> {
        let driver = Driver::new(Arc::clone(&self.shared), topic, coordinator, updates.progress.clone());
        Box::pin(driver.gated(gate).run_verified(self.clone())).await
    }

    async fn start_or_join(
        &self,
        topic: &TopicName,
        options: &MigrationOptions,
        batch: Arc<DrainCache>,
        updates: &Updates,
    ) -> Result<MigrationReport, MigrationError> {
        let mut joined = self.preflight_of_join(topic, options).await;
        if joined.is_none() {
            let request = options.to_request();
            let id = request.id.clone();
            let coordinator = self
                .coordinator(topic, Task::Move(request), options.overrides.clone())
                .choosing_fence(options.fence)
                .copy_history(options.copies_history);
            let gate = PreflightGate { options: options.clone(), batch, results: updates.preflight.clone() };
            let result = self.drive(topic, coordinator, Some(gate), updates).await;
            if matches!(result, Err(MigrationError::Refused(_)))
                && self.migration_to_join(topic, options).await.is_some_and(|it| it.id != id.as_str())
            {
                joined = self.preflight_of_join(topic, options).await;
            }
            if joined.is_none() {
                return result;
            }
        }
        let refusals: Vec<_> = joined.iter().flat_map(|it| it.survey.refusals.clone()).collect();
        updates.preflight.send_replace(joined);
        if !refusals.is_empty() {
            return Err(MigrationError::Refused(refusals));
        }
        let coordinator = self.coordinator(topic, Task::Resume, options.overrides.clone());
        let mut report = self.drive(topic, coordinator, None, updates).await?;
        if report.ending == MigrationOutcome::NothingToDo
            && self.migration_to_join(topic, options).await.is_some()
        {
            report.ending = MigrationOutcome::Moved(options.to.clone());
            report.rounds = 0;
        }
        Ok(report)
    }

    /// Returns the checks of a start that only joins an existing migration, or `None` for any other start.
    pub(super) async fn preflight_of_join(
        &self,
        topic: &TopicName,
        options: &MigrationOptions,
    ) -> Option<Preflight> {
        let record = self.migration_to_join(topic, options).await?;
        let detail = if options.is_taken_along || record.terms.is_taken_along {
            format!("{topic} already follows the topic of its group to {}", options.to)
        } else {
            format!("another coordinator has started its migration to {}", options.to)
        };
        let is_uncopied = options.copies_history
            && !options.is_taken_along
            && record.history_copy.is_none()
            && retry_topic::group_of(topic.as_str()).is_none();
        let check = if is_uncopied && self.may_have_records(topic, record.from.as_ref()?).await {
            let remedy = "`zmsctl dlq` finds the letters on the source, and `zmsctl topic retire` moves them";
            Check::block(CHECK, format!("{detail}, without its history"), remedy)
                .unless_accepted(Risk::HistoryLoss)
        } else {
            Check::pass(CHECK, detail)
        };
        let mut preflight = Preflight { mode: Some(record.mode), ..Preflight::default() };
        preflight.push(check, options);
        Some(preflight)
    }

    async fn may_have_records(&self, topic: &TopicName, cluster: &ClusterName) -> bool {
        let ends = self.shared.clusters.answer(topic, BrokerQuery::ends(cluster)).await;
        !matches!(ends, BrokerResponse::Ends(ends) if ends.iter().all(|it| it.start >= it.high))
    }

    /// Returns the migration that takes a retry or dead-letter topic to the requested cluster, or has done so.
    /// Each coordinator of its parent tries to start one, and so does a program that moves them one by one.
    /// Two coordinators of one drain share the migrations of all topics in the same way.
    async fn migration_to_join(&self, topic: &TopicName, options: &MigrationOptions) -> Option<Record> {
        // A controller acts only on the state that it has seen.
        if options.precondition.is_some() {
            return None;
        }
        let position = Position::read(&Admin::new(Arc::clone(&self.shared.registry)), topic).await.ok()?;
        let record = &position.record;
        let waits_for_dead_source =
            options.mode == Mode::Forced && record.mode != Mode::Forced && record.is_running();
        let is_requested = *position.destination() == options.to && record.to.as_ref() == Some(&options.to);
        let is_taken_along = options.is_taken_along || record.terms.is_taken_along;
        let is_same_drain = options.joins_others && record.history_copy.is_some() == options.copies_history;
        (is_requested && (is_taken_along || is_same_drain) && !waits_for_dead_source)
            .then_some(position.record)
    }
}

fn has_cut_over(progress: &MigrationProgress) -> bool {
    progress.phase == Phase::Drain || (progress.phase == Phase::Closing && progress.left != progress.to)
}
