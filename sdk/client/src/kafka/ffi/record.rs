//! Reads the fields and headers of librdkafka's messages.

use std::{ffi::CStr, marker::PhantomData, ptr, time::Duration};

use rdkafka::client::ClientContext;

use super::{
    code::ErrorCode,
    handle::Client,
    raw::{bytes_at, succeeded},
    sys,
    timeout::milliseconds,
};
use crate::message::MAX_HEADERS;

/// Whether a record was written, according to its delivery report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Persistence {
    Never,
    Possible,
    Certain,
}

/// A fetched message or a delivery report, in librdkafka's memory.
///
/// Fields are read through the pointer: a reference would assert that `err` is a valid value of the bindings' enum.
#[derive(Clone, Copy)]
pub(crate) struct MessageRef<'a> {
    message: *mut sys::rd_kafka_message_t,
    headers: Headers,
    lives: PhantomData<&'a sys::rd_kafka_message_t>,
}

/// The state of a message's headers. librdkafka parses them on request, and caches only a list that it has
/// found.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Headers {
    Unparsed,
    Absent,
    Parsed,
    Unreadable,
}

impl<'a> MessageRef<'a> {
    /// # Safety
    /// `message` must be a live message, and stay one for `'a`.
    pub(super) unsafe fn new(message: *mut sys::rd_kafka_message_t) -> Self {
        Self { message, headers: Headers::Unparsed, lives: PhantomData }
    }

    /// Like [`new`](Self::new), for a fetched message. It becomes an [error](Self::error) if its headers cannot
    /// be parsed.
    ///
    /// # Safety
    /// As for [`new`](Self::new).
    pub(super) unsafe fn fetched(message: *mut sys::rd_kafka_message_t) -> Self {
        // SAFETY: by contract.
        let unparsed = unsafe { Self::new(message) };
        if unparsed.error().is_some() {
            return unparsed;
        }
        let headers = match unparsed.header_list() {
            Ok(_) => Headers::Parsed,
            Err(ErrorCode::NO_ENT) => Headers::Absent,
            Err(_) => Headers::Unreadable,
        };
        Self { headers, ..unparsed }
    }

    pub(super) fn as_ptr(self) -> *mut sys::rd_kafka_message_t {
        self.message
    }

    /// Returns the error that librdkafka delivered in place of a message, or that of its headers.
    pub(crate) fn error(self) -> Option<ErrorCode> {
        if self.headers == Headers::Unreadable {
            return Some(ErrorCode::BAD_MESSAGE);
        }
        // SAFETY: the message is live.
        let code = unsafe { ErrorCode::read(&raw const (*self.message).err) };
        (code != ErrorCode::NO_ERROR).then_some(code)
    }

    /// librdkafka's description of a fetch error. Not for delivery reports.
    pub(crate) fn error_text(self) -> String {
        if self.headers == Headers::Unreadable {
            let offset = self.offset();
            return format!(
                "the headers at offset {offset} are malformed, or number more than {MAX_HEADERS}"
            );
        }
        String::from_utf8_lossy(self.payload().unwrap_or_default()).into_owned()
    }

    pub(crate) fn persistence(self) -> Persistence {
        use sys::rd_kafka_msg_status_t as Status;
        // SAFETY: the message is live; the function only reads a field.
        match unsafe { sys::rd_kafka_message_status(self.message) } {
            Status::RD_KAFKA_MSG_STATUS_NOT_PERSISTED => Persistence::Never,
            Status::RD_KAFKA_MSG_STATUS_POSSIBLY_PERSISTED => Persistence::Possible,
            Status::RD_KAFKA_MSG_STATUS_PERSISTED => Persistence::Certain,
        }
    }

    /// Returns the time since the record of a delivery report was produced.
    pub(crate) fn age(self) -> Option<Duration> {
        // SAFETY: the message is live; the function only reads a field.
        u64::try_from(unsafe { sys::rd_kafka_message_latency(self.message) }).ok().map(Duration::from_micros)
    }

    /// Returns `false` for the delivery report of a record that was in a queue, and not in a request.
    pub(super) fn ends_request(self) -> bool {
        // SAFETY: the message is live; the function only reads a field.
        unsafe { sys::rd_kafka_message_broker_id(self.message) >= 0 }
    }

    pub(crate) fn partition(self) -> i32 {
        // SAFETY: the message is live.
        unsafe { (*self.message).partition }
    }

    pub(crate) fn offset(self) -> i64 {
        // SAFETY: the message is live.
        unsafe { (*self.message).offset }
    }

    /// Returns the epoch of the leader that wrote a fetched message. Kafka stores it from 0.11 on.
    pub(crate) fn leader_epoch(self) -> Option<i32> {
        // SAFETY: the message is live; the function only reads fields.
        Some(unsafe { sys::rd_kafka_message_leader_epoch(self.message) }).filter(|epoch| *epoch >= 0)
    }

    pub(crate) fn payload(self) -> Option<&'a [u8]> {
        // SAFETY: a payload that is not null has `len` bytes and lives as long as its message.
        unsafe { bytes_at((*self.message).payload, (*self.message).len) }
    }

    pub(crate) fn key(self) -> Option<&'a [u8]> {
        // SAFETY: a key that is not null has `key_len` bytes and lives as long as its message.
        unsafe { bytes_at((*self.message).key, (*self.message).key_len) }
    }

    pub(crate) fn timestamp_ms(self) -> Option<i64> {
        let mut kind = sys::rd_kafka_timestamp_type_t::RD_KAFKA_TIMESTAMP_NOT_AVAILABLE;
        // SAFETY: the message is live; the call only reads it and fills in the kind.
        let timestamp = unsafe { sys::rd_kafka_message_timestamp(self.message, &raw mut kind) };
        let known = kind != sys::rd_kafka_timestamp_type_t::RD_KAFKA_TIMESTAMP_NOT_AVAILABLE;
        (known && timestamp != -1).then_some(timestamp)
    }

    /// Visits the headers of a fetched message in order. Bytes of a name that are not UTF-8 become U+FFFD; the `rdkafka`
    /// crate's accessor panics on them.
    pub(crate) fn each_header(self, mut see: impl FnMut(&str, Option<&[u8]>)) {
        if self.headers == Headers::Absent {
            return;
        }
        let Ok(list) = self.header_list() else { return };
        // SAFETY: `list` was just obtained and its message is live.
        for index in 0..unsafe { sys::rd_kafka_header_cnt(list) } {
            // SAFETY: as above, and the index is below the count.
            if let Some((name, value)) = unsafe { header(list, index) } {
                see(&name.to_string_lossy(), value);
            }
        }
    }

    fn header_list(self) -> Result<*mut sys::rd_kafka_headers_t, ErrorCode> {
        let mut list = ptr::null_mut();
        // SAFETY: the message is live; on success `list` is not null, belongs to it and lives as long.
        succeeded(unsafe { sys::rd_kafka_message_headers(self.message, &raw mut list) }).map(|()| list)
    }
}

/// # Safety
/// `list` must be a header list that lives for `'a`.
pub(super) unsafe fn header<'a>(
    list: *const sys::rd_kafka_headers_t,
    index: usize,
) -> Option<(&'a CStr, Option<&'a [u8]>)> {
    let (mut name, mut value, mut size) = (ptr::null(), ptr::null(), 0);
    // SAFETY: `list` is live by contract and the three places are ours.
    let found =
        unsafe { sys::rd_kafka_header_get_all(list, index, &raw mut name, &raw mut value, &raw mut size) };
    if found != ErrorCode::NO_ERROR || name.is_null() {
        return None;
    }
    // SAFETY: on success `name` is a string with a terminator inside the list.
    let name = unsafe { CStr::from_ptr(name) };
    // SAFETY: on success a value that is not null has `size` bytes inside the list.
    Some((name, unsafe { bytes_at(value, size) }))
}

/// Makes the broker threads send lingering records for the duration of `slice`. Returns `false` early once
/// all reports are destroyed, so another thread must poll for them.
pub(crate) fn flush_slice(client: &Client<impl ClientContext>, slice: Duration) -> bool {
    // SAFETY: the handle is alive while `client` is borrowed; the call is documented as thread-safe.
    unsafe { sys::rd_kafka_flush(client.native_ptr(), milliseconds(slice)) != ErrorCode::NO_ERROR }
}

/// Sends a record whose header name need not be UTF-8, as a client in another language can.
#[cfg(all(test, feature = "testing"))]
pub(crate) fn send_foreign(client: &Client<impl ClientContext>, topic: &CStr, name: &[u8; 2]) -> bool {
    use sys::rd_kafka_vtype_t as Tag;
    // SAFETY: the handle is alive; strings live through the call and are copied; the list of tagged arguments ends with
    // END; headers given over belong to the client when the call succeeds.
    unsafe {
        let headers = sys::rd_kafka_headers_new(1);
        sys::rd_kafka_header_add(headers, name.as_ptr().cast(), 2, b"v".as_ptr().cast(), 1);
        let result = sys::rd_kafka_producev(
            client.native_ptr(),
            Tag::RD_KAFKA_VTYPE_TOPIC,
            topic.as_ptr(),
            Tag::RD_KAFKA_VTYPE_HEADERS,
            headers,
            Tag::RD_KAFKA_VTYPE_END,
        );
        result == ErrorCode::NO_ERROR
    }
}
