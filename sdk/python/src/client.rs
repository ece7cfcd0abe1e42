//! Connecting, sending and subscribing.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
};

use pyo3::{exceptions::PyTypeError, prelude::*};
use zms_bindings::{ConnectOptions, ProcessLocal, Settings, StartCall, render_metrics, subscribe};

use crate::{
    events::{Events, Queue},
    message::message,
    pending::{Pending, UnreadFailures, seconds},
    sandbox::Sandbox,
    subscription::{Assignment, Subscription},
    value::{OrRaise, Value},
    worker::Worker,
};

#[pyfunction]
pub(crate) fn connect(
    py: Python<'_>,
    events: &Events,
    program: Option<String>,
    file: Option<PathBuf>,
    settings: Settings,
    sandbox: Option<&Sandbox>,
) -> PyResult<Pending> {
    let sandbox = sandbox.map(|sandbox| sandbox.shared(py)).transpose()?;
    let options = ConnectOptions { language: "python", program, file, settings, sandbox };
    let queue = Arc::clone(events.queue(py)?);
    Ok(Pending::start(async {
        let client = zms_bindings::Client::connect(options).await?;
        Ok(Value::Client(Client(ProcessLocal::new((client, queue)), UnreadFailures::default())))
    }))
}

#[pyfunction]
pub(crate) fn check_process(py: Python<'_>) -> PyResult<()> {
    zms_bindings::check_process().or_raise(py)
}

/// Returns the metrics of all clients in the process, in Prometheus's text format.
#[pyfunction]
pub(crate) fn metrics(py: Python<'_>) -> PyResult<String> {
    py.detach(render_metrics).or_raise(py)
}

#[pyclass(frozen, module = "zms._native")]
pub(crate) struct Client(ProcessLocal<(zms_bindings::Client, Queue)>, UnreadFailures);

#[pymethods]
impl Client {
    /// Starts a send whose result goes to `target`: a `Pending`, or a function. Returns `None` if the message
    /// has its place in the send order, and otherwise the wait for that.
    fn send(
        &self,
        topic: &str,
        value: &Bound<'_, PyAny>,
        key: Option<&Bound<'_, PyAny>>,
        headers: Option<&Bound<'_, PyAny>>,
        target: Bound<'_, PyAny>,
    ) -> PyResult<Option<Pending>> {
        let py = target.py();
        let (client, queue) = self.0.get().or_raise(py)?;
        let message = message(value, key, headers)?;
        let admission = if let Ok(pending) = target.cast_exact::<Pending>() {
            let (slot, unread) = (Arc::clone(pending.get().slot(py)?), Arc::clone(&self.1));
            client.send(topic, message, None, false, move |result| {
                slot.complete_send(result.map(Value::Receipt), unread);
            })
        } else if !target.is_callable() {
            return Err(PyTypeError::new_err("the callback must be a function"));
        } else {
            let (queue, function) = (Arc::clone(queue), Arc::new(target.unbind()));
            client.send(topic, message, queue.room(), false, move |result| {
                queue.push((function, result.map(Value::Receipt)));
            })
        };
        Ok(admission.map(|admission| {
            Pending::start(async {
                admission.await;
                Ok(Value::None)
            })
        }))
    }

    fn flush(&self, py: Python<'_>) -> PyResult<Pending> {
        let client = self.0.get().or_raise(py)?.0.clone();
        Ok(Pending::start(async move {
            client.flush().await;
            Ok(Value::None)
        }))
    }

    /// Queues a call of `start_worker` for each new worker, and of `start_call` for each call of a callback.
    fn subscribe(
        &self,
        py: Python<'_>,
        group: String,
        settings: Settings,
        start_worker: Py<PyAny>,
        start_call: Option<Py<PyAny>>,
    ) -> PyResult<Pending> {
        let (client, queue) = self.0.get().or_raise(py)?.clone();
        let start_call = start_call.map(Arc::new).map(|function| -> StartCall {
            let queue = Arc::clone(&queue);
            Arc::new(move |call| {
                queue.push((Arc::clone(&function), Ok(Value::Assignment(Assignment::new(call)))));
            })
        });
        let function = Arc::new(start_worker);
        let start = move |worker| queue.push((Arc::clone(&function), Ok(Value::Worker(Worker::new(worker)))));
        Ok(Pending::start(async {
            let subscription = subscribe(client, group, settings, start, start_call).await?;
            Ok(Value::Subscription(Subscription(ProcessLocal::new(Arc::new(subscription)))))
        }))
    }

    fn unread_failures(&self) -> usize {
        self.1.load(Ordering::Relaxed)
    }

    fn health(&self, py: Python<'_>) -> PyResult<String> {
        Ok(self.0.get().or_raise(py)?.0.health())
    }

    fn close(&self, py: Python<'_>, timeout: f64) -> PyResult<Pending> {
        let client = self.0.get().or_raise(py)?.0.clone();
        Ok(Pending::start(async move { client.close(seconds(timeout)).await.map(|()| Value::None) }))
    }
}
