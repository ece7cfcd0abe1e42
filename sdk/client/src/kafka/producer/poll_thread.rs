//! A producer's poll thread, which serves delivery reports and closes the client.

use std::{
    sync::{Arc, atomic::Ordering},
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};

use super::{
    Native,
    delivery_reports::DeliveryReportHandler,
    inferred_acks::awaits_next_report,
    linger_thread::LingerThread,
    pauses::{Pauses, Reason},
    recalled::RecalledTopics,
    renewal::Renewal,
    rewind::Rewind,
    stall::StallGuard,
};
use crate::{
    engine::staging::{self, ReportRate, Staging},
    kafka::ffi::{self, DeliveryReport, remaining},
};

/// The timeout of one poll, after which the thread looks for records that cannot be delivered.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);
/// The same while the client is idle. A report or a close ends the poll at once.
const IDLE_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of empty polls after which the client is idle, and the memory for reports is freed.
const POLLS_UNTIL_IDLE: u32 = 20;
/// The longest wait for the report that follows an inferred acknowledgement. Recalled records have none.
const NEXT_REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout of one poll for the reports of a purge, which are usually ready.
const COLLECT_TIMEOUT: Duration = Duration::from_millis(1);
/// The timeout of one poll while closing.
const CLOSE_SLICE: Duration = Duration::from_millis(20);

/// The close handshake between a producer and its poll thread.
#[derive(Debug, Default)]
pub(super) struct CloseSignal {
    state: Mutex<CloseState>,
    changed: Condvar,
}

#[derive(Debug, Default, Clone, Copy, PartialEq)]
enum CloseState {
    #[default]
    Open,
    Closing {
        deadline: Instant,
    },
    /// Every record has been reported.
    Closed,
}

impl CloseSignal {
    /// Requests a close. The earliest deadline applies, so that no caller waits longer than it asked.
    pub(super) fn request(&self, deadline: Instant) {
        let mut state = self.state.lock();
        match &mut *state {
            CloseState::Open => *state = CloseState::Closing { deadline },
            CloseState::Closing { deadline: earlier } => *earlier = deadline.min(*earlier),
            CloseState::Closed => {}
        }
    }

    fn requested(&self) -> Option<Instant> {
        match *self.state.lock() {
            CloseState::Closing { deadline } => Some(deadline),
            CloseState::Open | CloseState::Closed => None,
        }
    }

    fn set_closed(&self) {
        *self.state.lock() = CloseState::Closed;
        self.changed.notify_all();
    }

    pub(super) fn wait(&self) {
        self.changed.wait_while(&mut self.state.lock(), |state| *state != CloseState::Closed);
    }
}

pub(super) struct PollThread {
    pub(super) native: Arc<Native>,
    pub(super) handler: DeliveryReportHandler,
    pub(super) close_signal: Arc<CloseSignal>,
    pub(super) staging: Arc<Staging>,
    pub(super) linger_thread: Arc<LingerThread>,
    /// `None` unless `linger.ms` is high enough for staging.
    pub(super) rate: Option<ReportRate>,
    /// `None` unless the producer is idempotent.
    pub(super) stall: Option<StallGuard>,
    /// `None` if batches cannot become smaller, and during the final purge.
    pub(super) rewind: Option<Rewind>,
    /// `None` without a delivery timeout.
    pub(super) renewal: Option<Renewal>,
    pub(super) recalled: RecalledTopics,
    pub(super) pauses: Pauses,
}

/// The approximate maximum of reports per poll. One librdkafka event may have more.
const BATCH_SIZE: usize = 1000;
/// The interval of checks for calls that still use the client after the close.
const RELEASE_INTERVAL: Duration = Duration::from_millis(1);

impl PollThread {
    pub(super) fn run(mut self) {
        let mut reports = Vec::new();
        let mut quiet: u32 = 0;
        while self.close_signal.requested().is_none() {
            self.fail_unauthenticated();
            let is_idle = quiet >= POLLS_UNTIL_IDLE && !self.outstanding();
            let count = self.serve(if is_idle { IDLE_POLL_TIMEOUT } else { POLL_TIMEOUT }, &mut reports);
            if self.is_busy(count) {
                self.serve_staged(&mut reports);
            }
            quiet = if count > 0 { 0 } else { quiet.saturating_add(1) };
            if quiet == POLLS_UNTIL_IDLE {
                reports = Vec::new();
            }
        }
        self.flush(&mut reports);
        self.purge(&mut reports);
        self.close_signal.set_closed();
        self.native.restore_linger();
        // A produce call may still hold the client although its report was served. It must not be the one to drop the
        // client and wait for librdkafka's threads.
        while Arc::strong_count(&self.native) > 1 {
            thread::sleep(RELEASE_INTERVAL);
        }
    }

    /// Fails the records of a client that cannot authenticate. librdkafka would keep them until the delivery timeout.
    fn fail_unauthenticated(&mut self) {
        if self.outstanding()
            && let Some(error) = self.handler.monitor.rejection(self.native.client())
        {
            self.handler.purge_cause = Some(error);
            self.native.purge();
        }
    }

    fn is_busy(&mut self, reports: usize) -> bool {
        self.rate.as_mut().is_some_and(|rate| rate.add(reports, Instant::now()))
    }

    /// Serves reports with staging enabled, until the load subsides.
    fn serve_staged(&mut self, reports: &mut Vec<DeliveryReport>) {
        self.staging.enable();
        let mut is_busy = true;
        while is_busy && self.close_signal.requested().is_none() {
            let count = self.serve(staging::INTERVAL, reports);
            self.staging.send();
            is_busy = self.is_busy(count);
        }
        self.staging.disable();
    }

    /// Returns the number of reports served.
    fn serve(&mut self, timeout: Duration, reports: &mut Vec<DeliveryReport>) -> usize {
        self.withhold_recalled(reports);
        let next_update = self.update_pauses(reports);
        let timeout = if reports.is_empty() { timeout } else { Duration::ZERO };
        self.poll(next_update.map_or(timeout, |it| it.min(timeout)), reports);
        let mut waiting_since = None;
        while awaits_next_report(&self.native, reports)
            && let Some(left) =
                NEXT_REPORT_TIMEOUT.checked_sub(waiting_since.get_or_insert_with(Instant::now).elapsed())
        {
            self.poll(left, reports);
        }
        if let Some(rewind) = &self.rewind {
            rewind.mark(&self.native, &self.pauses, reports);
        }
        if let Some(renewal) = &mut self.renewal {
            renewal.on_reports(reports);
        }
        let count = reports.len();
        if let Some(stall) = &mut self.stall {
            stall.on_reports(&self.native, &self.pauses, reports);
        }
        self.linger_thread.on_reports(&self.native, reports);
        self.handler.complete(&self.native, reports);
        count
    }

    /// Returns the time until the next call, if that is due soon. A rewind takes precedence over a renewal, and
    /// both over the stall guard.
    fn update_pauses(&mut self, reports: &mut Vec<DeliveryReport>) -> Option<Duration> {
        let Self { native, handler, rewind, renewal, stall, pauses, .. } = self;
        if let Some(next) = rewind.as_mut().and_then(|rewind| rewind.update(native, pauses, reports)) {
            pauses.resume(native, Reason::Stalled, |_| true);
            if let Some(renewal) = renewal {
                renewal.give_way(native, pauses);
            }
            return Some(next);
        }
        let collect = |reports: &mut Vec<_>| poll(native, handler, (COLLECT_TIMEOUT, usize::MAX), reports);
        let next = renewal.as_mut().and_then(|renewal| renewal.update(native, pauses, reports, collect));
        next.or_else(|| stall.as_mut()?.update(native, pauses))
    }

    fn poll(&self, timeout: Duration, reports: &mut Vec<DeliveryReport>) {
        poll(&self.native, &self.handler, (timeout, reports.len() + BATCH_SIZE), reports);
    }

    fn withhold_recalled(&mut self, reports: &mut Vec<DeliveryReport>) {
        if self.recalled.is_due(&self.native, &self.pauses) {
            self.recalled.update(&self.native, &mut self.pauses);
            self.native.purge_recalled(reports);
        }
    }

    fn flush(&mut self, reports: &mut Vec<DeliveryReport>) {
        while let Some(deadline) = self.close_signal.requested()
            && self.outstanding()
        {
            let left = remaining(deadline);
            if left.is_zero() {
                return;
            }
            self.fail_unauthenticated();
            ffi::flush_slice(self.native.client(), left.min(CLOSE_SLICE));
            self.serve(left.min(CLOSE_SLICE), reports);
        }
    }

    /// Purges repeatedly, because a record may move from the queue into a request during a purge.
    fn purge(&mut self, reports: &mut Vec<DeliveryReport>) {
        self.handler.purge_cause = None;
        if let Some(mut rewind) = self.rewind.take() {
            self.native.purge();
            rewind.end(&self.native, &mut self.pauses, reports);
        }
        if let Some(renewal) = &mut self.renewal {
            renewal.close(&self.native, &mut self.pauses, reports);
        }
        while self.outstanding() {
            self.native.purge();
            self.serve(CLOSE_SLICE, reports);
        }
    }

    fn outstanding(&self) -> bool {
        self.handler.counters.outstanding.load(Ordering::SeqCst) > 0
    }
}

/// Waits up to `timeout` for an event, and serves those that are ready until there are about `max` reports.
fn poll(
    native: &Native,
    handler: &DeliveryReportHandler,
    (timeout, max): (Duration, usize),
    reports: &mut Vec<DeliveryReport>,
) {
    let recalled = native.serve(timeout, max, reports, |error| {
        handler.log.error(error);
        handler.monitor.record(error);
    });
    handler.counters.outstanding.fetch_sub(recalled, Ordering::SeqCst);
}

impl Drop for PollThread {
    /// Runs before the client is dropped, and also after a panic, so that `close` never hangs.
    fn drop(&mut self) {
        self.staging.disable();
        self.close_signal.set_closed();
    }
}
