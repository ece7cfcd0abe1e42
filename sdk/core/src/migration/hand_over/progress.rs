//! Decides how far a plain group has followed its topic.

use super::{Backlog, Copies, CopyState, PlainGroup, Position, Route, Start};
use crate::metadata::name::ClusterName;

/// The progress of a group on one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// It must stay on its cluster, which has this many unread offsets or may still receive records.
    Reading(u64),
    /// It has finished its cluster, and has start offsets on this one.
    Ready(ClusterName),
    /// It reads the topic's current cluster, and has missed nothing.
    Moved,
    /// It has moved on from this cluster, or passed it, and left this many offsets unread.
    Missed(ClusterName, u64),
    /// Retention has deleted this many offsets before it has read them.
    Expired(u64),
    /// The facts about this cluster do not show where it is.
    Unknown(ClusterName, Uncertainty),
}

/// The reason why a group's progress on a cluster is unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Uncertainty {
    /// The brokers could not be read, for this reason.
    Unreadable(String),
    /// Its commits have expired, or were deleted.
    LostCommits,
    /// It has left a cluster that may still get records for it.
    NotFinal,
    /// It has no start offsets on the cluster.
    NoStartOffsets,
    /// It never commits, and start offsets would hide records from it.
    NeverCommits,
    /// The topic has changed its cluster without a migration.
    ManualSwitch,
    /// It has run without start offsets.
    Bypassed,
    /// Another team may own the group of this name.
    NameTaken,
}

impl PlainGroup {
    /// Judges the group after [`conclude`](Self::conclude).
    pub fn progress(&self, route: &Route, copies: &Copies) -> Progress {
        self.judge(route, copies).unwrap_or_else(|unknown| unknown)
    }

    fn judge(&self, route: &Route, copies: &Copies) -> Result<Progress, Progress> {
        if self.expired > 0 {
            let bypassed = self.positions().filter(|it| it.start == Start::Bypassed);
            let skipped = bypassed.filter_map(|position| {
                let copy = read(position, copies).ok()?;
                Some(position.unread_count(copy))
            });
            return Ok(Progress::Expired(skipped.fold(self.expired, u64::saturating_add)));
        }
        let mut is_passed = true;
        for position in self.positions() {
            let Position { cluster, start, .. } = position;
            let unknown = |reason| Err(Progress::Unknown(cluster.clone(), reason));
            let is_own = *cluster == self.runs_on;
            let is_current = *cluster == self.current.cluster;
            is_passed &= !is_own;
            if position.backlog != Backlog::Open {
                continue;
            }
            if *start == Start::Bypassed {
                return unknown(Uncertainty::Bypassed);
            }
            // Such a group has moved whatever its lag is, so that cluster need not be readable.
            let runs_on_home = is_own && is_current && *start == Start::Used;
            if runs_on_home && !route.is_leaving {
                break;
            }
            let copy = read(position, copies)?;
            let unread = position.unread_count(copy);
            return match start {
                _ if position.is_taken(copy) => unknown(Uncertainty::NameTaken),
                _ if position.has_lost_commits => unknown(Uncertainty::LostCommits),
                Start::Unrecorded => unknown(Uncertainty::ManualSwitch),
                _ if is_passed && unread == 0 => unknown(Uncertainty::NotFinal),
                Start::Missing | Start::AfterCopy | Start::Kept
                    if self.may_load_history() && position.hides_records(copy) =>
                {
                    unknown(Uncertainty::NeverCommits)
                }
                Start::Missing | Start::AfterCopy => unknown(Uncertainty::NoStartOffsets),
                Start::Kept if !position.due_commits(copy, 0).is_empty() => {
                    unknown(Uncertainty::NoStartOffsets)
                }
                _ if is_passed => Ok(Progress::Missed(cluster.clone(), unread)),
                _ if is_own && (!is_current || route.is_leaving) => Ok(Progress::Reading(unread)),
                // A restart there might leave no trace, and the group would seem to have stayed if the topic returns.
                _ if is_current && route.is_leaving && unread == 0 => Ok(Progress::Reading(0)),
                _ => Ok(Progress::Ready(cluster.clone())),
            };
        }
        self.rule_out_return(copies).map(|()| Progress::Moved)
    }

    /// Fails if a finished cluster cannot be read, unless the group has members on the topic's cluster.
    fn rule_out_return(&self, copies: &Copies) -> Result<(), Progress> {
        if read(&self.current, copies).is_ok_and(|copy| copy.has_members) {
            return Ok(());
        }
        let finished = self.former.iter().filter(|it| it.backlog == Backlog::Read);
        let mut queried = finished.filter(|position| copies.contains_key(&position.cluster));
        queried.try_for_each(|position| read(position, copies).map(drop))
    }

    /// Returns a cluster that may have unread records which the group would pass if the topic migrated to
    /// `target`, with their number if it is known. The group reads its own cluster, and then the target.
    pub fn stranded_by(&self, target: &ClusterName, copies: &Copies) -> Option<(&ClusterName, Option<u64>)> {
        let open = self.positions().filter(|it| it.backlog == Backlog::Open && !self.is_dismissed);
        let mut counts = open.map(|position| {
            let count = match &position.cluster {
                _ if position.start == Start::Bypassed => None,
                cluster if cluster == target || *cluster == self.runs_on => Some(0),
                _ => read(position, copies).ok().map(|copy| position.unread_count(copy)),
            };
            (&position.cluster, count)
        });
        counts.find(|(_, count)| *count != Some(0))
    }
}

fn read<'a>(position: &Position, copies: &'a Copies) -> Result<&'a CopyState, Progress> {
    let reason = match copies.get(&position.cluster) {
        Some(Ok(copy)) => return Ok(copy),
        Some(Err(reason)) => reason.clone(),
        None => "it was not read".to_owned(),
    };
    Err(Progress::Unknown(position.cluster.clone(), Uncertainty::Unreadable(reason)))
}
