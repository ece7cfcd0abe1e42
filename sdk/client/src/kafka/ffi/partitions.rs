//! The `CreatePartitions` request.

use std::{ffi::CString, time::Duration};

use rdkafka::client::ClientContext;

use super::{
    code::ErrorCode,
    event::ClientError,
    handle::Client,
    raw::{first, succeeded, text},
    request::{Options, Queue},
    sys,
};

/// Raises a topic's partition count to `total`, or only validates the request, and waits for the controller's response.
pub(crate) fn create_partitions(
    client: &Client<impl ClientContext>,
    topic: &str,
    total: usize,
    validate_only: bool,
    timeout: Duration,
) -> Result<(), ClientError> {
    let mut partitions = NewPartitions::new(topic, total)?;
    let queue = Queue::new(client);
    let options = Options::new(client, sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_CREATEPARTITIONS, timeout);
    options.set_operation_timeout(timeout)?;
    options.set_validate_only(validate_only)?;
    // SAFETY: all four are alive; the call copies the request and the options and answers with an event on `queue`.
    unsafe {
        sys::rd_kafka_CreatePartitions(client.native_ptr(), &raw mut partitions.0, 1, options.0, queue.0);
    }
    let event = queue.response(timeout)?;
    // SAFETY: the result, its topic and the error text live as long as the event.
    unsafe {
        let result = sys::rd_kafka_event_CreatePartitions_result(event.0);
        let topic = first(result, sys::rd_kafka_CreatePartitions_result_topics)?;
        succeeded(sys::rd_kafka_topic_result_error(topic)).map_err(|code| ClientError {
            text: text(sys::rd_kafka_topic_result_error_string(topic)),
            ..code.into()
        })
    }
}

struct NewPartitions(*mut sys::rd_kafka_NewPartitions_t);

impl NewPartitions {
    fn new(topic: &str, total: usize) -> Result<Self, ClientError> {
        let topic = CString::new(topic).map_err(|_| ErrorCode::INVALID_ARGUMENT)?;
        let mut error = [0; 256];
        // SAFETY: the call copies the name, and leaves a terminated string within `error`.
        unsafe {
            let created =
                sys::rd_kafka_NewPartitions_new(topic.as_ptr(), total, error.as_mut_ptr(), error.len());
            if created.is_null() {
                return Err(ClientError { text: text(error.as_ptr()), ..ErrorCode::INVALID_ARGUMENT.into() });
            }
            Ok(Self(created))
        }
    }
}

impl Drop for NewPartitions {
    fn drop(&mut self) {
        // SAFETY: created by `new`, and destroyed once.
        unsafe { sys::rd_kafka_NewPartitions_destroy(self.0) }
    }
}
