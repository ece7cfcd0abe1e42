//! The second client of a consumer, which fetches for parked partitions one request at a time.
//!
//! It joins no group and commits nothing. A partition on which it meets an error returns to the member, which
//! reports the error.
//!
//! One client would do if it could change its fetch size, and if a pause kept the fetched records
//! (<https://github.com/confluentinc/librdkafka/issues/5343>).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use rdkafka::{ClientContext, Offset, TopicPartitionList, config::RDKafkaLogLevel};
use zms_core::consumer::prefetch::Fetched;

use super::{fetched_records::FetchedRecords, poll_waker::PollWaker};
use crate::kafka::{
    config::ClientSettings,
    ffi::{
        Consumer, ErrorCode, FetchGate, MessageRef, Messages, Rebalance, RebalanceHandler, ThrottleHandler,
        WatchedQueue, watermarks,
    },
    logging::ClientLog,
    offsets::partition_list,
    tokens::TokenCache,
};

/// The settings and services that a reader shares with its member.
pub(super) struct ReaderFactory {
    pub(super) settings: ClientSettings,
    pub(super) tokens: TokenCache,
    pub(super) topic: String,
    pub(super) log: Arc<ClientLog>,
    pub(super) poll_waker: Arc<PollWaker>,
}

impl ReaderFactory {
    pub(super) fn open(&self, fetch_size: usize, response_size: usize) -> Result<BacklogReader, String> {
        let settings = self.settings.clone().for_backlog(fetch_size, response_size);
        let context = ReaderContext(Arc::clone(&self.log));
        let native: Consumer<_> = settings.open(&self.tokens, context).map_err(|error| error.to_string())?;
        Ok(BacklogReader {
            queues: BTreeMap::new(),
            gate: FetchGate::new(native.client()),
            native,
            topic: self.topic.clone(),
            poll_waker: Arc::clone(&self.poll_waker),
            fetching: BTreeSet::new(),
            fetched_before: BTreeSet::new(),
        })
    }

    /// Logs why the member has to do without a reader.
    pub(super) fn warn(&self, reason: &str) {
        let text =
            format!("cannot use a second client for the backlog, so records may be fetched twice: {reason}");
        self.log.warn("no backlog reader", &text);
    }
}

pub(super) struct BacklogReader {
    // Declared before the client, because its queues must be dropped first.
    queues: BTreeMap<i32, WatchedQueue<PollWaker>>,
    gate: FetchGate,
    native: Consumer<ReaderContext>,
    topic: String,
    poll_waker: Arc<PollWaker>,
    /// The partitions whose turn is running.
    fetching: BTreeSet<i32>,
    fetched_before: BTreeSet<i32>,
}

/// The result of [`BacklogReader::receive`].
pub(super) enum Turn {
    Running,
    Ended(Fetched),
    /// The reader has met the end of the log, an error or another leader epoch after these records, and
    /// cannot continue.
    Stopped(Fetched),
    /// Records may be missing, so the reader must be replaced.
    Lost,
}

impl BacklogReader {
    /// Begins a turn for each partition. The offset applies only to a partition that is new to the reader.
    pub(super) fn fetch(&mut self, partitions: &[(i32, i64)]) -> Result<(), ErrorCode> {
        let mut new = TopicPartitionList::new();
        for &(partition, offset) in partitions {
            self.fetching.insert(partition);
            if let Some(queue) = self.queues.get(&partition) {
                queue.detach();
                continue;
            }
            let waker = Arc::clone(&self.poll_waker);
            let queue = WatchedQueue::of_partition(self.native.client(), &self.topic, partition, waker);
            self.queues.insert(partition, queue.ok_or(ErrorCode::INVALID_TOPIC)?);
            new.add_partition_offset(&self.topic, partition, Offset::Offset(offset))
                .map_err(|_| ErrorCode::INVALID_ARGUMENT)?;
        }
        if new.count() == 0 { Ok(()) } else { self.native.incremental_assign(&new) }
    }

    /// Logs the client's events, and returns the partitions for which something has arrived.
    pub(super) fn poll(&self) -> Vec<i32> {
        for error in self.native.errors() {
            let text = format!("the second client, which fetches the backlog, reports: {}", error.text);
            self.native.context().0.warn("backlog reader", &text);
        }
        self.fetching.iter().copied().filter(|partition| self.queues[partition].len() > 0).collect()
    }

    /// Appends what has arrived for a partition to `records`.
    pub(super) fn receive(&mut self, partition: i32, records: &mut FetchedRecords) -> Turn {
        if !self.gate.is_intact() {
            return Turn::Lost;
        }
        let queue = &self.queues[&partition];
        let received = self.gate.close(queue);
        let mut fetched = Fetched::default();
        while received.len() > 0 {
            let messages = received.take(Messages::MAX);
            let messages = messages.as_slice();
            let is_foreign = |it: &MessageRef<'_>| it.error().is_some() || it.partition() != partition;
            // Only the member can validate a position.
            let is_break = |first: &MessageRef<'_>| {
                fetched.records == 0 && records.position().is_some_and(|it| !it.is_continued_by(*first))
            };
            let error = if messages.first().is_some_and(is_break) {
                Some(0)
            } else {
                messages.iter().position(is_foreign)
            };
            fetched += records.append(&messages[..error.unwrap_or(messages.len())]);
            if error.is_some() {
                received.discard();
                return Turn::Stopped(fetched);
            }
        }
        if fetched.records == 0 {
            // The queue held only transaction markers, or librdkafka's note of a new position.
            queue.detach();
            return Turn::Running;
        }
        self.fetching.remove(&partition);
        self.fetched_before.insert(partition);
        Turn::Ended(fetched)
    }

    /// Forgets these partitions and their positions.
    pub(super) fn release(&mut self, partitions: &[i32]) -> Result<(), ErrorCode> {
        let known: Vec<i32> = partitions.iter().copied().filter(|it| self.queues.contains_key(it)).collect();
        if known.is_empty() {
            return Ok(());
        }
        for partition in &known {
            self.fetching.remove(partition);
            self.fetched_before.remove(partition);
            self.queues[partition].detach();
        }
        let unassigned = self.native.incremental_unassign(&partition_list(&self.topic, &known));
        // librdkafka drops outdated records only when their queue is read.
        for queue in known.iter().filter_map(|partition| self.queues.remove(partition)) {
            queue.discard();
        }
        unassigned
    }

    pub(super) fn watermarks(&self, partition: i32) -> Option<(i64, i64)> {
        watermarks(self.native.client(), &self.topic, partition)
    }

    /// Returns whether any of the reader's partitions has received records.
    pub(super) fn has_fetched(&self) -> bool {
        !self.fetched_before.is_empty()
    }

    /// Returns whether a broker has just refused a fetch, which clears the partition's watermarks.
    pub(super) fn is_interrupted(&self) -> bool {
        self.fetching.intersection(&self.fetched_before).any(|it| self.watermarks(*it).is_none())
    }
}

impl Drop for BacklogReader {
    fn drop(&mut self) {
        // A failure leaves the partitions to the client's destructor.
        let _ = self.release(&self.queues.keys().copied().collect::<Vec<_>>());
    }
}

struct ReaderContext(Arc<ClientLog>);

impl ClientContext for ReaderContext {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.0.line(level, facility, text);
    }
}

impl ThrottleHandler for ReaderContext {
    fn throttled(&self, time: Duration) {
        self.0.throttled(time);
    }
}

/// The only rebalance of a reader is the revocation on close.
impl RebalanceHandler for ReaderContext {
    fn rebalance(&self, consumer: &Consumer<Self>, _: Rebalance, _: &mut TopicPartitionList) {
        let _ = consumer.unassign();
    }
}
