//! Asks whether a client may write to a topic.
//!
//! Only `DescribeTopics` returns a client's rights. librdkafka 2.16 aborts the process if that response has a
//! top-level error, with which a gateway redirects its clients. It logs the error first, so the query stops
//! the client's main thread in the log callback. The query therefore needs a client that does nothing else.

use std::{
    ffi::CString,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    thread,
    time::Duration,
};

use super::{
    code::ErrorCode,
    handle::Client,
    interceptor::Interceptor,
    metadata::topic_overview,
    raw::{array, error, first},
    request::{Options, Queue},
    sys::{
        self, rd_kafka_AclOperation_t::RD_KAFKA_ACL_OPERATION_WRITE as WRITE,
        rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS,
    },
};

const LINES_BEFORE_ABORT: [&str; 2] = ["received top level error code", "No brokers or topics in metadata"];

/// Must be an interceptor of the client that it queries.
#[derive(Default)]
pub(crate) struct WriteAccessQuery {
    running: AtomicUsize,
    has_stopped_client: AtomicBool,
}

impl WriteAccessQuery {
    /// Returns `None` if the brokers do not report the right, as before Kafka 2.3.
    pub(crate) fn may_write(
        &self,
        client: &Client,
        topic: &str,
        timeout: Duration,
    ) -> Result<Option<bool>, ErrorCode> {
        // An error that lasts fails this request, which is harmless.
        let broker = topic_overview(client, topic, timeout)?.brokers.first().copied();
        let options = Options::new(client, RD_KAFKA_ADMIN_OP_DESCRIBETOPICS, timeout);
        options.set_broker(broker)?;
        options.include_authorized_operations();
        let queue = Queue::new(client);
        let topic = CString::new(topic).map_err(|_| ErrorCode::INVALID_TOPIC)?;
        let mut names = [topic.as_ptr()];
        self.running.fetch_add(1, SeqCst);
        // SAFETY: all arguments outlive the calls, which copy them. The collection is destroyed once.
        unsafe {
            let topics = sys::rd_kafka_TopicCollection_of_topic_names(names.as_mut_ptr(), 1);
            sys::rd_kafka_DescribeTopics(client.native_ptr(), topics, options.0, queue.0);
            sys::rd_kafka_TopicCollection_destroy(topics);
        }
        let response = queue.response(timeout);
        self.running.fetch_sub(1, SeqCst);
        let event = response?;
        // SAFETY: the result lives as long as the event, and has only operations that librdkafka knows.
        let allowed = unsafe {
            let result = sys::rd_kafka_event_DescribeTopics_result(event.0);
            let topic = first(result, sys::rd_kafka_DescribeTopics_result_topics)?;
            error(sys::rd_kafka_TopicDescription_error(topic))?;
            array(|count| sys::rd_kafka_TopicDescription_authorized_operations(topic, count))
        };
        // A real report includes at least Describe, which this request needed.
        Ok((!allowed.is_empty()).then(|| allowed.contains(&WRITE)))
    }

    /// Returns `true` if the client can be neither used nor destroyed any more.
    pub(crate) fn has_stopped_client(&self) -> bool {
        self.has_stopped_client.load(SeqCst)
    }
}

impl Interceptor for WriteAccessQuery {
    fn on_debug(&self, _facility: &str, text: &str) {
        if self.running.load(SeqCst) > 0 && LINES_BEFORE_ABORT.iter().any(|line| text.contains(line)) {
            self.has_stopped_client.store(true, SeqCst);
            loop {
                thread::park();
            }
        }
    }
}
