//! Keeps recalled records from reaching their cluster when it returns.
//!
//! librdkafka can purge only all topics at once. While another topic has records in the client, the recalled
//! topic's partitions are therefore paused until its records have timed out.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use super::{
    Native,
    pauses::{Pauses, Reason},
};

/// The least time between two checks of the paused topics.
const INTERVAL: Duration = Duration::from_millis(20);

/// Pauses the topics that have only recalled records.
#[derive(Default)]
pub(super) struct RecalledTopics {
    checked_at: Option<Instant>,
}

impl RecalledTopics {
    pub(super) fn is_due(&self, native: &Native, pauses: &Pauses) -> bool {
        (pauses.has_any(Reason::Recalled) || native.has_recalled())
            && self.checked_at.is_none_or(|at| at.elapsed() >= INTERVAL)
    }

    /// Pauses those topics, and resumes the ones that have no records or new ones.
    pub(super) fn update(&mut self, native: &Native, pauses: &mut Pauses) {
        let backlog = native.backlog();
        pauses.resume(native, Reason::Recalled, |topic| backlog.get(topic) != Some(&0));
        for (topic, _) in backlog.into_iter().filter(|(_, awaited)| *awaited == 0) {
            // A topic has no known partitions before its first metadata.
            if pauses.of(Reason::Recalled, &topic).is_none_or(BTreeSet::is_empty) {
                let partitions = native.known_partitions(&topic).collect();
                pauses.pause(native, Reason::Recalled, vec![(topic, partitions)]);
            }
        }
        self.checked_at = Some(Instant::now());
    }
}
