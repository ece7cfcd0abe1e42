//! The task that pulls one queue ahead of the polls, up to a limit.

use std::{
    ops::Range,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt,
    future::{join, join_all},
};
use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    task::AbortHandle,
    time::{Instant, sleep, sleep_until},
};
use zms_core::{backoff::Backoff, zmsctl};

use super::{
    lease::Lease,
    memory::{Charge, QueueMemory},
    read_ahead::ReadAhead,
    shared::Shared,
};
use crate::{
    engine::{EngineError, FailureKind, LogRange, Start},
    rocketmq::{
        broker::{Broker, Pull},
        connection::Connection,
        error::{failure, is_missing_queue},
        io_thread::IoThread,
        names::READER_GROUP,
        protocol::{Malformed, code::response, frame::Frame, record::StoredRecord},
    },
};

/// The most responses that a queue keeps, however small they are.
const PREFETCH_CHUNKS: usize = 64;
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// How often a queue is tried while it is sealed, or while its pulls return at once without progress.
const BLOCKED_INTERVAL: Duration = Duration::from_millis(200);
/// A migration lifts its seal for unread records within this time.
const MAX_SEALED: Duration = Duration::from_secs(15);
/// How often a queue that waits for memory asks for its log's range, which keeps its lag current.
const LOG_INTERVAL: Duration = Duration::from_secs(3);

/// A queue that has delivered nothing for this long may have been recreated, and have outgrown the offset,
/// without a failed pull. Its next records wait for a check of the log.
const MAX_UNCONFIRMED: Duration = Duration::from_secs(1);
/// How often the log of an idle queue is checked. A new log may end exactly at the old offset.
const IDLE_CONFIRMATION: Duration = Duration::from_secs(30);

/// The records of one response, still encoded.
pub(super) struct Chunk {
    pub(super) records: Bytes,
    /// The offsets that the response covers, of which some may have no record.
    pub(super) offsets: Range<i64>,
    _memory: Option<Charge>,
}

/// Dropping the fetcher stops it.
pub(super) struct Fetcher {
    chunks: mpsc::Receiver<Chunk>,
    log: Arc<Mutex<Option<LogRange>>>,
    task: AbortHandle,
}

impl Fetcher {
    pub(super) fn start(
        io: &IoThread,
        shared: Arc<Shared>,
        partition: i32,
        lease: Option<Arc<Lease>>,
        memory: Arc<QueueMemory>,
        start: Start,
    ) -> Self {
        let ((sender, chunks), log) = (mpsc::channel(PREFETCH_CHUNKS), Arc::<Mutex<_>>::default());
        let task = Task {
            group: shared.group.clone(),
            shared,
            partition,
            lease,
            next: start,
            chunks: sender,
            memory,
            record_size: None,
            was_dropped: false,
            read_ahead: ReadAhead::default(),
            log: Arc::clone(&log),
            checked: Weak::new(),
            sealed_since: None,
            confirmed_at: None,
            is_replaced: false,
        };
        Self { chunks, log, task: io.spawn(task.run()).abort_handle() }
    }

    pub(super) fn next_chunk(&mut self) -> Option<Chunk> {
        self.chunks.try_recv().ok()
    }

    pub(super) fn known_log(&self) -> Option<LogRange> {
        *self.log.lock()
    }
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Task {
    shared: Arc<Shared>,
    group: String,
    partition: i32,
    lease: Option<Arc<Lease>>,
    next: Start,
    chunks: mpsc::Sender<Chunk>,
    memory: Arc<QueueMemory>,
    /// The mean size of the records in the last response.
    record_size: Option<usize>,
    /// Whether the last response did not fit into the memory.
    was_dropped: bool,
    read_ahead: ReadAhead,
    log: Arc<Mutex<Option<LogRange>>>,
    /// The connection whose log is known to continue the one that was read before.
    checked: Weak<Connection>,
    sealed_since: Option<Instant>,
    /// When the queue was last known to have the log that the partition has started on.
    confirmed_at: Option<Instant>,
    is_replaced: bool,
}

impl Task {
    async fn run(mut self) {
        let mut failures = 0_u32;
        while !self.is_replaced && self.lease.as_ref().is_none_or(|lease| lease.is_valid()) {
            let Err(error) = self.fetch().await else {
                failures = 0;
                continue;
            };
            failures = failures.saturating_add(1);
            self.confirmed_at = None;
            self.shared.report(error);
            sleep(RETRY_BACKOFF.delay(failures, fastrand::u64(..))).await;
            if self.lease.is_none() {
                // The master may have a new address.
                let _ = self.shared.refresh_route().await;
            }
        }
        self.shared.signal.notify();
    }

    async fn fetch(&mut self) -> Result<(), EngineError> {
        let (records, reserved) = self.await_memory().await;
        let (queue, broker) = self.shared.locate(self.partition, self.lease.as_deref()).await?;
        let group = self.group.clone();
        let pull = Pull { group: &group, topic: &queue.topic, queue: queue.queue.id };
        let offset = match self.next {
            Start::At(offset) => offset,
            Start::Earliest => broker.consumed_range(pull).await?.low,
            Start::Latest => broker.consumed_range(pull).await?.high,
        };
        self.next = Start::At(offset);
        // The first pull on a connection does not wait, so that the log's range is known at once.
        let is_first = !self.checked.ptr_eq(&Arc::downgrade(&broker.connection));
        let pulled_at = Instant::now();
        let (response, further) = if is_first || reserved.is_some() {
            (broker.pull_one(pull, offset).await, Vec::new())
        } else {
            let end = self.log.lock().map_or(offset, |log| log.high);
            let planned = self.read_ahead.plan(offset, end, records).into_iter();
            let further = planned.map(|(at, count)| broker.pull(pull, at, count).map(move |it| (at, it)));
            join(broker.pull(pull, offset, records), join_all(further.collect::<Vec<_>>())).await
        };
        let response = response?;
        if is_missing_queue(&response) {
            return self.await_unsealing(&broker, pull, offset).await;
        }
        self.sealed_since = None;
        if !self.confirm_log(&broker, pull, &response).await? {
            self.is_replaced = true;
            self.shared.progress.forget(self.partition);
            return Ok(());
        }
        if is_first
            && matches!(response.code, response::SUCCESS | response::NO_NEW_MESSAGE | response::PULL_AGAIN)
        {
            let divergence = self.shared.progress.divergence(self.partition, &broker, pull, offset).await?;
            self.checked = Arc::downgrade(&broker.connection);
            if let Some(end) = divergence {
                self.skip(end..end).await;
                return Ok(());
            }
        }
        match response.code {
            response::SUCCESS | response::NO_NEW_MESSAGE | response::PULL_AGAIN => {
                self.shared.progress.record_fetch(self.partition, &broker, &response.body);
                let has_advanced = self.accept(&broker, pull, offset, &response, reserved).await?;
                let received = if let Start::At(next) = self.next { next.abs_diff(offset) } else { 0 };
                let are_all_used = self.accept_further(&broker, pull, further).await?;
                self.read_ahead.update(records, usize::try_from(received).unwrap_or(0), are_all_used);
                if !has_advanced && !is_first {
                    // This adds no delay if the broker has held the pull.
                    sleep_until(pulled_at + BLOCKED_INTERVAL).await;
                }
                Ok(())
            }
            response::OFFSET_MOVED => self.reposition(&broker, pull, offset, &response).await,
            // A reader without a group needs none of its own.
            response::NO_GROUP if self.lease.is_none() && self.group != READER_GROUP => {
                READER_GROUP.clone_into(&mut self.group);
                Ok(())
            }
            _ => Err(broker.error(&response)),
        }
    }

    /// Returns `false` if the response comes from another log than the earlier ones.
    async fn confirm_log(
        &mut self,
        broker: &Broker,
        pull: Pull<'_>,
        response: &Frame,
    ) -> Result<bool, EngineError> {
        let interval = match response.code {
            response::SUCCESS => MAX_UNCONFIRMED,
            response::NO_NEW_MESSAGE | response::PULL_AGAIN => IDLE_CONFIRMATION,
            response::OFFSET_MOVED if !is_reset(response) => Duration::ZERO,
            _ => return Ok(true),
        };
        // The first record of an empty log becomes its landmark.
        let was_empty = self.log.lock().is_none_or(|log| log.low == log.high);
        let is_first_record = was_empty && response.code == response::SUCCESS;
        if is_first_record || self.confirmed_at.is_none_or(|at| at.elapsed() >= interval) {
            let log = match (response.field("minOffset"), response.field("maxOffset")) {
                (Ok(low), Ok(high)) => LogRange { low, high },
                _ => broker.log_range(pull.topic, pull.queue).await?,
            };
            if !self.shared.confirm_log(self.partition, broker, pull, log).await? {
                return Ok(false);
            }
        } else if response.code != response::SUCCESS {
            return Ok(true);
        }
        self.confirmed_at = Some(Instant::now());
        Ok(true)
    }

    /// Returns how many records to pull, and the memory for them if it had to be reserved.
    async fn await_memory(&mut self) -> (usize, Option<Charge>) {
        let Some(size) = self.record_size else { return (1, None) };
        let records = self.following_log(self.memory.room(size)).await;
        // A pull at the end of the log would keep its reservation while it waits for a record.
        let is_behind =
            matches!((self.next, *self.log.lock()), (Start::At(next), Some(log)) if next < log.high);
        if std::mem::take(&mut self.was_dropped) || (records == 0 && is_behind) {
            return (1, Some(self.following_log(self.memory.reserve(size)).await));
        }
        (records, None)
    }

    /// Keeps the log's range current until `wait` ends, because no pull reports it meanwhile.
    async fn following_log<T>(&self, wait: impl Future<Output = T>) -> T {
        let mut wait = std::pin::pin!(wait);
        loop {
            let refresh = async {
                sleep(LOG_INTERVAL).await;
                let (queue, broker) = self.shared.locate(self.partition, self.lease.as_deref()).await?;
                broker
                    .consumed_range(Pull { group: &self.group, topic: &queue.topic, queue: queue.queue.id })
                    .await
            };
            tokio::select! {
                biased;
                result = &mut wait => return result,
                log = refresh => match log {
                    Ok(log) => *self.log.lock() = Some(log),
                    Err(error) => self.shared.report(error),
                },
            }
        }
    }

    /// Returns whether the response leads beyond `offset`. Its records count whatever its code says.
    async fn accept(
        &mut self,
        broker: &Broker,
        pull: Pull<'_>,
        offset: i64,
        response: &Frame,
        reserved: Option<Charge>,
    ) -> Result<bool, EngineError> {
        let after_records =
            |missing| StoredRecord::last(&response.body).map(|it| it.offset + 1).ok_or(missing);
        let next = response.field::<i64>("nextBeginOffset").or_else(after_records)?;
        let has_records = !response.body.is_empty();
        if response.code == response::SUCCESS && !has_records {
            return Err(Malformed("a successful pull has no records".to_owned()).into());
        }
        let log = match (response.field("minOffset"), response.field("maxOffset")) {
            (Ok(low), Ok(high)) => LogRange { low, high },
            _ => broker.log_range(pull.topic, pull.queue).await?,
        };
        *self.log.lock() = Some(LogRange { high: log.high.max(next), ..log });
        if has_records {
            self.store(offset..next, &response.body, reserved).await;
        } else if next > offset {
            self.skip(offset..next).await;
        }
        Ok(next > offset)
    }

    /// Takes the responses that continue the previous one without a gap, and returns whether all of them did.
    /// The others are pulled again, which also reports their errors.
    async fn accept_further(
        &mut self,
        broker: &Broker,
        pull: Pull<'_>,
        responses: Vec<(i64, Result<Frame, EngineError>)>,
    ) -> Result<bool, EngineError> {
        let mut are_all_used = true;
        for (offset, response) in responses {
            match response {
                // A broker tells only one pull of an operator's reset.
                Ok(response) if is_reset(&response) => {
                    self.reposition(broker, pull, offset, &response).await?;
                    return Ok(false);
                }
                Ok(response) if response.code == response::SUCCESS && self.next == Start::At(offset) => {
                    self.shared.progress.record_fetch(self.partition, broker, &response.body);
                    self.accept(broker, pull, offset, &response, None).await?;
                }
                _ => are_all_used = false,
            }
        }
        Ok(are_all_used)
    }

    /// Continues inside the log. The broker's own suggestion varies by version.
    async fn reposition(
        &mut self,
        broker: &Broker,
        pull: Pull<'_>,
        offset: i64,
        response: &Frame,
    ) -> Result<(), EngineError> {
        if is_reset(response) {
            let offset = response.field("nextBeginOffset")?;
            self.next = Start::At(offset);
            self.lease.iter().for_each(|lease| self.shared.reset(lease, offset));
            return Ok(());
        }
        let mut log = broker.consumed_range(pull).await?;
        if offset > log.high {
            // The wait needs a key with Get, and the broker's statistics. Without it, records repeat at
            // worst.
            match broker.await_dispatch().await {
                Err(error) if !matches!(error.kind, FailureKind::Denied | FailureKind::Unsuited) => {
                    return Err(error);
                }
                _ => {}
            }
            log = broker.consumed_range(pull).await?;
        }
        *self.log.lock() = Some(log);
        if offset > log.high {
            let end = self.shared.progress.truncation(self.partition, broker, pull, offset).await?;
            self.skip(end..end).await;
        } else if offset < log.low {
            self.skip(log.low..log.low).await;
        } else {
            sleep(BLOCKED_INTERVAL).await;
        }
        Ok(())
    }

    /// A sealed queue is an error only if it keeps records from the consumer.
    async fn await_unsealing(
        &mut self,
        broker: &Broker,
        pull: Pull<'_>,
        offset: i64,
    ) -> Result<(), EngineError> {
        sleep(BLOCKED_INTERVAL).await;
        let log = match broker.log_range(pull.topic, pull.queue).await {
            Ok(log) => log,
            Err(error) => return ignore_denial(error),
        };
        *self.log.lock() = Some(log);
        self.sealed_since = (offset < log.high).then(|| self.sealed_since.unwrap_or_else(Instant::now));
        if self.sealed_since.is_none_or(|since| since.elapsed() < MAX_SEALED) {
            return Ok(());
        }
        let Shared { topic_name, cluster, .. } = &*self.shared;
        let reason = format!(
            "partition {} has unread records but cannot be read; if a migration has sealed the topic, let it \
             end with `{}`, and then run `{}`",
            self.partition,
            zmsctl!("migrate resume {}", topic_name),
            zmsctl!("topic reopen {} --cluster {}", topic_name, cluster.name)
        );
        Err(failure(FailureKind::Other, reason))
    }

    /// Keeps records for the polls. If they do not fit into the memory, they are pulled again later.
    async fn store(&mut self, offsets: Range<i64>, records: &[u8], reserved: Option<Charge>) {
        let count = usize::try_from(offsets.end.saturating_sub(offsets.start)).unwrap_or(1);
        self.record_size = Some(records.len() / count.max(1));
        let Some(mut charge) = reserved.or_else(|| self.memory.try_charge(records.len())) else {
            self.was_dropped = true;
            return;
        };
        charge.resize(records.len());
        // Without the copy, the records would keep the connection's whole read buffer in memory.
        self.send(Chunk { records: Bytes::copy_from_slice(records), offsets, _memory: Some(charge) }).await;
    }

    /// Continues after offsets that have no records.
    async fn skip(&mut self, offsets: Range<i64>) {
        self.send(Chunk { records: Bytes::new(), offsets, _memory: None }).await;
    }

    async fn send(&mut self, chunk: Chunk) {
        self.next = Start::At(chunk.offsets.end);
        // The receiver outlives the task.
        let _ = self.following_log(self.chunks.send(chunk)).await;
        self.shared.signal.notify();
    }
}

fn is_reset(response: &Frame) -> bool {
    response.code == response::OFFSET_MOVED && response.remark().contains("OFFSET_RESET")
}

fn ignore_denial(error: EngineError) -> Result<(), EngineError> {
    if error.kind == FailureKind::Denied { Ok(()) } else { Err(error) }
}
