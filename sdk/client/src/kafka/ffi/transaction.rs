//! A transactional producer that forwards fetched records unchanged.

use std::{
    ffi::{CStr, CString, c_void},
    ptr,
    sync::Arc,
    time::Duration,
};

use rdkafka::{
    ClientConfig, TopicPartitionList, client::DefaultClientContext, error::KafkaResult, types::RDKafkaType,
};

use super::{
    client::{Open, create},
    code::ErrorCode,
    event::ClientError,
    handle::Client,
    interceptor::Interceptor,
    raw::{succeeded, text},
    record::MessageRef,
    request::Queue,
    sys::{self, rd_kafka_vtype_t as Tag},
    timeout::milliseconds,
    topic_handles::{Handle, topic_handle},
};

/// A producer with a `transactional.id`, for one topic.
pub(crate) struct TransactionalProducer {
    /// Dropped before the client, as is the queue.
    topic: Option<Handle>,
    events: Queue,
    client: Client,
}

impl Open<DefaultClientContext> for TransactionalProducer {
    fn open(
        config: &ClientConfig,
        interceptors: &[Arc<dyn Interceptor>],
        context: DefaultClientContext,
    ) -> KafkaResult<Self> {
        let client =
            create(config, interceptors, RDKafkaType::RD_KAFKA_PRODUCER, sys::RD_KAFKA_EVENT_DR, context)?;
        Ok(Self { topic: None, events: Queue::main(&client), client })
    }
}

impl TransactionalProducer {
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn set_topic(&mut self, topic: &str) -> Result<(), ErrorCode> {
        self.topic = Some(topic_handle(&self.client, topic)?);
        Ok(())
    }

    pub(crate) fn init_transactions(&self, timeout: Duration) -> Result<(), ClientError> {
        // SAFETY: the client is alive, and the caller owns the error.
        unsafe { result(sys::rd_kafka_init_transactions(self.client.native_ptr(), milliseconds(timeout))) }
    }

    pub(crate) fn begin_transaction(&self) -> Result<(), ClientError> {
        // SAFETY: as above.
        unsafe { result(sys::rd_kafka_begin_transaction(self.client.native_ptr())) }
    }

    /// All delivery reports must have been polled.
    pub(crate) fn commit_transaction(&self, timeout: Duration) -> Result<(), ClientError> {
        // SAFETY: as above.
        unsafe { result(sys::rd_kafka_commit_transaction(self.client.native_ptr(), milliseconds(timeout))) }
    }

    /// Discards all records and aborts the transaction.
    pub(crate) fn abort_transaction(&self, timeout: Duration) -> Result<(), ClientError> {
        // SAFETY: the client is alive. The call fails only for invalid flags.
        let _ = unsafe { sys::rd_kafka_purge(self.client.native_ptr(), sys::RD_KAFKA_PURGE_F_QUEUE) };
        while self.poll(Duration::from_millis(50), |_, _| ()) {}
        // SAFETY: the client is alive, and the caller owns the error.
        unsafe { result(sys::rd_kafka_abort_transaction(self.client.native_ptr(), milliseconds(timeout))) }
    }

    /// Adds offsets of a group without members to the transaction.
    pub(crate) fn send_offsets(
        &self,
        group: &str,
        offsets: &TopicPartitionList,
        timeout: Duration,
    ) -> Result<(), ClientError> {
        let group = CString::new(group).map_err(|_| ErrorCode::INVALID_GROUP_ID)?;
        // SAFETY: all arguments are alive and are copied. The metadata is destroyed once.
        unsafe {
            let metadata = sys::rd_kafka_consumer_group_metadata_new(group.as_ptr());
            let (client, timeout) = (self.client.native_ptr(), milliseconds(timeout));
            let error = sys::rd_kafka_send_offsets_to_transaction(client, offsets.ptr(), metadata, timeout);
            sys::rd_kafka_consumer_group_metadata_destroy(metadata);
            result(error)
        }
    }

    /// Queues a copy of a fetched record for the same partition, and returns the size of its key, value and headers.
    /// librdkafka replaces a `timestamp` of 0 with the current time.
    pub(crate) fn forward(&self, record: MessageRef<'_>, timestamp: i64) -> Result<usize, ErrorCode> {
        let topic = self.topic.as_ref().ok_or(ErrorCode::UNKNOWN_TOPIC)?;
        let parts =
            |bytes: Option<&[u8]>| bytes.map_or((ptr::null(), 0), |bytes| (bytes.as_ptr(), bytes.len()));
        let ((key, key_size), (value, value_size)) = (parts(record.key()), parts(record.payload()));
        let mut headers = ptr::null_mut();
        // SAFETY: the record is alive. Its detached headers are ours until `producev` succeeds, which copies the key and the
        // value. The arguments have the types that their tags require, and end with END.
        unsafe {
            match sys::rd_kafka_message_detach_headers(record.as_ptr(), &raw mut headers) {
                ErrorCode::NO_ENT => {}
                code => succeeded(code)?,
            }
            let size = key_size + value_size + size_of_headers(headers);
            let code = sys::rd_kafka_producev(
                self.client.native_ptr(),
                Tag::RD_KAFKA_VTYPE_RKT,
                topic.0,
                Tag::RD_KAFKA_VTYPE_PARTITION,
                record.partition(),
                Tag::RD_KAFKA_VTYPE_MSGFLAGS,
                sys::RD_KAFKA_MSG_F_COPY,
                Tag::RD_KAFKA_VTYPE_KEY,
                key,
                key_size,
                Tag::RD_KAFKA_VTYPE_VALUE,
                value,
                value_size,
                Tag::RD_KAFKA_VTYPE_TIMESTAMP,
                timestamp,
                Tag::RD_KAFKA_VTYPE_HEADERS,
                headers,
                Tag::RD_KAFKA_VTYPE_OPAQUE,
                ptr::without_provenance::<c_void>(size),
                Tag::RD_KAFKA_VTYPE_END,
            );
            if code != ErrorCode::NO_ERROR && !headers.is_null() {
                sys::rd_kafka_headers_destroy(headers);
            }
            succeeded(code).map(|()| size)
        }
    }

    /// Serves one event, and passes each delivery report with the record's size. Returns `false` if there was no event.
    pub(crate) fn poll(&self, timeout: Duration, mut report: impl FnMut(MessageRef<'_>, usize)) -> bool {
        let Some(event) = self.events.poll(timeout) else { return false };
        if event.kind() == sys::RD_KAFKA_EVENT_DR {
            while let Some(message) = event.next_message() {
                // SAFETY: the message belongs to the event, and `_private` holds the opaque value set by `forward`.
                unsafe { report(MessageRef::new(message), (*message)._private.addr()) };
            }
        }
        true
    }
}

/// # Safety
/// `headers` must be null or alive.
unsafe fn size_of_headers(headers: *const sys::rd_kafka_headers_t) -> usize {
    if headers.is_null() {
        return 0;
    }
    let size = |(name, value): (&CStr, Option<&[u8]>)| name.count_bytes() + value.map_or(0, <[u8]>::len);
    // SAFETY: alive by contract.
    (0..).map_while(|index| unsafe { super::record::header(headers, index) }).map(size).sum()
}

/// # Safety
/// `owned` must be null or an error that the caller owns. It is destroyed.
unsafe fn result(owned: *mut sys::rd_kafka_error_t) -> Result<(), ClientError> {
    if owned.is_null() {
        return Ok(());
    }
    // SAFETY: alive by contract, and the text is copied first.
    unsafe {
        let (code, text) = (sys::rd_kafka_error_code(owned), text(sys::rd_kafka_error_string(owned)));
        let is_fatal = sys::rd_kafka_error_is_fatal(owned) != 0;
        sys::rd_kafka_error_destroy(owned);
        Err(ClientError { code, text, is_fatal })
    }
}
