//! Queues records while the topic is held, and sends them or lets them expire.

use std::{
    convert::Infallible,
    future::pending,
    mem,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep, sleep_until};
use zms_core::producer::hold::Held;

use super::{CompletionGuard, TopicPipeline};
use crate::{
    producer::buffer::{BufferPermit, RECORD_OVERHEAD},
    producer::pipeline::{
        failed::FailedSends,
        heap_trim::pace_release,
        hold::{CloseState, HoldReason, HoldState},
        record::PendingRecord,
    },
    util::timeout::bounded,
};

/// The least and the most time between two checks for expired records.
const MIN_EXPIRY_INTERVAL: Duration = Duration::from_millis(10);
const MAX_EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// The least and the most time between two attempts to find memory for a recalled record.
const RESERVE_PAUSE: Duration = Duration::from_millis(1);
const RESERVE_TIMEOUT: Duration = Duration::from_millis(50);
/// The [release window](TopicPipeline::release_window) is this part of the buffer, and at least so many
/// records.
const WINDOW_DIVISOR: usize = 16;
const MIN_WINDOW: usize = 256;
/// New sends cannot use this part of the memory of a large resend until it has ended.
const WITHHELD_DIVISOR: usize = 8;

/// The end of the hold queue at which a record is added.
#[derive(Clone, Copy)]
pub(super) enum QueueEnd {
    Back,
    Front,
}

impl TopicPipeline {
    /// Sends the held records, oldest first, and then opens the topic, so that no new record overtakes a held one.
    ///
    /// Dropping the future leaves the remaining records held.
    pub(crate) async fn release(self: &Arc<Self>) {
        self.send_held(true).await;
    }

    /// Like [`release`](Self::release), but rejected and recalled records stay queued.
    pub(crate) async fn release_without_retries(self: &Arc<Self>) {
        self.send_held(false).await;
    }

    async fn send_held(self: &Arc<Self>, with_retries: bool) {
        let _completing = CompletionGuard::new(&**self);
        self.state.lock().retries.begin_release();
        if with_retries {
            self.fail_overtaken();
        }
        let recalled = if with_retries { self.state.lock().retries.recalled.len() } else { 0 };
        let follows_large_resend = recalled > self.release_window();
        tokio::select! {
            biased;
            never = self.withhold_memory(recalled), if follows_large_resend => match never {},
            () = self.send_chunks(with_retries, follows_large_resend) => {}
        }
    }

    /// Takes the first memory that `recalled` records return to the buffer, and keeps it until it is dropped.
    ///
    /// The buffer does not know of the queue of recalled blocks, nor of the pages that are only partly freed.
    async fn withhold_memory(&self, recalled: usize) -> Infallible {
        let bytes = (recalled * RECORD_OVERHEAD).min(self.shared.config.options.buffer) / WITHHELD_DIVISOR;
        let _permit = self.quota.acquire(bytes, || Instant::now() + bounded(Duration::MAX)).await;
        pending().await
    }

    async fn send_chunks(self: &Arc<Self>, with_retries: bool, follows_large_resend: bool) {
        let mut second_charges = Vec::new();
        while !self.hold_if_rejected() {
            let Some(records) = self.dequeue_or_open(with_retries) else {
                // The record may need more than the room that was waited for, or get it from the buffer.
                sleep(RESERVE_PAUSE).await;
                self.shared.reserve.await_room(Instant::now() + RESERVE_TIMEOUT).await;
                continue;
            };
            if records.is_empty() {
                return;
            }
            let count = records.len();
            let bytes = records.iter().map(|record| record.context.permit.bytes()).sum();
            let has_client_failed = !self.send_dequeued(records);
            self.shared.uncount_held(count);
            if has_client_failed {
                return;
            }
            if follows_large_resend && self.state.lock().retries.recalled.len() == 0 {
                second_charges.extend(self.charge_again(count).await);
            }
            pace_release(&self.shared, bytes).await;
            tokio::task::yield_now().await;
        }
    }

    /// Returns how many released records may be in flight although the buffer has no room for their second
    /// charge.
    fn release_window(&self) -> usize {
        (self.shared.config.options.buffer / WINDOW_DIVISOR / RECORD_OVERHEAD).max(MIN_WINDOW)
    }

    /// Charges records that were held behind a large resend for the memory that their release has allocated.
    ///
    /// They lie in the gaps among the recalled records, and keep all of those pages resident. glibc does not
    /// let this thread use the rest of those pages, so the client's memory for the records comes on top.
    async fn charge_again(&self, records: usize) -> Option<BufferPermit> {
        while self.in_flight() > self.release_window() {
            match self.quota.acquire(records * RECORD_OVERHEAD, || Instant::now() + RESERVE_TIMEOUT).await {
                Ok(permit) => return Some(permit),
                Err(_) => sleep(RESERVE_PAUSE).await,
            }
        }
        None
    }

    /// Sends records that have left the hold queue. If the client has failed, puts the rest back and returns `false`.
    fn send_dequeued(self: &Arc<Self>, records: Vec<PendingRecord>) -> bool {
        let (mut rest, mut failed) = (records.into_iter(), FailedSends::new(self));
        let unsent =
            rest.by_ref().map(|record| self.produce(record.into(), &mut failed)).find(|it| !it.is_empty());
        let Some(unsent) = unsent else { return true };
        self.leave_gate(rest.len());
        let newest_first = unsent.into_iter().chain(rest).rev();
        let unqueued: Vec<_> =
            newest_first.filter_map(|record| self.enqueue(record, QueueEnd::Front, &mut failed)).collect();
        unqueued.into_iter().rev().for_each(|record| self.submit_record(record, &mut failed));
        false
    }

    /// Queues a record, or fails it if the topic accepts none. Returns it if the topic has been released meanwhile.
    pub(super) fn enqueue(
        self: &Arc<Self>,
        mut record: PendingRecord,
        end: QueueEnd,
        failed: &mut FailedSends<'_>,
    ) -> Option<PendingRecord> {
        let mut state = self.state.lock();
        if self.has_route() {
            record.route_wait = None;
        }
        let reason = if state.failed_attempt.as_ref().is_some_and(|failure| failure.fails(&record)) {
            Some(state.reason.clone())
        } else if !matches!(
            (state.close_state, end),
            (CloseState::Open, _) | (CloseState::Closing, QueueEnd::Front)
        ) {
            None
        } else if matches!(state.reason, HoldReason::Unusable { .. }) {
            Some(state.reason.clone())
        } else if self.gate.is_held() {
            let deadline = self.deadline(&record);
            match end {
                QueueEnd::Back => state.queue.push(record, deadline),
                // Retries go first, and the next release restores their order.
                QueueEnd::Front if record.context.attempt.previous.is_some() => {
                    state.retries.records.push(record, deadline);
                }
                QueueEnd::Front => state.queue.put_back(Held { item: record, deadline }),
            }
            self.count_held(&mut state, 1);
            return None;
        } else {
            return Some(record);
        };
        drop(state);
        failed.push(self.failure(record, reason.as_ref()));
        None
    }

    /// Takes the next records to send out of the queues. Opens the topic if there are none. Returns `None`
    /// if the next one has to wait for memory or for a review.
    fn dequeue_or_open(&self, with_retries: bool) -> Option<Vec<PendingRecord>> {
        let mut state = self.state.lock();
        if state.retries.refused_by.is_some() {
            return None;
        }
        let mut records =
            state.pop_chunk(with_retries, |bytes| self.shared.reserve.charge(&self.quota, bytes))?;
        if records.is_empty() {
            state.set_reason(HoldReason::Open);
            if state.close_state == CloseState::Open {
                self.gate.open();
            }
        }
        // Counted under the lock, so that a record is always either held or in flight.
        for _ in &records {
            self.gate.enter_held();
        }
        self.shared.counters.record_stall(state.longest_stall(&records));
        drop(state);
        self.shared.record_hold_times(&mut records);
        Some(records)
    }

    /// Counts records that were just queued, and starts the expiry task if it is not running.
    pub(super) fn count_held(self: &Arc<Self>, state: &mut HoldState, count: usize) {
        self.shared.counters.held_now.fetch_add(count, Ordering::Relaxed);
        if !mem::replace(&mut state.has_expiry_task, true) {
            self.shared.runtime.spawn(self.clone().expire_held());
        }
    }

    /// Fails held records at their deadlines, until the queues are empty.
    async fn expire_held(self: Arc<Self>) {
        loop {
            let deadline = {
                let mut state = self.state.lock();
                let deadline = state.next_deadline();
                state.has_expiry_task = deadline.is_some();
                deadline
            };
            let Some(deadline) = deadline else { return };
            let now = Instant::now();
            sleep_until(deadline.clamp(now + MIN_EXPIRY_INTERVAL, now + MAX_EXPIRY_INTERVAL)).await;
            let _completing = CompletionGuard::new(&*self);
            let (expired, reason) = {
                let mut state = self.state.lock();
                let expired = state.expire(Instant::now());
                self.shared.counters.record_stall(state.longest_stall(&expired));
                (expired, state.reason.clone())
            };
            self.fail_dequeued(expired, Some(&reason));
        }
    }

    /// Returns when `record` expires if it is held.
    pub(super) fn deadline(&self, record: &PendingRecord) -> std::time::Instant {
        let accepted_at = record.context.attempt.accepted_at;
        match record.route_wait {
            // The resolver ends the wait for a first route.
            Some(_) => (accepted_at + bounded(Duration::MAX)).into_std(),
            None => self.delivery_deadline(accepted_at),
        }
    }

    pub(super) fn delivery_deadline(&self, accepted_at: Instant) -> std::time::Instant {
        let timeout = self.active.load().as_ref().map(|active| active.limits.delivery_timeout);
        (accepted_at + timeout.unwrap_or_else(|| self.shared.config.delivery_timeout())).into_std()
    }
}
