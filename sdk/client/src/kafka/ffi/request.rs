//! Reply queues and options of admin requests.

use std::{ptr, time::Duration};

use rdkafka::client::ClientContext;

use super::{
    code::ErrorCode,
    event::Event,
    handle::Client,
    raw::succeeded,
    sys,
    timeout::{deadline, milliseconds, remaining},
};

/// Extra time for librdkafka to report a request's timeout itself.
const RESPONSE_GRACE: Duration = Duration::from_secs(1);
/// The longest timeout that librdkafka accepts for an admin request.
const MAX_TIMEOUT: Duration = Duration::from_secs(3600);

/// A reference to a queue: the reply queue of one call, or a client's event queue.
pub(super) struct Queue(pub(super) *mut sys::rd_kafka_queue_t);

// SAFETY: librdkafka's queues are thread-safe, and this handle is one reference to one of them.
unsafe impl Send for Queue {}
// SAFETY: as above.
unsafe impl Sync for Queue {}

impl Queue {
    pub(super) fn new(client: &Client<impl ClientContext>) -> Self {
        // SAFETY: the handle is alive while `client` is borrowed.
        Self(unsafe { sys::rd_kafka_queue_new(client.native_ptr()) })
    }

    /// The queue of the client's errors and delivery reports. Must be dropped before the client.
    pub(super) fn main(client: &Client<impl ClientContext>) -> Self {
        // SAFETY: the handle is alive while `client` is borrowed.
        Self(unsafe { sys::rd_kafka_queue_get_main(client.native_ptr()) })
    }

    /// Polls once. May return `None` before the timeout.
    pub(super) fn poll(&self, timeout: Duration) -> Option<Event> {
        // SAFETY: the queue is alive until `self` is dropped.
        let event = unsafe { sys::rd_kafka_queue_poll(self.0, milliseconds(timeout)) };
        (!event.is_null()).then(|| Event(event))
    }

    /// Waits for the response to a request whose [`Options`] have this timeout.
    pub(super) fn response(&self, timeout: Duration) -> Result<Event, ErrorCode> {
        self.event(timeout.saturating_add(RESPONSE_GRACE)).ok_or(ErrorCode::OPERATION_TIMED_OUT)?.checked()
    }

    /// Waits for the response to a request with [`Options::for_coordinator`].
    pub(super) fn coordinator_response(&self, timeout: Duration) -> Result<Event, ErrorCode> {
        self.event(timeout.min(MAX_TIMEOUT / 4)).ok_or(ErrorCode::OPERATION_TIMED_OUT)?.checked()
    }

    /// Waits for an event, or returns `None` after the timeout.
    pub(super) fn event(&self, timeout: Duration) -> Option<Event> {
        let deadline = deadline(timeout);
        loop {
            let left = remaining(deadline);
            if let Some(event) = self.poll(left) {
                return Some(event);
            }
            if left.is_zero() {
                return None;
            }
        }
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        // SAFETY: our own reference, released once.
        unsafe { sys::rd_kafka_queue_destroy(self.0) }
    }
}

/// The options of an admin request.
pub(super) struct Options(pub(super) *mut sys::rd_kafka_AdminOptions_t);

impl Options {
    pub(super) fn new(
        client: &Client<impl ClientContext>,
        request: sys::rd_kafka_admin_op_t,
        timeout: Duration,
    ) -> Self {
        // SAFETY: the handle is alive while `client` is borrowed.
        let options = unsafe { sys::rd_kafka_AdminOptions_new(client.native_ptr(), request) };
        let timeout = milliseconds(timeout.min(MAX_TIMEOUT));
        // SAFETY: the options are alive, and no text is asked for. Fails only for a limit out of range.
        let _ =
            unsafe { sys::rd_kafka_AdminOptions_set_request_timeout(options, timeout, ptr::null_mut(), 0) };
        Self(options)
    }

    /// Creates the options of a request to a group coordinator. A caller that stops waiting must drop the client.
    ///
    /// librdkafka 2.16 uses freed memory if such a request times out and its coordinator is found afterwards, so its own
    /// timeout must never expire.
    pub(super) fn for_coordinator(
        client: &Client<impl ClientContext>,
        request: sys::rd_kafka_admin_op_t,
    ) -> Self {
        Self::new(client, request, MAX_TIMEOUT)
    }

    /// Sends the request to `broker`, if one is given.
    pub(super) fn set_broker(&self, broker: Option<i32>) -> Result<(), ErrorCode> {
        let Some(broker) = broker else { return Ok(()) };
        // SAFETY: the options are alive, and no error text is requested.
        succeeded(unsafe { sys::rd_kafka_AdminOptions_set_broker(self.0, broker, ptr::null_mut(), 0) })
    }

    /// Sets how long the controller waits for the operation to complete.
    pub(super) fn set_operation_timeout(&self, timeout: Duration) -> Result<(), ErrorCode> {
        let timeout = milliseconds(timeout.min(MAX_TIMEOUT));
        // SAFETY: the options are alive, and no error text is requested.
        succeeded(unsafe {
            sys::rd_kafka_AdminOptions_set_operation_timeout(self.0, timeout, ptr::null_mut(), 0)
        })
    }

    /// Makes the brokers check the request without applying it.
    pub(super) fn set_validate_only(&self, validate_only: bool) -> Result<(), ErrorCode> {
        // SAFETY: the options are alive, and no error text is requested.
        succeeded(unsafe {
            sys::rd_kafka_AdminOptions_set_validate_only(self.0, validate_only.into(), ptr::null_mut(), 0)
        })
    }

    /// Sets the isolation level `read_committed`. Only for `ListOffsets`.
    pub(super) fn read_committed(&self) {
        use sys::rd_kafka_IsolationLevel_t::RD_KAFKA_ISOLATION_LEVEL_READ_COMMITTED as COMMITTED;
        // SAFETY: the options are alive. The answer is null, or an error that is the caller's.
        unsafe {
            let refused = sys::rd_kafka_AdminOptions_set_isolation_level(self.0, COMMITTED);
            debug_assert!(refused.is_null(), "ListOffsets accepts this option");
            sys::rd_kafka_error_destroy(refused);
        }
    }

    /// Requests the client's authorized operations. Only for describe requests.
    pub(super) fn include_authorized_operations(&self) {
        // SAFETY: as in `read_committed`.
        unsafe {
            let refused = sys::rd_kafka_AdminOptions_set_include_authorized_operations(self.0, 1);
            debug_assert!(refused.is_null(), "describe requests accept this option");
            sys::rd_kafka_error_destroy(refused);
        }
    }
}

impl Drop for Options {
    fn drop(&mut self) {
        // SAFETY: made by `new`, destroyed once.
        unsafe { sys::rd_kafka_AdminOptions_destroy(self.0) }
    }
}
