//! The result of an operation in progress.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};
use pyo3::{exceptions::PyTimeoutError, prelude::*, sync::PyOnceLock};
use tokio::task::AbortHandle;
use zms_bindings::{Failure, ProcessLocal, spawn};

use crate::{
    events::{Events, Function, Queue},
    value::{OrRaise, Value},
};

/// How soon a waiting thread runs Python's signal handlers.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(50);

static SLEEP: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

/// Makes every later wait poll, and call `sleep` in between. Under gevent, that lets other greenlets run.
#[pyfunction]
pub(crate) fn sleep_with(py: Python<'_>, sleep: Py<PyAny>) {
    SLEEP.get_or_init(py, || sleep);
}

/// The number of a client's sends that have failed, and whose result nothing has asked for.
pub(crate) type UnreadFailures = Arc<AtomicUsize>;

#[derive(Default)]
pub(crate) struct Slot {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    result: Option<Result<Value, Failure>>,
    is_done: bool,
    /// The application has asked for the result, even if it has then stopped waiting.
    is_claimed: bool,
    /// The count that includes this failure until it is claimed.
    counted_in: Option<UnreadFailures>,
    listener: Option<(Queue, Function)>,
    /// Gets a copy of a send's result.
    observer: Option<(Queue, Function)>,
}

impl Slot {
    pub(crate) fn complete_send(&self, result: Result<Value, Failure>, unread: UnreadFailures) {
        if result.is_err() {
            let mut state = self.state.lock();
            if !state.is_claimed {
                unread.fetch_add(1, Ordering::Relaxed);
                state.counted_in = Some(unread);
            }
        }
        self.complete(result);
    }

    pub(crate) fn complete(&self, result: Result<Value, Failure>) {
        let mut state = self.state.lock();
        if let Some((queue, function)) = state.observer.take() {
            let copy = result.as_ref().map_err(Failure::clone).map(|value| match value {
                Value::Receipt(receipt) => Value::Receipt(receipt.clone()),
                _ => Value::None,
            });
            queue.push((function, copy));
        }
        (state.result, state.is_done) = (Some(result), true);
        let listener = state.listener.take();
        drop(state);
        self.changed.notify_all();
        if let Some((queue, function)) = listener {
            queue.push((function, Ok(Value::None)));
        }
    }

    fn claim(&self) {
        let mut state = self.state.lock();
        state.is_claimed = true;
        if let Some(unread) = state.counted_in.take() {
            unread.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn wait(&self, timeout: Duration) {
        self.changed.wait_while_for(&mut self.state.lock(), |state| !state.is_done, timeout);
    }
}

/// The future result of a send. The send continues if you drop it.
///
/// If the send fails and nothing has called `result`, the client's `close` raises `ShutdownError`.
#[pyclass(frozen, generic, module = "zms")]
pub(crate) struct Pending {
    slot: ProcessLocal<Arc<Slot>>,
    task: Option<AbortHandle>,
    value: PyOnceLock<Py<PyAny>>,
}

impl Pending {
    pub(crate) fn start(operation: impl Future<Output = Result<Value, Failure>> + Send + 'static) -> Self {
        let slot = Arc::new(Slot::default());
        let shared = Arc::clone(&slot);
        Self::of(slot, spawn(operation, move |result| shared.complete(result)))
    }

    fn of(slot: Arc<Slot>, task: Option<AbortHandle>) -> Self {
        Self { slot: ProcessLocal::new(slot), task, value: PyOnceLock::new() }
    }

    pub(crate) fn slot(&self, py: Python<'_>) -> PyResult<&Arc<Slot>> {
        self.slot.get().or_raise(py)
    }
}

#[pymethods]
impl Pending {
    #[new]
    fn new() -> Self {
        Self::of(Arc::default(), None)
    }

    /// Returns whether `result` would return or raise at once.
    fn done(&self, py: Python<'_>) -> PyResult<bool> {
        Ok(self.slot(py)?.state.lock().is_done)
    }

    /// Waits for the result. Raises `TimeoutError` after `timeout` seconds, while the send continues.
    #[pyo3(signature = (timeout = None))]
    fn result(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        let slot = self.slot(py)?;
        slot.claim();
        let began = Instant::now();
        let deadline = timeout.and_then(|timeout| began.checked_add(seconds(timeout)));
        while !slot.state.lock().is_done {
            let left = deadline.map_or(Duration::MAX, |it| it.saturating_duration_since(Instant::now()));
            if left.is_zero() {
                return Err(PyTimeoutError::new_err("there is no result yet"));
            }
            if let Some(sleep) = SLEEP.get(py) {
                // Polling then adds at most an eighth to a longer wait.
                let pause = (began.elapsed() / 8).clamp(Duration::from_millis(1), SIGNAL_INTERVAL);
                sleep.call1(py, (pause.min(left).as_secs_f64(),))?;
            } else {
                py.detach(|| slot.wait(left.min(SIGNAL_INTERVAL)));
            }
            py.check_signals()?;
        }
        let take = || {
            let mut state = slot.state.lock();
            // A failure stays, so that each call raises a new exception.
            let result = match &state.result {
                Some(Err(failure)) => Err(failure.clone()),
                _ => state.result.take().unwrap_or(Ok(Value::None)),
            };
            drop(state);
            result.or_raise(py)?.into_object(py)
        };
        Ok(self.value.get_or_try_init(py, take)?.clone_ref(py))
    }

    /// Queues a call of `function` once there is a result.
    #[pyo3(name = "_notify")]
    fn notify(&self, py: Python<'_>, events: &Events, function: Py<PyAny>) -> PyResult<()> {
        let (queue, function) = (Arc::clone(events.queue(py)?), Arc::new(function));
        let mut state = self.slot(py)?.state.lock();
        if state.is_done {
            queue.push((function, Ok(Value::None)));
        } else {
            state.listener = Some((queue, function));
        }
        Ok(())
    }

    /// Queues a call of `function` with the result of a send that has yet to start. That does not count as
    /// reading the result.
    #[pyo3(name = "_observe")]
    fn observe(&self, py: Python<'_>, events: &Events, function: Py<PyAny>) -> PyResult<()> {
        let observer = (Arc::clone(events.queue(py)?), Arc::new(function));
        self.slot(py)?.state.lock().observer = Some(observer);
        Ok(())
    }

    /// Gives up the result. That cancels any operation but a send.
    #[pyo3(name = "_cancel")]
    fn cancel(&self) {
        if let Ok(slot) = self.slot.get() {
            slot.claim();
            self.task.as_ref().inspect(|task| task.abort());
        }
    }
}

/// Treats a negative number as zero.
pub(crate) fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX)
}
