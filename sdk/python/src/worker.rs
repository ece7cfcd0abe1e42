//! The worker that one Python thread or task drives.

use std::{
    sync::Arc,
    task::{Wake, Waker},
    thread::{self, Thread},
    time::Instant,
};

use parking_lot::Mutex;
use pyo3::{IntoPyObjectExt, prelude::*};
use zms_bindings::ProcessLocal;
use zms_sdk::Outcome;
use zms_sdk_client::consumer::{ExternalWorker, Work};

use crate::{
    delivery::Delivery,
    events::{Events, Function, Queue},
    pending::seconds,
    value::{OrRaise, Value},
};

#[pyclass(frozen, module = "zms._native")]
pub(crate) struct Worker(ProcessLocal<Mutex<State>>);

struct State {
    /// `None` once it is closed.
    worker: Option<ExternalWorker>,
    /// Set if the worker waits in an event loop.
    task: Option<Waker>,
}

impl Worker {
    pub(crate) fn new(worker: ExternalWorker) -> Self {
        Self(ProcessLocal::new(Mutex::new(State { worker: Some(worker), task: None })))
    }
}

struct ThreadWaker(Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

thread_local! {
    static THREAD_WAKER: Waker = Arc::new(ThreadWaker(thread::current())).into();
}

struct TaskWaker(Queue, Function);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.0.push((Arc::clone(&self.1), Ok(Value::None)));
    }
}

#[pymethods]
impl Worker {
    /// Makes `next` return instead of waiting. A wake-up then queues a call of `function`.
    fn wake_through(&self, py: Python<'_>, events: &Events, function: Py<PyAny>) -> PyResult<()> {
        let waker = Arc::new(TaskWaker(Arc::clone(events.queue(py)?), Arc::new(function)));
        self.0.get().or_raise(py)?.lock().task = Some(waker.into());
        Ok(())
    }

    /// Ends the current handler call, which has succeeded unless there is a `failure` with its kind, reason
    /// and delay. Returns the argument of the next call, the longest wait in seconds, or `None` at the end.
    fn next(&self, py: Python<'_>, failure: Option<(String, String, f64)>) -> PyResult<Py<PyAny>> {
        let mut result = failure.map(|(kind, reason, delay)| match kind.as_str() {
            "retry_after" => (Outcome::RetryAfter(seconds(delay)), Some(reason)),
            "permanent" => (Outcome::Permanent(reason), None),
            "dead_letter" => (Outcome::DeadLetter(reason), None),
            _ => (Outcome::Retry, Some(reason)),
        });
        loop {
            let mut state = self.0.get().or_raise(py)?.lock();
            let State { worker: Some(worker), task } = &mut *state else { return Ok(py.None()) };
            let result = result.take().unwrap_or((Outcome::Done, None));
            let is_task = task.is_some();
            let work = match task {
                Some(waker) => worker.next(result, waker),
                None => THREAD_WAKER.with(|waker| worker.next(result, waker)),
            };
            drop(state);
            let wait = match work {
                Work::One(delivery) => return Delivery(delivery).into_py_any(py),
                Work::Batch(batch) => {
                    return batch.into_iter().map(Delivery).collect::<Vec<_>>().into_py_any(py);
                }
                Work::Wait(until) => until.map(|until| until.saturating_duration_since(Instant::now())),
                Work::End => return Ok(py.None()),
            };
            if is_task {
                return wait.map_or(f64::INFINITY, |wait| wait.as_secs_f64()).into_py_any(py);
            }
            py.detach(|| wait.map_or_else(thread::park, thread::park_timeout));
        }
    }

    /// Returns whether the task must cancel its current call. Otherwise it is woken when that changes.
    fn must_cancel(&self, py: Python<'_>) -> PyResult<bool> {
        let mut state = self.0.get().or_raise(py)?.lock();
        let State { worker: Some(worker), task: Some(waker) } = &mut *state else { return Ok(false) };
        Ok(worker.poll_cancelled(waker))
    }

    /// Returns the time limit of a call in seconds.
    fn timeout(&self, py: Python<'_>) -> PyResult<Option<f64>> {
        let state = self.0.get().or_raise(py)?.lock();
        Ok(state.worker.as_ref().and_then(ExternalWorker::timeout).map(|timeout| timeout.as_secs_f64()))
    }

    /// Gives up a call in progress, whose messages stay uncommitted. If the worker has not ended, and its
    /// subscription still runs, that ends with a fault.
    fn close(&self, reason: String) {
        let worker = self.0.get().ok().and_then(|state| state.lock().worker.take());
        if let Some(worker) = worker {
            worker.abandon(reason);
        }
    }
}
