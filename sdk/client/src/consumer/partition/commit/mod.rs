//! Commits offsets.
//!
//! Each partition's [`Tracker`](zms_core::consumer::tracker::Tracker) decides which offset is safe to commit. This
//! module sends it to the broker in one of two ways:
//!
//! - [`OffsetCommitter::commit`] blocks, for use in rebalance callbacks.
//! - [`CommitScheduler`] commits periodically between polls and never blocks the poll loop.
//!
//! A failed request is not resent as it was. Its offsets remain due, so the next request carries the latest ones.
//! Blocking and final commits send that next request at once if the broker rejected only the size of the metadata.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use tracing::{debug, warn};
use zms_core::{
    consumer::{
        commit_metadata::{CommitContext, CommitMetadata, HistoryWords, StoredProgress},
        tracker::OffsetCommit,
    },
    text::escaped,
};

use super::{
    assigned::{AssignedPartitions, SubscriptionShared},
    epoch::PartitionEpoch,
    replay::PendingReplays,
    timer::Timer,
};
use crate::{
    consumer::status::counts::Stats,
    engine::{CommittedOffset, ConsumerClient, ConsumerControl, EngineError, FailureKind},
};

/// Brokers accept 4,096 bytes of metadata by default.
const MAX_METADATA_BYTES: usize = 4000;
/// An asynchronous commit does not block polling, so its timeout can allow for a slow coordinator.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Unchanged offsets are committed again at this interval. Brokers before Kafka 2.1 expire every offset by the time
/// of its last commit. Later ones do so only for offsets committed without group membership. The shortest retention is
/// one minute.
const REFRESH_INTERVAL: Duration = Duration::from_secs(20);
/// Consecutive commit failures after which the client is reported as failing.
const MAX_SILENT_FAILURES: u32 = 3;

/// Builds commit requests from the trackers and applies the responses to them.
pub(crate) struct OffsetCommitter {
    stats: Arc<Stats>,
    /// Set once the broker has rejected metadata as too large.
    omit_metadata: AtomicBool,
    common_metadata: Mutex<CommitContext>,
    /// See [`HistoryWords::stay`].
    stay: Mutex<Option<String>>,
    replays: PendingReplays,
    /// The commits are those of a reader that has neither a registry nor a membership.
    is_without_registry: bool,
}

struct CommitRequest {
    commits: Vec<(Arc<PartitionEpoch>, OffsetCommit)>,
    offsets: Offsets,
}

/// Selects the offsets that a request includes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Offsets {
    Changed,
    All,
}

impl OffsetCommitter {
    pub(crate) fn new(shared: &SubscriptionShared) -> Self {
        Self {
            stats: Arc::clone(&shared.stats),
            is_without_registry: shared.marks_commits,
            replays: Arc::clone(&shared.replays),
            omit_metadata: AtomicBool::new(false),
            common_metadata: Mutex::default(),
            stay: Mutex::default(),
        }
    }

    /// Commits the due offsets of `epochs` and waits for the response.
    pub(crate) fn commit(
        &self,
        control: &dyn ConsumerControl,
        epochs: &[Arc<PartitionEpoch>],
    ) -> Result<(), EngineError> {
        let request = self.build_request(epochs, Offsets::Changed);
        if request.commits.is_empty() {
            return Ok(());
        }
        let response = control.commit(&self.encode(&request));
        let retry_without_metadata = self.is_metadata_rejected(&response);
        let result = self.handle_response(request, response);
        if retry_without_metadata { self.commit(control, epochs) } else { result }
    }

    /// Returns `true` if the broker has the latest offsets of `epochs`.
    pub(crate) fn is_up_to_date(&self, epochs: &[Arc<PartitionEpoch>]) -> bool {
        self.build_request(epochs, Offsets::Changed).commits.is_empty()
    }

    /// Locks the topic id and the group's start, which are appended to the metadata of every commit.
    pub(crate) fn common_metadata(&self) -> MutexGuard<'_, CommitContext> {
        self.common_metadata.lock()
    }

    /// Sets the stay before which the consumer has finished every other. Returns whether that has changed.
    pub(crate) fn set_stay(&self, id: &str) -> bool {
        let (mut stay, id) = (self.stay.lock(), Some(id).filter(|id| !id.is_empty()));
        let has_changed = stay.as_deref() != id;
        if has_changed {
            *stay = id.map(str::to_owned);
        }
        has_changed
    }

    /// Returns `true` for the first response that rejects the metadata as too large. Handling it turns metadata off.
    fn is_metadata_rejected(&self, response: &Result<(), EngineError>) -> bool {
        self.sends_metadata() && response.as_ref().is_err_and(|error| error.kind == FailureKind::TooLarge)
    }

    pub(crate) fn sends_metadata(&self) -> bool {
        !self.omit_metadata.load(Relaxed)
    }

    fn build_request(&self, epochs: &[Arc<PartitionEpoch>], offsets: Offsets) -> CommitRequest {
        let max_bytes = if self.sends_metadata() {
            MAX_METADATA_BYTES - CommitContext::MAX_LEN - HistoryWords::MAX_LEN
        } else {
            0
        };
        let commits = epochs.iter().filter_map(|epoch| {
            let tracker = &epoch.progress().tracker;
            // An offset beyond the log end may belong to a deleted topic. It must not be stored for the new one.
            let is_in_log = epoch.known_end().is_none_or(|end| tracker.position() <= end);
            let commit = if offsets == Offsets::All && is_in_log {
                tracker.current_commit(max_bytes)
            } else {
                tracker.due(max_bytes)
            };
            Some((Arc::clone(epoch), commit?))
        });
        CommitRequest { commits: commits.collect(), offsets }
    }

    fn encode(&self, request: &CommitRequest) -> Vec<CommittedOffset> {
        let context = if self.sends_metadata() { *self.common_metadata() } else { CommitContext::default() };
        let offsets = request.commits.iter().map(|(epoch, commit)| {
            let mut metadata = context.append_to(commit.offset, &commit.metadata);
            if self.sends_metadata() {
                metadata = CommitMetadata::marked(metadata, self.is_without_registry);
                let stored = epoch.progress().stored;
                let stored = stored.map(|it| StoredProgress { handled: it.handled.min(commit.offset), ..it });
                let replay = self.replays.lock().get(&epoch.partition).cloned();
                let replay = replay.filter(|it| it.cluster == epoch.origin.cluster).map(|it| it.range);
                HistoryWords { stay: self.stay.lock().clone(), stored, replay }
                    .append_to(&mut metadata, &epoch.log_id);
            }
            CommittedOffset { partition: epoch.partition, offset: commit.offset, metadata }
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
            debug!(error = %escaped(&error), partitions = request.commits.len(),
                "commit failed; the next one carries the latest offsets");
            if error.kind == FailureKind::TooLarge && !self.omit_metadata.swap(true, Relaxed) {
                warn!(error = %escaped(&error), limit = MAX_METADATA_BYTES,
                    "the brokers' offset.metadata.max.bytes is too small; \
                      committing offsets without metadata, so a crash redelivers more messages");
            }
            return Err(error);
        }
        self.stats.commits.increment();
        for (epoch, commit) in request.commits {
            epoch.progress().tracker.acknowledge(commit);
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
    /// Whether the last request of the final commit was acknowledged.
    is_final_acknowledged: bool,
}

struct InFlightCommit {
    request: CommitRequest,
    deadline: Instant,
}

enum SendResult {
    NothingDue,
    InFlight,
    Failed(CommitRequest, EngineError),
}

impl CommitScheduler {
    pub(crate) fn new(first_commit: Instant) -> Self {
        Self {
            timer: Timer::new(first_commit),
            in_flight: None,
            refresh_at: Instant::now() + REFRESH_INTERVAL,
            is_final_acknowledged: false,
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
            SendResult::NothingDue => self.timer.reset(Instant::now() + interval),
            SendResult::InFlight => self.poll_response(client, assigned, interval),
            SendResult::Failed(request, error) => self.complete(assigned, request, Err(error), interval),
        }
    }

    /// Drives the final commit of a closing member, ignoring the timer.
    pub(crate) fn poll_final_commit(
        &mut self,
        client: &mut dyn ConsumerClient,
        assigned: &AssignedPartitions,
    ) -> Poll<Result<(), EngineError>> {
        let committer = &assigned.committer;
        if let Some(commit) = self.in_flight.take() {
            let Some(response) = client.poll_commit() else {
                self.in_flight = Some(commit);
                return Poll::Pending;
            };
            self.is_final_acknowledged = response.is_ok();
            let retry_without_metadata = committer.is_metadata_rejected(&response);
            let result = committer.handle_response(commit.request, response);
            if result.is_err() && !retry_without_metadata {
                return Poll::Ready(result);
            }
        }
        match self.send(client, assigned) {
            SendResult::NothingDue => Poll::Ready(Ok(())),
            SendResult::InFlight => Poll::Pending,
            SendResult::Failed(request, error) => Poll::Ready(committer.handle_response(request, Err(error))),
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

    /// Returns `true` if the coordinator has acknowledged a request of the final commit.
    pub(crate) fn is_final_acknowledged(&self) -> bool {
        self.is_final_acknowledged
    }

    /// Returns `true` if the last commit failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.timer.failures() > 0
    }

    fn send(&mut self, client: &mut dyn ConsumerClient, assigned: &AssignedPartitions) -> SendResult {
        if assigned.is_topic_recreated() {
            // The offsets belong to the deleted topic.
            return SendResult::NothingDue;
        }
        let now = Instant::now();
        let offsets = if now >= self.refresh_at { Offsets::All } else { Offsets::Changed };
        if offsets == Offsets::All {
            self.refresh_at = now + REFRESH_INTERVAL;
        }
        let request = assigned.committer.build_request(&assigned.epochs(), offsets);
        if request.commits.is_empty() {
            return SendResult::NothingDue;
        }
        if let Err(error) = client.begin_commit(&assigned.committer.encode(&request)) {
            return SendResult::Failed(request, error);
        }
        self.in_flight = Some(InFlightCommit { request, deadline: Instant::now() + COMMIT_TIMEOUT });
        SendResult::InFlight
    }

    fn poll_response(
        &mut self,
        client: &mut dyn ConsumerClient,
        assigned: &AssignedPartitions,
        interval: Duration,
    ) {
        let Some(commit) = &self.in_flight else { return };
        let timed_out = || (Instant::now() >= commit.deadline).then(|| Err(commit_timed_out(COMMIT_TIMEOUT)));
        if let Some(response) = client.poll_commit().or_else(timed_out)
            && let Some(commit) = self.in_flight.take()
        {
            self.complete(assigned, commit.request, response, interval);
        }
    }

    fn complete(
        &mut self,
        assigned: &AssignedPartitions,
        request: CommitRequest,
        response: Result<(), EngineError>,
        interval: Duration,
    ) {
        let (now, was_refresh) = (Instant::now(), request.offsets == Offsets::All);
        let Err(error) = assigned.committer.handle_response(request, response) else {
            self.timer.reset(now + interval);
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
