//! The faults of `chaos all`, derived from a seed.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;

/// A fault of servers or of the connections to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerFault {
    KillBroker,
    StopBroker,
    PauseBroker,
    HangBrokerConnections,
    LoseBrokerReplies,
    KillCluster,
    PauseCluster,
    CutCluster,
    KillTwoBrokers,
    /// The other cluster answers at the addresses, as a rebuilt one with another id would.
    ReplaceCluster,
    /// One broker is killed, and the next one gets SIGTERM a second later.
    CrashInRollingRestart,
    /// One broker is paused for longer than the delivery timeout.
    FreezeBroker,
    KillZooKeeper,
    PauseZooKeeper,
    KillQuorum,
    DropRegistryConnections,
}

/// A fault of a producer, a member or a controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProcessFault {
    Kill,
    Restart,
    Pause,
    ExpireSession,
    CutFromCluster,
}

impl ServerFault {
    pub(super) const OF_KAFKA: &[Self] = &[
        Self::KillCluster,
        Self::KillBroker,
        Self::StopBroker,
        Self::PauseBroker,
        Self::HangBrokerConnections,
        Self::LoseBrokerReplies,
        Self::PauseCluster,
        Self::CutCluster,
        Self::KillTwoBrokers,
        Self::ReplaceCluster,
        Self::CrashInRollingRestart,
        Self::FreezeBroker,
    ];
    /// These last until sends have timed out, whatever the duration of their step is.
    pub(super) const LONG_OUTAGES: [Self; 2] = [Self::CrashInRollingRestart, Self::FreezeBroker];
    /// After these the cluster accepts no writes.
    pub(super) const OUTAGES: &[Self] = &[
        Self::KillCluster,
        Self::PauseCluster,
        Self::CutCluster,
        Self::KillTwoBrokers,
        Self::ReplaceCluster,
    ];
    pub(super) const OF_REGISTRY: &[Self] =
        &[Self::KillZooKeeper, Self::PauseZooKeeper, Self::KillQuorum, Self::DropRegistryConnections];
}

impl ProcessFault {
    pub(super) const ALL: &[Self] =
        &[Self::Kill, Self::Restart, Self::Pause, Self::ExpireSession, Self::CutFromCluster];
}

/// A kind of fault.
pub(super) trait Kind: Copy + fmt::Display {
    /// Returns the range of its duration, in seconds.
    fn seconds(self) -> Range<u64>;
}

impl Kind for ServerFault {
    fn seconds(self) -> Range<u64> {
        match self {
            // Longer than a controller needs for a failover, and at times longer than the delivery timeout.
            _ if Self::OUTAGES.contains(&self) => 8..40,
            Self::DropRegistryConnections => 0..1,
            _ => 1..20,
        }
    }
}

impl Kind for ProcessFault {
    fn seconds(self) -> Range<u64> {
        match self {
            Self::Kill | Self::Restart => 0..8,
            // Sessions last 10 s.
            Self::ExpireSession => 12..25,
            Self::Pause | Self::CutFromCluster => 1..20,
        }
    }
}

impl fmt::Display for ServerFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::KillBroker => "broker killed",
            Self::StopBroker => "broker restarted",
            Self::PauseBroker => "broker paused",
            Self::HangBrokerConnections => "broker connections hung",
            Self::LoseBrokerReplies => "broker replies lost",
            Self::KillCluster => "cluster killed",
            Self::PauseCluster => "cluster paused",
            Self::CutCluster => "cluster cut off",
            Self::KillTwoBrokers => "broker quorum lost",
            Self::ReplaceCluster => "cluster replaced by another",
            Self::CrashInRollingRestart => "broker killed in a rolling restart",
            Self::FreezeBroker => "broker frozen beyond the delivery timeout",
            Self::KillZooKeeper => "ZooKeeper server killed",
            Self::PauseZooKeeper => "ZooKeeper server paused",
            Self::KillQuorum => "ZooKeeper quorum lost",
            Self::DropRegistryConnections => "ZooKeeper connections dropped",
        })
    }
}

impl fmt::Display for ProcessFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kill => "killed",
            Self::Restart => "restarted",
            Self::Pause => "paused",
            Self::ExpireSession => "session expired",
            Self::CutFromCluster => "cut off from a cluster",
        })
    }
}

/// One fault of a [`Schedule`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step<K> {
    pub(super) kind: K,
    /// The time since the end of the previous fault.
    pub(super) after: Duration,
    pub(super) duration: Duration,
    pub(super) cluster: usize,
    /// Selects the server or process, modulo their number.
    pub(super) victim: usize,
}

/// An endless sequence of faults. Each round has every kind once, in random order.
#[derive(Debug)]
pub(super) struct Schedule<K: 'static> {
    random: Rng,
    kinds: &'static [K],
    round: Vec<K>,
}

impl<K: Kind> Schedule<K> {
    pub(super) fn new(random: &mut Rng, kinds: &'static [K]) -> Self {
        Self { random: random.fork(), kinds, round: Vec::new() }
    }

    pub(super) fn next_step(&mut self) -> Step<K> {
        if self.round.is_empty() {
            self.round = self.kinds.to_vec();
            self.random.shuffle(&mut self.round);
        }
        let kind = self.round.swap_remove(0);
        self.step(kind)
    }

    /// Returns a fault of this kind, outside the rounds.
    pub(super) fn step(&mut self, kind: K) -> Step<K> {
        Step {
            kind,
            after: between(&mut self.random, 10..60),
            duration: between(&mut self.random, kind.seconds()),
            cluster: self.random.usize(..2),
            victim: self.random.usize(..6),
        }
    }
}

/// Returns a random duration in a range of seconds.
pub(super) fn between(random: &mut Rng, seconds: Range<u64>) -> Duration {
    Duration::from_millis(random.u64(seconds.start * 1000..seconds.end * 1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_depends_only_on_the_seed_and_has_every_kind() {
        let round = |seed| {
            let mut schedule = Schedule::new(&mut Rng::with_seed(seed), ServerFault::OF_KAFKA);
            ServerFault::OF_KAFKA.iter().map(|_| schedule.next_step()).collect::<Vec<_>>()
        };
        assert_eq!(round(7), round(7));
        assert_ne!(round(7), round(8));
        assert!(ServerFault::OF_KAFKA.iter().all(|kind| round(7).iter().any(|step| step.kind == *kind)));
    }
}
