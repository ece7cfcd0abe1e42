//! Events taken from a librdkafka queue.

use std::ptr;

use rdkafka::{client::ClientContext, config::RDKafkaLogLevel};

use super::{
    code::ErrorCode,
    handle::Client,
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

    /// Handles the events that all clients get: passes log lines to the context, and returns errors.
    pub(super) fn serve<C: ClientContext>(&self, client: &Client<C>) -> Result<(), ClientError> {
        match self.kind() {
            sys::RD_KAFKA_EVENT_LOG => self.log(client.context().as_ref()),
            sys::RD_KAFKA_EVENT_ERROR if self.code() != ErrorCode::NO_ERROR => {
                // SAFETY: this is a live error event, and its text lives as long.
                let (text, fatal) = unsafe {
                    (
                        text(sys::rd_kafka_event_error_string(self.0)),
                        sys::rd_kafka_event_error_is_fatal(self.0),
                    )
                };
                return Err(ClientError { code: self.code(), text, is_fatal: fatal != 0 });
            }
            _ => {}
        }
        Ok(())
    }

    fn log(&self, context: &impl ClientContext) {
        let (mut facility, mut line, mut level) = (ptr::null(), ptr::null(), 0);
        // SAFETY: the event is alive, and on success both strings belong to it.
        unsafe {
            if sys::rd_kafka_event_log(self.0, &raw mut facility, &raw mut line, &raw mut level) == 0 {
                context.log(log_level(level), text(facility).trim(), text(line).trim());
            }
        }
    }
}

impl Drop for Event {
    fn drop(&mut self) {
        // SAFETY: taken from a queue, and destroyed once.
        unsafe { sys::rd_kafka_event_destroy(self.0) }
    }
}

fn log_level(level: i32) -> RDKafkaLogLevel {
    match level {
        0 => RDKafkaLogLevel::Emerg,
        1 => RDKafkaLogLevel::Alert,
        2 => RDKafkaLogLevel::Critical,
        3 => RDKafkaLogLevel::Error,
        4 => RDKafkaLogLevel::Warning,
        5 => RDKafkaLogLevel::Notice,
        6 => RDKafkaLogLevel::Info,
        _ => RDKafkaLogLevel::Debug,
    }
}
