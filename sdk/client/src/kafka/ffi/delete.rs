//! The `DeleteTopics` request.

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

/// Deletes a topic, and waits for the controller's response.
pub(crate) fn delete_topic(
    client: &Client<impl ClientContext>,
    topic: &str,
    timeout: Duration,
) -> Result<(), ClientError> {
    let name = CString::new(topic).map_err(|_| ErrorCode::INVALID_ARGUMENT)?;
    let queue = Queue::new(client);
    let options = Options::new(client, sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DELETETOPICS, timeout);
    options.set_operation_timeout(timeout)?;
    // SAFETY: the client, the options and the queue are alive. The first call copies the name, and the second
    // copies the request, which is then destroyed once. It answers with an event on `queue`.
    unsafe {
        let mut request = sys::rd_kafka_DeleteTopic_new(name.as_ptr());
        sys::rd_kafka_DeleteTopics(client.native_ptr(), &raw mut request, 1, options.0, queue.0);
        sys::rd_kafka_DeleteTopic_destroy(request);
    }
    let event = queue.response(timeout)?;
    // SAFETY: the result, its topic and the error text live as long as the event.
    unsafe {
        let result = sys::rd_kafka_event_DeleteTopics_result(event.0);
        let deleted = first(result, sys::rd_kafka_DeleteTopics_result_topics)?;
        succeeded(sys::rd_kafka_topic_result_error(deleted)).map_err(|code| ClientError {
            text: text(sys::rd_kafka_topic_result_error_string(deleted)),
            ..code.into()
        })
    }
}
