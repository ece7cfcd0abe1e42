//! The format of messages, deliveries and lists of text.
//!
//! cgo forbids nested pointers and makes each call costly, so these cross the boundary as one buffer. A
//! number has 8 bytes. A field has its length as a number, or -1 if it is absent, and then its bytes. Numbers
//! are little-endian. `codec.go` is the other side.

use std::{
    ptr, slice,
    time::{Duration, SystemTime},
};

use bytes::{Buf, BufMut, Bytes};
use zms_bindings::{Failure, FailureKind, Settings};
use zms_sdk::{Delivery, Message};

/// Borrowed bytes.
#[repr(C)]
#[derive(Debug, Clone, Copy)]
pub struct Slice {
    /// Null if there are none.
    pub data: *const u8,
    /// Their number.
    pub length: usize,
}

impl Slice {
    pub(crate) const EMPTY: Self = Self { data: ptr::null(), length: 0 };

    pub(crate) fn of(bytes: &[u8]) -> Self {
        if bytes.is_empty() { Self::EMPTY } else { Self { data: bytes.as_ptr(), length: bytes.len() } }
    }

    /// # Safety
    /// The bytes must stay readable while the result is used.
    pub(crate) unsafe fn bytes(&self) -> &[u8] {
        if self.length == 0 {
            return &[];
        }
        // SAFETY: by contract.
        unsafe { slice::from_raw_parts(self.data, self.length) }
    }

    /// # Safety
    /// The bytes must be readable.
    pub(crate) unsafe fn text(self) -> String {
        // SAFETY: by contract.
        String::from_utf8_lossy(unsafe { self.bytes() }).into_owned()
    }
}

fn field<'a>(buffer: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(buffer.get_i64_le()).ok()?;
    buffer.split_off(..length)
}

fn copied_field(buffer: &mut &[u8]) -> Option<Bytes> {
    field(buffer).map(Bytes::copy_from_slice)
}

fn text_field<'a>(buffer: &mut &'a [u8], what: &str) -> Result<&'a str, Failure> {
    str::from_utf8(field(buffer).unwrap_or_default())
        .map_err(|_| Failure::new(FailureKind::NotSent, format!("{what} is not UTF-8; not sent")))
}

/// Decodes fields of text until the buffer ends.
pub(crate) fn texts(mut buffer: &[u8]) -> Vec<String> {
    let next = || buffer.has_remaining().then(|| field(&mut buffer).unwrap_or_default());
    std::iter::from_fn(next).map(|text| String::from_utf8_lossy(text).into_owned()).collect()
}

/// Decodes alternating names and values.
pub(crate) fn settings(buffer: &[u8]) -> Settings {
    texts(buffer).as_chunks().0.iter().map(|[name, value]| (name.clone(), value.clone())).collect()
}

/// Decodes a topic and a message. A number that is not set is `i64::MIN`.
pub(crate) fn message(mut buffer: &[u8]) -> Result<(&str, Message), Failure> {
    let topic = text_field(&mut buffer, "the topic's name")?;
    let mut message = copied_field(&mut buffer).map_or_else(Message::default, Message::new);
    message = copied_field(&mut buffer).into_iter().fold(message, Message::key);
    let [partition, timestamp_ms, deliver_at_ms] =
        [(); 3].map(|()| Some(buffer.get_i64_le()).filter(|it| *it != i64::MIN));
    message = partition.and_then(|it| i32::try_from(it).ok()).into_iter().fold(message, Message::partition);
    message = timestamp_ms.into_iter().fold(message, Message::timestamp_ms);
    let deliver_at =
        deliver_at_ms.map(|ms| SystemTime::UNIX_EPOCH + Duration::from_millis(ms.try_into().unwrap_or(0)));
    message = deliver_at.into_iter().fold(message, Message::deliver_at);
    let delay_level = u8::try_from(buffer.get_i64_le()).ok().filter(|level| *level > 0);
    message = delay_level.into_iter().fold(message, Message::delay_level);
    let tag = text_field(&mut buffer, "the tag")?;
    let id = text_field(&mut buffer, "the id")?;
    while buffer.has_remaining() {
        let name = text_field(&mut buffer, "a header's name")?;
        message = match copied_field(&mut buffer) {
            Some(value) => message.header(name, value),
            None => message.null_header(name),
        };
    }
    message = if tag.is_empty() { message } else { message.tag(tag) };
    Ok((topic, if id.is_empty() { message } else { message.id(id) }))
}

/// Decodes the outputs of a call, each as the index of its delivery and a field with a message, and sends
/// them.
pub(crate) fn send_outputs(mut buffer: &[u8], deliveries: &[Delivery]) -> Result<(), Failure> {
    while buffer.has_remaining() {
        let index = usize::try_from(buffer.get_i64_le()).expect("the module counts from 0");
        let (topic, message) = message(field(&mut buffer).unwrap_or_default())?;
        deliveries[index].send(topic, message);
    }
    Ok(())
}

pub(crate) fn put_field(buffer: &mut Vec<u8>, field: Option<&[u8]>) {
    buffer.put_i64_le(field.and_then(|field| field.len().try_into().ok()).unwrap_or(-1));
    buffer.put_slice(field.unwrap_or_default());
}

pub(crate) fn put_delivery(buffer: &mut Vec<u8>, delivery: &Delivery) {
    let [cluster, topic, log_id] =
        [delivery.cluster().as_str(), delivery.topic().as_str(), delivery.log_id()]
            .map(|it| Some(it.as_bytes()));
    for field in
        [log_id, cluster, topic, delivery.payload(), delivery.key(), delivery.id().map(str::as_bytes)]
    {
        put_field(buffer, field);
    }
    buffer.put_i64_le(delivery.partition().into());
    buffer.put_i64_le(delivery.offset());
    buffer.put_i64_le(delivery.timestamp_ms().unwrap_or(i64::MIN));
    buffer.put_i64_le(delivery.attempt().into());
    buffer.put_u64_le(delivery.headers().iter().count() as u64);
    for header in delivery.headers() {
        put_field(buffer, Some(header.name.as_bytes()));
        put_field(buffer, header.value);
    }
}
