//! Confirms at the brokers that a migrated topic accepts writes and that its consumers have followed.

mod consumers;
mod history;
mod late_java;
mod late_records;
mod observer;
mod plain_groups;
mod source_fence;
mod unregistered;
mod writes;

use std::time::Duration;

use futures_util::future::{join, join_all, join4};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use zms_core::{
    metadata::{
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{
        Blocker, Check, CheckStatus, GroupRecord, Mode, ObservedState, PastOutcome, Record, Risk,
        TaskOutcome, Versioned, Warning,
    },
    zmsctl,
};
use zms_sdk_client::registry::port::RegistryError;

pub(super) use self::{observer::ConsumerObserver, writes::accepts_writes};
use super::{
    error::MigrationError,
    hand_over::upkeep,
    migrator::Migrator,
    options::MigrationOptions,
    progress::MigrationProgress,
    reader::Reader,
    report::{MigrationOutcome, MigrationReport},
    shared::Shared,
};

/// Longer than Kafka's default session timeout, after which the brokers drop a crashed consumer.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const TOPIC_ENTRY: &str = "topic-entry";

impl Migrator {
    /// Sets how long a run, and [`verify`](Self::verify), wait for the target to accept writes and for consumers to join
    /// it. 60 s by default.
    #[must_use]
    pub fn verify_timeout(mut self, timeout: Duration) -> Self {
        self.verify_timeout = timeout;
        self
    }

    /// Repeats the checks that end a migration, until none has [`CheckStatus::Block`] or the timeout expires. Returns `None`
    /// unless the topic's last migration has ended with the topic on its current cluster. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn verify(&self, topic: &TopicName) -> Result<Option<Vec<Check>>, MigrationError> {
        let verification = poll(&self.shared, topic, self.verify_timeout, false, |_| ()).await?;
        Ok(verification.map(|mut verification| {
            verification.require_complete_history();
            verification.require_strict_order();
            verification.checks
        }))
    }

    /// Checks the history copy of the topic's last migration. Returns `None` unless that has copied from
    /// `source`.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn check_history(
        &self,
        topic: &TopicName,
        source: &ClusterName,
    ) -> Result<Option<Check>, MigrationError> {
        let state = self.reader().read(topic).await?;
        Ok(match Migration::new(&self.shared, topic, &state) {
            Some(migration) if migration.has_moved() && migration.source == source => {
                history::check(&migration).await
            }
            _ => None,
        })
    }

    /// Finds the Java clients that may still use the source of the topic's last migration.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn check_java_clients(&self, topic: &TopicName) -> Result<Vec<Check>, MigrationError> {
        let state = self.reader().read(topic).await?;
        Ok(match Migration::new(&self.shared, topic, &state) {
            Some(migration) => late_java::checks(&migration).await,
            None => Vec::new(),
        })
    }

    /// Verifies the result of a run.
    pub(super) async fn verified(
        &self,
        mut report: MigrationReport,
        progress: &watch::Sender<MigrationProgress>,
    ) -> Result<MigrationReport, MigrationError> {
        if let MigrationOutcome::Aborted(_) = report.ending {
            return Ok(report);
        }
        let started = Instant::now();
        let show = |verification: &Verification| {
            let waits_for = verification
                .with(CheckStatus::Block)
                .chain(verification.pending_restarts())
                .map(|check| Blocker::Unverified { reason: check.detail });
            progress.send_modify(|progress| progress.waits_for = waits_for.collect());
        };
        let has_just_ended = report.ending != MigrationOutcome::NothingToDo;
        let Some(mut verification) =
            poll(&self.shared, &report.topic, self.verify_timeout, has_just_ended, show).await?
        else {
            if has_just_ended {
                let check = Check::unknown(
                    TOPIC_ENTRY,
                    "another migration of the topic began before this one was verified",
                    zmsctl!("migrate status {}", report.topic).to_string(),
                );
                progress.send_modify(|progress| {
                    progress.waits_for.clear();
                    progress.warnings.push(Warning::Check(Box::new(check)));
                });
            }
            return Ok(report);
        };
        // No later action can change these results, so resuming a finished migration does not fail on them.
        if has_just_ended {
            verification.require_strict_order();
            verification.require_complete_history();
        }
        let warnings = verification.with(CheckStatus::Warn).chain(verification.with(CheckStatus::Unknown));
        let warnings = warnings.map(|check| Warning::Check(Box::new(check)));
        progress.send_modify(|progress| {
            progress.waits_for.clear();
            progress.warnings.extend(warnings);
        });
        report.took += started.elapsed();
        report.followed.retain(|followed| !verification.missing.contains(&followed.group));
        verification.into_result(report)
    }

    /// Verifies a topic again if its last migration went from `source` to the target of `options` and has ended.
    pub(super) async fn verify_earlier(
        &self,
        topic: &TopicName,
        source: Option<&ClusterName>,
        options: &MigrationOptions,
    ) -> Result<(), MigrationError> {
        let target = &options.to;
        let record = match self.record(topic).await {
            Err(MigrationError::Unreadable(_)) => None,
            record => record?.map(|record| record.value),
        };
        if record.is_some_and(|record| {
            source.is_none_or(|source| record.from.as_ref() == Some(source))
                && record.to.as_ref() == Some(target)
        }) {
            // The earlier command may have been killed between the end of the migration and this step.
            self.unseal_dead_letters(topic).await?;
            let state = self.reader().read(topic).await?;
            let report = MigrationReport::new(topic, TaskOutcome::NothingToDo, &state);
            if let Some(mut verification) =
                poll(&self.shared, topic, self.verify_timeout, false, |_| ()).await?
            {
                if !options.accepts(Risk::HistoryLoss) {
                    verification.require_complete_history();
                }
                verification.into_result(report)?;
            }
        }
        Ok(())
    }
}

/// Returns `None` if the topic's latest migration is running or was aborted. Unless the migration `has_just_ended`, it also
/// does so for a topic that left the target before the call, and does not wait for unregistered Java consumers.
async fn poll(
    shared: &Shared,
    topic: &TopicName,
    timeout: Duration,
    has_just_ended: bool,
    show: impl Fn(&Verification),
) -> Result<Option<Verification>, MigrationError> {
    let started = Instant::now();
    let mut consumers = ConsumerObserver::default();
    let mut was_on_target = has_just_ended;
    let mut result = None;
    loop {
        match Reader::new(&shared.registry, &shared.groups, None).read(topic).await {
            Ok(mut state) => {
                let Some(migration) = Migration::new(shared, topic, &state).filter(Migration::has_moved)
                else {
                    return Ok(result);
                };
                if let Some(failure) = migration.left_target() {
                    return Ok(was_on_target.then_some(failure));
                }
                if result.is_some() {
                    return Ok(result);
                }
                was_on_target = true;
                consumers.update(shared, topic, &mut state).await;
                let Some(record) = state.migration() else { return Ok(None) };
                let shared = &shared.patient_in(&record.mode);
                let Some(migration) = Migration::new(shared, topic, &state) else { return Ok(None) };
                let verification = Box::pin(migration.verify()).await;
                let awaits_restarts = has_just_ended && !migration.record.accepts(Risk::StrandedConsumers);
                let is_pending = verification.with(CheckStatus::Block).next().is_some()
                    || (awaits_restarts && verification.pending_restarts().next().is_some());
                if !is_pending || started.elapsed() >= timeout {
                    // A round can take seconds, so the topic's entry is read once more.
                    result = Some(verification);
                    continue;
                }
                show(&verification);
            }
            Err(RegistryError::Unavailable { .. }) if started.elapsed() < timeout => {}
            Err(error) => return Err(error.into()),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The results of one round of checks.
struct Verification {
    target: ClusterName,
    checks: Vec<Check>,
    /// The groups that have not fully followed, even if the operator accepts that.
    missing: Vec<GroupName>,
    is_downgraded: bool,
}

impl Verification {
    fn with(&self, status: CheckStatus) -> impl Iterator<Item = Check> {
        self.checks.iter().filter(move |check| check.status == status).cloned()
    }

    fn pending_restarts(&self) -> impl Iterator<Item = Check> {
        self.with(CheckStatus::Warn).filter(|check| check.name == consumers::JAVA_RESTARTS)
    }

    fn require_complete_history(&mut self) {
        for check in &mut self.checks {
            if check.name == history::NAME && check.status == CheckStatus::Warn {
                check.status = CheckStatus::Block;
            }
        }
    }

    fn require_strict_order(&mut self) {
        if self.is_downgraded {
            let remedy = "check the order of their messages around the cutover";
            self.checks.push(Check::block("strict-order", Warning::Downgraded.to_string(), remedy));
        }
    }

    fn into_result(self, report: MigrationReport) -> Result<MigrationReport, MigrationError> {
        let failures: Vec<_> = self.with(CheckStatus::Block).collect();
        if failures.is_empty() {
            return Ok(report);
        }
        Err(MigrationError::Unverified {
            report: Box::new(MigrationReport { ending: MigrationOutcome::Moved(self.target), ..report }),
            failures,
        })
    }
}

/// A topic's current or last migration.
struct Migration<'a> {
    shared: &'a Shared,
    topic: &'a TopicName,
    state: &'a ObservedState,
    record: &'a Record,
    source: &'a ClusterName,
    target: &'a ClusterName,
}

impl<'a> Migration<'a> {
    fn new(shared: &'a Shared, topic: &'a TopicName, state: &'a ObservedState) -> Option<Self> {
        let record = state.migration()?;
        Some(Self {
            shared,
            topic,
            state,
            record,
            source: record.from.as_ref()?,
            target: record.to.as_ref()?,
        })
    }

    /// Whether it has ended with the topic on the target.
    fn has_moved(&self) -> bool {
        self.record
            .topic
            .past
            .iter()
            .any(|past| past.id == self.record.id && past.outcome == PastOutcome::Moved)
    }

    /// Returns a failure if the topic's entry no longer names the target.
    fn left_target(&self) -> Option<Verification> {
        let target = self.target;
        let detail = match self.state.topic.as_ref().map(|entry| &entry.value.cluster) {
            Some(cluster) if cluster == target => return None,
            Some(cluster) => format!("the topic's entry has since been changed to cluster {cluster}"),
            None => "the topic's entry has since become missing or unreadable".to_owned(),
        };
        let remedy =
            format!("set the entry to cluster {target} with the tool that changed it, such as ZMS's console");
        Some(Verification {
            target: target.clone(),
            checks: vec![Check::block(TOPIC_ENTRY, detail, remedy)],
            missing: self.state.groups.keys().cloned().collect(),
            is_downgraded: self.record.is_downgraded,
        })
    }

    fn is_forced(&self) -> bool {
        self.record.mode == Mode::Forced
    }

    /// An operator gives the source up by forcing the migration, or by removing the cluster.
    async fn needs_source(&self) -> bool {
        !self.is_forced() && !matches!(self.shared.registry.read(&path::cluster(self.source)).await, Ok(None))
    }

    fn group_record(&self, group: &GroupName) -> Option<&'a Versioned<GroupRecord>> {
        self.state.parts.get(group)?.content().filter(|stored| stored.value.belongs_to(&self.record.id))
    }

    async fn verify(&self) -> Verification {
        let inquiry = upkeep::after_end(self.shared, self.topic, self.record).await;
        let plain = Box::pin(plain_groups::checks(self, &inquiry)).await;
        let is_plain = |group: &str| plain.as_ref().is_ok_and(|plain| plain.contains_key(group));
        let (mut missing, following): (Vec<_>, Vec<_>) =
            self.state.groups.keys().cloned().partition(|group| is_plain(group.as_str()));
        let groups = join_all(
            following.iter().map(|group| async move { (group, consumers::checks(self, group).await) }),
        );
        let source = join(source_fence::check(self), late_records::checks(self));
        let (mut checks, groups, unregistered, (fence, late)) =
            join4(writes::checks(self), groups, unregistered::checks(self, is_plain), source).await;
        checks.extend(fence);
        for (group, results) in groups {
            if results.iter().any(|check| matches!(check.status, CheckStatus::Block | CheckStatus::Warn)) {
                missing.push(group.clone());
            }
            checks.extend(results);
        }
        checks.extend(plain.map_or_else(|check| vec![check], |plain| plain.into_values().collect()));
        checks.extend(late);
        checks.extend(unregistered);
        let gaps: Vec<_> = inquiry.gaps().filter(|gap| !checks.contains(gap)).collect();
        checks.extend(gaps);
        checks.extend(late_java::checks(self).await);
        checks.extend(history::check(self).await);
        let needs_source = self.needs_source().await;
        for check in &mut checks {
            let is_about_writes = [source_fence::NAME, late_records::NAME].contains(&check.name);
            if needs_source && !(is_about_writes && self.record.accepts(Risk::StrandedProducers)) {
                check.require_read();
            }
            // No flag overrides a result after the fact, so the risk is not passed on. A migration that has
            // started without a fact is not verified without it.
            if check.risk.take().is_some_and(|risk| risk != Risk::Unchecked && self.record.accepts(risk)) {
                check.status = CheckStatus::Warn;
            }
        }
        Verification {
            target: self.target.clone(),
            checks,
            missing,
            is_downgraded: self.record.is_downgraded,
        }
    }
}
