//! The only place that commits.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use tracing::{debug, warn};
use zms_core::consumer::{commit_metadata::CommitContext, tracker::Mark};

use super::{assigned::AssignedPartitions, epoch::PartitionEpoch, timer::Timer};
use crate::{
    consumer::status::counts::Stats,
    engine::{CommittedOffset, ConsumerClient, ConsumerControl, EngineError, FailureKind},
};

/// The text beside a position takes at most this many bytes. Brokers take 4,096 unless told otherwise.
const METADATA_LIMIT: usize = 4000;
/// After this long a commit between polls counts as failed. It does not hold the poll thread, so that it may be longer
/// than a slow coordinator takes.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// Unchanged offsets are committed again at this interval. Brokers expire an offset by the time of its last commit if
/// it was committed without group membership, and before Kafka 2.1 always. The shortest retention is one minute.
const REFRESH_INTERVAL: Duration = Duration::from_secs(20);

/// After this many commits in a row that failed, the client counts as failing.
const MANY_FAILURES: u32 = 3;

/// Commits what is due of assignments. After a failure everything is still due, so that the next commit carries the
/// newest positions.
pub(crate) struct OffsetCommitter {
    stats: Arc<Stats>,
    /// The cluster's brokers take no texts as long as ours: positions alone are committed.
    plain: AtomicBool,
    context: Mutex<CommitContext>,
}

/// What is committed in one request.
#[derive(Default)]
pub(crate) struct Round {
    marks: Vec<(Arc<PartitionEpoch>, Mark)>,
    /// It includes unchanged offsets.
    is_refresh: bool,
}

impl OffsetCommitter {
    pub(crate) fn new(stats: Arc<Stats>) -> Self {
        Self { stats, plain: AtomicBool::new(false), context: Mutex::default() }
    }

    /// The metadata that is added to every commit.
    pub(crate) fn context(&self) -> MutexGuard<'_, CommitContext> {
        self.context.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Commits what is due of these assignments, in one request, and waits for the answer.
    pub(crate) fn commit(
        &self,
        control: &dyn ConsumerControl,
        assignments: &[Arc<PartitionEpoch>],
    ) -> Result<(), EngineError> {
        let plain = self.plain.load(Relaxed);
        let result = self.attempt(control, assignments);
        if self.plain.load(Relaxed) == plain { result } else { self.attempt(control, assignments) }
    }

    fn attempt(
        &self,
        control: &dyn ConsumerControl,
        assignments: &[Arc<PartitionEpoch>],
    ) -> Result<(), EngineError> {
        let round = self.due(assignments, false);
        if round.marks.is_empty() {
            return Ok(());
        }
        let answer = control.commit(&self.positions(&round));
        self.progress(round, answer)
    }

    /// Whether the broker has every offset of these assignments.
    pub(crate) fn is_up_to_date(&self, assignments: &[Arc<PartitionEpoch>]) -> bool {
        self.due(assignments, false).marks.is_empty()
    }

    fn due(&self, assignments: &[Arc<PartitionEpoch>], is_refresh: bool) -> Round {
        let limit = if self.plain.load(Relaxed) { 0 } else { METADATA_LIMIT - CommitContext::MAX_LEN };
        let mark = |assignment: &Arc<PartitionEpoch>| {
            let tracker = &assignment.progress().tracker;
            // An offset beyond the log end may belong to a deleted topic. It must not be stored for the new one.
            let is_in_log = assignment.known_end().is_none_or(|end| tracker.position() <= end);
            let mark = if is_refresh && is_in_log { tracker.current(limit) } else { tracker.due(limit) };
            Some((Arc::clone(assignment), mark?))
        };
        Round { marks: assignments.iter().filter_map(mark).collect(), is_refresh }
    }

    fn positions(&self, round: &Round) -> Vec<CommittedOffset> {
        let context = if self.plain.load(Relaxed) { CommitContext::default() } else { *self.context() };
        let position = |(assignment, mark): &(Arc<PartitionEpoch>, Mark)| CommittedOffset {
            partition: assignment.partition,
            offset: mark.offset,
            metadata: context.append_to(mark.offset, &mark.metadata),
        };
        round.marks.iter().map(position).collect()
    }

    fn progress(&self, round: Round, answer: Result<(), EngineError>) -> Result<(), EngineError> {
        if let Err(error) = answer {
            self.stats.commit_failures.increment();
            debug!(%error, partitions = round.marks.len(), "commit failed; the newest positions are committed again");
            if error.kind == FailureKind::TooLarge && !self.plain.swap(true, Relaxed) {
                warn!(%error, limit = METADATA_LIMIT, "the brokers' offset.metadata.max.bytes is too small to note what \
                      is done above a position; positions alone are committed, and a crash repeats more");
            }
            return Err(error);
        }
        self.stats.commits.increment();
        for (assignment, mark) in round.marks {
            assignment.progress().tracker.committed_to(mark);
        }
        Ok(())
    }
}

/// The commits between polls, which never keep the poll thread waiting: one at a time is on its way.
pub(crate) struct CommitScheduler {
    timer: Timer,
    under_way: Option<(Round, Instant)>,
    /// From this time on, the next commit includes unchanged offsets.
    refresh_at: Instant,
}

impl CommitScheduler {
    pub(crate) fn new(first: Instant) -> Self {
        Self { timer: Timer::new(first), under_way: None, refresh_at: Instant::now() + REFRESH_INTERVAL }
    }

    /// Includes unchanged offsets in the next commit.
    pub(crate) fn refresh(&mut self) {
        self.refresh_at = Instant::now();
    }

    /// Whether the last commit failed.
    pub(crate) fn are_failing(&self) -> bool {
        self.timer.failures() > 0
    }

    /// The next commit is due at `at`, unless commits are failing.
    pub(crate) fn not_later_than(&mut self, at: Instant) {
        self.timer.not_later_than(at);
    }

    /// Takes in the answer to the last commit and, `interval` after that, begins the next.
    pub(crate) fn turn(
        &mut self,
        client: &mut dyn ConsumerClient,
        assigned: &AssignedPartitions,
        interval: Duration,
    ) {
        self.settle(client, assigned, interval);
        self.timer.not_later_than(self.refresh_at);
        if self.under_way.is_some() || !self.timer.is_due(Instant::now()) {
            return;
        }
        let round = self.next_round(assigned);
        if round.marks.is_empty() {
            self.timer.succeed(Instant::now() + interval);
            return;
        }
        let begun = client.begin_commit(&assigned.committer.positions(&round));
        self.under_way = Some((round, Instant::now() + ANSWER_LIMIT));
        match begun {
            Ok(()) => self.settle(client, assigned, interval),
            Err(error) => self.end(assigned, Err(error), interval),
        }
    }

    /// Commits what is due with no regard to times, for a member that ends: `None` while an answer is awaited.
    pub(crate) fn finish(
        &mut self,
        client: &mut dyn ConsumerClient,
        assigned: &AssignedPartitions,
    ) -> Option<Result<(), EngineError>> {
        if self.under_way.is_some() {
            let answer = client.poll_commit()?;
            let (round, _) = self.under_way.take()?;
            let plain = assigned.committer.plain.load(Relaxed);
            if let Err(error) = assigned.committer.progress(round, answer) {
                // Refused for its texts, it is committed without them.
                if assigned.committer.plain.load(Relaxed) == plain {
                    return Some(Err(error));
                }
            }
        }
        let round = self.next_round(assigned);
        if round.marks.is_empty() {
            return Some(Ok(()));
        }
        match client.begin_commit(&assigned.committer.positions(&round)) {
            Ok(()) => {
                self.under_way = Some((round, Instant::now() + ANSWER_LIMIT));
                None
            }
            Err(error) => Some(assigned.committer.progress(round, Err(error))),
        }
    }

    /// Takes in the answer to the last commit, if it is there.
    pub(crate) fn settle(
        &mut self,
        client: &mut dyn ConsumerClient,
        assigned: &AssignedPartitions,
        interval: Duration,
    ) {
        let Some((_, deadline)) = &self.under_way else { return };
        let given_up = || (Instant::now() >= *deadline).then(|| Err(unanswered(ANSWER_LIMIT)));
        if let Some(answer) = client.poll_commit().or_else(given_up) {
            self.end(assigned, answer, interval);
        }
    }

    fn next_round(&mut self, assigned: &AssignedPartitions) -> Round {
        if assigned.new_topic_id.get().is_some() {
            // The offsets belong to the deleted topic.
            return Round::default();
        }
        let now = Instant::now();
        let refresh = now >= self.refresh_at;
        if refresh {
            self.refresh_at = now + REFRESH_INTERVAL;
        }
        assigned.committer.due(&assigned.assignments(), refresh)
    }

    fn end(&mut self, assigned: &AssignedPartitions, answer: Result<(), EngineError>, interval: Duration) {
        let Some((round, _)) = self.under_way.take() else { return };
        let now = Instant::now();
        let round_was_refresh = round.is_refresh;
        match assigned.committer.progress(round, answer) {
            Ok(()) => self.timer.succeed(now + interval),
            Err(error) => {
                self.timer.fail(now);
                if round_was_refresh {
                    self.refresh();
                }
                // One that fails while the group forms anew is nothing to tell of.
                if error.kind.is_lasting() || self.timer.failures() >= MANY_FAILURES {
                    assigned.store_error(Some(error));
                }
            }
        }
    }
}

pub(crate) fn unanswered(limit: Duration) -> EngineError {
    let reason = format!("no answer to a commit within {limit:.1?}");
    EngineError { kind: FailureKind::Unreachable, reason }
}

#[cfg(test)]
mod tests;
