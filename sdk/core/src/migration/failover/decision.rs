//! Decides which migration of a topic a controller should be running.

use std::{collections::BTreeMap, fmt, time::Duration};

use super::{ClusterHealth, ClusterState, Reporting, Votes};
use crate::{
    metadata::{TopicMeta, name::ClusterName},
    migration::{Mode, Now, PastOutcome, Phase, Record, Safeguard, without},
    text::plural,
};

/// Starts the coordinator's name in the record of a controller's migration.
const CONTROLLER: &str = "controller ";
/// A failover that has not cut over is aborted once its source has been up for this long.
const RECOVERED_AFTER: Duration = Duration::from_secs(30);

/// Returns the coordinator name by which every controller recognizes the migrations of the controller `name`.
pub fn mark_as_controller(name: &str) -> String {
    format!("{CONTROLLER}{name}")
}

/// The waiting times of a controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct FailoverPolicy {
    /// How long a cluster must have been silent, or unable to accept writes, before it counts as down.
    /// Defaults to 3 s.
    pub down_after: Duration,
    /// The least time between the end of a topic's automatic migration and the start of the next. Defaults to 5 minutes.
    pub cool_down: Duration,
    /// How long a recovered cluster must have been up before its topics migrate back. By default they do not.
    pub failback_after: Option<Duration>,
}

impl Default for FailoverPolicy {
    fn default() -> Self {
        Self { down_after: Duration::from_secs(3), cool_down: Duration::from_secs(300), failback_after: None }
    }
}

/// The inputs of a decision.
#[derive(Debug, Clone, Copy)]
pub struct TopicSituation<'a> {
    /// The current time.
    pub now: Now,
    /// The controller's waiting times.
    pub policy: FailoverPolicy,
    /// The coordinator's [cooldown](crate::migration::CoordinatorConfig::rest) between any two migrations.
    pub rest: Duration,
    /// The results of the controller's probes.
    pub clusters: &'a BTreeMap<ClusterName, ClusterHealth>,
    /// The topic's migration record.
    pub record: Option<&'a Record>,
    /// The topic's entry.
    pub entry: &'a TopicMeta,
    /// The producers' reports about the entry's cluster, after a [`Decision::CountVotes`].
    pub votes: Option<Votes>,
}

/// A controller's action for one topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Decision {
    /// The topic has no standby.
    Ignore,
    /// The topic's cluster and its standby are up. A controller also checks the topic's readiness.
    Protected,
    /// If its cluster went down now, the topic would not fail over, or would do so without a retry or
    /// dead-letter topic.
    Unprotected(Obstacle),
    /// The topic's cluster does not respond, but the topic stays there.
    Wait(Obstacle),
    /// Read the producers' reports, and decide again.
    CountVotes,
    /// Start a forced migration to this cluster.
    FailOver(ClusterName),
    /// Start an ordered migration to this cluster.
    FailBack(ClusterName),
    /// Continue the running migration.
    Resume,
    /// Continue the running migration as a forced one.
    Force,
    /// Abort the running migration, because its target is down or its source has recovered.
    Abort,
}

/// The reason why a topic does not fail over.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Obstacle {
    /// The cluster has not been unresponsive for long enough.
    SourceFailing(ClusterName),
    /// The controller has no conclusive probe of the cluster.
    SourceUnknown(ClusterName),
    /// The standby has not responded, or does not accept the topic's writes.
    StandbyUnavailable(ClusterName),
    /// An operator has moved the topic to its standby.
    OnStandby(ClusterName),
    /// An operator's migration is running.
    OtherMigration,
    /// The last migration ended recently.
    CoolDown,
    /// No majority of the reporting producers has lost the cluster.
    NoMajority(Votes),
    /// The cluster responds but does not accept the topic's writes, and has not done so for long enough.
    WritesInterrupted(ClusterName),
    /// The cluster responds, and no majority of the sending producers lacks acknowledgements.
    SendsNotFailing(Votes),
    /// The topic's readiness has not been checked recently.
    Unchecked,
    /// A check of the standby or of the dead-letter topics has failed, for this reason.
    NotReady(String),
    /// No majority of the producers could confirm an outage.
    FewReports(Reporting),
    /// No controller acts.
    NoLeader,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SourceFailing(cluster) => {
                write!(f, "cluster {cluster} does not respond, but does not count as down yet")
            }
            Self::SourceUnknown(cluster) => write!(f, "the state of cluster {cluster} is unknown"),
            Self::StandbyUnavailable(cluster) => write!(f, "the standby, cluster {cluster}, is unavailable"),
            Self::OnStandby(cluster) => write!(f, "the topic is on its own standby, cluster {cluster}"),
            Self::OtherMigration => f.write_str("an operator's migration is in progress"),
            Self::CoolDown => f.write_str("the cool-down after the last migration has not ended"),
            Self::NoMajority(Votes { reachable: 0, unreachable: 0 }) => {
                f.write_str("no producer of the topic reports on its cluster")
            }
            Self::NoMajority(Votes { reachable, unreachable }) => {
                write!(
                    f,
                    "{reachable} of {} can reach the cluster",
                    plural(reachable + unreachable, "producer")
                )
            }
            Self::WritesInterrupted(cluster) => {
                write!(f, "cluster {cluster} does not accept the topic's writes, but may still recover")
            }
            Self::SendsNotFailing(Votes { reachable: 0, unreachable: 0 }) => f.write_str(
                "the cluster does not accept the topic's writes, but no producer reports a failing send",
            ),
            Self::SendsNotFailing(Votes { reachable, unreachable }) => {
                write!(f, "{reachable} of {} sending producers get acknowledgements", reachable + unreachable)
            }
            Self::Unchecked => f.write_str("the standby has not been checked recently"),
            Self::NotReady(reason) => f.write_str(reason),
            Self::FewReports(Reporting { registered: 0, .. }) => {
                f.write_str("no producer is running, so none can confirm an outage")
            }
            Self::FewReports(Reporting { reporting, registered }) => write!(
                f,
                "{reporting} of {} can confirm an outage; Java clients cannot",
                plural(registered, "producer")
            ),
            Self::NoLeader => f.write_str("no controller runs"),
        }
    }
}

/// Returns the cluster that a topic would fail over to. After a failover, that is the cluster which it has left.
pub fn standby_of<'a>(entry: &'a TopicMeta, record: Option<&'a Record>) -> Option<&'a ClusterName> {
    let standby = entry.standby.as_ref()?;
    if *standby != entry.cluster {
        return Some(standby);
    }
    // An aborted migration to a cluster that the topic has left before was a failback.
    let is_aborted_failback = |record: &Record| {
        record.was_closed
            && record
                .topic
                .past
                .last()
                .is_some_and(|it| it.id == record.id && it.outcome == PastOutcome::Aborted)
    };
    let record = record.filter(|record| is_automatic(entry, record) || is_aborted_failback(record))?;
    match (record.from.as_ref()?, record.to.as_ref()?) {
        (other, here) | (here, other) if here == standby && other != standby => Some(other),
        _ => None,
    }
}

/// A controller runs the migrations that any controller has started, and every forced one to or from a standby.
fn is_automatic(entry: &TopicMeta, record: &Record) -> bool {
    let involves_standby = entry.standby.is_some() && [&record.from, &record.to].contains(&&entry.standby);
    record.coordinator.starts_with(CONTROLLER) || (record.mode == Mode::Forced && involves_standby)
}

/// Returns what a controller should do about a topic now.
pub fn decide(situation: &TopicSituation<'_>) -> Decision {
    match situation.record.filter(|record| record.is_running()) {
        Some(record) => situation.while_migrating(record),
        None => situation.while_idle(),
    }
}

impl TopicSituation<'_> {
    fn while_idle(&self) -> Decision {
        let cluster = &self.entry.cluster;
        let Some(standby) = standby_of(self.entry, self.record) else {
            return self.without_failover(Obstacle::OnStandby(cluster.clone()));
        };
        if self.is_cooling_down() {
            // A cool-down ends by itself, whereas a dead standby needs an operator.
            return self.without_failover(match self.state(standby) {
                ClusterState::Failing | ClusterState::Down => Obstacle::StandbyUnavailable(standby.clone()),
                _ => Obstacle::CoolDown,
            });
        }
        match self.state(cluster) {
            ClusterState::Up if self.state(standby) != ClusterState::Up => {
                Decision::Unprotected(Obstacle::StandbyUnavailable(standby.clone()))
            }
            ClusterState::Up if self.is_due_back(standby) => Decision::FailBack(standby.clone()),
            ClusterState::Up => Decision::Protected,
            _ => self.confirm_outage(standby).unwrap_or_else(|| Decision::FailOver(standby.clone())),
        }
    }

    fn while_migrating(&self, record: &Record) -> Decision {
        let is_own = is_automatic(self.entry, record) && !record.mode.is_grow();
        let otherwise =
            if is_own { Decision::Resume } else { self.without_failover(Obstacle::OtherMigration) };
        // After the cutover, producers no longer depend on the source.
        let ends = record.from.as_ref().zip(record.to.as_ref()).filter(|_| record.phase.is_before_the_flip());
        let Some((from, to)) = ends.filter(|(from, to)| from != to) else { return otherwise };
        let is_by_controller = record.coordinator.starts_with(CONTROLLER);
        let is_needless = record.mode == Mode::Forced && self.health(from).observed() >= RECOVERED_AFTER;
        if is_by_controller
            && record.phase != Phase::Cut
            && self.state(from) == ClusterState::Up
            && (is_needless || self.state(to) == ClusterState::Down)
        {
            return Decision::Abort;
        }
        let standby = self.entry.standby.as_ref();
        let is_failback = standby == Some(from) && (is_by_controller || record.was_closed);
        if record.mode == Mode::Forced
            || !(standby == Some(to) || is_failback)
            || self.state(from) != ClusterState::Down
        {
            return otherwise;
        }
        match self.confirm_outage(to) {
            None => Decision::Force,
            Some(Decision::Wait(_)) if is_own => Decision::Resume,
            Some(decision) => decision,
        }
    }

    /// Returns `None` if the topic should leave its cluster for `standby`.
    fn confirm_outage(&self, standby: &ClusterName) -> Option<Decision> {
        let cluster = &self.entry.cluster;
        match self.state(cluster) {
            ClusterState::Down => {}
            ClusterState::Unknown => {
                return Some(Decision::Unprotected(Obstacle::SourceUnknown(cluster.clone())));
            }
            _ => return Some(Decision::Wait(Obstacle::SourceFailing(cluster.clone()))),
        }
        let is_fresh = self.health(standby).was_probed_since(&self.health(cluster))
            || without(Safeguard::FreshStandbyProbe);
        if self.state(standby) != ClusterState::Up || !is_fresh {
            return Some(Decision::Wait(Obstacle::StandbyUnavailable(standby.clone())));
        }
        let Some(votes) = self.votes else { return Some(Decision::CountVotes) };
        let is_confirmed = votes.unreachable > votes.reachable || without(Safeguard::ProducersAgree);
        (!is_confirmed).then_some(Decision::Wait(Obstacle::NoMajority(votes)))
    }

    fn without_failover(&self, obstacle: Obstacle) -> Decision {
        match self.state(&self.entry.cluster) {
            _ if self.entry.standby.is_none() => Decision::Ignore,
            ClusterState::Failing | ClusterState::Down => Decision::Wait(obstacle),
            _ => Decision::Unprotected(obstacle),
        }
    }

    /// The end time comes from another process's clock. One that is far ahead must not suspend failover, so the
    /// coordinator's own wait covers that case.
    fn is_cooling_down(&self) -> bool {
        let Some((record, last)) = self.record.and_then(|record| Some((record, record.topic.past.last()?)))
        else {
            return false;
        };
        let is_automatic = is_automatic(self.entry, record) && !without(Safeguard::CoolDown);
        let wait = if is_automatic { self.rest.max(self.policy.cool_down) } else { self.rest };
        Duration::from_millis(self.now.unix_ms.abs_diff(last.ended_at_ms)) < wait
    }

    fn is_due_back(&self, home: &ClusterName) -> bool {
        self.entry.standby.as_ref() == Some(&self.entry.cluster)
            && self.record.is_some_and(|record| is_automatic(self.entry, record))
            && self.policy.failback_after.is_some_and(|after| self.health(home).observed() >= after)
    }

    fn health(&self, cluster: &ClusterName) -> ClusterHealth {
        self.clusters.get(cluster).copied().unwrap_or_default()
    }

    fn state(&self, cluster: &ClusterName) -> ClusterState {
        self.health(cluster).state(self.now.monotonic, self.policy.down_after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        metadata::Format,
        migration::failover::{Probe, ProbeOutcome},
    };

    fn name(name: &str) -> ClusterName {
        ClusterName::new(name).unwrap()
    }

    /// Decides about a topic with the standby `b`, after `seconds` in which only `dead` has not responded.
    fn decision(on: &str, record: &Record, dead: &str, seconds: u64) -> Decision {
        let mut clusters = BTreeMap::<_, ClusterHealth>::new();
        for (cluster, second) in
            ["a", "b", "c"].into_iter().flat_map(|it| (0..seconds).map(move |at| (it, at)))
        {
            let outcome = if cluster == dead { ProbeOutcome::TimedOut } else { ProbeOutcome::Responded };
            let (started, ended) = (Duration::from_secs(second), Duration::from_secs(second + 1));
            clusters.entry(name(cluster)).or_default().record(Probe { started, ended, outcome });
        }
        let mut entry = TopicMeta::new("/zms/topic/t", Format::Json, name(on));
        entry.standby = Some(name("b"));
        decide(&TopicSituation {
            now: Now { monotonic: Duration::from_secs(seconds), unix_ms: 1_000_000 },
            policy: FailoverPolicy { failback_after: Some(Duration::ZERO), ..FailoverPolicy::default() },
            rest: Duration::from_secs(60),
            clusters: &clusters,
            record: Some(record),
            entry: &entry,
            votes: Some(Votes { reachable: 0, unreachable: 1 }),
        })
    }

    fn record(from: &str, to: &str, phase: Phase) -> Record {
        Record { id: "m".to_owned(), phase, from: Some(name(from)), to: Some(name(to)), ..Record::default() }
    }

    fn ended(from: &str, to: &str, outcome: PastOutcome) -> Record {
        record(from, to, Phase::Closing).ended(outcome, 0)
    }

    #[test]
    fn a_topic_that_an_operator_moved_to_its_standby_does_not_fail_over() {
        let moved = ended("a", "b", PastOutcome::Moved);
        assert_eq!(decision("b", &moved, "b", 5), Decision::Wait(Obstacle::OnStandby(name("b"))));
    }

    #[test]
    fn an_aborted_manual_failback_keeps_the_protection_and_is_not_repeated() {
        let aborted = Record { was_closed: true, ..ended("b", "a", PastOutcome::Aborted) };
        assert_eq!(decision("b", &aborted, "", 5), Decision::Protected);
        assert_eq!(decision("b", &aborted, "b", 5), Decision::FailOver(name("a")));
    }

    #[test]
    fn a_dead_standby_is_reported_during_a_cool_down() {
        let mut recent = ended("b", "a", PastOutcome::Moved);
        recent.topic.past[0].ended_at_ms = 999_000;
        assert_eq!(decision("a", &recent, "", 5), Decision::Unprotected(Obstacle::CoolDown));
        let unavailable = Obstacle::StandbyUnavailable(name("b"));
        assert_eq!(decision("a", &recent, "b", 5), Decision::Unprotected(unavailable));
    }

    #[test]
    fn a_migration_to_a_third_cluster_is_not_forced() {
        for from in ["a", "b"] {
            let running = record(from, "c", Phase::Prepare);
            assert_eq!(decision(from, &running, from, 5), Decision::Wait(Obstacle::OtherMigration));
        }
    }

    #[test]
    fn a_stalled_failover_is_aborted_once_the_source_has_recovered() {
        let stalled = Record {
            mode: Mode::Forced,
            coordinator: mark_as_controller("one"),
            ..record("a", "b", Phase::Prepare)
        };
        assert_eq!(decision("a", &stalled, "", 5), Decision::Resume);
        assert_eq!(decision("a", &stalled, "", 30), Decision::Abort);
    }
}
