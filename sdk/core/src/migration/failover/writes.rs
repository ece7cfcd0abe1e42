//! Whether a cluster that responds also accepts a topic's writes.

use std::{collections::BTreeSet, time::Duration};

use super::{ClusterHealth, ClusterState, Probe, ProbeOutcome};
use crate::migration::{Safeguard, without};

/// How long an interruption must last before it counts as an outage. Kafka replaces a dead leader within
/// about 10 seconds, and drops a follower that lags after 30 to 45.
const INTERRUPTION_LIMIT: Duration = Duration::from_secs(60);

/// The brokers of one partition, by id.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Placement {
    /// The leader, if there is one.
    pub leader: Option<i32>,
    /// All replicas.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub in_sync: Vec<i32>,
}

/// The brokers of a cluster, by id.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Brokers {
    /// Those that the cluster lists. Without a quorum, it keeps listing the dead ones.
    pub listed: BTreeSet<i32>,
    /// Those that have responded to the probe.
    pub responding: BTreeSet<i32>,
}

impl Brokers {
    /// Returns the listed brokers that have not responded.
    pub fn silent(&self) -> BTreeSet<i32> {
        &self.listed - &self.responding
    }

    /// Returns whether several brokers are silent, and at least half of them all.
    pub fn lacks_majority(&self) -> bool {
        let silent = self.silent().len();
        silent >= 2 && silent * 2 >= self.listed.len()
    }
}

/// Whether a cluster accepts the writes of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Writes {
    /// Every partition does.
    #[default]
    Accepted,
    /// A partition does not, but the cluster may repair that by itself, as after the loss of one broker.
    Interrupted,
    /// A partition does not, and will not until brokers return.
    Lost,
}

impl Writes {
    /// Judges a topic with `partitions` and the setting `min.insync.replicas`, for producers with `acks=all`.
    pub fn of(partitions: &[Placement], min_in_sync: usize, brokers: &Brokers) -> Self {
        let responds = |broker: &i32| brokers.responding.contains(broker);
        let has_too_few = |partition: &Placement| {
            let needed = min_in_sync.min(partition.replicas.len()).max(1);
            partition.in_sync.iter().filter(|broker| responds(broker)).count() < needed
        };
        let accepts = |partition: &Placement| {
            partition.leader.as_ref().is_some_and(responds)
                && partition.in_sync.iter().all(responds)
                && !has_too_few(partition)
        };
        if partitions.iter().all(accepts) && !partitions.is_empty() {
            return Self::Accepted;
        }
        // A controller with a quorum stops listing dead brokers, which then appear only as replicas.
        let mut missing = brokers.silent();
        missing.extend(partitions.iter().flat_map(|it| &it.replicas).filter(|broker| !responds(broker)));
        let is_beyond_repair = brokers.lacks_majority() || partitions.iter().any(has_too_few);
        if missing.len() >= 2 && is_beyond_repair { Self::Lost } else { Self::Interrupted }
    }
}

/// The probes of one topic on one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct WriteHealth {
    /// Fails unless the writes are accepted.
    accepted: ClusterHealth,
    /// Fails only if they are lost.
    not_lost: ClusterHealth,
}

impl WriteHealth {
    /// Adds a probe of the cluster. `writes` matters only if a broker has responded to it.
    pub fn record(&mut self, probe: Probe, writes: Writes) {
        let failing_if = |fails| match probe.outcome {
            ProbeOutcome::Responded if fails => Probe { outcome: ProbeOutcome::TimedOut, ..probe },
            _ => probe,
        };
        let is_lost =
            writes == Writes::Lost || (writes == Writes::Interrupted && without(Safeguard::LostWrites));
        self.accepted.record(failing_if(writes != Writes::Accepted));
        self.not_lost.record(failing_if(is_lost));
    }

    /// Returns the health of the cluster as far as this topic is concerned.
    pub fn health(&self, now: Duration, down_after: Duration) -> ClusterHealth {
        if self.accepted.state(now, down_after.max(INTERRUPTION_LIMIT)) == ClusterState::Down {
            return self.accepted;
        }
        match self.not_lost.state(now, down_after) {
            ClusterState::Up => self.accepted.unconfirmed(),
            _ => self.not_lost,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Writes::*, *};

    /// Judges a partition on the brokers 1 to 3, with `min.insync.replicas=2`.
    fn writes(leader: i32, in_sync: &[i32], listed: &[i32], responding: &[i32]) -> Writes {
        let partition =
            Placement { leader: Some(leader), replicas: vec![1, 2, 3], in_sync: in_sync.to_vec() };
        let [listed, responding] = [listed, responding].map(|ids| ids.iter().copied().collect());
        Writes::of(&[partition], 2, &Brokers { listed, responding })
    }

    #[test]
    fn one_lost_broker_interrupts_writes_until_it_is_replaced() {
        assert_eq!(writes(1, &[1, 2, 3], &[1, 2, 3], &[1, 2, 3]), Accepted);
        assert_eq!(writes(1, &[1, 2, 3], &[1, 2, 3], &[2, 3]), Interrupted);
        assert_eq!(writes(2, &[1, 2, 3], &[1, 2, 3], &[2, 3]), Interrupted);
        assert_eq!(writes(2, &[2, 3], &[2, 3], &[2, 3]), Accepted);
        // In a rolling restart, the previous broker has not caught up yet.
        assert_eq!(writes(3, &[3], &[1, 3], &[1, 3]), Interrupted);
    }

    #[test]
    fn two_lost_brokers_lose_writes_with_and_without_a_quorum() {
        assert_eq!(writes(1, &[1, 2, 3], &[1, 2, 3], &[1]), Lost);
        assert_eq!(writes(1, &[1], &[1], &[1]), Lost);
        assert_eq!(writes(1, &[1, 2, 3], &[1, 2, 3, 4, 5, 6], &[1, 2, 4, 5]), Interrupted);
        assert_eq!(writes(1, &[1, 2, 3], &[1, 2, 3, 4, 5, 6], &[1, 2, 3]), Accepted);
    }

    #[test]
    fn an_interruption_is_an_outage_only_after_a_minute() {
        let state_after = |writes, seconds| {
            let mut health = WriteHealth::default();
            for second in 0..seconds {
                let [started, ended] = [second, second + 1].map(Duration::from_secs);
                health.record(Probe { started, ended, outcome: ProbeOutcome::Responded }, writes);
            }
            let [now, down_after] = [seconds, 3].map(Duration::from_secs);
            health.health(now, down_after).state(now, down_after)
        };
        assert_eq!(state_after(Accepted, 70), ClusterState::Up);
        assert_eq!(state_after(Interrupted, 50), ClusterState::Failing);
        assert_eq!(state_after(Interrupted, 60), ClusterState::Down);
        assert_eq!(state_after(Lost, 2), ClusterState::Failing);
        assert_eq!(state_after(Lost, 3), ClusterState::Down);
    }
}
