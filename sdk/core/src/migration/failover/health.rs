//! A cluster's state according to one controller's probes.

use std::time::Duration;

use crate::migration::{Safeguard, without};

/// An older result says nothing about the present.
const MAX_AGE: Duration = Duration::from_secs(10);
/// The most time that one probe accounts for, so that a suspended process does not take its suspension for an outage.
const MAX_SPAN: Duration = Duration::from_secs(2);

/// One attempt to reach any broker of a cluster. Times are monotonic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Probe {
    /// When the requests were sent.
    pub started: Duration,
    /// When the outcome was known.
    pub ended: Duration,
    /// The outcome.
    pub outcome: ProbeOutcome,
}

/// The outcome of a [`Probe`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ProbeOutcome {
    /// A broker responded.
    Responded,
    /// No broker responded.
    TimedOut,
    /// The probe shows neither, for example because the brokers rejected its credentials.
    Inconclusive,
}

/// The state of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ClusterState {
    /// There is no recent, conclusive probe.
    Unknown,
    /// A broker responded to the last probe.
    Up,
    /// No broker responded to the last probe, but the cluster does not count as down yet.
    Failing,
    /// No broker has responded to two or more probes, which together lasted the configured time.
    Down,
}

/// The latest series of probes with the same outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct ClusterHealth {
    last: Option<Probe>,
    /// When the first probe of the series ended.
    first_ended: Duration,
    is_repeated: bool,
    observed: Duration,
}

impl ClusterHealth {
    /// Adds the next probe.
    pub fn record(&mut self, probe: Probe) {
        let previous = self.last.replace(probe).filter(|last| {
            last.outcome == probe.outcome && probe.started.saturating_sub(last.ended) <= MAX_AGE
        });
        let span = probe.ended.saturating_sub(previous.map_or(probe.started, |last| last.ended));
        if previous.is_none() {
            (self.first_ended, self.observed) = (probe.ended, Duration::ZERO);
        }
        self.is_repeated = previous.is_some();
        self.observed += if without(Safeguard::ObservedOutage) { span } else { span.min(MAX_SPAN) };
    }

    /// Returns the state at `now`.
    pub fn state(&self, now: Duration, down_after: Duration) -> ClusterState {
        match self.last.filter(|last| now.saturating_sub(last.ended) <= MAX_AGE).map(|last| last.outcome) {
            None | Some(ProbeOutcome::Inconclusive) => ClusterState::Unknown,
            Some(ProbeOutcome::Responded) => ClusterState::Up,
            Some(ProbeOutcome::TimedOut) if self.is_repeated && self.observed >= down_after => {
                ClusterState::Down
            }
            Some(ProbeOutcome::TimedOut) => ClusterState::Failing,
        }
    }

    /// Returns the time since the outcome last changed.
    pub fn unchanged_for(&self, now: Duration) -> Duration {
        self.last.map_or(Duration::ZERO, |_| now.saturating_sub(self.first_ended))
    }

    /// Returns the same series, in which a failure does not count as an outage however long it has lasted.
    pub(super) fn unconfirmed(self) -> Self {
        Self { is_repeated: false, ..self }
    }

    /// Returns the time that the series covers.
    pub(super) fn observed(&self) -> Duration {
        self.observed
    }

    /// Returns whether the last probe started after the first one of `other`'s series had ended. Otherwise, whatever
    /// affects the other cluster may affect this one too.
    pub(super) fn was_probed_since(&self, other: &Self) -> bool {
        self.last.is_some_and(|last| last.started >= other.first_ended)
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterState::*, ProbeOutcome::*, *};

    fn state_after(probes: &[(u64, u64, ProbeOutcome)], now: u64) -> ClusterState {
        let (mut health, ms) = (ClusterHealth::default(), Duration::from_millis);
        for &(started, ended, outcome) in probes {
            health.record(Probe { started: ms(started), ended: ms(ended), outcome });
        }
        health.state(ms(now), ms(3000))
    }

    #[test]
    fn a_cluster_is_down_after_repeated_timeouts() {
        assert_eq!(state_after(&[], 0), Unknown);
        assert_eq!(state_after(&[(0, 5, Responded)], 5), Up);
        assert_eq!(state_after(&[(0, 1500, TimedOut)], 1500), Failing);
        assert_eq!(state_after(&[(0, 1500, TimedOut), (1500, 3000, TimedOut)], 3000), Down);
    }

    #[test]
    fn any_other_outcome_restarts_the_count() {
        for outcome in [Responded, Inconclusive] {
            let probes = [(0, 1500, TimedOut), (1500, 1505, outcome), (2000, 3500, TimedOut)];
            assert_eq!(state_after(&probes, 3500), Failing);
        }
    }

    #[test]
    fn a_suspension_is_no_outage() {
        assert_eq!(state_after(&[(0, 60_000, TimedOut)], 60_000), Failing);
        assert_eq!(state_after(&[(0, 1500, TimedOut), (60_000, 61_500, TimedOut)], 61_500), Failing);
        assert_eq!(state_after(&[(0, 1500, TimedOut), (1500, 3000, TimedOut)], 60_000), Unknown);
    }
}
