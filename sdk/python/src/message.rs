//! Converts Python's values to messages.

use std::time::SystemTime;

use pyo3::{
    exceptions::{PyTypeError, PyValueError},
    intern,
    prelude::*,
    sync::PyOnceLock,
    types::{PyByteArray, PyBytes, PyDict, PyMapping, PyMemoryView, PyString, PyType},
};
use zms_sdk::Message;

use crate::pending::seconds;

type Object<'py> = Bound<'py, PyAny>;

/// `value` is a payload, `None` for a tombstone, or anything else that `zms.Message` takes.
pub(crate) fn message(
    value: &Object<'_>,
    key: Option<&Object<'_>>,
    headers: Option<&Object<'_>>,
) -> PyResult<Message> {
    let is_unchanged = key.is_none() && headers.is_none() && !is_payload(value);
    let id = if is_unchanged { id_of_delivery(value)? } else { None };
    Ok(id.into_iter().fold(output(value, key, headers)?, Message::id))
}

/// Like [`message`], but takes no id over from a delivery, because an output gets its own.
pub(crate) fn output(
    value: &Object<'_>,
    key: Option<&Object<'_>>,
    headers: Option<&Object<'_>>,
) -> PyResult<Message> {
    let message = if is_payload(value) {
        Message::new(bytes(value, "a message's value")?)
    } else {
        from_object(value)?
    };
    with_key_and_headers(message, key, headers)
}

fn is_payload(value: &Object<'_>) -> bool {
    value.is_instance_of::<PyBytes>() || value.is_instance_of::<PyString>()
}

/// A delivery that is forwarded as it is keeps its id. A `zms.Message` can be changed, so it takes none over.
fn id_of_delivery(value: &Object<'_>) -> PyResult<Option<String>> {
    static CLASS: PyOnceLock<Py<PyType>> = PyOnceLock::new();
    let py = value.py();
    if value.is_instance(message_class(py)?)?
        || !value.is_instance(CLASS.import(py, "zms._records", "Delivery")?)?
    {
        return Ok(None);
    }
    value.getattr(intern!(py, "id"))?.extract()
}

fn message_class(py: Python<'_>) -> PyResult<&Bound<'_, PyType>> {
    static CLASS: PyOnceLock<Py<PyType>> = PyOnceLock::new();
    CLASS.import(py, "zms._records", "Message")
}

/// Raises the error that a send of this `zms.Message` would raise for its optional fields.
#[pyfunction]
pub(crate) fn check_options(object: &Object<'_>) -> PyResult<()> {
    with_options(Message::default(), object).map(drop)
}

fn from_object(value: &Object<'_>) -> PyResult<Message> {
    let py = value.py();
    let class = message_class(py)?;
    let object = if value.is_instance(class)? { value.clone() } else { class.call1((value,))? };
    let message = match attribute(&object, intern!(py, "value"))? {
        Some(payload) => Message::new(bytes(&payload, "a message's value")?),
        None => Message::default(),
    };
    let key = attribute(&object, intern!(py, "key"))?;
    let headers = attribute(&object, intern!(py, "headers"))?;
    with_options(with_key_and_headers(message, key.as_ref(), headers.as_ref())?, &object)
}

/// Returns `None` if the attribute is `None`.
fn attribute<'py>(object: &Object<'py>, name: &Bound<'py, PyString>) -> PyResult<Option<Object<'py>>> {
    Ok(Some(object.getattr(name)?).filter(|value| !value.is_none()))
}

fn with_options(mut message: Message, object: &Object<'_>) -> PyResult<Message> {
    let py = object.py();
    if let Some(tag) = attribute(object, intern!(py, "tag"))? {
        message = message.tag(tag.extract::<String>()?);
    }
    if let Some(id) = attribute(object, intern!(py, "id"))? {
        message = message.id(id.extract::<String>()?);
    }
    if let Some(partition) = attribute(object, intern!(py, "partition"))? {
        message = message.partition(partition.extract()?);
    }
    if let Some(timestamp) = attribute(object, intern!(py, "timestamp_ms"))? {
        message = message.timestamp_ms(timestamp.extract()?);
    }
    if let Some(time) = attribute(object, intern!(py, "deliver_at"))? {
        let time = SystemTime::UNIX_EPOCH.checked_add(seconds(time.call_method0("timestamp")?.extract()?));
        message =
            message.deliver_at(time.ok_or_else(|| PyValueError::new_err("deliver_at is out of range"))?);
    }
    Ok(message)
}

fn with_key_and_headers(
    mut message: Message,
    key: Option<&Object<'_>>,
    headers: Option<&Object<'_>>,
) -> PyResult<Message> {
    if let Some(key) = key {
        message = message.key(bytes(key, "a key")?);
    }
    let Some(headers) = headers else { return Ok(message) };
    let add = |message: Message, (name, value): (Object<'_>, Object<'_>)| {
        let name: String = name.extract()?;
        Ok(if value.is_none() {
            message.null_header(name)
        } else {
            message.header(name, bytes(&value, "a header's value")?)
        })
    };
    if let Ok(dict) = headers.cast_exact::<PyDict>() {
        return dict.iter().try_fold(message, add);
    }
    let pairs = headers
        .cast::<PyMapping>()
        .map_or_else(|_| Ok(headers.clone()), |it| it.items().map(Bound::into_any))?;
    pairs.try_iter()?.try_fold(message, |message, pair| add(message, pair?.extract()?))
}

fn bytes(object: &Object<'_>, what: &str) -> PyResult<Vec<u8>> {
    if let Ok(bytes) = object.cast::<PyBytes>() {
        Ok(bytes.as_bytes().to_vec())
    } else if let Ok(text) = object.cast::<PyString>() {
        Ok(text.to_str()?.into())
    } else if let Ok(array) = object.cast::<PyByteArray>() {
        Ok(array.to_vec())
    } else if object.is_instance_of::<PyMemoryView>() {
        bytes(&object.call_method0("tobytes")?, what)
    } else {
        Err(PyTypeError::new_err(format!(
            "{what} must be bytes, bytearray or str, not {}",
            object.get_type().name()?
        )))
    }
}
