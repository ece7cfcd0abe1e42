//! Commits offsets.
//!
//! Each partition's [`Tracker`](zms_core::consumer::tracker::Tracker) decides which offset is safe to commit. This
//! module sends it to the broker in one of two ways:
//!
//! - [`OffsetCommitter::commit`] blocks, for use in rebalance callbacks.
//! - [`CommitScheduler`] commits periodically between polls and never blocks the poll thread.
//!
//! A failed request is never resent. Its offsets remain due, so the next request carries the latest ones.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use tracing::{debug, warn};
use zms_core::consumer::{commit_metadata::CommitContext, tracker::OffsetCommit};

use super::{assigned::AssignedPartitions, epoch::PartitionEpoch, timer::Timer};
use crate::{
    consumer::status::counts::Stats,
    engine::{CommittedOffset, ConsumerClient, ConsumerControl, EngineError, FailureKind},
};

/// Brokers accept 4,096 bytes of metadata by default.
const MAX_METADATA_BYTES: usize = 4000;
/// An asynchronous commit does not block polling, so its timeout can allow for a slow coordinator.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Unchanged offsets are committed again at this interval. Brokers expire an offset by the time of its last commit if
/// it was committed without group membership, and before Kafka 2.1 always. The shortest retention is one minute.
const REFRESH_INTERVAL: Duration = Duration::from_secs(20);
/// Consecutive commit failures after which the client is reported as failing.
const MAX_SILENT_FAILURES: u32 = 3;

/// Builds commit requests from the trackers and applies the responses to them.
pub(crate) struct OffsetCommitter {
    stats: Arc<Stats>,
    /// Set once the broker has rejected metadata as too large.
    omit_metadata: AtomicBool,
    context: Mutex<CommitContext>,
}

#[derive(Default)]
struct CommitRequest {
    commits: Vec<(Arc<PartitionEpoch>, OffsetCommit)>,
    /// The request includes unchanged offsets.
    is_refresh: bool,
}

impl OffsetCommitter {
    pub(crate) fn new(stats: Arc<Stats>) -> Self {
        Self { stats, omit_metadata: AtomicBool::new(false), context: Mutex::default() }
    }

    /// Commits the due offsets of `assignments` and waits for the response.
    pub(crate) fn commit(
        &self,
        control: &dyn ConsumerControl,
        assignments: &[Arc<PartitionEpoch>],
    ) -> Result<(), EngineError> {
        let attempt = || {
            let request = self.build_request(assignments, false);
            if request.commits.is_empty() {
                return Ok(());
            }
            let response = control.commit(&self.encode(&request));
            self.handle_response(request, response)
        };
        let had_metadata = self.sends_metadata();
        let result = attempt();
        if had_metadata && !self.sends_metadata() { attempt() } else { result }
    }

    /// Returns `true` if the broker has the latest offsets of `assignments`.
    pub(crate) fn is_up_to_date(&self, assignments: &[Arc<PartitionEpoch>]) -> bool {
        self.build_request(assignments, false).commits.is_empty()
    }

    /// Returns the metadata that is added to every commit.
    pub(crate) fn context(&self) -> MutexGuard<'_, CommitContext> {
        self.context.lock()
    }

    fn sends_metadata(&self) -> bool {
        !self.omit_metadata.load(Relaxed)
    }

    fn build_request(&self, assignments: &[Arc<PartitionEpoch>], is_refresh: bool) -> CommitRequest {
        let max_bytes = if self.sends_metadata() { MAX_METADATA_BYTES - CommitContext::MAX_LEN } else { 0 };
        let commits = assignments.iter().filter_map(|assignment| {
            let tracker = &assignment.progress().tracker;
            // An offset beyond the log end may belong to a deleted topic. It must not be stored for the new one.
            let is_in_log = assignment.known_end().is_none_or(|end| tracker.position() <= end);
            let commit =
                if is_refresh && is_in_log { tracker.current(max_bytes) } else { tracker.due(max_bytes) };
            Some((Arc::clone(assignment), commit?))
        });
        CommitRequest { commits: commits.collect(), is_refresh }
    }

    fn encode(&self, request: &CommitRequest) -> Vec<CommittedOffset> {
        let context = if self.sends_metadata() { *self.context() } else { CommitContext::default() };
        let offsets = request.commits.iter().map(|(assignment, commit)| CommittedOffset {
            partition: assignment.partition,
            offset: commit.offset,
            metadata: context.append_to(commit.offset, &commit.metadata),
        });
        offsets.collect()
    }

    fn handle_response(
        &self,
        request: CommitRequest,
        response: Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        if let Err(error) = response {
            self.stats.commit_failures.increment();
            debug!(%error, partitions = request.commits.len(), "commit failed; the next one carries the latest offsets");
            if error.kind == FailureKind::TooLarge && !self.omit_metadata.swap(true, Relaxed) {
                warn!(%error, limit = MAX_METADATA_BYTES, "the brokers' offset.metadata.max.bytes is too small; \
                      committing offsets without metadata, so a crash redelivers more messages");
            }
            return Err(error);
        }
        self.stats.commits.increment();
        for (assignment, commit) in request.commits {
            assignment.progress().tracker.committed_to(commit);
        }
        Ok(())
    }
}

/// Schedules asynchronous commits. At most one is in flight.
pub(crate) struct CommitScheduler {
    timer: Timer,
    in_flight: Option<InFlightCommit>,
    /// From this time on, the next commit includes unchanged offsets.
    refresh_at: Instant,
}

struct InFlightCommit {
    request: CommitRequest,
    deadline: Instant,
}

impl CommitScheduler {
    pub(crate) fn new(first_commit: Instant) -> Self {
        Self {
            timer: Timer::new(first_commit),
            in_flight: None,
            refresh_at: Instant::now() + REFRESH_INTERVAL,
        }
    }

    /// Handles the response to the last commit, and sends the next one `interval` after it. Called after every poll.
    pub(crate) fn tick(
        &mut self,
        client: &mut dyn ConsumerClient,
        assigned: &AssignedPartitions,
        interval: Duration,
    ) {
        self.poll_response(client, assigned, interval);
        self.timer.not_later_than(self.refresh_at);
        if self.in_flight.is_some() || !self.timer.is_due(Instant::now()) {
            return;
        }
        match self.send(client, assigned) {
            None => self.timer.succeed(Instant::now() + interval),
            Some(Ok(())) => self.poll_response(client, assigned, interval),
            Some(Err(error)) => self.complete(assigned, Err(error), interval),
        }
    }

    /// Drives the final commit of a closing member, ignoring the timer. Returns `None` while a response is pending.
    pub(crate) fn finish(
        &mut self,
        client: &mut dyn ConsumerClient,
        assigned: &AssignedPartitions,
    ) -> Option<Result<(), EngineError>> {
        let committer = &assigned.committer;
        if self.in_flight.is_some() {
            let response = client.poll_commit()?;
            let had_metadata = committer.sends_metadata();
            let result = committer.handle_response(self.in_flight.take()?.request, response);
            // If only the metadata was rejected, commit again without it.
            if result.is_err() && committer.sends_metadata() == had_metadata {
                return Some(result);
            }
        }
        match self.send(client, assigned) {
            None => Some(Ok(())),
            Some(Ok(())) => None,
            Some(Err(error)) => Some(committer.handle_response(self.in_flight.take()?.request, Err(error))),
        }
    }

    /// Includes unchanged offsets in the next commit.
    pub(crate) fn refresh(&mut self) {
        self.refresh_at = Instant::now();
    }

    /// Brings the next commit forward to `at`, unless the scheduler is backing off.
    pub(crate) fn not_later_than(&mut self, at: Instant) {
        self.timer.not_later_than(at);
    }

    /// Returns `true` if the last commit failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.timer.failures() > 0
    }

    /// Starts a commit. Returns `None` if no offset is due.
    fn send(
        &mut self,
        client: &mut dyn ConsumerClient,
        assigned: &AssignedPartitions,
    ) -> Option<Result<(), EngineError>> {
        if assigned.new_topic_id.get().is_some() {
            // The offsets belong to the deleted topic.
            return None;
        }
        let now = Instant::now();
        let is_refresh = now >= self.refresh_at;
        if is_refresh {
            self.refresh_at = now + REFRESH_INTERVAL;
        }
        let request = assigned.committer.build_request(&assigned.assignments(), is_refresh);
        if request.commits.is_empty() {
            return None;
        }
        let result = client.begin_commit(&assigned.committer.encode(&request));
        self.in_flight = Some(InFlightCommit { request, deadline: Instant::now() + COMMIT_TIMEOUT });
        Some(result)
    }

    fn poll_response(
        &mut self,
        client: &mut dyn ConsumerClient,
        assigned: &AssignedPartitions,
        interval: Duration,
    ) {
        let Some(commit) = &self.in_flight else { return };
        let timed_out = || (Instant::now() >= commit.deadline).then(|| Err(commit_timed_out(COMMIT_TIMEOUT)));
        if let Some(response) = client.poll_commit().or_else(timed_out) {
            self.complete(assigned, response, interval);
        }
    }

    fn complete(
        &mut self,
        assigned: &AssignedPartitions,
        response: Result<(), EngineError>,
        interval: Duration,
    ) {
        let Some(InFlightCommit { request, .. }) = self.in_flight.take() else { return };
        let (now, was_refresh) = (Instant::now(), request.is_refresh);
        let Err(error) = assigned.committer.handle_response(request, response) else {
            self.timer.succeed(now + interval);
            return;
        };
        self.timer.fail(now);
        if was_refresh {
            self.refresh();
        }
        // An occasional failure is normal during a rebalance.
        if error.kind.is_lasting() || self.timer.failures() >= MAX_SILENT_FAILURES {
            assigned.store_error(Some(error));
        }
    }
}

pub(crate) fn commit_timed_out(timeout: Duration) -> EngineError {
    EngineError { kind: FailureKind::Unreachable, reason: format!("commit timed out after {timeout:.1?}") }
}

#[cfg(test)]
mod tests;
