//! Converts Python's values to messages.

use std::time::SystemTime;

use pyo3::{
    exceptions::{PyTypeError, PyValueError},
    prelude::*,
    types::{PyByteArray, PyBytes, PyDict, PyMapping, PyString},
};

use crate::pending::seconds;

type Object<'py> = Bound<'py, PyAny>;

/// A message with more than a value, a key and headers.
#[pyclass(frozen, module = "zms")]
pub(crate) struct Message(zms_sdk::Message);

#[pymethods]
impl Message {
    #[new]
    #[pyo3(signature = (
        value, *, key = None, headers = None, tag = None, id = None, partition = None, timestamp_ms = None, deliver_at = None
    ))]
    #[expect(clippy::too_many_arguments, reason = "they are keyword arguments")]
    fn new(
        value: &Object<'_>,
        key: Option<&Object<'_>>,
        headers: Option<&Object<'_>>,
        tag: Option<String>,
        id: Option<String>,
        partition: Option<i32>,
        timestamp_ms: Option<i64>,
        deliver_at: Option<&Object<'_>>,
    ) -> PyResult<Self> {
        let mut message = message(value, key, headers)?;
        message = tag.into_iter().fold(message, zms_sdk::Message::tag);
        message = id.into_iter().fold(message, zms_sdk::Message::id);
        message = partition.into_iter().fold(message, zms_sdk::Message::partition);
        message = timestamp_ms.into_iter().fold(message, zms_sdk::Message::timestamp_ms);
        if let Some(time) = deliver_at {
            let time =
                SystemTime::UNIX_EPOCH.checked_add(seconds(time.call_method0("timestamp")?.extract()?));
            message =
                message.deliver_at(time.ok_or_else(|| PyValueError::new_err("deliver_at is out of range"))?);
        }
        Ok(Self(message))
    }
}

/// `value` is a payload, `None` for a tombstone, or a [`Message`].
pub(crate) fn message(
    value: &Object<'_>,
    key: Option<&Object<'_>>,
    headers: Option<&Object<'_>>,
) -> PyResult<zms_sdk::Message> {
    let mut message = match value.cast_exact::<Message>() {
        Ok(message) => message.get().0.clone(),
        Err(_) if value.is_none() => zms_sdk::Message::default(),
        Err(_) => zms_sdk::Message::new(bytes(value, "a message's value")?),
    };
    if let Some(key) = key {
        message = message.key(bytes(key, "a key")?);
    }
    let Some(headers) = headers else { return Ok(message) };
    let add = |message: zms_sdk::Message, (name, value): (Object<'_>, Object<'_>)| {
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
    } else {
        Err(PyTypeError::new_err(format!(
            "{what} must be bytes, bytearray or str, not {}",
            object.get_type().name()?
        )))
    }
}
