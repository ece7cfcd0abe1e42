//! One membership: a client, what it holds, and the workers that its messages go to. Lives on the poll thread.

mod booking;
mod metadata;
mod valves;

pub(super) use valves::Wish;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tracing::{debug, info, warn};
use zms_core::{
    consumer::backpressure::{Load, Marks},
    migration::ClusterPlacement,
    routing::route::GroupRoute,
};

use super::{
    assignment::Assignment,
    commit::{Rounds, unanswered},
    holdings::Holdings,
    moving::place_on,
    opening::Opened,
    pace::{Streak, Timer},
    pool::Pool,
    search::{Inquirer, Search},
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

/// The limits that a member keeps.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) buffer: Load,
    pub(super) batch: usize,
    pub(super) ahead: usize,
    pub(super) commit_interval: Duration,
}

pub(super) struct Member {
    pub(super) route: Arc<GroupRoute>,
    /// What it has to do on its cluster.
    pub(super) place: ClusterPlacement,
    /// It came from another cluster.
    pub(super) moved: bool,
    pub(super) holdings: Arc<Holdings>,
    pub(super) pool: Pool,
    client: Box<dyn ConsumerClient>,
    inquirer: Inquirer,
    /// For the starts that the cluster did not tell when it was asked first.
    search: Option<Search>,
    limits: Limits,
    records: Vec<Records>,
    /// Size of the largest record in the last batch that had any.
    typical: usize,
    commits: Rounds,
    questions: Timer,
    polls: Streak,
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
    pub(super) fn new(
        (route, moved): (Arc<GroupRoute>, bool),
        Opened { client, holdings, inquirer }: Opened,
        pool: Pool,
        limits: Limits,
    ) -> Self {
        let now = Instant::now();
        Self {
            place: place_on(&route),
            route,
            moved,
            holdings,
            pool,
            client,
            inquirer,
            search: None,
            limits,
            records: Vec::new(),
            typical: UNKNOWN_SIZE,
            commits: Rounds::new(now + limits.commit_interval),
            questions: Timer::new(now),
            polls: Streak::default(),
            rejected_at: None,
            recovery: Timer::new(now),
            poll_limit: IDLE_POLL,
            fetched: false,
            ends_at: now,
            metadata: metadata::MetadataRefresh::new(now),
        }
    }

    /// Another route that the same client serves.
    pub(super) fn follow(&mut self, route: Arc<GroupRoute>) {
        self.place = place_on(&route);
        self.holdings.start_by(self.place.start.clone());
        self.route = route;
    }

    /// What the client reports now, if it reports errors, and since when.
    pub(super) fn failure(&self) -> Option<(&EngineError, Instant)> {
        self.polls.present()
    }

    /// Whether the coordinator has rejected the client's assignors since its last assignment.
    pub(super) fn is_rejected(&self) -> bool {
        self.rejected_at == Some(self.holdings.revision())
    }

    /// One turn: fetch, hand over, set what flows, commit what is due. An error means that the client is useless.
    pub(super) fn turn(&mut self, wish: Wish) -> Result<(), EngineError> {
        self.serve(wish)?;
        self.commit_on_time(wish);
        self.refresh_metadata();
        if Instant::now() >= self.ends_at {
            self.track_logs();
        }
        Ok(())
    }

    fn serve(&mut self, wish: Wish) -> Result<(), EngineError> {
        let load = self.holdings.books.gauge.load();
        let marks = Marks::new(self.limits.buffer, self.holdings.slots().len());
        let batch = marks.batch(load, self.typical, self.limits.batch);
        self.holdings.hold(wish.hold(!marks.has_room(load)));
        let polled = self.client.poll(self.poll_limit, batch, &mut self.records);
        if self.holdings.detect_recreated_topic(self.client.known_topic_id()) {
            // They were fetched at offsets of the deleted topic.
            self.records.clear();
        }
        self.fetched = !self.records.is_empty();
        self.dispatch();
        self.note(polled)?;
        if self.holdings.take_untidy() {
            let dropped = self.pool.purge();
            self.holdings.books.stats.dropped.add(dropped);
        }
        self.resolve();
        self.regulate(wish);
        Ok(())
    }

    /// Stops fetching and skips what is queued; what runs may end until `deadline`. Polls on meanwhile, so that the group does not take the member for dead. How many handlers were left running.
    pub(super) fn wind_up(&mut self, deadline: impl Fn() -> Instant) -> usize {
        let running = |assignments: &[Arc<Assignment>]| {
            assignments.iter().map(|assignment| assignment.running()).sum::<usize>()
        };
        self.track_logs();
        self.holdings.stop_all();
        self.regulate(Wish::LEAVE);
        self.poll_limit = FULL_POLL;
        while running(&self.holdings.assignments()) > 0 && Instant::now() < deadline() {
            if self.turn(Wish::LEAVE).is_err() {
                break;
            }
            // What was given meanwhile is not begun either.
            self.holdings.stop_all();
        }
        running(&self.holdings.assignments())
    }

    /// Commits what is done, for the last time.
    ///
    /// A group that is forming anew takes no commit, or answers it only when it stands, for the coordinator keeps the order
    /// of this member's requests and joining is one of them. It is waited for until `deadline`, and served meanwhile, as it
    /// may wait for this member; a cluster that cannot be reached is not waited for.
    pub(super) fn last_commit(&mut self, deadline: impl Fn() -> Instant) {
        let begun = Instant::now();
        self.poll_limit = FULL_POLL;
        if self.failure().is_none() {
            self.commits.refresh();
        }
        let error = loop {
            let answer = self.commits.finish(&mut *self.client, &self.holdings);
            let waited = begun.elapsed();
            let in_time = Instant::now() < deadline();
            match answer {
                Some(Ok(())) => return,
                // Only the refresh of unchanged offsets is outstanding, so no progress is lost.
                _ if (answer.is_some() || waited > REFRESH_TIMEOUT || !in_time)
                    && self.holdings.committer.is_up_to_date(&self.holdings.assignments()) =>
                {
                    return;
                }
                Some(Err(error)) if error.kind != FailureKind::Superseded || !in_time => break error,
                None if waited > LAST_CHANCE && (!in_time || self.failure().is_some()) => {
                    break unanswered(waited);
                }
                Some(Err(_)) | None => {}
            }
            if let Err(error) = self.serve(Wish::LEAVE) {
                break error;
            }
            self.holdings.stop_all();
        };
        warn!(group = %self.route.group, cluster = %self.route.cluster.name, %error,
              "last commit failed; what was done since the one before will be handled again");
    }

    /// Takes the member apart. What still runs completes too late.
    pub(super) fn into_parts(mut self) -> (Box<dyn ConsumerClient>, Pool) {
        self.pool.remember(self.holdings.abandon());
        self.holdings.books.stats.dropped.add(self.pool.purge());
        (self.client, self.pool)
    }

    /// What the client's thread may ask and order.
    pub(super) fn control(&self) -> &dyn ConsumerControl {
        &*self.client
    }

    /// A partition begins anew: moves the client there before it fetches again, and has that committed.
    pub(super) fn settle(&mut self, wish: Wish) {
        self.regulate(wish);
        self.commits.not_later_than(Instant::now());
    }

    fn note(&mut self, polled: Result<(), EngineError>) -> Result<(), EngineError> {
        let (group, cluster) = (&self.route.group, &self.route.cluster.name);
        if let Err(error) = &polled {
            if error.is_assignor_mismatch() {
                self.rejected_at = Some(self.holdings.revision());
                return Ok(());
            }
            self.holdings.books.stats.poll_errors.increment();
            if matches!(error.kind, FailureKind::Fatal | FailureKind::Fenced) {
                return polled;
            }
        }
        match polled.err().or_else(|| self.holdings.take_error()) {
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
        if !self.polls.is_quiet(now) || !self.recovery.is_due(now) || self.commits.are_failing() {
            return;
        }
        match self.ask() {
            Ok(()) => {
                self.recovery.succeed(now);
                if let Some((error, count)) = self.polls.end() {
                    let (group, cluster) = (&self.route.group, &self.route.cluster.name);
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
            let reason = format!("topic {} does not exist on this cluster", self.route.topic);
            return Err(EngineError { kind: FailureKind::UnknownTopic, reason });
        }
        match self.polls.present() {
            Some((error, _)) if error.kind.is_lasting() => {
                let any = self.holdings.slots().keys().next().copied().unwrap_or(0);
                self.client.committed(&[any], QUESTION_LIMIT).map(drop)
            }
            _ => Ok(()),
        }
    }

    fn resolve(&mut self) {
        if self.holdings.unresolved().is_empty() || self.holdings.awaits_cutover() {
            self.search = None;
            return;
        }
        let revision = self.holdings.revision();
        if self.search.as_ref().is_none_or(|search| search.revision != revision) {
            self.search = match Search::begin(&self.holdings, &self.inquirer) {
                Ok(search) => Some(search),
                Err(error) => {
                    let reason = format!("no thread to find out where partitions start: {error}");
                    self.holdings.keep_error(Some(EngineError { kind: FailureKind::Other, reason }));
                    None
                }
            };
        }
        let Some(search) = &self.search else { return };
        let has_ended = search.has_ended();
        for begins in search.found() {
            self.holdings.begin_late(begins);
            self.commits.not_later_than(Instant::now());
        }
        if has_ended {
            self.search = None;
        }
    }

    /// Records each partition's log range, and advances idle partitions over offsets that hold no record to handle.
    fn track_logs(&mut self) {
        self.ends_at = Instant::now() + ENDS_EVERY;
        if self.holdings.new_topic_id.get().is_some() {
            return;
        }
        for assignment in self.holdings.assignments() {
            let partition = assignment.partition;
            if let Some(end) = self.client.known_end(partition) {
                assignment.note_end(end);
            }
            let (fetched, log_start) = (self.client.fetch_position(partition), self.log_start(partition));
            // Until a pending seek is done, the client's position is unrelated to the assignment's.
            let is_positioned =
                self.holdings.slots().get(&partition).is_some_and(|slot| !slot.seek && !slot.fresh);
            let Some(fetched) = fetched.filter(|_| is_positioned) else { continue };
            let mut book = assignment.book();
            let gap = book.tracker.next()..fetched;
            if !gap.is_empty() && book.tracker.span() == 0 && !book.tracker.is_stopped() {
                book.tracker.pass_to(fetched);
                drop(book);
                self.holdings.report_gaps(partition, &[gap], log_start);
            }
        }
    }

    /// The last known log start offset. The client forgets it whenever a fetch fails.
    fn log_start(&self, partition: i32) -> i64 {
        let known = self.client.known_start(partition);
        self.holdings.slots().get_mut(&partition).map_or(0, |slot| {
            slot.log_start = known.unwrap_or(slot.log_start);
            slot.log_start
        })
    }

    fn commit_on_time(&mut self, wish: Wish) {
        let interval = self.commit_interval(wish);
        if wish.hurry {
            // The last one may have set the next to a time that nobody had to wait for yet.
            self.commits.not_later_than(Instant::now() + interval);
        }
        self.commits.turn(&mut *self.client, &self.holdings, interval);
    }

    fn commit_interval(&self, wish: Wish) -> Duration {
        let usual = self.limits.commit_interval;
        if wish.hurry { usual.min(HURRIED_COMMIT) } else { usual }
    }
}
