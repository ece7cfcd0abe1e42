//! Looks up a topic's id, and the client's rights on it.

use std::{ffi::CString, task::Waker, time::Duration};

use rdkafka::client::ClientContext;
use zms_core::consumer::commit_metadata::TopicId;

use super::{
    code::ErrorCode,
    descriptions::Descriptions,
    event::Event,
    handle::Client,
    metadata::topic_overview,
    raw::{array, error, first},
    request::{Options, Queue},
    sys::{self, rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS},
};

/// A `DescribeTopics` request in flight. Must be dropped before its client.
pub(crate) struct TopicIdRequest(Descriptions);

impl TopicIdRequest {
    /// Sends the request to `broker`, or to the controller if that is `None`. The response calls `waker`.
    pub(crate) fn send(
        client: &Client<impl ClientContext>,
        topic: &str,
        broker: Option<i32>,
        waker: Waker,
        timeout: Duration,
    ) -> Result<Self, ErrorCode> {
        let options = Options::new(client, RD_KAFKA_ADMIN_OP_DESCRIBETOPICS, timeout);
        options.set_broker(broker)?;
        let replies = Descriptions::new(client, waker);
        describe(client, topic, &options, || replies.queue_for_request())?;
        Ok(Self(replies))
    }

    /// Waits up to `timeout` for the response. A broker without topic ids responds with `Ok(None)`.
    pub(crate) fn response(&self, timeout: Duration) -> Option<Result<Option<TopicId>, ErrorCode>> {
        Some(self.0.next(timeout)?.checked().and_then(|event| topic_id(&event)))
    }
}

/// Returns a topic's id, or `None` if the brokers have none, as before Kafka 2.8.
pub(crate) fn id_of_topic(
    client: &Client<impl ClientContext>,
    topic: &str,
    timeout: Duration,
) -> Result<Option<TopicId>, ErrorCode> {
    let broker = topic_overview(client, topic, timeout)?.brokers.first().copied();
    let request = TopicIdRequest::send(client, topic, broker, Waker::noop().clone(), timeout)?;
    request.response(timeout).unwrap_or(Err(ErrorCode::OPERATION_TIMED_OUT))
}

/// Returns whether the client has Write on a topic, or `None` if the brokers do not report it, as before Kafka 2.3.
pub(crate) fn may_write(
    client: &Client<impl ClientContext>,
    topic: &str,
    timeout: Duration,
) -> Result<Option<bool>, ErrorCode> {
    use sys::rd_kafka_AclOperation_t::RD_KAFKA_ACL_OPERATION_WRITE as WRITE;
    let broker = topic_overview(client, topic, timeout)?.brokers.first().copied();
    let options = Options::new(client, RD_KAFKA_ADMIN_OP_DESCRIBETOPICS, timeout);
    options.set_broker(broker)?;
    options.include_authorized_operations();
    let queue = Queue::new(client);
    describe(client, topic, &options, || queue.0)?;
    let event = queue.response(timeout)?;
    let topic = description(&event)?;
    // SAFETY: the array lives as long as the event, and librdkafka fills it only with operations that it knows.
    let allowed =
        unsafe { array(|count| sys::rd_kafka_TopicDescription_authorized_operations(topic, count)) };
    // A real report includes at least Describe, which this request needed.
    Ok((!allowed.is_empty()).then(|| allowed.contains(&WRITE)))
}

/// Sends the request. `queue` returns the caller's live reply queue.
fn describe(
    client: &Client<impl ClientContext>,
    topic: &str,
    options: &Options,
    queue: impl FnOnce() -> *mut sys::rd_kafka_queue_t,
) -> Result<(), ErrorCode> {
    let topic = CString::new(topic).map_err(|_| ErrorCode::INVALID_TOPIC)?;
    let mut names = [topic.as_ptr()];
    // SAFETY: all arguments outlive the calls, which copy them. The collection is destroyed once.
    unsafe {
        let topics = sys::rd_kafka_TopicCollection_of_topic_names(names.as_mut_ptr(), 1);
        sys::rd_kafka_DescribeTopics(client.native_ptr(), topics, options.0, queue());
        sys::rd_kafka_TopicCollection_destroy(topics);
    }
    Ok(())
}

/// The description lives as long as the event.
fn description(event: &Event) -> Result<*const sys::rd_kafka_TopicDescription_t, ErrorCode> {
    // SAFETY: the event is alive, and so is its result.
    unsafe {
        let result = sys::rd_kafka_event_DescribeTopics_result(event.0);
        let topic = first(result, sys::rd_kafka_DescribeTopics_result_topics)?;
        error(sys::rd_kafka_TopicDescription_error(topic)).map(|()| topic)
    }
}

fn topic_id(event: &Event) -> Result<Option<TopicId>, ErrorCode> {
    let topic = description(event)?;
    // SAFETY: the description lives as long as the event, and the id is one of its fields.
    let (high, low) = unsafe {
        let id = sys::rd_kafka_TopicDescription_topic_id(topic);
        (sys::rd_kafka_Uuid_most_significant_bits(id), sys::rd_kafka_Uuid_least_significant_bits(id))
    };
    Ok(TopicId::new(u128::from(high.cast_unsigned()) << 64 | u128::from(low.cast_unsigned())))
}
