//! Gives a client its bootstrap servers back when it has lost all brokers.
//!
//! librdkafka forgets every broker that a metadata response does not list, and the bootstrap servers too. A
//! broker that its controller has fenced, after a stall or a restart, does not list itself. If it lists no
//! other broker either, the client has no address left and never connects again.
//!
//! The upstream report is <https://github.com/confluentinc/librdkafka/issues/5301>.

use std::{ffi::CString, time::Duration};

use parking_lot::{Condvar, Mutex};

use super::sys;

/// librdkafka also replaces its brokers by itself, and may start the new threads after the old ones have
/// exited.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_millis(200);

/// Counts the threads of a client's brokers.
pub(super) struct BrokerThreads {
    bootstrap: CString,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    running: usize,
    is_destroyed: bool,
}

impl State {
    fn lacks_brokers(&mut self) -> bool {
        self.running == 0 && !self.is_destroyed
    }
}

impl BrokerThreads {
    pub(super) fn new(bootstrap: &str) -> Self {
        let bootstrap = CString::new(bootstrap).unwrap_or_default();
        Self { bootstrap, state: Mutex::default(), changed: Condvar::new() }
    }

    pub(super) fn on_start(&self) {
        self.state.lock().running += 1;
        self.changed.notify_all();
    }

    /// # Safety
    /// `client` must be the client of the calling thread.
    pub(super) unsafe fn on_exit(&self, client: *mut sys::rd_kafka_t) {
        let mut state = self.state.lock();
        state.running = state.running.saturating_sub(1);
        self.changed.wait_while_for(&mut state, State::lacks_brokers, REPLACEMENT_TIMEOUT);
        if state.lacks_brokers() {
            // SAFETY: the client is alive. The lock delays `on_destroy`, after which librdkafka stops the
            // threads of all brokers, so it stops those that this call starts too.
            unsafe { sys::rd_kafka_brokers_add(client, self.bootstrap.as_ptr()) };
        }
    }

    pub(super) fn on_destroy(&self) {
        self.state.lock().is_destroyed = true;
        self.changed.notify_all();
    }
}
