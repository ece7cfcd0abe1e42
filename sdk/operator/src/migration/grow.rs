//! Adds partitions to a topic and keeps the order per key. `docs/reference/migration-checks.md` has
//! the details.

use std::time::Duration;

use tokio::sync::watch;
use zms_core::{
    consumer::commit_metadata::StartTag,
    metadata::name::{ClusterName, TopicName},
    migration::{
        BrokerAction, CheckStatus, Coordinator, GrowRequest, PartitionResponse, Risk, SafetyOverrides, Task,
        Warning,
    },
};
use zms_sdk_client::engine::{EngineError, FailureKind};

use super::{
    clusters::Clusters,
    error::MigrationError,
    hand_over::Inquiry,
    handle::MigrationHandle,
    migrator::Migrator,
    preflight,
    preflight::{Preflight, grow::Checked},
    progress::MigrationProgress,
    queries::is_refusal,
    report::MigrationReport,
};

/// Options for [`Migrator::grow`].
#[derive(Debug, Clone)]
pub struct GrowOptions {
    pub(super) partitions: usize,
    pub(super) accepted_risks: Vec<Risk>,
    hold_limit: Duration,
}

impl GrowOptions {
    /// Creates the default options for an increase to `partitions` in all.
    pub fn to(partitions: usize) -> Self {
        Self { partitions, accepted_risks: Vec::new(), hold_limit: Duration::ZERO }
    }

    /// Accepts [`Risk::UnorderedClients`], [`Risk::UncompactedKeys`], [`Risk::SkippedRecords`] or
    /// [`Risk::Unchecked`], so that the checks no longer block because of it.
    #[must_use]
    pub fn accept(mut self, risk: Risk) -> Self {
        self.accepted_risks.push(risk);
        self
    }

    /// Sets the longest time that clients pause while the coordinator waits for all of them. The default is
    /// that of [`MigrationOptions::hold_limit`](super::MigrationOptions::hold_limit).
    #[must_use]
    pub fn hold_limit(mut self, limit: Duration) -> Self {
        self.hold_limit = limit;
        self
    }

    /// Returns a request with a new random id.
    fn to_request(&self) -> GrowRequest {
        let id = StartTag::new(format!("g{:016x}", fastrand::u64(..))).expect("letters and digits");
        let mut request = GrowRequest::new(id, self.partitions);
        request.accepts_unordered = self.accepted_risks.contains(&Risk::UnorderedClients);
        request.hold_limit = self.hold_limit;
        request
    }
}

impl Migrator {
    /// Runs the checks that precede [`grow`](Self::grow), and returns every result by name. Writes nothing. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn preflight_grow(
        &self,
        topic: &TopicName,
        options: &GrowOptions,
    ) -> Result<Preflight, MigrationError> {
        Ok(self.check_growth(topic, options).await?.0)
    }

    async fn check_growth(
        &self,
        topic: &TopicName,
        options: &GrowOptions,
    ) -> Result<(Preflight, Option<Checked>), MigrationError> {
        let state = self.reader().read(topic).await?;
        let coordinator = self.growing(topic, options);
        Ok(Box::pin(preflight::grow::run(&self.shared, topic, options, &coordinator, state)).await)
    }

    /// Adds partitions to a topic, and keeps the order per key. The increase is a migration in [`Mode::Grow`](super::Mode::grow)
    /// from the topic's cluster to itself, so [`status`](Self::status), [`resume`](Self::resume) and
    /// [`abort`](Self::abort) apply to it.
    ///
    /// The run ends once the partitions exist, with [`MigrationOutcome::Moved`](super::MigrationOutcome::Moved). It waits for
    /// no group, because each group passes the barrier by itself. If an earlier increase has reached this count, the outcome
    /// is [`MigrationOutcome::NothingToDo`](super::MigrationOutcome::NothingToDo).
    ///
    /// The run commits offset 0 on the new partitions for each stopped group without this SDK. It ends with
    /// [`MigrationError::Unverified`] if that fails, and [`resume`](Self::resume) tries again.
    ///
    /// # Errors
    /// [`MigrationError::Refused`] if a preflight check blocks, and [`MigrationError::Registry`].
    pub async fn grow(
        &self,
        topic: &TopicName,
        options: &GrowOptions,
    ) -> Result<MigrationHandle, MigrationError> {
        let (preflight, checked) = self.check_growth(topic, options).await?;
        if !preflight.can_begin() {
            return Err(MigrationError::Refused(preflight.survey.refusals));
        }
        // Afterwards, no reading could tell whether a group has left its start offsets before the growth.
        self.update_hand_overs(topic).await?;
        if let Some(Checked { cluster, partitions, groups }) = checked {
            let added = partitions..options.partitions;
            Inquiry::new(&self.shared, topic).note_growth(&cluster, &groups, added).await?;
        }
        let coordinator = self.growing(topic, options);
        Ok(MigrationHandle::spawn(self, topic, |migrator, topic, updates| {
            updates.preflight.send_replace(Some(preflight));
            async move { migrator.drive(&topic, coordinator, None, &updates).await }
        }))
    }

    /// Commits the offsets that a growth still owes, whichever command has begun it.
    pub(super) async fn finish_growth(
        &self,
        report: MigrationReport,
        progress: &watch::Sender<MigrationProgress>,
    ) -> Result<MigrationReport, MigrationError> {
        let checks = Inquiry::new(&self.shared.patient(), &report.topic).finish_growth().await?;
        let (failures, warnings): (Vec<_>, Vec<_>) =
            checks.into_iter().partition(|check| check.status == CheckStatus::Block);
        let warnings = warnings.into_iter().map(|check| Warning::Check(Box::new(check)));
        progress.send_modify(|progress| progress.warnings.extend(warnings));
        if failures.is_empty() {
            return Ok(report);
        }
        Err(MigrationError::Unverified { report: Box::new(report), failures })
    }

    fn growing(&self, topic: &TopicName, options: &GrowOptions) -> Coordinator {
        self.coordinator(topic, Task::Resume, SafetyOverrides::default()).growing(options.to_request())
    }
}

/// Sends a `CreatePartitions` request without queueing.
pub(super) async fn request_partitions(
    clusters: &Clusters,
    topic: &TopicName,
    (cluster, partitions): (&ClusterName, usize),
    validate_only: bool,
) -> PartitionResponse {
    let name = topic.clone();
    let result = clusters.call(cluster, Duration::MAX, move |client| {
        let result = client.add_partitions(&name, partitions, validate_only, BrokerAction::LIMIT)?;
        let reason = "its engine has no request for that, so use the brokers' own tools, which reorder keys"
            .to_owned();
        result.ok_or(EngineError { kind: FailureKind::Unsuited, reason })
    });
    match result.await {
        Ok(()) => PartitionResponse::Accepted,
        Err(EngineError { kind: FailureKind::Denied, reason }) => {
            PartitionResponse::Refused(format!("{reason}; this needs Alter on topic {topic}"))
        }
        Err(error) if is_refusal(&error) => PartitionResponse::Refused(error.reason),
        Err(error) => PartitionResponse::Failed(error.reason),
    }
}
