//! Collects the records of the member and of its backlog reader, and takes the steps that the [`Planner`]
//! asks for.
//!
//! Records are copied out of librdkafka on arrival, because inside it their size is unknown and every pause
//! discards them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use zms_core::consumer::{
    backpressure::PollSize,
    prefetch::{Action, Fetched, Planner},
};

use super::{
    backlog_reader::{BacklogReader, ReaderFactory, Turn},
    fetch_error::FetchError,
    leader_epoch::{Continuity, EpochHistory, Position},
    log_monitor::LogMonitor,
    member_fetcher::{Member, MemberFetcher, validate},
    partition::{Partition, Progress},
    topic_id::TopicIdMonitor,
};
use crate::{
    engine::{FetchObstacle, Records, Start, prefetch_budget::PrefetchAccount},
    kafka::ffi::{self, ErrorCode, ListEntry, MessageRef, Messages, drop_in_background},
};

/// The interval of the checks that need not be part of every poll.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Before Kafka 2.3, only brokers have the right to validate a position, and librdkafka would retry for ever.
/// On brokers without topic ids, the member therefore continues unvalidated after this time.
const OLD_BROKERS_VALIDATION_TIMEOUT: Duration = Duration::from_secs(10);
/// A client over its quota gets a response or two between throttles, and counts as throttled meanwhile.
const THROTTLE_GAP: Duration = Duration::from_secs(10);

pub(super) struct Prefetch {
    partitions: BTreeMap<i32, Partition>,
    planner: Planner,
    account: PrefetchAccount,
    fetcher: MemberFetcher,
    readers: ReaderFactory,
    reader: Option<BacklogReader>,
    logs: LogMonitor,
    /// The partitions whose position must be validated once the messages in hand have been dropped.
    doubted: BTreeSet<i32>,
    /// The partition of the most recently returned records.
    last_polled: i32,
    checked_at: Instant,
}

impl Prefetch {
    pub(super) fn new(account: PrefetchAccount, readers: ReaderFactory, member_fetch_size: usize) -> Self {
        Self {
            partitions: BTreeMap::new(),
            planner: Planner::new(account.limits(), member_fetch_size),
            account,
            fetcher: MemberFetcher::default(),
            readers,
            reader: None,
            logs: LogMonitor::new(),
            doubted: BTreeSet::new(),
            last_polled: -1,
            checked_at: Instant::now(),
        }
    }

    /// Must be called before the partitions are fetched.
    pub(super) fn add(&mut self, member: &Member, partitions: &[i32]) {
        self.remove(member, partitions);
        self.fetcher.add(member, partitions);
        for &number in partitions {
            self.partitions.insert(number, Partition::default());
            self.planner.handle_start(number, false);
        }
    }

    pub(super) fn remove(&mut self, member: &Member, partitions: &[i32]) {
        self.use_reader(|reader| reader.release(partitions));
        self.fetcher.remove(member, partitions);
        for number in partitions {
            self.partitions.remove(number);
            self.planner.handle_revoked(*number);
        }
    }

    /// Releases all records and queues, none of which may outlive the member. Returns the reader, whose
    /// destructor blocks.
    pub(super) fn clear(&mut self, member: &Member) -> Option<BacklogReader> {
        // Leaving the group can take as long as a rebalance.
        self.fetcher.park(member, &self.assigned());
        for number in std::mem::take(&mut self.partitions).into_keys() {
            self.planner.handle_revoked(number);
        }
        self.account.set_used(0);
        self.fetcher = MemberFetcher::default();
        self.reader.take()
    }

    /// Keeps partitions without a start offset from being fetched until they get one, or are resumed.
    pub(super) fn stop(&mut self, member: &Member, partitions: &[i32]) {
        self.fetcher.park(member, partitions);
        self.set_paused(partitions, true);
        for number in partitions {
            self.partitions.entry(*number).and_modify(|partition| partition.progress = Progress::Stopped);
        }
    }

    /// Records a start offset, or a seek of the member.
    pub(super) fn set_position(&mut self, member: &Member, number: i32, to: Start) {
        let Some(partition) = self.partitions.get_mut(&number) else { return };
        partition.restart(if let Start::At(offset) = to { Some(offset) } else { None });
        self.planner.handle_start(number, partition.is_paused);
        self.unpark(member, &[number]);
    }

    /// Takes the epochs of the committed offsets of those partitions that have not started yet.
    pub(super) fn set_commits(&mut self, commits: &[ListEntry]) {
        for commit in commits.iter().filter(|commit| commit.error == ErrorCode::NO_ERROR) {
            let Some(partition) = self.partitions.get_mut(&commit.partition) else { continue };
            partition.has_read_commit = true;
            if let Some(epoch) = commit.leader_epoch.filter(|_| partition.records.position().is_none()) {
                partition.records.epochs = EpochHistory::of_commit(commit.offset, epoch);
            }
        }
    }

    /// Returns the partitions that wait for a start offset, and whose commit this client has not read. Each
    /// is returned only once.
    pub(super) fn take_unread_commits(&mut self) -> Vec<i32> {
        let mut unread = Vec::new();
        for (&number, partition) in &mut self.partitions {
            let awaits_start =
                partition.records.position().is_none() && partition.progress == Progress::Stopped;
            if awaits_start && !partition.has_read_commit {
                partition.has_read_commit = true;
                unread.push(number);
            }
        }
        unread
    }

    /// Returns the leader epoch with which an offset is committed.
    pub(super) fn epoch_before(&self, number: i32, offset: i64) -> Option<i32> {
        self.partitions.get(&number)?.records.epochs.epoch_before(offset)
    }

    /// Returns whether an offset lookup of librdkafka could undo a [seek](super::seek) to `offset`.
    pub(super) fn may_lose_seek(&self, number: i32, offset: i64) -> bool {
        let Some(partition) = self.partitions.get(&number) else { return false };
        match partition.records.next_offset() {
            // The poll loop often goes back to fetch records again, and must not wait for a leader then. If
            // the position has been deleted, so has every earlier offset. If it is beyond the log end, the
            // log has been truncated, and the reset takes precedence.
            Some(next) => offset > next,
            // A partition that waits for its start offset has not been fetched.
            None => partition.progress != Progress::Stopped,
        }
    }

    pub(super) fn pause(&mut self, partitions: &[i32]) {
        self.set_paused(partitions, true);
    }

    pub(super) fn resume(&mut self, member: &Member, partitions: &[i32]) {
        self.set_paused(partitions, false);
        self.retry_stopped(member, partitions);
    }

    /// See [`ConsumerClient::report_workers`](crate::engine::ConsumerClient::report_workers).
    pub(super) fn report_workers(&mut self, queued: usize, idle: &[Vec<i32>]) {
        self.planner.handle_workers(Instant::now(), queued, idle);
    }

    /// Takes over everything that the clients have received.
    pub(super) fn receive(&mut self, member: &Member, topic_id: &mut TopicIdMonitor) {
        self.receive_from_member(member, topic_id);
        for number in self.reader.as_ref().map_or_default(BacklogReader::poll) {
            self.receive_from_reader(number, topic_id);
            self.act(member);
        }
    }

    /// Takes records from each partition in turn. The records before an error are still appended.
    pub(super) fn take(
        &mut self,
        member: &Member,
        topic_id: &mut TopicIdMonitor,
        size: PollSize,
        into: &mut Vec<Records>,
    ) -> Result<(), FetchError> {
        let mut left = size.total;
        // Starting behind the last poll's partition keeps the low numbers from filling every poll.
        for range in [self.last_polled.saturating_add(1)..=i32::MAX, i32::MIN..=self.last_polled] {
            let unpaused = self.partitions.range_mut(range).filter(|(_, partition)| !partition.is_paused);
            for (&number, partition) in unpaused {
                if left == 0 {
                    return Ok(());
                }
                if !partition.records.is_empty() && topic_id.admit(number) {
                    let before = into.len();
                    let mut allowed = left.min(size.each);
                    let may_split = allowed == size.each;
                    left -= allowed;
                    let freed = partition.records.take(&mut allowed, may_split, into);
                    left += allowed;
                    if into.len() > before {
                        self.last_polled = number;
                        self.planner.handle_polled(number, freed);
                    }
                }
                if let Some(error) = partition.take_error() {
                    self.last_polled = number;
                    self.retry_stopped(member, &[number]);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Starts the fetches for which there is memory.
    pub(super) fn plan(&mut self, member: &Member, topic_id: &TopicIdMonitor) {
        let now = Instant::now();
        if let Some(until) = self.readers.log.throttled_until() {
            self.planner.handle_throttle(until);
        }
        self.planner.plan(now, self.account.limits());
        self.act(member);
        self.account.set_used(self.planner.used());
        if now >= self.checked_at + CHECK_INTERVAL {
            self.checked_at = now;
            self.fetcher.restore_forwarding();
            self.follow_log_ends(member);
            if topic_id.is_unsupported() {
                self.give_up_late_validations(member, now);
            }
        }
    }

    pub(super) fn assigned(&self) -> Vec<i32> {
        self.partitions.keys().copied().collect()
    }

    /// Returns each partition, and whether its fetches succeed.
    pub(super) fn fetch_states(&self, member: &Member) -> Vec<(i32, bool)> {
        let is_reader_interrupted = self.reader.as_ref().is_some_and(BacklogReader::is_interrupted);
        let is_fetching = |number| {
            // Watermarks stay known after the reader has lost its connection.
            let awaits_reader = is_reader_interrupted && self.fetcher.is_parked(number);
            self.watermarks(member, number).is_some() && !awaits_reader
        };
        self.partitions.keys().map(|number| (*number, is_fetching(*number))).collect()
    }

    /// Returns the log start offset, or -1, and the high watermark of the last fetch by either client.
    pub(super) fn watermarks(&self, member: &Member, number: i32) -> Option<(i64, i64)> {
        let own = member_watermarks(member, number);
        match self.partitions.get(&number).and_then(|partition| partition.reader_log) {
            Some(log) if self.fetcher.is_parked(number) => Some(log),
            Some((start, end)) => own.map(|own| (own.0.max(start), own.1.max(end))),
            None => own,
        }
    }

    /// Returns the highest log end offset that a fetch or the partition's leader has reported.
    pub(super) fn log_end(&self, member: &Member, number: i32) -> Option<i64> {
        let listed = self.partitions.get(&number).and_then(|partition| partition.listed_end);
        self.watermarks(member, number).map(|(_, end)| end).max(listed)
    }

    /// See [`ConsumerClient::fetch_obstacle`](crate::engine::ConsumerClient::fetch_obstacle).
    pub(super) fn obstacle(&self, number: i32) -> Option<FetchObstacle> {
        let is_throttled =
            self.readers.log.throttled_until().is_some_and(|until| until.elapsed() < THROTTLE_GAP);
        match self.logs.obstacle(number) {
            None if is_throttled => Some(FetchObstacle::Quota),
            // A broker reads no request of a throttled client.
            Some(FetchObstacle::NoResponse) if is_throttled => Some(FetchObstacle::Muted),
            obstacle => obstacle,
        }
    }

    /// See [`ConsumerClient::fetch_position`](crate::engine::ConsumerClient::fetch_position).
    pub(super) fn position(&mut self, member: &Member, number: i32) -> Option<i64> {
        let partition = self.partitions.get_mut(&number).filter(|_| !self.fetcher.is_parked(number))?;
        // librdkafka's position is past the records that were dropped before a validation.
        let is_fetching = partition.progress == Progress::Fetching
            && matches!(partition.continuity, Continuity::Unchecked | Continuity::Proven);
        if partition.is_paused || !is_fetching || !partition.records.is_empty() {
            return None;
        }
        // Read before the queue is checked: any record below this log start was queued by an earlier fetch.
        let (start, end) = member_watermarks(member, number)?;
        let start = (start >= 0 && self.fetcher.queued() == 0).then_some(start);
        let position = ffi::position(member.client(), &self.readers.topic, number).max(start);
        position.filter(|offset| *offset <= end).inspect(|offset| partition.records.epochs.extend_to(*offset))
    }

    /// Returns the number of a partition's records, and whether the member has parked it.
    #[cfg(all(test, feature = "testing"))]
    pub(super) fn inspect(&self, number: i32) -> (usize, bool) {
        (self.partitions.get(&number).map_or(0, |it| it.records.len()), self.fetcher.is_parked(number))
    }

    fn follow_log_ends(&mut self, member: &Member) {
        let assigned = self.assigned();
        let is_any_parked = assigned.iter().any(|number| self.fetcher.is_parked(*number));
        for end in self.logs.poll(member, &assigned, is_any_parked) {
            self.partitions
                .entry(end.partition)
                .and_modify(|partition| partition.listed_end = Some(end.offset));
        }
    }

    fn receive_from_member(&mut self, member: &Member, topic_id: &mut TopicIdMonitor) {
        let mut all = Fetched::default();
        let mut last = None;
        // The records that arrive meanwhile are left for the next poll, so that this one ends.
        for _ in 0..self.fetcher.queued().div_ceil(Messages::MAX) {
            let Some(messages) = self.fetcher.take() else { break };
            let is_same_run = |one: &MessageRef<'_>, next: &MessageRef<'_>| {
                one.partition() == next.partition() && one.error().or(next.error()).is_none()
            };
            for run in messages.as_slice().chunk_by(is_same_run) {
                all += self.accept(member, run, topic_id);
                last = Some(run[0].partition());
            }
            self.validate_doubted(member);
            if self.planner.is_review_due() {
                self.planner.review(|number| lag(member, &self.partitions, number));
                self.act(member);
            }
        }
        if let Some(last) = last.filter(|_| all.records > 0) {
            self.planner.handle_member_fetch(all, lag(member, &self.partitions, last) > Some(0));
        }
        // Only a drained queue reports its next message.
        if self.fetcher.queued() > 0 {
            self.readers.poll_waker.notify();
        }
    }

    /// Stores consecutive records of one partition, or one error.
    fn accept(&mut self, member: &Member, run: &[MessageRef<'_>], topic_id: &mut TopicIdMonitor) -> Fetched {
        let number = run[0].partition();
        // A parked partition continues at its next offset, so dropping its messages loses none.
        let Some(partition) = self.partitions.get_mut(&number).filter(|_| !self.fetcher.is_parked(number))
        else {
            return Fetched::default();
        };
        if let Some(error) = FetchError::of(run[0]) {
            partition.fail(error);
            if partition.progress == Progress::Stopped {
                self.fetcher.park(member, &[number]);
            }
            return Fetched::default();
        }
        if !partition.admit(run[0], !topic_id.is_unsupported()) {
            self.doubted.insert(number);
            return Fetched::default();
        }
        if std::mem::take(&mut partition.needs_topic_id) {
            topic_id.interrupt(number);
        }
        partition.progress = Progress::Fetching;
        (partition.reader_log, partition.listed_end) = (None, None);
        let fetched = partition.records.append(run);
        self.planner.handle_member_records(number, fetched);
        fetched
    }

    fn validate_doubted(&mut self, member: &Member) {
        for number in std::mem::take(&mut self.doubted) {
            let Some(partition) = self.partitions.get_mut(&number) else { continue };
            partition.continuity = Continuity::Validating(Instant::now());
            if let Some(position) = partition.records.position() {
                validate(member, number, position);
            }
        }
    }

    fn give_up_late_validations(&mut self, member: &Member, now: Instant) {
        let on_member = self.partitions.iter_mut().filter(|(number, _)| !self.fetcher.is_parked(**number));
        for (&number, partition) in on_member {
            if let Continuity::Validating(since) = partition.continuity
                && now >= since + OLD_BROKERS_VALIDATION_TIMEOUT
                && let Some(position) = partition.records.position()
            {
                let text = format!(
                    "the leader of partition {number} has not validated offset {}; continuing there, which \
                     skips records if the log was truncated",
                    position.offset
                );
                self.readers.log.warn("validation", &text);
                partition.continuity = Continuity::Proven;
                validate(member, number, Position { epoch: None, ..position });
            }
        }
    }

    fn receive_from_reader(&mut self, number: i32, topic_id: &mut TopicIdMonitor) {
        let Some((reader, partition)) = self.reader.as_mut().zip(self.partitions.get_mut(&number)) else {
            return;
        };
        let turn = reader.receive(number, &mut partition.records);
        let fetched = match turn {
            Turn::Running => return,
            Turn::Lost => return self.planner.handle_reader_lost(),
            Turn::Ended(fetched) | Turn::Stopped(fetched) => fetched,
        };
        let now = Instant::now();
        if fetched.records > 0 {
            if std::mem::take(&mut partition.needs_topic_id) {
                topic_id.interrupt(number);
            }
            partition.reader_log = reader.watermarks(number);
            let unfetched = partition.reader_log.zip(partition.records.next_offset());
            let lag = unfetched.map_or(0, |((_, end), next)| usize::try_from(end - next).unwrap_or(0));
            self.planner.handle_turn(now, number, fetched, lag);
        }
        if matches!(turn, Turn::Stopped(_)) {
            self.planner.handle_turn(now, number, Fetched::default(), 0);
        }
    }

    fn act(&mut self, member: &Member) {
        while let Some(action) = self.planner.poll_action() {
            match action {
                Action::Park(partitions) => self.fetcher.park(member, &partitions),
                Action::Unpark(partitions) => self.unpark(member, &partitions),
                Action::OpenReader { fetch_size, response_size } => {
                    tracing::debug!(topic = self.readers.topic, fetch_size, "opening a backlog reader");
                    match self.readers.open(fetch_size, response_size) {
                        Ok(reader) => self.reader = Some(reader),
                        Err(reason) => self.fail_reader(&reason),
                    }
                }
                Action::CloseReader => drop_in_background(self.reader.take()),
                Action::ReportSilence => self.readers.warn("the brokers do not respond to it"),
                Action::Fetch(partitions) => self.begin_turns(&partitions),
                Action::Discard { partition: number, keep } => {
                    self.use_reader(|reader| reader.release(&[number]));
                    if let Some(partition) = self.partitions.get_mut(&number) {
                        self.planner.handle_discarded(number, partition.discard(keep));
                    }
                }
            }
        }
    }

    fn begin_turns(&mut self, partitions: &[i32]) {
        let is_new_reader = !self.reader.as_ref().is_some_and(BacklogReader::has_fetched);
        let start = |number: &i32| {
            let partition = self.partitions.get_mut(number)?;
            partition.needs_topic_id |= is_new_reader;
            Some((*number, partition.resumable_at()?))
        };
        let starts: Vec<_> = partitions.iter().filter_map(start).collect();
        self.use_reader(|reader| reader.fetch(&starts));
    }

    fn unpark(&mut self, member: &Member, partitions: &[i32]) {
        self.use_reader(|reader| reader.release(partitions));
        for number in partitions.iter().filter(|number| self.fetcher.is_parked(**number)) {
            self.partitions.entry(*number).and_modify(|partition| {
                partition.needs_topic_id = true;
                partition.continuity = Continuity::Unchecked;
            });
        }
        self.fetcher.unpark(member, partitions, |number| self.partitions.get(&number)?.records.next_offset());
    }

    /// Lets the member fetch those of the partitions again that have stopped and have no records left.
    fn retry_stopped(&mut self, member: &Member, partitions: &[i32]) {
        let restarts = |number: &i32| self.partitions.get_mut(number).is_some_and(Partition::retry);
        let stopped: Vec<i32> = partitions.iter().copied().filter(restarts).collect();
        self.unpark(member, &stopped);
    }

    fn set_paused(&mut self, partitions: &[i32], is_paused: bool) {
        for &number in partitions {
            self.partitions.entry(number).and_modify(|partition| partition.is_paused = is_paused);
            self.planner.handle_paused(number, is_paused);
        }
    }

    /// Calls the reader if there is one, and gives it up if the call fails.
    fn use_reader(&mut self, call: impl FnOnce(&mut BacklogReader) -> Result<(), ErrorCode>) {
        if let Some(Err(code)) = self.reader.as_mut().map(call) {
            self.fail_reader(&code.to_string());
        }
    }

    fn fail_reader(&mut self, reason: &str) {
        self.readers.warn(reason);
        drop_in_background(self.reader.take());
        self.planner.handle_reader_failed(Instant::now());
    }
}

fn member_watermarks(member: &Member, number: i32) -> Option<(i64, i64)> {
    ffi::watermarks(member.client(), &member.context().topic, number)
}

/// Returns the number of offsets that the member knows of and has not fetched.
fn lag(member: &Member, partitions: &BTreeMap<i32, Partition>, number: i32) -> Option<usize> {
    let next = partitions.get(&number)?.resumable_at()?;
    let end = member_watermarks(member, number).map_or(next, |(_, end)| end);
    Some(usize::try_from(end - next).unwrap_or(0))
}
