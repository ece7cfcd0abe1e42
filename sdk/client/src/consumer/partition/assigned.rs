//! The partitions assigned to one client, and the rebalance listener that maintains them.

mod logs;
mod notify;
mod releasing;

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use tracing::warn;
use zms_core::{
    consumer::{
        backpressure::Backpressure,
        commit_metadata::{StartTag, TopicId},
        start_offset::{StartOffset, StartRule},
        tracker::{Epoch, Tracker},
    },
    routing::history::{Visit, offset_of},
};

use super::{
    commit::OffsetCommitter,
    epoch::PartitionEpoch,
    history::AssignmentHistory,
    later_stay::LaterStay,
    notifier::{AssignmentNotifier, Notification},
    offset_reset::report_starts,
    pauses::Pauses,
    release::PollLoop,
    replay::PendingReplays,
    share::Share,
    standstill::Standstill,
    start_offset::{StartOffsetPolicy, start_offsets},
    stored_logs::StoredLogs,
};
use crate::{
    consumer::{
        handler::{
            assignment::AssignmentKind, delivery::Origin, log_id::TopicCopy, running_calls::RunningCalls,
        },
        options::{drain_limit, offset_store::OffsetStores, tags::Tags},
        scheduler::Wakeup,
        status::{
            counts::{Gauge, Stats},
            health::Cause,
            inspection::{DrainLag, PauseReason},
        },
    },
    engine::{
        AssignmentListener, ConsumerControl, EngineError, FailureKind, FetchObstacle, OwnershipDeadline,
        Start, prefetch_budget::PrefetchBudget,
    },
};

/// How long an assignment waits for start offsets. Lookups that take longer continue in the background.
const START_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The epoch numbers that a replay reserves, which are more than it can use.
const REPLAY_EPOCHS: u64 = 1 << 32;

/// State that all clients of a subscription share.
pub(crate) struct SubscriptionShared {
    pub(crate) stats: Arc<Stats>,
    pub(crate) gauge: Arc<Gauge>,
    pub(crate) prefetch: Arc<PrefetchBudget>,
    pub(crate) epochs: AtomicU64,
    pub(crate) drain_limit: Option<Duration>,
    /// The commits must say that the reader has no registry.
    pub(crate) marks_commits: bool,
    pub(crate) pauses: Arc<Pauses>,
    /// For offsets that are not committed to the broker.
    pub(crate) offset_stores: OffsetStores,
    /// Where the next clients on its cluster start and stop, if the consumer has had to catch up.
    pub(crate) visit: Mutex<Option<Visit>>,
    pub(crate) replays: PendingReplays,
    /// The stays that follow the one in `visit`, if that is a former one.
    pub(crate) later_stays: Mutex<Vec<LaterStay>>,
    /// Where the last seek of each partition leads in those stays, by their ids.
    pub(crate) sought_offsets: Mutex<BTreeMap<i32, BTreeMap<String, i64>>>,
    pub(crate) tags: Option<Tags>,
    /// The origin of [`now_ms`](Self::now_ms).
    pub(crate) began: Instant,
    pub(crate) history: AssignmentHistory,
    pub(crate) calls: Arc<RunningCalls>,
    /// Must be notified of everything that the poll loops have to act on.
    pub(crate) wakeup: Arc<Wakeup>,
}

impl SubscriptionShared {
    pub(crate) fn new(
        drain_limit: Option<Duration>,
        offset_stores: OffsetStores,
        tags: Option<Tags>,
    ) -> Self {
        Self {
            stats: Arc::default(),
            gauge: Arc::default(),
            prefetch: Arc::default(),
            epochs: AtomicU64::new(1),
            drain_limit,
            marks_commits: false,
            pauses: Arc::default(),
            offset_stores,
            visit: Mutex::default(),
            replays: Arc::default(),
            later_stays: Mutex::default(),
            sought_offsets: Mutex::default(),
            tags,
            began: Instant::now(),
            history: AssignmentHistory::default(),
            calls: Arc::default(),
            wakeup: Arc::default(),
        }
    }

    /// Creates the state of a replay, which has its own offsets and shares the counters and limits.
    pub(crate) fn for_replay(&self) -> Self {
        Self {
            stats: Arc::clone(&self.stats),
            gauge: Arc::clone(&self.gauge),
            prefetch: Arc::clone(&self.prefetch),
            // The workers tell their calls apart by these numbers.
            epochs: AtomicU64::new(self.epochs.fetch_add(REPLAY_EPOCHS, Relaxed)),
            pauses: Arc::clone(&self.pauses),
            began: self.began,
            calls: Arc::clone(&self.calls),
            wakeup: Arc::clone(&self.wakeup),
            ..Self::new(self.drain_limit, OffsetStores::default(), self.tags.clone())
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

/// The partitions assigned to one client. A replacement client gets a new instance, so late callbacks of the old client
/// cannot affect it.
pub(crate) struct AssignedPartitions {
    pub(crate) origin: Arc<Origin>,
    pub(crate) shared: Arc<SubscriptionShared>,
    pub(crate) committer: OffsetCommitter,
    /// The id of the new topic, once the topic has been deleted and created again. The client must then be replaced.
    pub(crate) recreated_topic_id: OnceLock<TopicId>,
    /// The copy as the registry knows it.
    pub(crate) named_copy: TopicCopy,
    /// The copy that the client reads, once the brokers have told whether it has an id.
    copy: Mutex<Option<TopicCopy>>,
    /// `None` without an assignment callback.
    pub(crate) notifier: Option<AssignmentNotifier>,
    /// The offsets at which the client stops, because the later records belong to a later stay of the topic.
    pub(crate) read_limits: Mutex<Option<Vec<i64>>>,
    /// Set if the application supplies start offsets.
    pub(crate) stored: Option<StoredLogs>,
    /// Why partitions are waiting for those offsets, if the callback has failed or is stuck.
    pub(crate) stored_offsets_problem: Mutex<Option<Cause>>,
    /// Set while partitions of the topic have no owner in the group, or while that cannot be checked.
    pub(crate) assignment_problem: Mutex<Option<Cause>>,
    pub(crate) share: Share,
    /// Set while a client without a registry reads a topic that a migration has fenced.
    pub(crate) fence_problem: Mutex<Option<String>>,
    /// The deadline of each partition's latest assignment.
    owned_until: Mutex<BTreeMap<i32, Option<Arc<OwnershipDeadline>>>>,
    /// How long a revocation waits for running handlers.
    pub(crate) drain_limit: Duration,
    poll_loop: Mutex<Option<Weak<dyn PollLoop>>>,
    overdue_at_shutdown: AtomicUsize,
    /// Cloned before use, because applying it queries the cluster.
    policy: Mutex<StartOffsetPolicy>,
    /// Why all partitions are paused. Newly assigned partitions are paused before they can fetch.
    hold: Mutex<Option<PauseReason>>,
    // Never held across a call to the client: such calls block, and call back into this listener.
    states: Mutex<BTreeMap<i32, PartitionState>>,
    /// Ended assignments whose handlers were still running.
    orphans: Mutex<Vec<Arc<PartitionEpoch>>>,
    joined: AtomicBool,
    /// All partitions have been revoked, and the next assignment has not arrived.
    is_rejoining: AtomicBool,
    revision: AtomicU64,
    needs_purge: AtomicBool,
    last_error: Mutex<Option<EngineError>>,
}

/// The poll loop's state for one assigned partition.
#[derive(Clone)]
pub(crate) struct PartitionState {
    /// `None` until the start offset is known.
    pub(crate) assignment: Option<Arc<PartitionEpoch>>,
    /// Where the group would start, while the application may still supply another offset. A commit of it could
    /// pass over records, and let a migration or a deletion go ahead without them.
    pub(crate) withheld: Option<StartOffset>,
    /// The log has been seen to end here, so a higher stored offset counts records that it has lost.
    pub(crate) max_stored_offset: Option<i64>,
    /// Its log has been replaced during this assignment, so the group's commit is for the earlier one.
    is_replaced: bool,
    /// Assigned during the current poll, whose records may therefore predate the assignment.
    pub(crate) fresh: bool,
    /// The client must seek to the tracker's next offset before it fetches again.
    pub(crate) seek: bool,
    /// The log start offset that the client last reported.
    pub(crate) log_start: i64,
    pub(crate) buffer_backpressure: Backpressure,
    /// Pauses the partition when handling gets too far ahead of the committable offset.
    pub(crate) ahead: Backpressure,
    /// The pause state last applied to the client. A new partition fetches unless the listener pauses it.
    pub(crate) paused: Option<PauseReason>,
    pub(crate) notification: Notification,
    pub(crate) not_due: Option<NotDue>,
    /// What the client last reported to be in its way.
    pub(crate) obstacle: Option<FetchObstacle>,
    pub(crate) standstill: Option<Standstill>,
}

/// The first record of a retry topic's partition that is too far from due to be kept in memory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NotDue {
    pub(crate) offset: i64,
    /// When to fetch it again, in milliseconds since the Unix epoch.
    pub(crate) until_ms: u64,
}

impl PartitionState {
    fn new(assignment: Option<Arc<PartitionEpoch>>, hold: Option<PauseReason>) -> Self {
        let paused = if assignment.is_none() { Some(PauseReason::Starting) } else { hold };
        Self {
            assignment,
            withheld: None,
            max_stored_offset: None,
            is_replaced: false,
            fresh: true,
            seek: false,
            log_start: 0,
            buffer_backpressure: Backpressure::default(),
            ahead: Backpressure::default(),
            paused,
            notification: Notification::Done,
            not_due: None,
            obstacle: None,
            standstill: None,
        }
    }

    pub(crate) fn is_unresolved(&self) -> bool {
        self.assignment.is_none() && self.withheld.is_none()
    }

    fn committed(&self) -> Option<i64> {
        self.assignment.as_ref()?.progress().tracker.committed()
    }
}

impl AssignedPartitions {
    /// `max_poll_interval` is the client's effective poll timeout.
    pub(crate) fn new(
        origin: Arc<Origin>,
        shared: Arc<SubscriptionShared>,
        policy: StartOffsetPolicy,
        max_poll_interval: Duration,
    ) -> Self {
        let committer = OffsetCommitter::new(&shared);
        // The registry may set a shorter poll interval than the application's options assume.
        let drain_limit = drain_limit(shared.drain_limit, max_poll_interval);
        Self {
            read_limits: Mutex::default(),
            named_copy: TopicCopy::named(&origin.cluster, &origin.topic, 0),
            copy: Mutex::default(),
            origin,
            shared,
            committer,
            recreated_topic_id: OnceLock::new(),
            notifier: None,
            stored: None,
            stored_offsets_problem: Mutex::default(),
            assignment_problem: Mutex::default(),
            share: Share::default(),
            fence_problem: Mutex::default(),
            owned_until: Mutex::default(),
            drain_limit,
            poll_loop: Mutex::default(),
            overdue_at_shutdown: AtomicUsize::new(0),
            policy: Mutex::new(policy),
            hold: Mutex::default(),
            states: Mutex::default(),
            orphans: Mutex::default(),
            joined: AtomicBool::new(false),
            is_rejoining: AtomicBool::new(false),
            revision: AtomicU64::new(0),
            needs_purge: AtomicBool::new(false),
            last_error: Mutex::default(),
        }
    }

    pub(crate) fn states(&self) -> MutexGuard<'_, BTreeMap<i32, PartitionState>> {
        self.states.lock()
    }

    pub(crate) fn policy(&self) -> MutexGuard<'_, StartOffsetPolicy> {
        self.policy.lock()
    }

    /// Sets the start rule for partitions that are assigned from now on.
    pub(crate) fn set_start_rule(&self, start: Option<StartRule>) {
        self.policy().migration = start;
    }

    /// Sets the reason why all partitions are paused.
    pub(crate) fn hold(&self, reason: Option<PauseReason>) {
        *self.hold.lock() = reason;
    }

    /// Returns `true` if no partition is meant to make progress.
    pub(crate) fn is_held(&self) -> bool {
        let is_deliberate = |reason| reason != PauseReason::BufferFull;
        let hold = *self.hold.lock();
        hold.is_some_and(is_deliberate) || self.awaits_cutover()
    }

    /// Returns whether the application may have been given `partition`, by a callback or by a message.
    pub(crate) fn offers(&self, partition: i32) -> bool {
        let is_ahead = *self.hold.lock() == Some(PauseReason::Ahead);
        let is_offered = |state: &PartitionState| {
            !matches!(state.notification, Notification::New | Notification::OnDemand)
        };
        !is_ahead && self.states().get(&partition).is_some_and(is_offered)
    }

    /// Returns `true` once the client has received an assignment, even an empty one.
    pub(crate) fn is_joined(&self) -> bool {
        self.joined.load(Relaxed)
    }

    /// Returns `true` while the client has an assignment, even an empty one.
    pub(crate) fn has_assignment(&self) -> bool {
        self.is_joined() && !self.is_rejoining.load(Relaxed)
    }

    /// Returns `true` if every partition has committed its start under the rule with this tag.
    pub(crate) fn has_started(&self, tag: &StartTag) -> bool {
        let has_tag = self.policy().migration.as_ref().is_some_and(|start| start.tag == *tag);
        let is_committed = |state: &PartitionState| state.committed().is_some();
        has_tag && self.is_joined() && (self.awaits_cutover() || self.states().values().all(is_committed))
    }

    /// Returns `true` if every assigned partition is committed up to its offset in `targets`.
    pub(crate) fn has_committed(&self, targets: &[i64]) -> bool {
        self.states().iter().all(|(&partition, state)| state.committed() >= target_of(targets, partition))
    }

    /// Returns `true` if every partition is handled up to its offset in `targets`. One that is not wakes the poll loop when it
    /// gets there.
    pub(crate) fn watch_positions(&self, targets: &[i64]) -> bool {
        let (mut has_reached, waker) = (true, self.shared.wakeup.waker());
        for epoch in self.epochs() {
            if let Some(target) = target_of(targets, epoch.partition) {
                has_reached &= epoch.watch_position(target, &waker);
            }
        }
        has_reached
    }

    pub(crate) fn is_topic_recreated(&self) -> bool {
        self.recreated_topic_id.get().is_some()
    }

    /// Returns the partitions that have not been handled up to `targets`.
    pub(crate) fn drain_lag(&self, targets: &[i64]) -> Vec<DrainLag> {
        let lag = |(&partition, state): (&i32, &PartitionState)| {
            let (mark, assignment) = (target_of(targets, partition)?, state.assignment.as_ref()?);
            let tracker = &assignment.progress().tracker;
            let (position, has_in_flight) = (tracker.position(), tracker.window_len() > 0);
            (position < mark).then_some(DrainLag { partition, position, mark, has_in_flight })
        };
        self.states().iter().filter_map(lag).collect()
    }

    /// Advances a partition over `gap`, which holds no records, if it is at the start of the gap.
    pub(crate) fn skip_gap(&self, partition: i32, gap: &Range<i64>) {
        let assignment = self.states().get(&partition).and_then(|state| state.assignment.clone());
        if let Some(assignment) = assignment {
            let tracker = &mut assignment.progress().tracker;
            if tracker.position() == gap.start {
                tracker.advance_to(gap.end);
            }
        }
    }

    /// Returns and clears the flag that [`request_purge`](Self::request_purge) sets.
    pub(crate) fn take_purge_request(&self) -> bool {
        self.needs_purge.swap(false, Relaxed)
    }

    /// Notes that the pool may hold messages of ended assignments.
    pub(crate) fn request_purge(&self) {
        self.needs_purge.store(true, Relaxed);
    }

    /// Takes the last error that occurred outside a poll, such as in a rebalance callback.
    pub(crate) fn take_error(&self) -> Option<EngineError> {
        self.last_error.lock().take()
    }

    /// Returns the current epoch of each partition whose start offset is known.
    pub(crate) fn epochs(&self) -> Vec<Arc<PartitionEpoch>> {
        self.states().values().filter_map(|state| state.assignment.clone()).collect()
    }

    /// Returns each partition's committable offset.
    pub(crate) fn positions(&self) -> BTreeMap<i32, i64> {
        self.epochs().iter().map(|epoch| (epoch.partition, epoch.progress().tracker.position())).collect()
    }

    /// Returns the partitions whose start offset is not known yet.
    pub(crate) fn unresolved(&self) -> Vec<i32> {
        self.states().iter().filter(|(_, state)| state.is_unresolved()).map(|(p, _)| *p).collect()
    }

    /// Starts partitions whose lookup finished after the rebalance. A seek in the meantime takes precedence.
    pub(crate) fn start_late(&self, mut starts: BTreeMap<i32, StartOffset>) {
        let withheld = self.withhold(&mut starts);
        let mut states = self.states();
        for (partition, start) in withheld {
            if let Some(state) = states.get_mut(&partition).filter(|state| state.is_unresolved()) {
                state.withheld = Some(start);
            }
        }
        for (partition, start) in starts {
            if let Some(state) = states.get_mut(&partition).filter(|state| state.assignment.is_none()) {
                report_starts(self, [(&partition, &start)]);
                state.assignment = Some(self.open(partition, start));
                state.seek = true;
            }
        }
    }

    /// Takes out the starts that follow from neither a commit nor a migration, if the application may know better.
    fn withhold(&self, starts: &mut BTreeMap<i32, StartOffset>) -> BTreeMap<i32, StartOffset> {
        if self.stored.is_none() || self.policy().migration.is_some() {
            return BTreeMap::new();
        }
        let (withheld, committed) =
            std::mem::take(starts).into_iter().partition(|(_, it)| it.committed.is_none());
        *starts = committed;
        withheld
    }

    /// Returns `true` while a history copy leaves the start offsets unknown.
    pub(crate) fn awaits_cutover(&self) -> bool {
        self.policy().migration.as_ref().is_some_and(StartRule::is_pending)
    }

    /// Starts a new epoch for a partition at `offset`, which is committed even if it is lower than before. Returns
    /// `false` if the partition is not assigned.
    pub(crate) fn restart(&self, partition: i32, offset: i64) -> bool {
        let mut states = self.states();
        let Some(state) = states.get_mut(&partition) else { return false };
        if let Some(old) = state.assignment.take() {
            self.close([Arc::clone(&old)]);
            let position = old.progress().tracker.position();
            if offset > position {
                let records = offset.abs_diff(position);
                self.shared.stats.passed_over_seek.add_u64(records);
                warn!(group = %self.origin.group, cluster = %self.origin.cluster, topic = %self.origin.topic, partition,
                      offset, records, "the seek passes over unhandled records");
            }
        }
        state.assignment = Some(self.open(partition, StartOffset::uncommitted(offset)));
        state.seek = true;
        (state.not_due, state.withheld) = (None, None);
        self.request_purge();
        true
    }

    /// Returns whether the consumer reads a stay of the topic that a later one follows.
    pub(crate) fn is_in_former_stay(&self) -> bool {
        self.shared.visit.lock().as_ref().is_some_and(|visit| visit.is_former)
    }

    /// Returns the offset at which the partition's next stay in the same log begins.
    pub(crate) fn read_limit(&self, partition: i32) -> Option<i64> {
        self.read_limits.lock().as_ref().map(|limits| offset_of(limits, partition))
    }

    /// Returns a number that changes with every assignment and revocation.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Relaxed)
    }

    /// Prevents new handler calls on all partitions.
    pub(crate) fn stop_all(&self) {
        for assignment in self.epochs() {
            assignment.stop();
        }
    }

    /// Closes epochs, and keeps those with running handlers so that a release waits for them.
    fn close(&self, epochs: impl IntoIterator<Item = Arc<PartitionEpoch>>) {
        let mut orphans = self.orphans.lock();
        for epoch in epochs {
            epoch.close();
            if epoch.running() > 0 {
                self.shared.calls.add(&epoch);
                orphans.push(epoch);
            }
        }
        orphans.retain(|epoch| epoch.running() > 0);
    }

    pub(crate) fn open(&self, partition: i32, start: StartOffset) -> Arc<PartitionEpoch> {
        let epoch = Epoch(self.shared.epochs.fetch_add(1, Relaxed));
        let stored = self.stored.as_ref().and_then(|stored| stored.progress_at(partition, start.offset));
        let mut tracker = Tracker::new(epoch, start.offset, start.committed);
        tracker.resume(start.done);
        if let Some(tag) = start.tag {
            tracker.set_start_tag(tag);
        }
        let (origin, gauge) = (Arc::clone(&self.origin), Arc::clone(&self.shared.gauge));
        let log_id = self.copy().as_ref().unwrap_or(&self.named_copy).log_id(partition);
        let mut epoch = PartitionEpoch::new(origin, partition, &log_id, gauge, tracker);
        epoch.owned_until = self.owned_until.lock().get(&partition).cloned().flatten();
        epoch.progress().stored = stored;
        Arc::new(epoch)
    }

    /// Stops and removes partitions under one lock, so no queued work starts once they are gone from inspections.
    fn take(&self, partitions: &[i32]) -> Vec<Arc<PartitionEpoch>> {
        let mut states = self.states();
        let epochs = partitions.iter().filter_map(|partition| states.get(partition)?.assignment.clone());
        let epochs: Vec<_> = epochs.inspect(|assignment| assignment.stop()).collect();
        states.retain(|partition, _| !partitions.contains(partition));
        epochs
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
            *self.last_error.lock() = error;
        }
    }
}

impl AssignmentListener for AssignedPartitions {
    fn assigned(&self, control: &dyn ConsumerControl, partitions: &[i32]) -> Vec<(i32, Start)> {
        self.revision.fetch_add(1, Relaxed);
        self.shared.stats.assignments.increment();
        self.is_rejoining.store(false, Relaxed);
        if partitions.is_empty() {
            self.shared.history.record_assignment(&self.origin.topic);
            self.joined.store(true, Relaxed);
            return Vec::new();
        }
        // A partition can be assigned again without a revocation. Earlier work must not count in the new epoch.
        self.close(self.take(partitions));
        let now = Instant::now();
        self.notify_released(partitions, AssignmentKind::Lost, &|| now);
        let mut starts = start_offsets(self, control, partitions, START_LOOKUP_TIMEOUT.min(self.drain_limit));
        let mut withheld = self.withhold(&mut starts);
        report_starts(self, &starts);
        let hold = *self.hold.lock();
        let paused = self.shared.pauses.current();
        let (mut assignments, mut pause) = (Vec::new(), Vec::new());
        for &partition in partitions {
            let owned_until = control.ownership_deadline(partition);
            self.owned_until.lock().insert(partition, owned_until);
            let assignment = starts.get(&partition).map(|start| self.open(partition, start.clone()));
            assignments.extend(assignment.clone());
            let mut state = PartitionState::new(assignment, hold.or_else(|| paused.reason(partition)));
            state.withheld = withheld.remove(&partition);
            if self.notifier.is_some() {
                state.notification = Notification::New;
                state.paused.get_or_insert(PauseReason::Starting);
            }
            pause.extend(state.paused.map(|_| partition));
            self.states().insert(partition, state);
        }
        if !pause.is_empty() {
            control.pause(&pause);
        }
        // Commit the chosen start offsets now. Otherwise a group that starts at the log end would start at a later end
        // after a crash, and skip the records in between.
        self.commit(control, &assignments);
        self.joined.store(true, Relaxed);
        starts.into_iter().map(|(partition, start)| (partition, Start::At(start.offset))).collect()
    }

    fn revoked(&self, control: &dyn ConsumerControl, partitions: &[i32], lost: bool) {
        self.revoke(control, partitions, lost);
    }

    fn prefetch_budget(&self) -> Arc<PrefetchBudget> {
        Arc::clone(&self.shared.prefetch)
    }
}

fn target_of(targets: &[i64], partition: i32) -> Option<i64> {
    targets.get(usize::try_from(partition).ok()?).copied()
}
