//! The records of one topic: their queues, their retries and their timeouts.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use zms_core::metadata::name::TopicName;

use super::{
    batch::{Batch, Encoder, Limits, Pending, Reporter, SendResult, address},
    closed, not_writable,
    queue::SendQueue,
    read_only,
};
use crate::{
    engine::{EngineError, FailureKind, Outcome, Partitioner, RecordBlock},
    rocketmq::{error::failure, protocol::frame::Request, route::Route},
};

/// The age at which a route in use is looked up again.
const ROUTE_MAX_AGE: Duration = Duration::from_secs(10);
/// The least time between two lookups.
const LOOKUP_BACKOFF: Duration = Duration::from_millis(100);
/// How long a record waits for a topic that may just have been created.
const UNKNOWN_TOPIC_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Topic {
    name: TopicName,
    /// The name on the brokers.
    pub(super) stored_name: String,
    limits: Limits,
    partitioner: Option<Partitioner>,
    /// Only grows, so that a request in flight can refer to its queue by index.
    queues: Vec<SendQueue>,
    /// Indices into `queues`, by partition and in the order of [`Route::keyed`].
    by_partition: Vec<usize>,
    writable: Vec<usize>,
    settled_partitions: i32,
    /// The position in `writable` for records without a key.
    sticky: usize,
    /// Records that wait for a lookup. Later ones wait behind them.
    unrouted: VecDeque<Pending>,
    next_sequence: u64,
    lookup: Lookup,
    route_read_at: Option<Instant>,
    /// The brokers' `maxMessageSize` limits a whole batch, and is found by halving.
    batch_bytes: usize,
}

struct Lookup {
    /// While one is running, the first record that was accepted after it began.
    running: Option<u64>,
    ended_at: Option<Instant>,
    is_wanted: bool,
    error: Option<EngineError>,
}

/// A send request for one queue.
pub(super) struct Outgoing {
    pub(super) queue: usize,
    pub(super) broker: String,
    pub(super) request: Request,
    /// The message has a delivery time, which older brokers would ignore.
    pub(super) needs_timer: bool,
}

impl Topic {
    pub(super) fn new(
        name: TopicName,
        stored_name: String,
        limits: Limits,
        partitioner: Option<Partitioner>,
    ) -> Self {
        Self {
            name,
            stored_name,
            limits,
            partitioner,
            queues: Vec::new(),
            by_partition: Vec::new(),
            writable: Vec::new(),
            settled_partitions: 0,
            sticky: fastrand::usize(..1 << 16),
            unrouted: VecDeque::new(),
            next_sequence: 0,
            lookup: Lookup { running: None, ended_at: None, is_wanted: true, error: None },
            route_read_at: None,
            batch_bytes: limits.batch_bytes,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.unrouted.is_empty()
            && self.queues.iter().all(|it| it.records.is_empty() && it.in_flight.is_none())
    }

    /// Returns whether the topic has been unused for so long that its route is worthless.
    pub(super) fn is_expired(&self, now: Instant) -> bool {
        let is_old = self.lookup.ended_at.is_none_or(|ended| now > ended + ROUTE_MAX_AGE * 6);
        is_old && self.lookup.running.is_none() && self.is_idle()
    }

    pub(super) fn accept(&mut self, block: &Arc<dyn RecordBlock>, now: Instant) {
        for index in 0..block.records().len() {
            let record = Pending::new(Arc::clone(block), index, self.next_sequence, now);
            self.next_sequence += 1;
            match self.unrouted.is_empty().then(|| self.choose_queue(&record, now)) {
                Some(Ok(queue)) => self.queues[queue].push(record),
                // Only a fresh route can fail a record.
                _ => self.unrouted.push_back(record),
            }
        }
    }

    fn choose_queue(&mut self, record: &Pending, now: Instant) -> Result<usize, EngineError> {
        if self.writable.is_empty() {
            return Err(read_only(&self.name));
        }
        let message = record.message();
        let partition = match (message.partition, message.key, &self.partitioner) {
            (Some(partition), ..) => partition,
            (None, Some(key), Some(partitioner)) => partitioner.partition(key, self.settled_partitions)?,
            (None, Some(key), None) => return Ok(self.writable[java_queue(key, self.writable.len())]),
            (None, None, _) => return Ok(self.sticky_queue(now)),
        };
        let queue = usize::try_from(partition).ok().and_then(|partition| self.by_partition.get(partition));
        match queue {
            Some(queue) if self.writable.contains(queue) => Ok(*queue),
            Some(_) => Err(failure(FailureKind::Other, format!("partition {partition} is not writable"))),
            None => {
                let reason =
                    format!("{}: partition {partition} does not exist", EngineError::UNKNOWN_PARTITION);
                Err(failure(FailureKind::UnknownTopic, reason))
            }
        }
    }

    /// Fills one queue's batch at a time, and passes over brokers that are failing.
    fn sticky_queue(&mut self, now: Instant) -> usize {
        let count = self.writable.len();
        let at = |step: usize| &self.queues[self.writable[(self.sticky + step) % count]];
        let has_room = |queue: &SendQueue| queue.in_flight.is_none() && !self.is_full(queue);
        let step = (0..count).find(|step| at(*step).is_healthy(now) && has_room(at(*step)));
        let step = step.or_else(|| {
            (0..count).filter(|step| at(*step).is_healthy(now)).min_by_key(|step| at(*step).bytes)
        });
        self.sticky = (self.sticky + step.unwrap_or(0)) % count;
        self.writable[self.sticky]
    }

    fn is_full(&self, queue: &SendQueue) -> bool {
        queue.bytes >= self.batch_bytes || queue.records.len() >= self.limits.batch_records
    }

    /// Returns `true` if the caller must look up the route now, and pass it to [`apply_route`](Self::apply_route).
    pub(super) fn begin_lookup(&mut self, now: Instant) -> bool {
        let is_due = self.lookup_due().is_some_and(|due| due <= now) || self.lookup.ended_at.is_none();
        let begins = is_due && self.lookup.running.is_none();
        if begins {
            (self.lookup.running, self.lookup.is_wanted) = (Some(self.next_sequence), false);
        }
        begins
    }

    fn lookup_due(&self) -> Option<Instant> {
        let is_wanted = self.lookup.is_wanted || !self.unrouted.is_empty();
        let ended = self.lookup.ended_at.filter(|_| self.lookup.running.is_none())?;
        Some(ended + if is_wanted { LOOKUP_BACKOFF } else { ROUTE_MAX_AGE })
    }

    /// After a failed lookup the previous route stays in use.
    pub(super) fn apply_route(
        &mut self,
        route: Result<Route, EngineError>,
        now: Instant,
        reporter: &mut Reporter,
    ) {
        let accepted_before = self.lookup.running.take().unwrap_or(0);
        (self.lookup.ended_at, self.lookup.error) = (Some(now), route.as_ref().err().cloned());
        match route {
            Ok(route) => self.index_queues(&route),
            // A refusal does not end by itself either, unless a route has been read before.
            Err(error)
                if error.kind == FailureKind::UnknownTopic
                    || self.by_partition.is_empty()
                        && matches!(error.kind, FailureKind::Denied | FailureKind::Unsuited) =>
            {
                self.writable.clear();
                let overdue = expired(&mut self.unrouted, UNKNOWN_TOPIC_TIMEOUT, now);
                return reporter.report(overdue, |_| Outcome::NotSent(error.clone()));
            }
            Err(_) => {}
        }
        while let Some(record) = self.unrouted.pop_front() {
            match self.choose_queue(&record, now) {
                Ok(queue) => self.queues[queue].push(record),
                Err(_)
                    if record.sequence >= accepted_before
                        || (self.lookup.error.is_some() && self.writable.is_empty()) =>
                {
                    return self.unrouted.push_front(record);
                }
                Err(error) if self.writable.is_empty() => reporter.report([record], |it| it.returned(&error)),
                Err(error) => reporter.report([record], |_| Outcome::NotSent(error.clone())),
            }
        }
    }

    /// Ignores a route that is older than the one in use.
    pub(super) fn index_queues(&mut self, route: &Route) {
        if route.read_at < self.route_read_at {
            return;
        }
        self.route_read_at = route.read_at;
        self.settled_partitions = route.settled_partitions();
        let known: HashMap<_, _> =
            self.queues.iter().enumerate().map(|(index, it)| (it.queue.clone(), index)).collect();
        let keyed = route.keyed();
        self.by_partition.clear();
        for (partition, queue) in route.partitions() {
            let index = known.get(queue).copied().unwrap_or_else(|| {
                self.queues.push(SendQueue::new(queue.clone()));
                self.queues.len() - 1
            });
            if self.queues[index].is_read_only && route.is_writable(queue) {
                self.queues[index].failure = None;
            }
            (self.queues[index].partition, self.queues[index].is_live) =
                (partition, route.has_master(&queue.broker));
            self.queues[index].is_read_only = !keyed.is_empty() && !route.is_writable(queue);
            self.by_partition.push(index);
        }
        let index = |partition| self.by_partition.get(usize::try_from(partition).ok()?).copied();
        self.writable = keyed.into_iter().filter_map(index).collect();
    }

    /// Fails the records whose delivery timeout has passed, and those that have been recalled.
    pub(super) fn expire(&mut self, now: Instant, reporter: &mut Reporter) {
        let timeout = self.limits.delivery_timeout;
        let timed_out = |cause: Option<&EngineError>| {
            let cause = cause.map_or_default(|error| format!(": {error}"));
            Outcome::NotSent(failure(FailureKind::Unreachable, format!("the delivery timed out{cause}")))
        };
        reporter.report(expired(&mut self.unrouted, timeout, now), |_| timed_out(self.lookup.error.as_ref()));
        for queue in &mut self.queues {
            let overdue = expired(&mut queue.records, timeout, now);
            queue.bytes -= overdue.iter().map(|record| record.bytes).sum::<usize>();
            reporter.report(overdue, |_| timed_out(queue.failure.as_ref().map(|failure| &failure.error)));
        }
    }

    /// Returns the requests that are due.
    pub(super) fn requests(
        &mut self,
        now: Instant,
        is_flushing: bool,
        encoder: &mut Encoder,
        reporter: &mut Reporter,
    ) -> Vec<Outgoing> {
        let (mut requests, limits) = (Vec::new(), (self.batch_bytes, self.limits.batch_records));
        for index in 0..self.queues.len() {
            if self.due(&self.queues[index], is_flushing).is_none_or(|due| due > now) {
                continue;
            }
            if self.queues[index].is_read_only {
                self.handle_failure(index, not_writable(&self.queues[index].queue.broker), now);
                continue;
            }
            let (queue, before) = (&mut self.queues[index], reporter.reported);
            if let Some((batch, request)) = encoder.next_batch(&mut queue.records, limits, reporter) {
                requests.push(Outgoing {
                    queue: index,
                    broker: queue.queue.broker.clone(),
                    request: address(request, &self.stored_name, queue.queue.id),
                    needs_timer: batch
                        .records
                        .first()
                        .is_some_and(|it| it.message().delay.time_ms().is_some()),
                });
                queue.bytes -= batch.bytes;
                queue.in_flight = Some(batch);
                self.sticky += usize::from(self.writable.get(self.sticky) == Some(&index));
            }
            if reporter.reported != before {
                queue.recount();
            }
        }
        requests
    }

    fn due(&self, queue: &SendQueue, is_flushing: bool) -> Option<Instant> {
        queue.due(self.limits.linger, is_flushing || self.is_full(queue))
    }

    /// Returns the time of the next request, lookup or timeout.
    pub(super) fn next_event(&self, is_flushing: bool) -> Option<Instant> {
        let waiting = self.queues.iter().map(|queue| &queue.records).chain([&self.unrouted]);
        let timeouts =
            waiting.filter_map(|records| Some(records.front()?.accepted_at + self.limits.delivery_timeout));
        let requests = self.queues.iter().filter_map(|queue| self.due(queue, is_flushing));
        timeouts.chain(requests).chain(self.lookup_due()).min()
    }

    pub(super) fn apply_result(
        &mut self,
        index: usize,
        result: SendResult,
        now: Instant,
        reporter: &mut Reporter,
    ) {
        let queue = &mut self.queues[index];
        let Some(batch) = queue.in_flight.take() else { return };
        match result {
            SendResult::Stored(offset) => {
                queue.failure = None;
                acknowledge(batch, queue.partition, offset, reporter);
            }
            SendResult::Unknown(error) => {
                reporter.report(batch.records, |_| Outcome::Unknown(error.clone()));
                self.handle_failure(index, error, now);
            }
            SendResult::Retriable(error) => {
                queue.put_back(batch.records);
                self.handle_failure(index, error, now);
            }
            SendResult::StaleRoute(error) => {
                queue.put_back(batch.records);
                queue.fail(error, now);
                self.unrouted.extend(queue.extract(|_| true));
                self.unrouted.make_contiguous().sort_by_key(|record| record.sequence);
            }
            SendResult::Rejected(error) if error.kind == FailureKind::TooLarge => {
                self.shrink(index, batch, &error, reporter);
            }
            SendResult::Rejected(error) => reporter.report(batch.records, |record| record.returned(&error)),
        }
    }

    /// Backs off, and moves the records that may go anywhere to a broker that works.
    fn handle_failure(&mut self, index: usize, error: EngineError, now: Instant) {
        self.lookup.is_wanted |= error.kind == FailureKind::Unreachable;
        self.queues[index].fail(error, now);
        if self.writable.iter().any(|other| self.queues[*other].is_healthy(now)) {
            let is_free =
                |record: &Pending| record.message().key.is_none() && record.message().partition.is_none();
            for record in self.queues[index].extract(is_free) {
                let other = self.sticky_queue(now);
                self.queues[other].push(record);
            }
        }
    }

    /// Splits a batch that was too large, or compresses a single record, or else gives up on it.
    fn shrink(&mut self, index: usize, mut batch: Batch, error: &EngineError, reporter: &mut Reporter) {
        match &mut batch.records[..] {
            [record] if record.can_compress() => record.is_compressed = true,
            [_] => {
                // This record may have caused the earlier splits too.
                self.batch_bytes = self.limits.batch_bytes;
                return reporter.report(batch.records, |record| record.returned(error));
            }
            _ => self.batch_bytes = self.batch_bytes.min(batch.bytes / 2),
        }
        self.queues[index].put_back(batch.records);
    }

    /// Fails every record, because the producer is closing.
    pub(super) fn purge(&mut self, reporter: &mut Reporter) {
        for queue in &mut self.queues {
            let in_flight = queue.in_flight.take().unwrap_or_default().records;
            reporter.report(in_flight, |_| Outcome::Unknown(closed()));
            reporter.report(queue.extract(|_| true), |_| Outcome::NotSent(closed()));
        }
        reporter.report(self.unrouted.drain(..), |_| Outcome::NotSent(closed()));
    }
}

fn acknowledge(batch: Batch, partition: i32, first_offset: Option<i64>, reporter: &mut Reporter) {
    let mut next = first_offset;
    reporter.report(batch.records, |record| {
        let message = record.message();
        // A delayed record gets its offset when the delay ends.
        let offset = next.filter(|_| !message.delay.is_set());
        next = next.and_then(|offset| offset.checked_add(1));
        Outcome::Delivered { partition, offset, timestamp_ms: message.timestamp_ms.or(Some(batch.born_ms)) }
    });
}

fn expired(records: &mut VecDeque<Pending>, timeout: Duration, now: Instant) -> Vec<Pending> {
    let count =
        records.iter().take_while(|it| it.accepted_at + timeout <= now || it.block.is_recalled()).count();
    records.drain(..count).collect()
}

/// Returns `Math.abs(key.hashCode() % count)`, as ZMS's producer and the Java client's hash selector compute it.
fn java_queue(key: &[u8], count: usize) -> usize {
    let add = |hash: i32, unit: u16| hash.wrapping_mul(31).wrapping_add(unit.into());
    let hash = match str::from_utf8(key) {
        Ok(text) if !text.is_ascii() => text.encode_utf16().fold(0, add),
        // A binary key counts as Latin-1.
        _ => key.iter().map(|byte| u16::from(*byte)).fold(0, add),
    };
    hash.unsigned_abs() as usize % count
}
