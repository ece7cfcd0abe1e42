//! Events taken from a librdkafka queue.

use super::{
    code::ErrorCode,
    raw::{succeeded, text},
    sys,
};

/// An error code with librdkafka's or the broker's description, which may be empty.
#[derive(Debug, Clone)]
pub(crate) struct ClientError {
    pub(crate) code: ErrorCode,
    pub(crate) text: String,
    /// The client cannot be used any more.
    pub(crate) is_fatal: bool,
}

impl From<ErrorCode> for ClientError {
    fn from(code: ErrorCode) -> Self {
        Self { code, text: String::new(), is_fatal: false }
    }
}

/// An owned event. Must be dropped before its client.
pub(super) struct Event(pub(super) *mut sys::rd_kafka_event_t);

impl Event {
    pub(super) fn kind(&self) -> i32 {
        // SAFETY: the event is alive as long as `self`.
        unsafe { sys::rd_kafka_event_type(self.0) }
    }

    pub(super) fn code(&self) -> ErrorCode {
        // SAFETY: as above.
        unsafe { sys::rd_kafka_event_error(self.0) }
    }

    pub(super) fn checked(self) -> Result<Self, ErrorCode> {
        succeeded(self.code()).map(|()| self)
    }

    pub(super) fn messages(&self) -> usize {
        // SAFETY: as above.
        unsafe { sys::rd_kafka_event_message_count(self.0) }
    }

    /// The message belongs to the event.
    pub(super) fn next_message(&self) -> Option<*mut sys::rd_kafka_message_t> {
        // SAFETY: as above.
        let message = unsafe { sys::rd_kafka_event_message_next(self.0) };
        (!message.is_null()).then_some(message.cast_mut())
    }

    /// Returns the error of an error event.
    pub(super) fn client_error(&self) -> Option<ClientError> {
        let code = self.code();
        // SAFETY: this is a live error event, and its text lives as long.
        (self.kind() == sys::RD_KAFKA_EVENT_ERROR && code != ErrorCode::NO_ERROR).then(|| unsafe {
            let text = text(sys::rd_kafka_event_error_string(self.0));
            ClientError { code, text, is_fatal: sys::rd_kafka_event_error_is_fatal(self.0) != 0 }
        })
    }
}

impl Drop for Event {
    fn drop(&mut self) {
        // SAFETY: taken from a queue, and destroyed once.
        unsafe { sys::rd_kafka_event_destroy(self.0) }
    }
}
