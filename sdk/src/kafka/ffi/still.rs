//! Calls of the library that are safe only while a client's main thread does nothing.

use std::{
    sync::{Arc, Condvar, Mutex, PoisonError},
    time::Duration,
};

use rdkafka::client::{Client, ClientContext};

use super::{
    ErrorCode,
    queue::{Wake, WatchedQueue},
    request::Options,
    sys,
};

/// Runs `act`, which must be short, while the client's main thread stands still. That thread gets there within a moment;
/// when it does not within `limit`, nothing is run.
pub(super) fn while_still<C: ClientContext, R>(
    client: &Client<C>,
    limit: Duration,
    act: impl FnOnce() -> R,
) -> Result<R, ErrorCode> {
    let pause = Arc::new(Pause::default());
    let answers = WatchedQueue::of_answers(client, Arc::clone(&pause));
    // Dropped before the queue, which cannot be given back while it holds the main thread.
    let _end = End(&pause);
    // A request that has no time: the main thread answers it by itself, and at once.
    let options =
        Options::new(client, sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECLUSTER, Duration::ZERO);
    // SAFETY: all three are alive; the call copies the options and answers with an event on the queue.
    unsafe { sys::rd_kafka_DescribeCluster(client.native_ptr(), options.0, answers.native_ptr()) };
    if pause.has_begun(limit) { Ok(act()) } else { Err(ErrorCode::OPERATION_TIMED_OUT) }
}

/// Holds the thread that puts an answer into a queue.
#[derive(Default)]
struct Pause {
    phase: Mutex<Phase>,
    changed: Condvar,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Wanted,
    Begun,
    Over,
}

impl Pause {
    fn has_begun(&self, limit: Duration) -> bool {
        let phase = self.phase.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.changed.wait_timeout_while(phase, limit, |phase| *phase == Phase::Wanted);
        *waited.unwrap_or_else(PoisonError::into_inner).0 == Phase::Begun
    }
}

impl Wake for Pause {
    fn wake(&self) {
        let mut phase = self.phase.lock().unwrap_or_else(PoisonError::into_inner);
        if *phase == Phase::Wanted {
            *phase = Phase::Begun;
            self.changed.notify_all();
        }
        drop(self.changed.wait_while(phase, |phase| *phase == Phase::Begun));
    }
}

/// Ends a pause, also one that has not begun.
struct End<'a>(&'a Pause);

impl Drop for End<'_> {
    fn drop(&mut self) {
        *self.0.phase.lock().unwrap_or_else(PoisonError::into_inner) = Phase::Over;
        self.0.changed.notify_all();
    }
}
