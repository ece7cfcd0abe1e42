//! The `CreateTopics` request.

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
use crate::engine::NewTopic;

/// Creates a topic, or only validates the request, and waits for the controller's response.
pub(crate) fn create_topic(
    client: &Client<impl ClientContext>,
    topic: &NewTopic,
    validate_only: bool,
    timeout: Duration,
) -> Result<(), ClientError> {
    let mut topic = TopicDefinition::new(topic)?;
    let queue = Queue::new(client);
    let options = Options::new(client, sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_CREATETOPICS, timeout);
    options.set_operation_timeout(timeout)?;
    options.set_validate_only(validate_only)?;
    // SAFETY: all four are alive; the call copies the topic and the options and answers with an event on `queue`.
    unsafe { sys::rd_kafka_CreateTopics(client.native_ptr(), &raw mut topic.0, 1, options.0, queue.0) };
    let event = queue.response(timeout)?;
    // SAFETY: the result, its topic and the error text live as long as the event.
    unsafe {
        let result = sys::rd_kafka_event_CreateTopics_result(event.0);
        let created = first(result, sys::rd_kafka_CreateTopics_result_topics)?;
        succeeded(sys::rd_kafka_topic_result_error(created)).map_err(|code| ClientError {
            text: text(sys::rd_kafka_topic_result_error_string(created)),
            ..code.into()
        })
    }
}

struct TopicDefinition(*mut sys::rd_kafka_NewTopic_t);

impl TopicDefinition {
    fn new(topic: &NewTopic) -> Result<Self, ClientError> {
        let c_string = |text: &str| CString::new(text).map_err(|_| ErrorCode::INVALID_ARGUMENT);
        let (name, replication) = (c_string(topic.topic.as_str())?, topic.replication.unwrap_or(-1));
        let mut error = [0; 256];
        // SAFETY: the call copies the name, and leaves a terminated string within `error`.
        let definition = unsafe {
            let created = sys::rd_kafka_NewTopic_new(
                name.as_ptr(),
                topic.partitions,
                replication,
                error.as_mut_ptr(),
                error.len(),
            );
            if created.is_null() {
                return Err(ClientError { text: text(error.as_ptr()), ..ErrorCode::INVALID_ARGUMENT.into() });
            }
            Self(created)
        };
        for (name, value) in &topic.settings {
            let (name, value) = (c_string(name)?, c_string(value)?);
            // SAFETY: the definition is alive, and the call copies both strings.
            succeeded(unsafe {
                sys::rd_kafka_NewTopic_set_config(definition.0, name.as_ptr(), value.as_ptr())
            })?;
        }
        Ok(definition)
    }
}

impl Drop for TopicDefinition {
    fn drop(&mut self) {
        // SAFETY: created by `new`, and destroyed once.
        unsafe { sys::rd_kafka_NewTopic_destroy(self.0) }
    }
}
