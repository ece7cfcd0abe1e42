//! Suspends librdkafka's `linger.ms` while waiting does not pay.
//!
//! The property cannot be changed on a running client, but librdkafka ignores it during a flush. A thread
//! therefore spends each period either in a flush or asleep. One long flush takes less CPU time than a flush
//! for each send. The thread parks while the client has no records.

use std::{
    io, mem,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::{self, Thread},
};

use parking_lot::Mutex;

use super::{Native, delivery_reports::Counters};
use crate::{
    engine::linger::{PERIOD, Traffic},
    kafka::ffi::DeliveryReport,
    util::thread::spawn_detached,
};

/// Counts a producer's traffic for the thread, which runs only if the linger is adaptive.
#[derive(Default)]
pub(super) struct LingerThread {
    peak: AtomicUsize,
    /// The traffic of this period, apart from its peak, which senders raise without a lock.
    reported: Mutex<Traffic>,
    lingers: AtomicBool,
    is_stopped: AtomicBool,
    thread: OnceLock<Thread>,
}

impl LingerThread {
    pub(super) fn start(self: &Arc<Self>, native: Weak<Native>, counters: Arc<Counters>) -> io::Result<()> {
        let this = Arc::clone(self);
        let thread = spawn_detached("zms-linger", move || this.run(&native, &counters))?;
        self.thread.get_or_init(|| thread);
        Ok(())
    }

    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.wake();
    }

    /// Notes a send after librdkafka has enqueued it.
    pub(super) fn on_send(&self, in_flight: usize) {
        let is_higher = in_flight > self.peak.load(Ordering::Relaxed);
        // Only the first send of a period can find the thread parked.
        let is_first = is_higher && self.peak.fetch_max(in_flight, Ordering::SeqCst) == 0;
        if is_first {
            self.wake();
        }
    }

    /// Notes reports that have not been released yet.
    pub(super) fn on_reports(&self, native: &Native, reports: &[DeliveryReport]) {
        if self.thread.get().is_some() {
            let batches = reports.iter().filter(|report| !report.continues_batch);
            let mut reported = self.reported.lock();
            reported.records += reports.len();
            for batch in batches {
                if let Some(topic) = native.topic_of(batch.record()) {
                    reported.partitions.insert((topic, batch.partition));
                }
            }
        }
    }

    /// Returns whether records wait for `linger.ms` now.
    pub(super) fn lingers(&self) -> bool {
        self.thread.get().is_none() || self.lingers.load(Ordering::Relaxed)
    }

    fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    fn run(&self, native: &Weak<Native>, counters: &Counters) {
        let mut lingers = false;
        let mut has_sent = false;
        while !self.is_stopped.load(Ordering::SeqCst) {
            let Some(client) = native.upgrade() else { return };
            let has_new_send = || self.peak.load(Ordering::SeqCst) > 0;
            // Records that are left from an earlier period would linger if the thread parked.
            let has_records = || counters.outstanding.load(Ordering::SeqCst) > 0;
            let is_idle = !has_sent && !has_new_send() && !has_records();
            if lingers {
                restore_linger(client);
                thread::sleep(PERIOD);
            } else if is_idle {
                restore_linger(client);
                thread::park();
                continue;
            } else if !client.suspend_linger(PERIOD) && !has_sent {
                // The counted records are outside of librdkafka, as during a callback.
                drop(client);
                thread::park_timeout(PERIOD);
            }
            let traffic = self.take_traffic();
            has_sent = traffic.peak > 0;
            lingers = traffic.favors_linger();
            self.lingers.store(lingers, Ordering::Relaxed);
        }
    }

    fn take_traffic(&self) -> Traffic {
        Traffic { peak: self.peak.swap(0, Ordering::SeqCst), ..mem::take(&mut *self.reported.lock()) }
    }
}

/// Takes the reference, because the poll thread cannot destroy the client while this thread sleeps with it.
fn restore_linger(client: Arc<Native>) {
    client.restore_linger();
    drop(client);
}
