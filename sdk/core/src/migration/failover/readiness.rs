//! Whether a topic whose clusters are up would fail over, and why it does not during an outage.

use std::time::Duration;

use super::{
    ClientReport, ClusterHealth, Decision, Obstacle, StandbyAccess, TopicSituation, decide, standby_of,
};
use crate::{
    metadata::name::ClusterName,
    migration::{Safeguard, without},
};

/// How many of a topic's producers can confirm an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Reporting {
    /// The number of those that report on their sends to the topic's cluster.
    pub reporting: usize,
    /// The number of all producers.
    pub registered: usize,
}

impl Reporting {
    /// Counts one report for each registered producer.
    pub fn count(cluster: &ClusterName, reports: &[ClientReport]) -> Self {
        let reporting = reports.iter().filter(|it| it.about(cluster).is_some() && it.sends.is_some()).count();
        Self { reporting, registered: reports.len() }
    }
}

/// The result of the last check of a topic's standby.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StandbyCheck {
    /// When the check began, in monotonic time.
    pub began: Duration,
    /// How long the result counts.
    pub valid_for: Duration,
    /// What has failed, or could not be read.
    pub problem: Option<String>,
}

impl StandbyCheck {
    /// Returns whether the result still counts. A standby may return from an outage without its data.
    pub fn is_current(&self, now: Duration, standby: &ClusterHealth) -> bool {
        now.saturating_sub(self.began) <= self.valid_for.min(standby.unchanged_for(now))
    }
}

/// What a controller knows beyond a [`TopicSituation`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Readiness {
    /// A broker of the topic's cluster has responded to the last probe.
    pub source_responds: bool,
    /// The last check of the standby.
    pub standby: Option<StandbyCheck>,
    /// Why a dead letter of one of the topic's groups would have nowhere to go after a failover.
    pub dead_letters: Option<String>,
    /// The producers, or `None` if they have not been read recently.
    pub producers: Option<Reporting>,
    /// The clients' trials of the standby, which are read together with the producers or the votes.
    pub access: StandbyAccess,
    /// A controller runs that would act.
    pub has_leader: bool,
}

/// Returns what a controller should do about a topic now. Unlike [`decide`], it returns
/// [`Decision::Protected`] only if everything that a failover needs is known to be there.
pub fn assess(situation: &TopicSituation<'_>, readiness: &Readiness) -> Decision {
    let strands_producers = readiness.access.fails_most_producers() && !without(Safeguard::StandbyTrials);
    match decide(situation) {
        Decision::FailOver(_) | Decision::Force if strands_producers => Decision::Wait(readiness.unproven()),
        // A failback can wait, and any such client would keep it in `prepare`.
        Decision::FailBack(_) if readiness.access.fails_any() => Decision::Unprotected(readiness.unproven()),
        Decision::Protected if !without(Safeguard::Readiness) => {
            readiness.obstacle(situation).map_or(Decision::Protected, Decision::Unprotected)
        }
        Decision::Wait(Obstacle::SourceFailing(cluster)) if readiness.source_responds => {
            Decision::Wait(Obstacle::WritesInterrupted(cluster))
        }
        Decision::Wait(Obstacle::NoMajority(votes)) if readiness.source_responds => {
            Decision::Wait(Obstacle::SendsNotFailing(votes))
        }
        decision => decision,
    }
}

impl Readiness {
    fn unproven(&self) -> Obstacle {
        Obstacle::NotReady(self.access.describe().unwrap_or_default())
    }

    /// The reasons that need an operator come first.
    fn obstacle(&self, situation: &TopicSituation<'_>) -> Option<Obstacle> {
        let standby = standby_of(situation.entry, situation.record)?;
        let health = situation.clusters.get(standby).copied().unwrap_or_default();
        let check = self.standby.as_ref().filter(|check| check.is_current(situation.now.monotonic, &health));
        let Some((check, producers)) = check.zip(self.producers) else { return Some(Obstacle::Unchecked) };
        if let Some(problem) = check.problem.as_ref().or(self.dead_letters.as_ref()) {
            return Some(Obstacle::NotReady(problem.clone()));
        }
        if self.access.fails_any() {
            return Some(self.unproven());
        }
        if producers.reporting * 2 <= producers.registered {
            return Some(Obstacle::FewReports(producers));
        }
        if !self.has_leader {
            return Some(Obstacle::NoLeader);
        }
        self.access.lacks_proof().then(|| self.unproven())
    }
}
