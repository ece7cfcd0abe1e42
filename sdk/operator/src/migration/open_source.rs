//! Describes the wait of a migration that leaves its source open for plain producers.

use std::time::Duration;

use tokio::sync::watch;
use zms_core::{
    metadata::name::TopicName,
    migration::{Blocker, ObservedState, Step},
};
use zms_sdk_client::{registry::port::RegistryError, util::clock::unix_ms};

use super::{
    presence::{Presence, Presences, QuietSource, Subject},
    shared::Shared,
};

/// The time of the last write is derived from two clocks, so a smaller change is not a new write.
const CLOCK_JITTER_MS: u64 = 500;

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
