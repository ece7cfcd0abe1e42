//! Changes and describes the wait of a migration that leaves its source open for plain producers.

use std::time::Duration;

use tokio::sync::watch;
use zms_core::{
    metadata::{name::TopicName, path},
    migration::{Blocker, Mode, ObservedState, Step, Versioned, Write, WriteOp},
};

use super::{
    MigrationError, MigrationOptions, Migrator,
    presence::{Presence, Presences, QuietSource, Subject},
    shared::Shared,
};
use crate::{
    registry::{port::RegistryError, write::commit},
    util::clock::unix_ms,
};

/// The time of the last write is derived from two clocks, so a smaller change is not a new write.
const CLOCK_JITTER_MS: u64 = 500;

impl Migrator {
    /// Applies [`MigrationOptions::await_producers`] to the topic's running migration. A source that is
    /// already fenced stays so.
    #[doc(hidden)]
    pub async fn update_wait(
        &self,
        topic: &TopicName,
        options: &MigrationOptions,
    ) -> Result<(), MigrationError> {
        let Some(period) = options.awaits_producers() else { return Ok(()) };
        while let Some(Versioned { value: record, version, .. }) = self.record(topic).await? {
            let can_stay_open = record.is_running()
                && matches!(record.mode, Mode::Ordered | Mode::Fast)
                && record.history_copy().is_none();
            if !can_stay_open || record.awaits_producers() == Some(period) {
                break;
            }
            let ops = vec![WriteOp::Set { path: path::migration(topic), data: record.encode(), version }];
            let write = Write { purpose: "await plain producers".to_owned(), ops };
            match commit(&*self.shared.registry, write.awaiting_producers(topic, period)).await {
                Err(RegistryError::Conflict { .. }) => {}
                result => return Ok(result?),
            }
        }
        Ok(())
    }
}

/// Tells the owners of the producers where to send.
pub(super) async fn add_address(shared: &Shared, state: &ObservedState, step: &mut Step) {
    let (Step::Wait(blockers), Some(to)) = (step, state.migration().and_then(|record| record.to.as_ref()))
    else {
        return;
    };
    for blocker in blockers {
        if let Blocker::AwaitingProducers { target, .. } = blocker
            && let Ok(cluster) = shared.clusters.spec(to).await
        {
            *target = format!("{to} at {}", cluster.bootstrap);
        }
    }
}

/// Shows the time of the last write to other processes. Only a coordinator that watches the source knows it,
/// because a record's timestamp is the producer's choice.
pub(super) fn publish(step: &Step, presence: &watch::Sender<Option<Presence>>) {
    let Step::Wait(blockers) = step else { return };
    for blocker in blockers {
        let Blocker::AwaitingProducers { quiet, has_seen_write, .. } = *blocker else { continue };
        let since_ms = unix_ms().saturating_sub(u64::try_from(quiet.as_millis()).unwrap_or(u64::MAX));
        presence.send_if_modified(|presence| {
            let Some(Presence { quiet_source, .. }) = presence else { return false };
            let is_new = quiet_source.is_none_or(|known| known.since_ms.abs_diff(since_ms) > CLOCK_JITTER_MS);
            if is_new {
                *quiet_source = Some(QuietSource { since_ms, has_seen_write });
            }
            is_new
        });
    }
}

/// Replaces the single reading of a status with what a running coordinator has seen.
pub(super) async fn add_last_write(
    shared: &Shared,
    topic: &TopicName,
    step: &mut Step,
) -> Result<(), RegistryError> {
    let Step::Wait(blockers) = step else { return Ok(()) };
    for blocker in blockers {
        let Blocker::AwaitingProducers { quiet, has_seen_write, .. } = blocker else { continue };
        let subject = Subject::Migration(topic);
        let presences = Presences::read(&shared.registry, Some(subject)).await?;
        let seen = presences.of(subject).iter().filter_map(|presence| presence.quiet_source);
        if let Some(latest) = seen.max_by_key(|source| (source.has_seen_write, source.since_ms)) {
            *quiet = Duration::from_millis(unix_ms().saturating_sub(latest.since_ms));
            *has_seen_write = latest.has_seen_write;
        }
    }
    Ok(())
}
