//! The thread of a producer: serves the reports, and ends the client.

use std::{
    sync::{Arc, atomic::Ordering},
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};

use super::{
    Native, delivery_reports::DeliveryReportHandler, record_slot::RecordSlot, staging::StagingBuffer,
};
use crate::kafka::ffi::{self, DeliveryReport};

/// How long one wait for reports lasts; a close is noticed after it.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);
/// So many of them without any report, and memory kept for the next records is given back.
const IDLE_POLLS_BEFORE_SHRINK: u32 = 20;
/// The same while closing.
const CLOSE_SLICE: Duration = Duration::from_millis(20);

/// How far a client is, shared by its handle and its thread.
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
    /// Every ticket is completed.
    Closed,
}

impl CloseSignal {
    /// Of several requests the earliest deadline counts, so that none waits longer than it asked for.
    pub(super) fn request(&self, deadline: Instant) {
        let mut state = self.state.lock();
        *state = match *state {
            CloseState::Open => CloseState::Closing { deadline },
            CloseState::Closing { deadline: earlier } => {
                CloseState::Closing { deadline: earlier.min(deadline) }
            }
            CloseState::Closed => CloseState::Closed,
        };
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

/// The thread that serves the reports.
pub(super) struct PollThread {
    pub(super) native: Arc<Native>,
    pub(super) handler: DeliveryReportHandler,
    pub(super) close_signal: Arc<CloseSignal>,
    pub(super) staging: Arc<StagingBuffer>,
    /// Whether records wait to be sent anyway.
    pub(super) lingers: bool,
}

/// So many reports at a time, and it is worth it to let records wait for one another.
const MIN_REPORTS_FOR_STAGING: usize = 64;
/// How long they wait at most, about.
const STAGING_INTERVAL: Duration = Duration::from_millis(1);
/// So many looks without any, and none wait any more.
const IDLE_POLLS_BEFORE_UNSTAGING: u32 = 100;
/// Reports that are completed together, about; one event of the library may have more.
const BATCH_SIZE: usize = 1000;
/// A pause of who waits, at the end, for calls that still use the client.
const RELEASE_INTERVAL: Duration = Duration::from_millis(1);

impl PollThread {
    pub(super) fn run(mut self) {
        let mut reports = Vec::new();
        let mut quiet: u32 = 0;
        while self.close_signal.requested().is_none() {
            self.fail_unauthenticated();
            let count = self.serve(POLL_TIMEOUT, &mut reports);
            if self.lingers && count >= MIN_REPORTS_FOR_STAGING {
                self.serve_staged(&mut reports);
            }
            quiet = if count > 0 { 0 } else { quiet.saturating_add(1) };
            if quiet == IDLE_POLLS_BEFORE_SHRINK {
                self.handler.slots.shrink();
                reports = Vec::new();
            }
        }
        self.flush(&mut reports);
        self.purge(&mut reports);
        self.close_signal.set_closed();
        // A send may not have returned yet although its report has come; it should not be the one that waits for the
        // client's threads to end.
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

    /// Lets records wait for one another as long as there are many.
    fn serve_staged(&mut self, reports: &mut Vec<(DeliveryReport, Arc<RecordSlot>)>) {
        self.staging.enable();
        let mut idle = 0;
        while idle < IDLE_POLLS_BEFORE_UNSTAGING && self.close_signal.requested().is_none() {
            self.serve(STAGING_INTERVAL, reports);
            idle = if self.staging.was_used() { 0 } else { idle + 1 };
        }
        self.staging.disable(&self.native);
    }

    /// The number of reports that there were.
    fn serve(&mut self, timeout: Duration, reports: &mut Vec<(DeliveryReport, Arc<RecordSlot>)>) -> usize {
        let rejected = self.staging.submit(&self.native);
        let timeout = if rejected.is_empty() { timeout } else { Duration::ZERO };
        reports.extend(rejected.into_iter().map(|(code, slot)| (DeliveryReport::rejected(code), slot)));
        self.native.serve(timeout, BATCH_SIZE, reports, |error| {
            self.handler.log.error(error);
            self.handler.monitor.record(error);
        });
        let count = reports.len();
        self.handler.complete(reports);
        count
    }

    fn flush(&mut self, reports: &mut Vec<(DeliveryReport, Arc<RecordSlot>)>) {
        while let Some(deadline) = self.close_signal.requested()
            && self.outstanding()
        {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            self.fail_unauthenticated();
            ffi::flush_slice(self.native.client(), left.min(CLOSE_SLICE));
            self.serve(left.min(CLOSE_SLICE), reports);
        }
    }

    /// Again and again: between two looks a record may have moved from the queue into a request.
    fn purge(&mut self, reports: &mut Vec<(DeliveryReport, Arc<RecordSlot>)>) {
        self.handler.purge_cause = None;
        while self.outstanding() {
            self.native.purge();
            self.serve(CLOSE_SLICE, reports);
        }
    }

    fn outstanding(&self) -> bool {
        self.handler.counters.outstanding.load(Ordering::SeqCst) > 0
    }
}

impl Drop for PollThread {
    /// Before the native client goes, and also when the thread dies of a panic: nobody waits for it in vain.
    fn drop(&mut self) {
        self.staging.disable(&self.native);
        self.close_signal.set_closed();
    }
}
