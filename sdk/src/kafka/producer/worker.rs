//! The thread of a producer: serves the reports, and ends the client.

use std::{
    sync::{Arc, Condvar, Mutex, PoisonError, atomic::Ordering},
    thread,
    time::{Duration, Instant},
};

use super::{Native, load::Load, outbox::Outbox, reports::Desk};
use crate::kafka::ffi::{self, Report};

/// How long one wait for reports lasts; a close is noticed after it.
const SERVE: Duration = Duration::from_millis(100);
/// So many of them without any report, and memory kept for the next records is given back.
const QUIET: u32 = 20;
/// The same while closing.
const CLOSE_SLICE: Duration = Duration::from_millis(20);

/// How far a client is, shared by its handle and its thread.
#[derive(Debug, Default)]
pub(super) struct Life {
    stage: Mutex<Stage>,
    changed: Condvar,
}

#[derive(Debug, Default, Clone, Copy, PartialEq)]
enum Stage {
    #[default]
    Open,
    Closing {
        deadline: Instant,
    },
    /// Every ticket is completed.
    Closed,
}

impl Life {
    /// Of several requests the earliest deadline counts, so that none waits longer than it asked for.
    pub(super) fn request(&self, deadline: Instant) {
        let mut stage = self.stage.lock().unwrap_or_else(PoisonError::into_inner);
        *stage = match *stage {
            Stage::Open => Stage::Closing { deadline },
            Stage::Closing { deadline: earlier } => Stage::Closing { deadline: earlier.min(deadline) },
            Stage::Closed => Stage::Closed,
        };
    }

    fn requested(&self) -> Option<Instant> {
        match *self.stage.lock().unwrap_or_else(PoisonError::into_inner) {
            Stage::Closing { deadline } => Some(deadline),
            Stage::Open | Stage::Closed => None,
        }
    }

    fn ended(&self) {
        *self.stage.lock().unwrap_or_else(PoisonError::into_inner) = Stage::Closed;
        self.changed.notify_all();
    }

    pub(super) fn wait(&self) {
        let stage = self.stage.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.changed.wait_while(stage, |stage| *stage != Stage::Closed);
        drop(waited.unwrap_or_else(PoisonError::into_inner));
    }
}

/// The thread that serves the reports.
pub(super) struct Worker {
    pub(super) native: Arc<Native>,
    pub(super) desk: Desk,
    pub(super) life: Arc<Life>,
    pub(super) outbox: Arc<Outbox>,
    /// Whether records wait to be sent anyway.
    pub(super) lingers: bool,
}

/// So many reports at a time, and it is worth it to let records wait for one another.
const MANY: usize = 64;
/// How long they wait at most, about.
const LOOK: Duration = Duration::from_millis(1);
/// So many looks without any, and none wait any more.
const IDLE: u32 = 100;
/// Reports that are completed together, about; one event of the library may have more.
const TOGETHER: usize = 1000;
/// A pause of who waits, at the end, for calls that still use the client.
const LAST_CALLS: Duration = Duration::from_millis(1);

impl Worker {
    pub(super) fn run(mut self) {
        let mut reports = Vec::new();
        let mut quiet: u32 = 0;
        while self.life.requested().is_none() {
            self.fail_unauthenticated();
            let count = self.serve(SERVE, &mut reports);
            if self.lingers && count >= MANY {
                self.serve_many(&mut reports);
            }
            quiet = if count > 0 { 0 } else { quiet.saturating_add(1) };
            if quiet == QUIET {
                self.desk.loads.let_go();
                reports = Vec::new();
            }
        }
        self.flush(&mut reports);
        self.purge(&mut reports);
        self.life.ended();
        // A send may not have returned yet although its report has come; it should not be the one that waits for the
        // client's threads to end.
        while Arc::strong_count(&self.native) > 1 {
            thread::sleep(LAST_CALLS);
        }
    }

    /// Fails the records of a client that cannot authenticate. librdkafka would keep them until the delivery timeout.
    fn fail_unauthenticated(&mut self) {
        if self.outstanding()
            && let Some(error) = self.desk.monitor.rejection(self.native.client())
        {
            self.desk.purge_cause = Some(error);
            self.native.purge();
        }
    }

    /// Lets records wait for one another as long as there are many.
    fn serve_many(&mut self, reports: &mut Vec<(Report, Arc<Load>)>) {
        self.outbox.attend();
        let mut idle = 0;
        while idle < IDLE && self.life.requested().is_none() {
            self.serve(LOOK, reports);
            idle = if self.outbox.was_used() { 0 } else { idle + 1 };
        }
        self.outbox.leave(&self.native);
    }

    /// The number of reports that there were.
    fn serve(&mut self, limit: Duration, reports: &mut Vec<(Report, Arc<Load>)>) -> usize {
        let rejected = self.outbox.hand_over(&self.native);
        let limit = if rejected.is_empty() { limit } else { Duration::ZERO };
        reports.extend(rejected.into_iter().map(|(code, load)| (Report::rejected(code), load)));
        self.native.serve(limit, TOGETHER, reports, |error| {
            self.desk.log.error(error);
            self.desk.monitor.record(error);
        });
        let count = reports.len();
        self.desk.complete(reports);
        count
    }

    fn flush(&mut self, reports: &mut Vec<(Report, Arc<Load>)>) {
        while let Some(deadline) = self.life.requested()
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
    fn purge(&mut self, reports: &mut Vec<(Report, Arc<Load>)>) {
        self.desk.purge_cause = None;
        while self.outstanding() {
            self.native.purge();
            self.serve(CLOSE_SLICE, reports);
        }
    }

    fn outstanding(&self) -> bool {
        self.desk.counters.outstanding.load(Ordering::SeqCst) > 0
    }
}

impl Drop for Worker {
    /// Before the native client goes, and also when the thread dies of a panic: nobody waits for it in vain.
    fn drop(&mut self) {
        self.outbox.leave(&self.native);
        self.life.ended();
    }
}
