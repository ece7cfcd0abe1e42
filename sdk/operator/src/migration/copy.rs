//! Executes a coordinator's copy orders, within the memory and rate limits that all migrations of a program share.

use std::{num::NonZeroU64, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, sleep, timeout},
};
use zms_core::{
    metadata::{name::TopicName, path},
    migration::{
        Blocker, Coordinator, CopyError, CopyOrder, CopyOutcome, ObservedState, Phase, Record, Step,
        TaskOutcome, Warning,
    },
    text::escaped,
};
use zms_sdk_client::{engine::migration::HistoryCopier, util::thread::spawn_detached};

use super::shared::Shared;

/// The number of topics in their bulk copy at a time. Each has its own clients and buffers.
const CONCURRENT_COPIES: usize = 4;
/// How long one transaction collects records, and how long an order waits before the registry is read again.
const SLICE: Duration = Duration::from_secs(2);
/// Under a rate limit, a transaction holds this fraction of one second's bytes.
const TRANSACTIONS_PER_SECOND: u64 = 2;
/// A migration that waits for something else for this long passes its slot on.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// librdkafka applies no timeout while it waits for the coordinator that gets a transaction's offsets. The
/// next copier fences the one that is given up.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(45);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// The copy stops after this many failed transactions in a row. Each leaves aborted records on the target.
const MAX_FAILED_TRANSACTIONS: u32 = 5;
const FENCE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct CopyLimits {
    slots: Arc<Semaphore>,
    /// The time at which the rate limit allows the next transaction.
    next_transaction: Mutex<Instant>,
}

impl CopyLimits {
    pub(super) fn new() -> Self {
        Self {
            slots: Arc::new(Semaphore::new(CONCURRENT_COPIES)),
            next_transaction: Mutex::new(Instant::now()),
        }
    }

    /// Waits for the rate limit. Returns `false` if that takes longer than one slice.
    async fn throttle(&self) -> bool {
        let delay = self.next_transaction.lock().saturating_duration_since(Instant::now());
        sleep(delay.min(SLICE)).await;
        delay <= SLICE
    }

    fn charge(&self, bytes: u64, rate: NonZeroU64, started: Instant) {
        let mut next = self.next_transaction.lock();
        *next = started.max(*next) + Duration::from_micros(bytes.saturating_mul(1_000_000) / rate);
    }
}

/// The copier of one run.
pub(super) struct CopyDriver {
    shared: Arc<Shared>,
    topic: TopicName,
    copier: Option<Box<dyn HistoryCopier>>,
    slot: Option<OwnedSemaphorePermit>,
    /// The last time that the migration waited for this copier.
    needed_at: Instant,
    /// The source offsets of the last commit.
    copied: Vec<i64>,
    failed_transactions: u32,
    pub(super) warnings: Vec<Warning>,
}

impl CopyDriver {
    pub(super) fn new(shared: Arc<Shared>, topic: &TopicName) -> Self {
        Self {
            shared,
            topic: topic.clone(),
            copier: None,
            slot: None,
            needed_at: Instant::now(),
            copied: Vec::new(),
            failed_transactions: 0,
            warnings: Vec::new(),
        }
    }

    /// Does the copier's part of `step`. Returns `true` if that replaces the step's wait.
    pub(super) async fn serve(
        &mut self,
        coordinator: &mut Coordinator,
        state: &ObservedState,
        step: &Step,
    ) -> bool {
        let order = coordinator.take_copy_order();
        let Some(record) = state.migration() else { return false };
        if ends_with_abort(step) && record.history_copy.is_some_and(|copy| copy.epoch > 0) {
            self.fence(record).await;
        }
        if !record.is_copying() {
            self.close();
        }
        let Step::Wait(blockers) = step else { return false };
        let is_needed = match &order {
            Some(CopyOrder::Copy { .. }) => matches!(blockers.first(), Some(Blocker::Copying { .. })),
            order => order.is_some(),
        };
        let is_paused = matches!(record.phase, Phase::Fence | Phase::Cut);
        if is_needed || is_paused {
            self.needed_at = Instant::now();
        } else if self.needed_at.elapsed() > IDLE_TIMEOUT && self.shared.copies.slots.available_permits() == 0
        {
            self.close();
            coordinator.copy_ended(CopyOutcome::Closed);
            return false;
        }
        let Some(order) = order else { return false };
        let limit = if is_paused { Duration::from_millis(record.hold_limit_ms()) } else { Duration::MAX };
        let result = timeout(limit.max(FENCE_TIMEOUT), self.execute(order, record, is_paused)).await;
        match result.unwrap_or_else(|_| Err(CopyError::Interrupted("the hold limit expired".to_owned()))) {
            Ok(None) => {}
            Ok(Some(outcome)) => coordinator.copy_ended(outcome),
            Err(error) => {
                tracing::info!(topic = %self.topic, error = %escaped(&error), "the history copy failed");
                if matches!(error, CopyError::Interrupted(_)) {
                    sleep(RETRY_BACKOFF).await;
                }
                coordinator.copy_ended(CopyOutcome::Failed(error));
            }
        }
        is_needed
    }

    /// Returns `None` if a limit postpones the order.
    async fn execute(
        &mut self,
        order: CopyOrder,
        record: &Record,
        is_paused: bool,
    ) -> Result<Option<CopyOutcome>, CopyError> {
        match order {
            CopyOrder::Open => {
                if self.slot.is_none() && !is_paused {
                    let slot = timeout(SLICE, Arc::clone(&self.shared.copies.slots).acquire_owned()).await;
                    let Ok(slot) = slot else { return Ok(None) };
                    self.slot = slot.ok();
                }
                let id = record.id.clone();
                Ok(Some(CopyOutcome::Opened(self.call(record, move |copier| copier.open(&id)).await?)))
            }
            CopyOrder::Fence => {
                self.fence(record).await;
                Ok(Some(CopyOutcome::Fenced))
            }
            CopyOrder::Copy { until, is_final } => {
                let rate = record.history_copy.and_then(|copy| copy.rate).filter(|_| !is_final);
                if rate.is_some() && !self.shared.copies.throttle().await {
                    return Ok(None);
                }
                let result = self.transact(record, until, rate).await;
                self.count_failures(result).map(Some)
            }
            order => Err(CopyError::Refused(format!("this version cannot execute {order:?}"))),
        }
    }

    fn count_failures(&mut self, result: Result<CopyOutcome, CopyError>) -> Result<CopyOutcome, CopyError> {
        match &result {
            // A transaction without records is no progress.
            Ok(CopyOutcome::Copied(offsets, _)) if offsets.source != self.copied => {
                self.copied.clone_from(&offsets.source);
                self.failed_transactions = 0;
            }
            Err(CopyError::Interrupted(reason)) => {
                self.failed_transactions += 1;
                if self.failed_transactions >= MAX_FAILED_TRANSACTIONS {
                    return Err(CopyError::Refused(format!(
                        "{MAX_FAILED_TRANSACTIONS} transactions have failed without progress: {reason}"
                    )));
                }
            }
            _ => {}
        }
        result
    }

    async fn transact(
        &mut self,
        record: &Record,
        until: Vec<i64>,
        rate: Option<NonZeroU64>,
    ) -> Result<CopyOutcome, CopyError> {
        let started = Instant::now();
        let max_bytes = rate.map_or(u64::MAX, |rate| rate.get().div_ceil(TRANSACTIONS_PER_SECOND));
        let bytes = self.call(record, move |copier| copier.write(&until, max_bytes, SLICE)).await?;
        if let Some(rate) = rate {
            self.shared.copies.charge(bytes, rate, started);
        }
        // The records have their offsets now. If the migration is still running, no later one can start groups below them.
        let path = path::migration(&self.topic);
        let node = self
            .shared
            .registry
            .read(&path)
            .await
            .map_err(|error| CopyError::Interrupted(error.to_string()))?;
        let current = node.and_then(|node| Record::parse(&path, &node.data).ok().flatten());
        if !current.is_some_and(|current| current.allows_copier_of(record)) {
            self.close();
            return Ok(CopyOutcome::Closed);
        }
        let committed = timeout(COMMIT_TIMEOUT, self.call(record, |copier| copier.commit())).await;
        let timed_out =
            |_| CopyError::Interrupted(format!("the commit did not end within {COMMIT_TIMEOUT:?}"));
        Ok(CopyOutcome::Copied(committed.map_err(timed_out)??, started.elapsed()))
    }

    /// Ends a killed copier's transaction early. Otherwise it delays the target's consumers until it times out.
    async fn fence(&mut self, record: &Record) {
        let result = timeout(FENCE_TIMEOUT, self.call(record, |copier| copier.fence())).await;
        tracing::debug!(topic = %self.topic, ?result, "fencing the history copy");
    }

    async fn call<T: Send + 'static>(
        &mut self,
        record: &Record,
        call: impl FnOnce(&mut dyn HistoryCopier) -> Result<T, CopyError> + Send + 'static,
    ) -> Result<T, CopyError> {
        let mut copier = match (self.copier.take(), &record.from, &record.to) {
            (Some(copier), ..) => copier,
            (None, Some(from), Some(to)) => self.shared.clusters.copier(&self.topic, from, to).await?,
            _ => return Err(CopyError::Refused("the migration record names no clusters".to_owned())),
        };
        let (result, copier) = on_thread(move || (call(&mut *copier), copier)).await?;
        for warning in copier.deviations().into_iter().map(|reason| Warning::CopyDeviates { reason }) {
            if !self.warnings.contains(&warning) {
                tracing::warn!(topic = %self.topic, "{}", escaped(&warning));
                self.warnings.push(warning);
            }
        }
        self.copier = Some(copier);
        result
    }

    fn close(&mut self) {
        let slot = self.slot.take();
        if let Some(copier) = self.copier.take() {
            // Without a thread the clients close here, which only takes longer.
            let _ = spawn_detached("zms-copy", move || drop((copier, slot)));
        }
    }
}

impl Drop for CopyDriver {
    fn drop(&mut self) {
        self.close();
    }
}

fn ends_with_abort(step: &Step) -> bool {
    match step {
        Step::Refused(blockers) => matches!(blockers.last(), Some(Blocker::SourceUnconfirmed { .. })),
        step => matches!(step, Step::Done(TaskOutcome::Aborted { .. })),
    }
}

/// Runs a blocking call. Unlike `spawn_blocking`, a call that was given up does not delay the runtime's shutdown.
pub(super) async fn on_thread<T: Send + 'static>(
    call: impl FnOnce() -> T + Send + 'static,
) -> Result<T, CopyError> {
    let (sender, receiver) = oneshot::channel();
    let spawned = spawn_detached("zms-copy", move || drop(sender.send(call())));
    spawned.map_err(|error| CopyError::Interrupted(format!("cannot start a thread: {error}")))?;
    receiver.await.map_err(|_| CopyError::Refused("the copier panicked".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_topics_share_the_rate_and_idle_time_earns_no_credit() {
        let limits = CopyLimits::new();
        sleep(Duration::from_secs(100)).await;
        let (started, rate) = (Instant::now(), NonZeroU64::new(1000).unwrap());
        limits.charge(2000, rate, started);
        limits.charge(3000, rate, started);
        while !limits.throttle().await {}
        assert_eq!(started.elapsed(), Duration::from_secs(5));
    }
}
