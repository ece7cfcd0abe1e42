//! Confirms at the brokers that a migrated topic accepts writes and that its consumers have followed.

mod consumers;
mod history;
mod late_records;
mod observer;
mod unregistered;
mod writes;

use std::time::Duration;

use futures_util::future::{join_all, join3};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use zms_core::{
    migration::{
        self, Check, CheckStatus, GroupPart, Mode, Obstacle, PastOutcome, Record, Risk, Versioned, Warning,
        World,
    },
    name::{ClusterName, GroupName, TopicName},
};

pub(super) use self::observer::ConsumerObserver;
use super::{Ending, MoveError, MoveOptions, Moves, Progress, Report, Shared, reader::Reader};
use crate::registry::port::RegistryError;

/// Longer than Kafka's default session timeout, after which the brokers drop a crashed consumer.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Moves {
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
    /// [`MoveError::Registry`].
    pub async fn verify(&self, topic: &TopicName) -> Result<Option<Vec<Check>>, MoveError> {
        let verification = poll(&self.shared, topic, self.verify_timeout, |_| ()).await?;
        Ok(verification.map(|mut verification| {
            verification.require_complete_history();
            verification.require_strict_order();
            verification.checks
        }))
    }

    /// Verifies the result of a run.
    pub(super) async fn verified(
        &self,
        mut report: Report,
        progress: &watch::Sender<Progress>,
    ) -> Result<Report, MoveError> {
        if let Ending::Aborted(_) = report.ending {
            return Ok(report);
        }
        let started = Instant::now();
        let show = |verification: &Verification| {
            let waits_for = verification
                .with(CheckStatus::Block)
                .map(|check| Obstacle::Unverified { reason: check.detail });
            progress.send_modify(|progress| progress.waits_for = waits_for.collect());
        };
        let Some(mut verification) = poll(&self.shared, &report.topic, self.verify_timeout, show).await?
        else {
            return Ok(report);
        };
        // No later action can change these results, so resuming a finished migration does not fail on them.
        if report.ending != Ending::NothingToDo {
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
        source: &ClusterName,
        options: &MoveOptions,
    ) -> Result<(), MoveError> {
        let target = &options.to;
        let record = match self.record(topic).await {
            Err(MoveError::Unreadable(_)) => None,
            record => record?.map(|record| record.value),
        };
        if record
            .is_some_and(|record| record.from.as_ref() == Some(source) && record.to.as_ref() == Some(target))
        {
            let report =
                Report::new(topic, migration::Ending::NothingToDo, &self.reader().read(topic).await?);
            if let Some(mut verification) = poll(&self.shared, topic, self.verify_timeout, |_| ()).await? {
                if !options.accepts(Risk::HistoryLoss) {
                    verification.require_complete_history();
                }
                verification.into_result(report)?;
            }
        }
        Ok(())
    }
}

async fn poll(
    shared: &Shared,
    topic: &TopicName,
    timeout: Duration,
    show: impl Fn(&Verification),
) -> Result<Option<Verification>, MoveError> {
    let started = Instant::now();
    let mut observer = ConsumerObserver::default();
    loop {
        match Reader::new(&shared.registry, &shared.groups, None).read(topic).await {
            Ok(mut world) => {
                if !Migration::new(shared, topic, &world).is_some_and(|migration| migration.is_complete()) {
                    return Ok(None);
                }
                observer.update(shared, topic, &mut world).await;
                let Some(migration) = Migration::new(shared, topic, &world) else { return Ok(None) };
                let verification = migration.verify().await;
                if verification.with(CheckStatus::Block).next().is_none() || started.elapsed() >= timeout {
                    return Ok(Some(verification));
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

    fn into_result(self, report: Report) -> Result<Report, MoveError> {
        let failures: Vec<_> = self.with(CheckStatus::Block).collect();
        if failures.is_empty() {
            return Ok(report);
        }
        Err(MoveError::Unverified {
            report: Box::new(Report { ending: Ending::Moved(self.target), ..report }),
            failures,
        })
    }
}

/// A topic's current or last migration.
struct Migration<'a> {
    shared: &'a Shared,
    topic: &'a TopicName,
    world: &'a World,
    record: &'a Record,
    source: &'a ClusterName,
    target: &'a ClusterName,
}

impl<'a> Migration<'a> {
    fn new(shared: &'a Shared, topic: &'a TopicName, world: &'a World) -> Option<Self> {
        let record = &world.current()?.value;
        Some(Self {
            shared,
            topic,
            world,
            record,
            source: record.from.as_ref()?,
            target: record.to.as_ref()?,
        })
    }

    /// Whether it has ended with the topic on the target, and the topic is still there.
    fn is_complete(&self) -> bool {
        let has_moved = self
            .record
            .past
            .iter()
            .any(|past| past.id == self.record.id && past.outcome == PastOutcome::Moved);
        has_moved && self.world.topic.as_ref().is_some_and(|entry| entry.value.cluster == *self.target)
    }

    fn is_forced(&self) -> bool {
        self.record.mode == Mode::Forced
    }

    fn part(&self, group: &GroupName) -> Option<&'a Versioned<GroupPart>> {
        self.world.parts.get(group)?.content().filter(|part| part.value.belongs_to(&self.record.id))
    }

    async fn verify(&self) -> Verification {
        let groups = join_all(
            self.world
                .groups
                .keys()
                .map(|group| async move { (group, consumers::checks(self, group).await) }),
        );
        let (mut checks, groups, unregistered) =
            join3(writes::checks(self), groups, unregistered::checks(self)).await;
        let mut missing = Vec::new();
        for (group, results) in groups {
            if results.iter().any(|check| matches!(check.status, CheckStatus::Block | CheckStatus::Warn)) {
                missing.push(group.clone());
            }
            checks.extend(results);
            checks.extend(late_records::check(self, group).await);
        }
        checks.extend(unregistered);
        checks.extend(history::check(self).await);
        for check in &mut checks {
            // No flag overrides a result after the fact, so the risk is not passed on.
            if check.risk.take().is_some_and(|risk| self.record.accepts(risk)) {
                check.status = CheckStatus::Warn;
            }
        }
        Verification {
            target: self.target.clone(),
            checks,
            missing,
            is_downgraded: self.record.is_downgraded(),
        }
    }
}
