//! The queue of calls that a Python thread or event loop makes for the SDK.

use std::sync::Arc;

use pyo3::prelude::*;
use zms_bindings::{Failure, ProcessLocal, forward_logs};

use crate::value::{OrRaise, Value, exception};

/// A function that takes a value and an exception, one of which is `None`.
pub(crate) type Function = Arc<Py<PyAny>>;
pub(crate) type Queue = Arc<zms_bindings::Events<(Function, Result<Value, Failure>)>>;
type Call = (Py<PyAny>, Py<PyAny>, Py<PyAny>);

#[pyclass(frozen, module = "zms._native")]
pub(crate) struct Events(ProcessLocal<Queue>);

impl Events {
    pub(crate) fn queue(&self, py: Python<'_>) -> PyResult<&Queue> {
        self.0.get().or_raise(py)
    }
}

#[pymethods]
impl Events {
    #[new]
    fn new(py: Python<'_>) -> PyResult<Self> {
        Ok(Self(ProcessLocal::new(Arc::new(zms_bindings::Events::new().or_raise(py)?))))
    }

    fn fileno(&self, py: Python<'_>) -> PyResult<i32> {
        Ok(self.queue(py)?.socket())
    }

    /// Adds a call behind those in the queue.
    fn post(&self, py: Python<'_>, function: Py<PyAny>) -> PyResult<()> {
        self.queue(py)?.push((Arc::new(function), Ok(Value::None)));
        Ok(())
    }

    fn take(&self, py: Python<'_>) -> PyResult<Vec<Call>> {
        let call = |(function, result): (Function, Result<Value, Failure>)| match result {
            Ok(value) => Ok((function.clone_ref(py), value.into_object(py)?, py.None())),
            Err(failure) => {
                Ok((function.clone_ref(py), py.None(), exception(py, failure).into_value(py).into_any()))
            }
        };
        self.queue(py)?.take().into_iter().map(call).collect()
    }

    fn forward_logs(&self, py: Python<'_>, function: Py<PyAny>) -> PyResult<()> {
        let function = Arc::new(function);
        forward_logs(Arc::clone(self.queue(py)?), move |record| {
            (Arc::clone(&function), Ok(Value::Log(record)))
        });
        Ok(())
    }
}

#[pyfunction]
pub(crate) fn set_log_level(level: i32) {
    zms_bindings::set_log_level(level);
}
