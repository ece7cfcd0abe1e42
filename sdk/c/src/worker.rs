//! The worker that one goroutine drives.

use std::{
    sync::Arc,
    task::{Wake, Waker},
    time::{Duration, Instant},
};

use zms_sdk::{Delivery, Outcome};
use zms_sdk_client::consumer::{ExternalWorker, Work};

use crate::{
    encoding::{Slice, put_delivery, send_outputs},
    events::{Queue, Task, Value, start},
};

/// The buffer of a larger call is not kept for the next one.
const MAX_KEPT_BYTES: usize = 64 << 10;

/// A worker. Only one thread at a time may use it.
#[derive(Debug)]
pub struct Worker {
    inner: ExternalWorker,
    waker: Option<Waker>,
    /// The messages of the current call.
    current: Vec<Delivery>,
    encoded: Vec<u8>,
}

impl Worker {
    pub(crate) fn new(inner: ExternalWorker) -> Self {
        Self { inner, waker: None, current: Vec::new(), encoded: Vec::new() }
    }
}

struct TokenWaker(u64);

impl Wake for TokenWaker {
    fn wake(self: Arc<Self>) {
        Queue::Results.events().push((self.0, Ok(Value::None)));
    }
}

/// How a handler call has ended.
#[repr(C)]
#[derive(Debug, Clone, Copy)]
pub enum Ending {
    /// It has succeeded, or there was no call.
    Done,
    /// It has failed.
    Retry,
    /// It has failed, and names the delay.
    RetryAfter,
    /// It has failed, and a retry cannot help.
    Permanent,
    /// It asks for a dead letter.
    DeadLetter,
}

/// A worker's next step. It is valid until the next [`zms_worker_next`].
#[repr(C)]
#[derive(Debug)]
pub struct Step {
    /// The deliveries for a handler call. Without any, the goroutine waits or ends.
    pub deliveries: Slice,
    /// The number that deliveries with the same cancellation signal share.
    pub assignment: u64,
    /// The longest wait for a wake-up, or -1 for no limit.
    pub wait_us: i64,
    /// The time limit of the call, or 0.
    pub timeout_ms: u64,
    /// Whether the worker has ended.
    pub has_ended: bool,
}

/// Ends the current handler call, if any, and returns the next step. A wake-up is an event with `token`,
/// which must be the same in all calls.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_worker_next(
    token: u64,
    worker: &mut Worker,
    ending: Ending,
    reason: Slice,
    delay_ms: u64,
    outputs: Slice,
) -> Step {
    // SAFETY: by contract.
    let reason = || unsafe { reason.text() };
    let result = match ending {
        // SAFETY: by contract.
        Ending::Done => match send_outputs(unsafe { outputs.bytes() }, &worker.current) {
            Ok(()) => (Outcome::Done, None),
            Err(failure) => (Outcome::Permanent(failure.message), None),
        },
        Ending::Retry => (Outcome::Retry, Some(reason())),
        Ending::RetryAfter => (Outcome::RetryAfter(Duration::from_millis(delay_ms)), Some(reason())),
        Ending::Permanent => (Outcome::Permanent(reason()), None),
        Ending::DeadLetter => (Outcome::DeadLetter(reason()), None),
    };
    if !matches!(ending, Ending::Done) {
        // The stop may have caused the failure. The SDK ignores the result once the signal was seen.
        worker.current.first().map(Delivery::is_cancelled);
    }
    worker.current.clear();
    worker.encoded.clear();
    worker.encoded.shrink_to(MAX_KEPT_BYTES);
    let waker = worker.waker.get_or_insert_with(|| Arc::new(TokenWaker(token)).into());
    let idle = Step { deliveries: Slice::EMPTY, assignment: 0, wait_us: -1, timeout_ms: 0, has_ended: false };
    match worker.inner.next(result, waker) {
        Work::One(delivery) => worker.current.push(delivery),
        Work::Batch(batch) => worker.current.extend(batch),
        Work::Wait(until) => {
            let wait = until.map(|until| until.saturating_duration_since(Instant::now()).as_micros());
            return Step { wait_us: wait.and_then(|wait| wait.try_into().ok()).unwrap_or(-1), ..idle };
        }
        Work::End => return Step { has_ended: true, ..idle },
    }
    worker.current.iter().for_each(|delivery| put_delivery(&mut worker.encoded, delivery));
    let assignment = worker.current.first().map_or(0, Delivery::assignment_id);
    let timeout_ms = worker.inner.timeout().and_then(|it| it.as_millis().try_into().ok()).unwrap_or(0);
    Step { deliveries: Slice::of(&worker.encoded), assignment, timeout_ms, ..idle }
}

/// Waits until the assignment of the current call has ended.
#[unsafe(no_mangle)]
pub extern "C" fn zms_worker_await_stop(token: u64, worker: &Worker) -> *mut Task {
    watch(token, worker.current.first().map(Delivery::assignment_ended))
}

/// Waits until the time for the handlers of that assignment is nearly over.
#[unsafe(no_mangle)]
pub extern "C" fn zms_worker_await_expiry(token: u64, worker: &Worker) -> *mut Task {
    watch(token, worker.current.first().map(Delivery::assignment_expired))
}

fn watch(token: u64, signal: Option<impl Future<Output = ()> + Send + 'static>) -> *mut Task {
    start(token, async {
        if let Some(signal) = signal {
            signal.await;
        }
        Ok(Value::None)
    })
}

/// Frees a worker.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_worker_free(worker: *mut Worker) {
    // SAFETY: by contract.
    drop(unsafe { Box::from_raw(worker) });
}
