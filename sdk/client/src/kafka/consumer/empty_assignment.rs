//! Notices that a member has joined its group without getting a partition.
//!
//! With `group.protocol=consumer`, librdkafka reports only the changes of an assignment, which begins empty.

use std::time::{Duration, Instant};

/// The coordinator may answer a join before it has computed the assignment, which it does once a second.
const ASSIGNOR_TIME: Duration = Duration::from_secs(1);
/// librdkafka looks up the topic's name before it reports the assignment in a response.
const METADATA_TIME: Duration = Duration::from_secs(2);

/// The progress of a member that waits for an assignment.
///
/// A member that does get partitions should not be ready before it has them. The application may send as soon
/// as it is, and a new group that starts at the log end would miss those messages.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum EmptyAssignment {
    #[default]
    Joining,
    /// The member had an epoch at this time.
    Joined(Instant),
    /// A later heartbeat had been answered at this time.
    Answered(Instant),
}

impl EmptyAssignment {
    /// Returns `true` if the assignment counts as empty, and then starts over. `heartbeat` is the time at which
    /// the last answered heartbeat was sent.
    pub(super) fn poll(&mut self, now: Instant, heartbeat: Instant, has_epoch: impl Fn() -> bool) -> bool {
        match *self {
            Self::Joining if has_epoch() => *self = Self::Joined(now),
            Self::Joined(at) if heartbeat >= at + ASSIGNOR_TIME => *self = Self::Answered(now),
            Self::Answered(at) if now >= at + METADATA_TIME => {
                *self = Self::Joining;
                return has_epoch();
            }
            _ => {}
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_is_empty_only_after_a_later_heartbeat() {
        let (mut assignment, start) = (EmptyAssignment::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut poll = |now, heartbeat, has_epoch| assignment.poll(at(now), at(heartbeat), || has_epoch);
        assert!(!poll(0, 0, false) && !poll(20, 20, false) && !poll(30, 20, false));
        assert!(!poll(30, 30, true) && !poll(34, 30, true));
        assert!(!poll(35, 35, true) && !poll(36, 35, true));
        assert!(poll(37, 35, true));
    }
}
