//! A fake cluster's logs, members, committed offsets and injected faults.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use zms_sdk::producer::FailureKind;
use zms_sdk_client::engine::{CommittedOffset, EngineError, Records, TopicId};

use super::{
    failure,
    log::{Log, records},
};

/// An event that a member receives on a later poll.
#[derive(Debug, Clone)]
pub(crate) enum Event {
    Assign(Vec<i32>),
    Revoke(Vec<i32>),
    Lose(Vec<i32>),
    Fail(EngineError),
    /// The client panics.
    Panic,
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fault that a test can inject")]
pub(crate) struct State {
    pub(super) logs: Vec<Log>,
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) committed: BTreeMap<i32, i64>,
    /// The metadata of the committed offsets.
    pub(crate) commit_metadata: BTreeMap<i32, String>,
    /// Commits with longer metadata are rejected.
    pub(crate) max_metadata: Option<usize>,
    /// While set, asynchronous commits get no response.
    pub(crate) withholds_commit_responses: bool,
    /// The number of asynchronous commits started.
    pub(crate) async_commits: usize,
    /// All accepted commits, in order.
    pub(crate) commits: Vec<(i32, i64)>,
    pub(crate) members: Vec<Member>,
    pub(crate) commit_errors: VecDeque<EngineError>,
    /// Errors for the next timestamp lookups.
    pub(crate) time_errors: VecDeque<EngineError>,
    /// The timestamp of offset 0.
    pub(crate) epoch_ms: i64,
    pub(crate) open_failures: usize,
    /// The number of requests for the partition count.
    pub(crate) partition_requests: usize,
    /// The `sasl.username` that admin clients need.
    pub(crate) admin_user: Option<String>,
    /// While set, probes of new settings fail.
    pub(crate) rejects_probes: bool,
    /// While set, all requests fail.
    pub(crate) down: bool,
    /// Partitions whose offset lookups fail.
    pub(crate) leaderless: BTreeSet<i32>,
    /// Whether partitions are assigned automatically.
    pub(super) auto_assigns: bool,
    /// Commits and closing take this long.
    pub(crate) slow: Duration,
    /// Closing alone takes this long.
    pub(crate) slow_close: Duration,
    /// The number of admin clients opened, and of their requests for committed offsets.
    pub(crate) admin_clients: usize,
    pub(crate) admin_reads: usize,
    /// The number of requests that are waiting for a cluster that is down.
    pub(crate) hanging_requests: usize,
    /// While set, requests to a cluster that is down do not return.
    pub(crate) hangs: bool,
    pub(crate) deliver_at_assignment: bool,
    /// Offsets of partition 0 that were fetched under an earlier assignment and arrive with the next one.
    pub(crate) stale_offsets: Vec<i64>,
}

#[derive(Debug, Default)]
pub(crate) struct Member {
    pub(crate) bootstrap: String,
    pub(crate) group: String,
    pub(crate) properties: BTreeMap<String, String>,
    /// Whether the client assigns its partitions manually instead of joining the group.
    pub(crate) alone: bool,
    pub(crate) events: VecDeque<Event>,
    /// Partitions whose assignment is in progress.
    pub(crate) assigning: Vec<i32>,
    /// The next offset to fetch, for each assigned partition.
    pub(crate) held: BTreeMap<i32, i64>,
    pub(crate) paused: BTreeSet<i32>,
    pub(crate) polls: u64,
    pub(crate) left: bool,
}

impl State {
    pub(super) fn partitions(&self) -> i32 {
        i32::try_from(self.logs.len()).unwrap()
    }

    pub(super) fn log(&self, partition: i32) -> &Log {
        &self.logs[usize::try_from(partition).unwrap()]
    }

    pub(super) fn log_mut(&mut self, partition: i32) -> &mut Log {
        &mut self.logs[usize::try_from(partition).unwrap()]
    }

    /// Rebalances cooperatively: revokes surplus partitions and assigns unowned ones.
    pub(super) fn rebalance(&mut self) {
        let is_member = |member: &Member| !member.left && !member.alone;
        let present: Vec<usize> = (0..self.members.len()).filter(|m| is_member(&self.members[*m])).collect();
        if !self.auto_assigns || present.is_empty() {
            return;
        }
        for partition in 0..self.logs.len() {
            let wanted = present[partition % present.len()];
            let partition = i32::try_from(partition).unwrap();
            let pending = |events: &VecDeque<Event>| {
                events.iter().any(|e| {
                    matches!(e, Event::Assign(p) | Event::Revoke(p) | Event::Lose(p) if p.contains(&partition))
                })
            };
            let holder = present.iter().find(|m| {
                let member = &self.members[**m];
                member.held.contains_key(&partition) || member.assigning.contains(&partition)
            });
            if present.iter().any(|m| pending(&self.members[*m].events)) || holder == Some(&wanted) {
                continue;
            }
            match holder {
                Some(holder) => self.members[*holder].events.push_back(Event::Revoke(vec![partition])),
                None => self.members[wanted].events.push_back(Event::Assign(vec![partition])),
            }
        }
    }

    pub(super) fn commit(&mut self, positions: &[CommittedOffset]) -> Result<(), EngineError> {
        if let Some(error) = self.commit_errors.pop_front() {
            return Err(error);
        }
        if positions.iter().any(|p| self.max_metadata.is_some_and(|longest| p.metadata.len() > longest)) {
            return Err(failure(FailureKind::TooLarge));
        }
        for position in positions {
            self.committed.insert(position.partition, position.offset);
            self.commit_metadata.insert(position.partition, position.metadata.clone());
            self.commits.push((position.partition, position.offset));
        }
        Ok(())
    }

    pub(super) fn fetch(&mut self, member: usize, max: usize, into: &mut Vec<Records>) {
        let Self { members, logs, .. } = self;
        let member = &mut members[member];
        let mut left = max - into.iter().map(Records::len).sum::<usize>();
        for (partition, position) in &mut member.held {
            if member.paused.contains(partition) {
                continue;
            }
            let log = &logs[usize::try_from(*partition).unwrap()];
            let from = log.records.partition_point(|record| record.offset < *position);
            let taken = &log.records[from..][..left.min(log.records.len() - from)];
            *position = taken.last().map_or(*position, |last| last.offset + 1);
            left -= taken.len();
            into.extend(records(*partition, taken));
        }
    }
}
