//! The message that a handler receives.

use pyo3::{intern, prelude::*, sync::PyOnceLock};
use zms_bindings::check_process;

use crate::{message::output, value::OrRaise};

/// A message for a handler. Each access to `value`, `key` or `headers` makes a copy.
#[pyclass(frozen, module = "zms._native")]
pub(crate) struct Delivery(pub(crate) zms_sdk::Delivery);

#[pymethods]
impl Delivery {
    #[getter]
    fn value(&self) -> Option<&[u8]> {
        self.0.payload()
    }

    #[getter]
    fn key(&self) -> Option<&[u8]> {
        self.0.key()
    }

    #[getter]
    fn headers(&self) -> Vec<(&str, Option<&[u8]>)> {
        self.0.headers().iter().map(|header| (header.name, header.value)).collect()
    }

    /// Returns the value of the last header with this name.
    fn header(&self, name: &str) -> Option<&[u8]> {
        self.0.headers().last(name)?.value
    }

    /// Decodes the value as JSON. Raises `PermanentError` if it is invalid, because no retry can fix that.
    fn json<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        static ERRORS: PyOnceLock<Py<PyModule>> = PyOnceLock::new();
        let errors = ERRORS.get_or_try_init(py, || py.import("zms._errors").map(Bound::unbind))?;
        errors.bind(py).call_method1(intern!(py, "decode_json"), (self.0.payload().unwrap_or_default(),))
    }

    #[getter]
    fn id(&self) -> Option<&str> {
        self.0.id()
    }

    #[getter]
    fn group(&self) -> &str {
        self.0.group().as_str()
    }

    #[getter]
    fn cluster(&self) -> &str {
        self.0.cluster().as_str()
    }

    #[getter]
    fn topic(&self) -> &str {
        self.0.topic().as_str()
    }

    #[getter]
    fn partition(&self) -> i32 {
        self.0.partition()
    }

    #[getter]
    fn log_id(&self) -> &str {
        self.0.log_id()
    }

    #[getter]
    fn offset(&self) -> i64 {
        self.0.offset()
    }

    #[getter]
    fn timestamp_ms(&self) -> Option<i64> {
        self.0.timestamp_ms()
    }

    #[getter]
    fn attempt(&self) -> u32 {
        self.0.attempt()
    }

    /// Sends a message as an output of this delivery, once the handler has succeeded.
    #[pyo3(signature = (topic, value, *, key = None, headers = None))]
    fn send(
        &self,
        topic: &str,
        value: &Bound<'_, PyAny>,
        key: Option<&Bound<'_, PyAny>>,
        headers: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<()> {
        static TRACED: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        let py = value.py();
        check_process().or_raise(py)?;
        let traced = TRACED.import(py, "zms._tracing", "traced_output")?.call1((value, key, headers))?;
        let message =
            if traced.is_none() { output(value, key, headers) } else { output(&traced, None, None) };
        self.0.send(topic, message?);
        Ok(())
    }

    /// Returns whether the subscription is giving the partition up. Once it has returned true, the handler's
    /// result is ignored, and the partition's next owner gets the message.
    fn is_cancelled(&self, py: Python<'_>) -> PyResult<bool> {
        check_process().or_raise(py)?;
        Ok(self.0.is_cancelled())
    }

    fn __repr__(&self) -> String {
        format!(
            "<Delivery {}/{}/{}@{}>",
            self.0.cluster(),
            self.0.topic(),
            self.0.partition(),
            self.0.offset()
        )
    }
}

/// Returns OpenTelemetry's name for the brokers of a cluster.
#[pyfunction]
pub(crate) fn messaging_system(py: Python<'_>, cluster: &str) -> PyResult<Option<&'static str>> {
    check_process().or_raise(py)?;
    Ok(zms_sdk_client::trace::messaging_system(cluster))
}
