//! What clients and operators do about a registry that has gone back in time, as after a restore.
//!
//! A client that finds the registry older than its own route [keeps that route](may_follow) unless the two
//! agree, and publishes a [`KeptRoute`]. A repair [locates](locate) each topic from those routes and from the
//! brokers, and [rebuilds](rebuild()) its migration record. The record then has the time of the repair, which
//! tells every client to follow the registry again.

mod client;
mod evidence;
mod kept_route;
mod rebuild;
#[cfg(test)]
mod tests;

pub use self::{
    client::{NodeVersion, RouteView, is_older, may_follow},
    evidence::{Claim, CopyEvidence, CopyState, Doubt, Evidence, GroupEvidence, locate},
    kept_route::KeptRoute,
    rebuild::{Repair, rebuild},
};
use super::{History, Phase, Record};
use crate::metadata::name::ClusterName;

const REPAIRED_AT: &str = "repairedAt";

impl Record {
    /// Returns when a repair has last confirmed the topic's cluster, in Unix milliseconds, or 0.
    pub fn repaired_at_ms(&self) -> u64 {
        self.others.get(REPAIRED_AT).and_then(|at| at.as_u64()).unwrap_or(0)
    }

    /// Returns the time of the latest event in this record, in Unix milliseconds, or 0.
    ///
    /// Versions and transaction ids start again in a rebuilt registry, so only the operators' clocks can
    /// order the records of two registries. Such events are minutes or days apart.
    pub fn last_event_ms(&self) -> u64 {
        let migrations = self.past.iter().map(|past| past.ended_at_ms);
        let increases = self.barriers().into_iter().map(|barrier| barrier.ended_at_ms);
        migrations.chain(increases).fold(self.started_at_ms.max(self.repaired_at_ms()), u64::max)
    }

    /// Returns whether a migration has taken the topic from `cluster`, with or without a fence, and none has
    /// brought it back.
    pub fn has_left(&self, history: &History, cluster: &ClusterName) -> bool {
        let mut moves = history.moves.iter().filter(|it| it.from != it.to && !self.was_aborted(&it.id));
        let last = moves.rfind(|it| it.from == *cluster || it.to == *cluster);
        self.has_fenced(cluster) || last.is_some_and(|last| last.from == *cluster)
    }

    /// Returns the cluster that producers have switched to, if the running migration is that far.
    fn switched_to(&self) -> Option<&ClusterName> {
        match self.phase {
            Phase::Settle | Phase::Drain => self.to.as_ref(),
            Phase::Closing => self.kept(),
            _ => None,
        }
    }

    /// Orders the states of a topic's record by age, also those of different registries.
    fn recency(&self) -> (u64, u8) {
        let progress = match self.phase {
            Phase::Settle | Phase::Drain => 1,
            Phase::Closing => 2,
            Phase::Idle => 3,
            _ => 0,
        };
        (self.last_event_ms(), progress)
    }
}
