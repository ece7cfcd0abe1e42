//! The results of operations, before they are Python objects.

use pyo3::{IntoPyObjectExt, prelude::*};
use zms_bindings::{Failure, LogRecord};

use crate::{
    client::Client,
    sandbox::Sandbox,
    subscription::{Assignment, Subscription},
    worker::Worker,
};

pub(crate) enum Value {
    None,
    Number(i64),
    Receipt(zms_sdk::Receipt),
    Client(Client),
    Subscription(Subscription),
    Sandbox(Sandbox),
    Worker(Worker),
    Assignment(Assignment),
    Log(LogRecord),
}

impl Value {
    pub(crate) fn into_object(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self {
            Self::None => Ok(py.None()),
            Self::Number(number) => number.into_py_any(py),
            Self::Receipt(receipt) => Receipt(receipt).into_py_any(py),
            Self::Client(client) => client.into_py_any(py),
            Self::Subscription(subscription) => subscription.into_py_any(py),
            Self::Sandbox(sandbox) => sandbox.into_py_any(py),
            Self::Worker(worker) => worker.into_py_any(py),
            Self::Assignment(assignment) => assignment.into_py_any(py),
            Self::Log(record) => (record.level, record.message, record.fields).into_py_any(py),
        }
    }
}

/// Converts a failure to one of the package's exceptions.
pub(crate) fn exception(py: Python<'_>, failure: Failure) -> PyErr {
    let arguments = (failure.kind as u8, failure.cause, failure.message, failure.is_retryable);
    let created = py.import("zms._errors").and_then(|module| module.call_method1("from_native", arguments));
    created.map_or_else(|error| error, PyErr::from_value)
}

pub(crate) trait OrRaise<T> {
    fn or_raise(self, py: Python<'_>) -> PyResult<T>;
}

impl<T> OrRaise<T> for Result<T, Failure> {
    fn or_raise(self, py: Python<'_>) -> PyResult<T> {
        self.map_err(|failure| exception(py, failure))
    }
}

/// The place where a message is stored.
#[pyclass(frozen, module = "zms._native")]
pub(crate) struct Receipt(zms_sdk::Receipt);

#[pymethods]
impl Receipt {
    #[getter]
    fn cluster(&self) -> &str {
        self.0.cluster.as_str()
    }

    #[getter]
    fn topic(&self) -> &str {
        self.0.topic.as_str()
    }

    #[getter]
    fn partition(&self) -> i32 {
        self.0.partition
    }

    #[getter]
    fn offset(&self) -> Option<i64> {
        self.0.offset
    }

    #[getter]
    fn timestamp_ms(&self) -> Option<i64> {
        self.0.timestamp_ms
    }

    fn __repr__(&self) -> String {
        let offset = self.0.offset.map_or_default(|offset| format!("@{offset}"));
        format!("<Receipt {}/{}/{}{offset}>", self.0.cluster, self.0.topic, self.0.partition)
    }
}
