//! The partitions that a member holds, as the broker gives and takes them.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use tracing::warn;
use zms_core::{
    consumer::{
        backpressure::Backpressure,
        commit_metadata::{StartTag, TopicId},
        start_offset::StartOffset,
        tracker::{Epoch, Tracker},
    },
    migration::StartRule,
};

use super::{
    commit::OffsetCommitter, epoch::PartitionEpoch, history::AssignmentHistory, pauses::Pauses,
    start_offset::StartOffsetPolicy,
};
use crate::{
    consumer::{
        handler::delivery::Origin,
        options::{offset_store::OffsetStores, tags::Tags},
        status::{
            counts::{Gauge, Stats},
            inspection::{DrainLag, PauseReason},
        },
    },
    engine::{AssignmentListener, ConsumerControl, EngineError, FailureKind, Start},
};

/// What all memberships of a subscription share.
pub(crate) struct SubscriptionShared {
    pub(crate) stats: Arc<Stats>,
    pub(crate) gauge: Arc<Gauge>,
    pub(crate) epochs: AtomicU64,
    pub(crate) drain_limit: Duration,
    pub(crate) pauses: Pauses,
    /// For positions that are not kept at the broker.
    pub(crate) offset_stores: OffsetStores,
    /// Messages wanted; `None`: all.
    pub(crate) tags: Option<Tags>,
    /// Ages are counted from here.
    pub(crate) began: Instant,
    /// What was assigned of the topic so far.
    pub(crate) past: AssignmentHistory,
}

impl SubscriptionShared {
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

/// The partitions held through one client. A client that is replaced keeps its own, so that its last calls cannot
/// touch those of its successor.
pub(crate) struct AssignedPartitions {
    pub(crate) origin: Arc<Origin>,
    pub(crate) shared: Arc<SubscriptionShared>,
    pub(crate) committer: OffsetCommitter,
    /// Set once the topic has been recreated. The client must then be replaced.
    pub(crate) new_topic_id: OnceLock<TopicId>,
    /// How long handlers are waited for when partitions are taken.
    drain_limit: Duration,
    /// Copied out: whoever follows it asks the cluster.
    policy: Mutex<StartOffsetPolicy>,
    /// Why nothing at all may flow now; partitions that are given meanwhile must not flow for an instant.
    hold: Mutex<Option<PauseReason>>,
    // Never held across a call to the client: such calls block, and call back into this listener.
    slots: Mutex<BTreeMap<i32, PartitionState>>,
    joined: AtomicBool,
    revision: AtomicU64,
    untidy: AtomicBool,
    last_error: Mutex<Option<EngineError>>,
}

/// One partition held.
pub(crate) struct PartitionState {
    /// `None` until it is known where to start.
    pub(crate) assignment: Option<Arc<PartitionEpoch>>,
    /// Assigned during the present poll. Records in that poll's batch may stem from before the assignment.
    pub(crate) fresh: bool,
    /// Records were dropped: the client has to move back before it goes on.
    pub(crate) seek: bool,
    /// The log start offset that the client last reported.
    pub(crate) log_start: i64,
    pub(crate) valve: Backpressure,
    /// Closes when the work is too far ahead of the position.
    pub(crate) ahead: Backpressure,
    /// As the client was last told. It lets flow what it assigns, unless told otherwise within the assignment.
    pub(crate) paused: Option<PauseReason>,
}

impl PartitionState {
    fn new(assignment: Option<Arc<PartitionEpoch>>, hold: Option<PauseReason>) -> Self {
        let paused = if assignment.is_none() { Some(PauseReason::Starting) } else { hold };
        Self {
            assignment,
            fresh: true,
            seek: false,
            log_start: 0,
            valve: Backpressure::default(),
            ahead: Backpressure::default(),
            paused,
        }
    }
}

impl AssignedPartitions {
    /// `expelled`: after how long without a poll the group takes the member for dead.
    pub(crate) fn new(
        origin: Arc<Origin>,
        shared: Arc<SubscriptionShared>,
        policy: StartOffsetPolicy,
        expelled: Duration,
    ) -> Self {
        let committer = OffsetCommitter::new(Arc::clone(&shared.stats));
        // What the registry says of the group may be stricter than what the application has set.
        let drain_limit = shared.drain_limit.min(expelled / 2);
        Self {
            origin,
            shared,
            committer,
            new_topic_id: OnceLock::new(),
            drain_limit,
            policy: Mutex::new(policy),
            hold: Mutex::default(),
            slots: Mutex::default(),
            joined: AtomicBool::new(false),
            revision: AtomicU64::new(0),
            untidy: AtomicBool::new(false),
            last_error: Mutex::default(),
        }
    }

    pub(crate) fn states(&self) -> MutexGuard<'_, BTreeMap<i32, PartitionState>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn policy(&self) -> MutexGuard<'_, StartOffsetPolicy> {
        self.policy.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What a move has fixed for partitions that come from now on; nothing when it is over.
    pub(crate) fn set_start_rule(&self, start: Option<StartRule>) {
        self.policy().migration = start;
    }

    /// Sets why nothing at all may flow.
    pub(crate) fn hold(&self, reason: Option<PauseReason>) {
        *self.hold.lock().unwrap_or_else(PoisonError::into_inner) = reason;
    }

    /// Whether the group has answered with an assignment.
    pub(crate) fn is_joined(&self) -> bool {
        self.joined.load(Relaxed)
    }

    /// Whether the start of everything that is held is committed, as the move of this name has fixed it.
    pub(crate) fn has_started(&self, tag: &StartTag) -> bool {
        let is_of_it = self.policy().migration.as_ref().is_some_and(|start| start.tag == *tag);
        let is_committed = |slot: &PartitionState| {
            slot.assignment
                .as_ref()
                .is_some_and(|assignment| assignment.progress().tracker.committed().is_some())
        };
        is_of_it && self.is_joined() && (self.awaits_cutover() || self.states().values().all(is_committed))
    }

    /// Whether everything that is held is handled, and committed, up to these marks.
    pub(crate) fn has_committed(&self, marks: &[i64]) -> bool {
        let is_past = |(&partition, slot): (&i32, &PartitionState)| {
            let committed =
                slot.assignment.as_ref().and_then(|assignment| assignment.progress().tracker.committed());
            committed >= mark_of(marks, partition)
        };
        self.states().iter().all(is_past)
    }

    /// The partitions that are not handled up to these marks.
    pub(crate) fn drain_lag(&self, marks: &[i64]) -> Vec<DrainLag> {
        let behind = |(&partition, slot): (&i32, &PartitionState)| {
            let (mark, assignment) = (mark_of(marks, partition)?, slot.assignment.as_ref()?);
            let tracker = &assignment.progress().tracker;
            let (position, has_in_flight) = (tracker.position(), tracker.span() > 0);
            (position < mark).then_some(DrainLag { partition, position, mark, has_in_flight })
        };
        self.states().iter().filter_map(behind).collect()
    }

    /// There is no message in this stretch: a position at its beginning goes to its end.
    pub(crate) fn skip_gap(&self, partition: i32, gap: &Range<i64>) {
        let assignment = self.states().get(&partition).and_then(|slot| slot.assignment.clone());
        if let Some(assignment) = assignment {
            let tracker = &mut assignment.progress().tracker;
            if tracker.position() == gap.start {
                tracker.pass_to(gap.end);
            }
        }
    }

    /// The same of one that takes all partitions itself.
    pub(crate) fn has_committed_all(&self, marks: &[i64]) -> bool {
        !marks.is_empty() && self.states().len() >= marks.len() && self.has_committed(marks)
    }

    /// Whether workers may hold items of ended assignments; asking resets it.
    pub(crate) fn take_untidy(&self) -> bool {
        self.untidy.swap(false, Relaxed)
    }

    /// Lanes may hold items of ended assignments.
    pub(crate) fn mark_untidy(&self) {
        self.untidy.store(true, Relaxed);
    }

    /// What went wrong while an assignment was taken in or given back, once.
    pub(crate) fn take_error(&self) -> Option<EngineError> {
        self.last_error.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    pub(crate) fn assignments(&self) -> Vec<Arc<PartitionEpoch>> {
        self.states().values().filter_map(|slot| slot.assignment.clone()).collect()
    }

    /// The positions of all that is held.
    pub(crate) fn positions(&self) -> BTreeMap<i32, i64> {
        let assignments = self.assignments();
        assignments.iter().map(|held| (held.partition, held.progress().tracker.position())).collect()
    }

    /// Partitions without a start yet.
    pub(crate) fn unresolved(&self) -> Vec<i32> {
        self.states().iter().filter(|(_, slot)| slot.assignment.is_none()).map(|(p, _)| *p).collect()
    }

    /// Partitions that had no start begin: the client has to move there before they flow. One that was sought meanwhile
    /// stays where it was put.
    pub(crate) fn begin_late(&self, begins: BTreeMap<i32, StartOffset>) {
        let mut slots = self.states();
        for (partition, begin) in begins {
            if let Some(slot) = slots.get_mut(&partition).filter(|slot| slot.assignment.is_none()) {
                self.report_starts([(&partition, &begin)]);
                slot.assignment = Some(self.open(partition, begin));
                slot.seek = true;
            }
        }
    }

    /// Changes whenever partitions are given or taken.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Relaxed)
    }

    /// Nothing begins any more.
    pub(crate) fn stop_all(&self) {
        for assignment in self.assignments() {
            assignment.stop();
        }
    }

    /// Ends all assignments without a commit; those whose handlers still run.
    pub(crate) fn abandon(&self) -> Vec<Arc<PartitionEpoch>> {
        let slots = std::mem::take(&mut *self.states());
        let mut held: Vec<_> = slots.into_values().filter_map(|slot| slot.assignment).collect();
        Self::end(&held);
        self.untidy.store(true, Relaxed);
        held.retain(|assignment| assignment.running() > 0);
        held
    }

    pub(crate) fn open(&self, partition: i32, begin: StartOffset) -> Arc<PartitionEpoch> {
        let epoch = Epoch(self.shared.epochs.fetch_add(1, Relaxed));
        let mut tracker = Tracker::new(epoch, begin.offset, begin.committed);
        tracker.resume(begin.done);
        if let Some(tag) = begin.tag {
            tracker.started_by(tag);
        }
        Arc::new(PartitionEpoch::new(
            Arc::clone(&self.origin),
            partition,
            Arc::clone(&self.shared.gauge),
            tracker,
        ))
    }

    /// Takes partitions out, stopped already: once they are no longer shown, none of their queued work begins.
    fn take(&self, partitions: &[i32]) -> Vec<Arc<PartitionEpoch>> {
        let mut slots = self.states();
        let held = partitions.iter().filter_map(|partition| slots.get(partition)?.assignment.clone());
        let held: Vec<_> = held.inspect(|assignment| assignment.stop()).collect();
        slots.retain(|partition, _| !partitions.contains(partition));
        held
    }

    /// Stops and closes: what still runs completes too late.
    fn end(assignments: &[Arc<PartitionEpoch>]) {
        for assignment in assignments {
            assignment.stop();
            assignment.progress().tracker.close();
        }
    }

    fn commit(&self, control: &dyn ConsumerControl, assignments: &[Arc<PartitionEpoch>]) {
        let mut result = self.committer.commit(control, assignments);
        if matches!(&result, Err(error) if error.kind == FailureKind::Other) {
            result = self.committer.commit(control, assignments);
        }
        self.store_error(result.err());
    }

    pub(crate) fn store_error(&self, error: Option<EngineError>) {
        if error.is_some() {
            *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) = error;
        }
    }
}

impl AssignmentListener for AssignedPartitions {
    fn assigned(&self, control: &dyn ConsumerControl, partitions: &[i32]) -> Vec<(i32, Start)> {
        self.revision.fetch_add(1, Relaxed);
        self.shared.stats.assignments.increment();
        if partitions.is_empty() {
            self.shared.past.record_assignment(&self.origin.topic);
            self.joined.store(true, Relaxed);
            return Vec::new();
        }
        // Given without having been taken: what was in work under the earlier assignment must not count in this one.
        Self::end(&self.take(partitions));
        let begins = self.start_offsets(control, partitions, self.drain_limit);
        self.report_starts(&begins);
        let hold = *self.hold.lock().unwrap_or_else(PoisonError::into_inner);
        let paused = self.shared.pauses.now();
        let (mut assignments, mut pause) = (Vec::new(), Vec::new());
        for &partition in partitions {
            let assignment = begins.get(&partition).map(|begin| self.open(partition, begin.clone()));
            assignments.extend(assignment.clone());
            let slot = PartitionState::new(assignment, hold.or_else(|| paused.reason(partition)));
            pause.extend(slot.paused.map(|_| partition));
            self.states().insert(partition, slot);
        }
        if !pause.is_empty() {
            control.pause(&pause);
        }
        // A start that was chosen is committed at once: a group that begins at the end would otherwise begin at a
        // later end after a crash, and skip what came between.
        self.commit(control, &assignments);
        self.joined.store(true, Relaxed);
        begins.into_iter().map(|(partition, begin)| (partition, Start::At(begin.offset))).collect()
    }

    fn revoked(&self, control: &dyn ConsumerControl, partitions: &[i32], lost: bool) {
        self.revision.fetch_add(1, Relaxed);
        let stats = &self.shared.stats;
        let taken = self.take(partitions);
        stats.revocations.increment();
        if lost {
            stats.losses.increment();
        } else {
            let deadline = Instant::now() + self.drain_limit;
            let busy: Vec<i32> =
                taken.iter().filter(|a| !a.drained_by(deadline)).map(|a| a.partition).collect();
            if !busy.is_empty() {
                stats.drain_timeouts.increment();
                warn!(group = %self.origin.group, cluster = %self.origin.cluster, topic = %self.origin.topic,
                      partitions = ?busy, limit = ?self.drain_limit,
                      "handlers still run while their partitions are taken; their messages will be handled again");
            }
            self.commit(control, &taken);
        }
        Self::end(&taken);
        self.untidy.store(true, Relaxed);
    }
}

fn mark_of(marks: &[i64], partition: i32) -> Option<i64> {
    marks.get(usize::try_from(partition).ok()?).copied()
}
