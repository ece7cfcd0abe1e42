//! One membership: a client, what it holds, and the workers that its messages go to. Lives on the poll thread.

mod backpressure;
pub(crate) mod close;
pub(crate) mod connect;
mod dispatch;
pub(crate) mod group_lookup;
pub(crate) mod manual_assign;
mod metadata;
mod seek;
pub(crate) mod start_offset_lookup;

pub(crate) use self::backpressure::PollDirective;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::TryRecvError;
use tracing::{debug, info, warn};
use zms_core::{consumer::backpressure::Watermarks, routing::cutover::ClientTarget};

use self::{
    connect::OpenedClient,
    start_offset_lookup::{LookupClientFactory, StartOffsetLookup},
};
use super::{
    options::MemberLimits,
    partition::{
        assigned::AssignedPartitions,
        commit::{CommitScheduler, commit_timed_out},
        epoch::PartitionEpoch,
        timer::{ErrorStreak, Timer},
    },
    worker::pool::Pool,
};
use crate::engine::{ConsumerClient, ConsumerControl, EngineError, FailureKind, Records};

/// How long a poll waits when there is nothing to wait for but messages.
const IDLE_POLL: Duration = Duration::from_millis(100);
/// The same while the group moves: what is to be done for that comes between polls.
const MOVING_POLL: Duration = Duration::from_millis(10);
/// How long a poll waits while a buffer is full: workers that run dry wait for its end. Fast handlers empty a share of the
/// buffer within a millisecond, so the first waits are brief, and each is twice the one before up to the longest.
const BRIEF_POLL: Duration = Duration::from_micros(250);
const FULL_POLL: Duration = Duration::from_millis(5);
/// Taken for the size of a message before any was seen, so that the first fetch of large ones stays small.
const UNKNOWN_SIZE: usize = 64 << 10;
/// Limit on questions to the broker between polls.
const QUESTION_LIMIT: Duration = Duration::from_secs(2);
/// Between looks at how far the logs reach.
const ENDS_EVERY: Duration = Duration::from_secs(1);
/// Between commits while a move to another cluster waits for them.
const HURRIED_COMMIT: Duration = Duration::from_millis(50);

/// How long the last commit may take in any case.
const LAST_CHANCE: Duration = Duration::from_secs(2);
/// How long the last commit may take if it holds only unchanged offsets.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Member {
    pub(crate) target: ClientTarget,
    /// It came from another cluster.
    pub(crate) moved: bool,
    pub(crate) assigned: Arc<AssignedPartitions>,
    pub(crate) pool: Pool,
    client: Box<dyn ConsumerClient>,
    lookup_clients: LookupClientFactory,
    /// For the starts that the cluster did not tell when it was asked first.
    search: Option<StartOffsetLookup>,
    limits: MemberLimits,
    records: Vec<Records>,
    /// Size of the largest record in the last batch that had any.
    typical: usize,
    commits: CommitScheduler,
    questions: Timer,
    polls: ErrorStreak,
    /// The revision of the assignment at which the coordinator last rejected the client's assignors.
    rejected_at: Option<u64>,
    recovery: Timer,
    poll_limit: Duration,
    /// Whether the last poll brought records.
    fetched: bool,
    /// When the ends of the logs are noted next.
    ends_at: Instant,
    metadata: metadata::MetadataRefresh,
}

impl Member {
    pub(crate) fn new(
        target: ClientTarget,
        moved: bool,
        OpenedClient { client, assigned, lookup_clients }: OpenedClient,
        pool: Pool,
        limits: MemberLimits,
    ) -> Self {
        let now = Instant::now();
        Self {
            target,
            moved,
            assigned,
            pool,
            client,
            lookup_clients,
            search: None,
            limits,
            records: Vec::new(),
            typical: UNKNOWN_SIZE,
            commits: CommitScheduler::new(now + limits.commit_interval),
            questions: Timer::new(now),
            polls: ErrorStreak::default(),
            rejected_at: None,
            recovery: Timer::new(now),
            poll_limit: IDLE_POLL,
            fetched: false,
            ends_at: now,
            metadata: metadata::MetadataRefresh::new(now),
        }
    }

    /// Applies a new route and placement that need no new client.
    pub(crate) fn follow(&mut self, target: ClientTarget) {
        self.assigned.set_start_rule(target.placement.start.clone());
        self.target = target;
    }

    /// What the client reports now, if it reports errors, and since when.
    pub(crate) fn failure(&self) -> Option<(&EngineError, Instant)> {
        self.polls.present()
    }

    /// Whether the coordinator has rejected the client's assignors since its last assignment.
    pub(crate) fn is_rejected(&self) -> bool {
        self.rejected_at == Some(self.assigned.revision())
    }

    /// One turn: fetch, hand over, set what flows, commit what is due. An error means that the client is useless.
    pub(crate) fn poll_once(&mut self, directive: PollDirective) -> Result<(), EngineError> {
        self.serve(directive)?;
        self.commit_on_time(directive);
        self.refresh_metadata();
        if Instant::now() >= self.ends_at {
            self.track_logs();
        }
        Ok(())
    }

    fn serve(&mut self, directive: PollDirective) -> Result<(), EngineError> {
        let load = self.assigned.shared.gauge.load();
        let marks = Watermarks::new(self.limits.buffer, self.assigned.states().len());
        let batch = marks.batch(load, self.typical, self.limits.batch);
        self.assigned.hold(directive.hold(!marks.has_room(load)));
        let polled = self.client.poll(self.poll_limit, batch, &mut self.records);
        if self.assigned.detect_recreated_topic(self.client.known_topic_id()) {
            // They were fetched at offsets of the deleted topic.
            self.records.clear();
        }
        self.fetched = !self.records.is_empty();
        self.dispatch();
        self.note(polled)?;
        if self.assigned.take_purge_request() {
            let dropped = self.pool.purge();
            self.assigned.shared.stats.dropped.add(dropped);
        }
        self.resolve();
        self.regulate(directive);
        Ok(())
    }

    /// Stops fetching and skips what is queued; what runs may end until `deadline`. Polls on meanwhile, so that the group does not take the member for dead. How many handlers were left running.
    pub(crate) fn drain(&mut self, deadline: impl Fn() -> Instant) -> usize {
        let running = |assignments: &[Arc<PartitionEpoch>]| {
            assignments.iter().map(|assignment| assignment.running()).sum::<usize>()
        };
        self.track_logs();
        self.assigned.stop_all();
        self.regulate(PollDirective::LEAVE);
        self.poll_limit = FULL_POLL;
        while running(&self.assigned.assignments()) > 0 && Instant::now() < deadline() {
            if self.poll_once(PollDirective::LEAVE).is_err() {
                break;
            }
            // What was given meanwhile is not begun either.
            self.assigned.stop_all();
        }
        running(&self.assigned.assignments())
    }

    /// Commits what is done, for the last time.
    ///
    /// A group that is forming anew takes no commit, or answers it only when it stands, for the coordinator keeps the order
    /// of this member's requests and joining is one of them. It is waited for until `deadline`, and served meanwhile, as it
    /// may wait for this member; a cluster that cannot be reached is not waited for.
    pub(crate) fn final_commit(&mut self, deadline: impl Fn() -> Instant) {
        let begun = Instant::now();
        self.poll_limit = FULL_POLL;
        if self.failure().is_none() {
            self.commits.refresh();
        }
        let error = loop {
            let answer = self.commits.finish(&mut *self.client, &self.assigned);
            let waited = begun.elapsed();
            let in_time = Instant::now() < deadline();
            match answer {
                Some(Ok(())) => return,
                // Only the refresh of unchanged offsets is outstanding, so no progress is lost.
                _ if (answer.is_some() || waited > REFRESH_TIMEOUT || !in_time)
                    && self.assigned.committer.is_up_to_date(&self.assigned.assignments()) =>
                {
                    return;
                }
                Some(Err(error)) if error.kind != FailureKind::Superseded || !in_time => break error,
                None if waited > LAST_CHANCE && (!in_time || self.failure().is_some()) => {
                    break commit_timed_out(waited);
                }
                Some(Err(_)) | None => {}
            }
            if let Err(error) = self.serve(PollDirective::LEAVE) {
                break error;
            }
            self.assigned.stop_all();
        };
        warn!(group = %self.target.route.group, cluster = %self.target.route.cluster.name, %error,
              "last commit failed; what was done since the one before will be handled again");
    }

    /// Takes the member apart. What still runs completes too late.
    pub(crate) fn into_parts(mut self) -> (Box<dyn ConsumerClient>, Pool) {
        self.pool.remember(self.assigned.abandon());
        self.assigned.shared.stats.dropped.add(self.pool.purge());
        (self.client, self.pool)
    }

    /// What the client's thread may ask and order.
    pub(crate) fn control(&self) -> &dyn ConsumerControl {
        &*self.client
    }

    /// A partition begins anew: moves the client there before it fetches again, and has that committed.
    pub(crate) fn settle(&mut self, directive: PollDirective) {
        self.regulate(directive);
        self.commits.not_later_than(Instant::now());
    }

    fn note(&mut self, polled: Result<(), EngineError>) -> Result<(), EngineError> {
        let (group, cluster) = (&self.target.route.group, &self.target.route.cluster.name);
        if let Err(error) = &polled {
            if error.is_assignor_mismatch() {
                self.rejected_at = Some(self.assigned.revision());
                return Ok(());
            }
            self.assigned.shared.stats.poll_errors.increment();
            if matches!(error.kind, FailureKind::Fatal | FailureKind::Fenced) {
                return polled;
            }
        }
        match polled.err().or_else(|| self.assigned.take_error()) {
            Some(error) if self.polls.take(&error, Instant::now()) => {
                warn!(%group, %cluster, %error, "client reports an error; polling goes on");
            }
            // A client that fails without waiting must not spin. Where others flow, they go on.
            Some(_) if self.fetched => std::thread::sleep(FULL_POLL),
            Some(_) => std::thread::sleep(IDLE_POLL),
            None => self.look_for_recovery(),
        }
        Ok(())
    }

    /// A client that is refused says so once and is quiet then, so that a streak of errors is over only when the cluster
    /// answers what it is asked.
    fn look_for_recovery(&mut self) {
        let now = Instant::now();
        if !self.polls.is_quiet(now) || !self.recovery.is_due(now) || self.commits.is_failing() {
            return;
        }
        match self.ask() {
            Ok(()) => {
                self.recovery.succeed(now);
                if let Some((error, count)) = self.polls.end() {
                    let (group, cluster) = (&self.target.route.group, &self.target.route.cluster.name);
                    info!(%group, %cluster, %error, count, "client works again");
                }
            }
            Err(error) => {
                debug!(%error, "client does not work yet");
                self.recovery.fail(Instant::now());
            }
        }
    }

    /// Whether the topic is there and, if that was refused, the group is open to this client.
    fn ask(&self) -> Result<(), EngineError> {
        if self.client.partitions(QUESTION_LIMIT)? == 0 {
            let reason = format!("topic {} does not exist on this cluster", self.target.route.topic);
            return Err(EngineError { kind: FailureKind::UnknownTopic, reason });
        }
        match self.polls.present() {
            Some((error, _)) if error.kind.is_lasting() => {
                let any = self.assigned.states().keys().next().copied().unwrap_or(0);
                self.client.committed(&[any], QUESTION_LIMIT).map(drop)
            }
            _ => Ok(()),
        }
    }

    fn resolve(&mut self) {
        if self.assigned.unresolved().is_empty() || self.assigned.awaits_cutover() {
            self.search = None;
            return;
        }
        let revision = self.assigned.revision();
        if self.search.as_ref().is_none_or(|search| search.revision != revision) {
            self.search = match StartOffsetLookup::start(&self.assigned, &self.lookup_clients) {
                Ok(search) => Some(search),
                Err(error) => {
                    let reason = format!("no thread to find out where partitions start: {error}");
                    self.assigned.store_error(Some(EngineError { kind: FailureKind::Other, reason }));
                    None
                }
            };
        }
        while let Some(search) = &self.search {
            match search.query.try_recv() {
                Ok(starts) => {
                    self.assigned.begin_late(starts);
                    self.commits.not_later_than(Instant::now());
                }
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => self.search = None,
            }
        }
    }

    /// Records each partition's log range, and advances idle partitions over offsets that hold no record to handle.
    fn track_logs(&mut self) {
        self.ends_at = Instant::now() + ENDS_EVERY;
        if self.assigned.new_topic_id.get().is_some() {
            return;
        }
        for assignment in self.assigned.assignments() {
            let partition = assignment.partition;
            if let Some(end) = self.client.known_end(partition) {
                assignment.set_log_end(end);
            }
            let (fetched, log_start) = (self.client.fetch_position(partition), self.log_start(partition));
            // Until a pending seek is done, the client's position is unrelated to the assignment's.
            let is_positioned =
                self.assigned.states().get(&partition).is_some_and(|slot| !slot.seek && !slot.fresh);
            let Some(fetched) = fetched.filter(|_| is_positioned) else { continue };
            let mut book = assignment.progress();
            let gap = book.tracker.next()..fetched;
            if !gap.is_empty() && book.tracker.span() == 0 && !book.tracker.is_stopped() {
                book.tracker.pass_to(fetched);
                drop(book);
                self.assigned.report_gaps(partition, &[gap], log_start);
            }
        }
    }

    /// The last known log start offset. The client forgets it whenever a fetch fails.
    fn log_start(&self, partition: i32) -> i64 {
        let known = self.client.known_start(partition);
        self.assigned.states().get_mut(&partition).map_or(0, |slot| {
            slot.log_start = known.unwrap_or(slot.log_start);
            slot.log_start
        })
    }

    fn commit_on_time(&mut self, directive: PollDirective) {
        let interval = self.commit_interval(directive);
        if directive.urgent {
            // The last one may have set the next to a time that nobody had to wait for yet.
            self.commits.not_later_than(Instant::now() + interval);
        }
        self.commits.tick(&mut *self.client, &self.assigned, interval);
    }

    fn commit_interval(&self, directive: PollDirective) -> Duration {
        let usual = self.limits.commit_interval;
        if directive.urgent { usual.min(HURRIED_COMMIT) } else { usual }
    }
}
