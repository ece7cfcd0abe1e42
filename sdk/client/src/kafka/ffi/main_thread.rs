//! Pauses a client's main thread, for librdkafka calls that race with it.

use std::{sync::Arc, time::Duration};

use parking_lot::{Condvar, Mutex};
use rdkafka::client::ClientContext;

use super::{
    code::ErrorCode,
    handle::Client,
    queue::{Wake, WatchedQueue},
    request::Options,
    sys,
};

/// Runs `act`, which must be short, while the client's main thread is paused. Fails without running it if the thread does
/// not pause within `timeout`.
pub(super) fn with_main_thread_paused<R>(
    client: &Client<impl ClientContext>,
    timeout: Duration,
    act: impl FnOnce() -> R,
) -> Result<R, ErrorCode> {
    let pause = Arc::new(Pause::default());
    let responses = WatchedQueue::new(client, Arc::clone(&pause));
    // Dropped before the queue, which cannot be destroyed while its callback blocks the main thread.
    let _end = ResumeGuard(&pause);
    // The main thread itself fails a request with a zero timeout, at once.
    let options =
        Options::new(client, sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECLUSTER, Duration::ZERO);
    // SAFETY: all three are alive; the call copies the options and answers with an event on the queue.
    unsafe { sys::rd_kafka_DescribeCluster(client.native_ptr(), options.0, responses.native_ptr()) };
    if pause.wait_paused(timeout) { Ok(act()) } else { Err(ErrorCode::OPERATION_TIMED_OUT) }
}

/// Blocks the thread that enqueues a response.
#[derive(Default)]
struct Pause {
    phase: Mutex<Phase>,
    changed: Condvar,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Requested,
    Paused,
    Resumed,
}

impl Pause {
    fn wait_paused(&self, timeout: Duration) -> bool {
        let mut phase = self.phase.lock();
        self.changed.wait_while_for(&mut phase, |phase| *phase == Phase::Requested, timeout);
        *phase == Phase::Paused
    }
}

impl Wake for Pause {
    fn wake(&self) {
        let mut phase = self.phase.lock();
        if *phase == Phase::Requested {
            *phase = Phase::Paused;
            self.changed.notify_all();
        }
        self.changed.wait_while(&mut phase, |phase| *phase == Phase::Paused);
    }
}

/// Resumes the main thread on drop, or cancels a pause that has not begun.
struct ResumeGuard<'a>(&'a Pause);

impl Drop for ResumeGuard<'_> {
    fn drop(&mut self) {
        *self.0.phase.lock() = Phase::Resumed;
        self.0.changed.notify_all();
    }
}
