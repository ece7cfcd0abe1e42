//! Looks up a topic's id.

use std::{ffi::CString, time::Duration};

use rdkafka::client::{Client, ClientContext};
use zms_core::progress::TopicId;

use super::{
    ErrorCode,
    event::Event,
    groups::{error, first},
    request::{Options, Queue},
    sys,
};

/// A `DescribeTopics` request in flight. Must be dropped before its client.
pub(in crate::kafka) struct TopicIdRequest(Queue);

impl TopicIdRequest {
    /// Sends the request to `broker`, or to the controller if that is `None`.
    pub(in crate::kafka) fn send<C: ClientContext>(
        client: &Client<C>,
        topic: &str,
        broker: Option<i32>,
        timeout: Duration,
    ) -> Result<Self, ErrorCode> {
        let topic = CString::new(topic).map_err(|_| ErrorCode::INVALID_TOPIC)?;
        let queue = Queue::new(client);
        let options =
            Options::new(client, sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS, timeout);
        if let Some(broker) = broker {
            options.set_broker(broker)?;
        }
        let mut names = [topic.as_ptr()];
        // SAFETY: all arguments outlive the calls, which copy them. The collection is destroyed once.
        unsafe {
            let topics = sys::rd_kafka_TopicCollection_of_topic_names(names.as_mut_ptr(), 1);
            sys::rd_kafka_DescribeTopics(client.native_ptr(), topics, options.0, queue.0);
            sys::rd_kafka_TopicCollection_destroy(topics);
        }
        Ok(Self(queue))
    }

    /// Waits up to `timeout` for the response. A broker without topic ids responds with `Ok(None)`.
    pub(in crate::kafka) fn response(&self, timeout: Duration) -> Option<Result<Option<TopicId>, ErrorCode>> {
        Some(self.0.event(timeout)?.checked().and_then(|event| topic_id(&event)))
    }
}

fn topic_id(event: &Event) -> Result<Option<TopicId>, ErrorCode> {
    // SAFETY: the result and its description live as long as the event. The id is a field of the description.
    let (high, low) = unsafe {
        let result = sys::rd_kafka_event_DescribeTopics_result(event.0);
        let topic =
            first(result.is_null(), |count| sys::rd_kafka_DescribeTopics_result_topics(result, count))?;
        error(sys::rd_kafka_TopicDescription_error(topic))?;
        let id = sys::rd_kafka_TopicDescription_topic_id(topic);
        (sys::rd_kafka_Uuid_most_significant_bits(id), sys::rd_kafka_Uuid_least_significant_bits(id))
    };
    Ok(TopicId::new(u128::from(high.cast_unsigned()) << 64 | u128::from(low.cast_unsigned())))
}
