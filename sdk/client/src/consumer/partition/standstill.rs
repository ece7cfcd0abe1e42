//! Notices partitions that have records and make no progress, and names the reason.

use std::time::{Duration, Instant, SystemTime};

use super::assigned::PartitionState;
use crate::{
    consumer::{options::StandstillLimit, status::inspection::PauseReason},
    engine::FetchObstacle,
};

/// A shorter `stuck_after` would report the ordinary waits for a fetch, a turn or a new leader.
const MIN_LIMIT: Duration = Duration::from_secs(10);
pub(crate) const THROTTLED: &str = "a quota of the brokers throttles the consumer";

/// A period in which a partition should have advanced, and has stayed at one position.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Standstill {
    /// `None` until the start offset is known.
    position: Option<i64>,
    began: Instant,
    pub(crate) since: SystemTime,
    /// Whether it has lasted long enough to be reported.
    pub(crate) is_overdue: bool,
}

impl PartitionState {
    /// Begins, continues or ends the partition's standstill. `is_held` says that no partition is meant to run.
    pub(crate) fn track_progress(&mut self, is_held: bool, limit: StandstillLimit, now: Instant) {
        let position = self.assignment.as_ref().map(|it| it.progress().tracker.position());
        let log_end = self.assignment.as_ref().and_then(|it| it.known_end());
        let has_records = position.zip(log_end).is_some_and(|(position, end)| position < end);
        // A log that cannot be read does not count as an empty one.
        let may_have_records = position.is_none() || self.is_cut_off();
        let is_meant_to_wait = is_held
            || matches!(
                self.paused,
                Some(PauseReason::Requested | PauseReason::NotDue | PauseReason::FormerCopy)
            );
        let planned_wait = if self.is_cut_off() { Duration::ZERO } else { limit.planned_wait };
        let limit = limit.stuck_after.max(MIN_LIMIT).saturating_add(planned_wait);
        self.standstill = ((has_records || may_have_records) && !is_meant_to_wait).then(|| {
            let new = || Standstill { position, began: now, since: SystemTime::now(), is_overdue: false };
            let standstill = self.standstill.filter(|it| it.position == position).unwrap_or_else(new);
            Standstill { is_overdue: now.saturating_duration_since(standstill.began) >= limit, ..standstill }
        });
    }

    /// Returns whether the partition's leader is missing or silent.
    fn is_cut_off(&self) -> bool {
        matches!(
            self.obstacle,
            Some(FetchObstacle::NoLeader | FetchObstacle::NoResponse | FetchObstacle::Muted)
        )
    }

    /// Describes what the partition's next message waits for. The text is published, so it has no handler's
    /// error.
    pub(crate) fn wait_reason(&self) -> String {
        let progress = self.assignment.as_ref().map(|assignment| assignment.progress());
        if let Some(failing) = progress.as_ref().and_then(|progress| progress.first_failing.as_ref()) {
            return format!("the message at offset {} is being retried", failing.offset);
        }
        let has_fetched = progress.is_some_and(|progress| progress.tracker.window_len() > 0);
        let is_publishing = self.assignment.as_ref().is_some_and(|it| it.running() > it.calls());
        let reason = match (self.obstacle, self.paused) {
            (Some(FetchObstacle::NoLeader), _) => "it has no leader",
            (Some(FetchObstacle::NoResponse), _) => "its leader does not respond",
            (Some(FetchObstacle::Muted), _) => THROTTLED,
            _ if is_publishing => "the brokers have not acknowledged an output, a retry or a dead letter",
            _ if has_fetched => "its next message waits for a worker or for the rate limit",
            (_, Some(PauseReason::Starting)) => "its start offset or a seek is pending",
            (_, Some(PauseReason::Barrier)) => {
                "partitions were added, and the group has not handled the messages that were sent before"
            }
            (_, Some(_)) => "the subscription's buffer is full",
            (Some(FetchObstacle::Quota), None) => THROTTLED,
            (None, None) => "the brokers return none of its records, as they do while a transaction is open",
        };
        reason.to_owned()
    }
}
