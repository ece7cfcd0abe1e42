//! Produces records without copying large payloads, and reads their delivery reports in batches.
//!
//! Each record is one `Arc` of the caller's, a [`DeliveryOpaque`]. librdkafka gets pointers into it, and the `Arc` itself
//! as the opaque value that the delivery report returns. librdkafka owns it from a successful produce call until that
//! report.

use std::{
    ffi::{c_int, c_void},
    marker::PhantomData,
    ptr,
    sync::Arc,
    time::Duration,
};

use rdkafka::{
    ClientConfig,
    client::{Client, ClientContext},
    config::FromClientConfigAndContext,
    error::KafkaResult,
    types::RDKafkaType,
};
use zms_core::metadata::name::TopicName;

use super::{
    client::native_config,
    code::ErrorCode,
    event::{ClientError, Event},
    partitioner::{PartitionerContext, set_partitioner},
    record::{MessageRef, Persistence},
    request::Queue,
    sys::{self, rd_kafka_vtype_t as Tag},
    topic_handles::TopicHandles,
};
use crate::{engine::EngineError, message::Header};

/// A record's data, together with the state that the caller needs for its delivery report.
pub(crate) trait DeliveryOpaque: Send + Sync + 'static {
    /// Passes the record to `read`. The payload and key must not move or change between the produce call and the delivery
    /// report or rejection.
    fn with_record<R>(&self, read: impl FnOnce(&RecordView<'_>) -> R) -> R;

    /// Records why the partitioner has failed for this record, which librdkafka then fails as `UnknownPartition`.
    fn set_partitioner_error(&self, error: EngineError);
}

/// A borrowed record in librdkafka's terms.
pub(crate) struct RecordView<'a> {
    pub(crate) payload: Option<&'a [u8]>,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) headers: &'a [Header],
    /// -1 lets the partitioner choose.
    pub(crate) partition: i32,
    /// 0 means the current time.
    pub(crate) timestamp_ms: i64,
    /// Makes librdkafka copy the payload next to its own message, where its threads read it faster.
    pub(crate) is_small: bool,
}

/// The delivery result of a record.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeliveryReport {
    /// `None` if the record was acknowledged.
    pub(crate) error: Option<ErrorCode>,
    pub(crate) persistence: Persistence,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp_ms: Option<i64>,
    /// Whether the record was in the same batch as the one reported before it.
    pub(crate) continues_batch: bool,
}

/// A record that librdkafka did not accept, with the reason.
pub(crate) type Rejected<T> = (ErrorCode, Arc<T>);

/// A producer whose opaque values all have type `T`, which makes it safe to restore them from delivery reports.
pub(crate) struct NativeProducer<C: ClientContext, T> {
    /// Dropped before the client, as is the queue.
    topics: TopicHandles,
    queue: Queue,
    client: Client<C>,
    record: PhantomData<fn(Arc<T>) -> Arc<T>>,
}

impl<C: ClientContext + PartitionerContext, T: DeliveryOpaque> FromClientConfigAndContext<C>
    for NativeProducer<C, T>
{
    fn from_config_and_context(config: &ClientConfig, context: C) -> KafkaResult<Self> {
        let native = native_config(config, sys::RD_KAFKA_EVENT_DR)?;
        if let Some(partitioner) = context.partitioner() {
            // SAFETY: the configuration is ours. `Client` drops its context after it has destroyed librdkafka's client, and
            // every opaque value of this client is a `T`.
            unsafe { set_partitioner::<T>(native.ptr(), partitioner) };
        }
        let client = Client::new(config, native, RDKafkaType::RD_KAFKA_PRODUCER, context)?;
        Ok(Self { topics: TopicHandles::default(), queue: Queue::main(&client), client, record: PhantomData })
    }
}

impl<C: ClientContext, T: DeliveryOpaque> NativeProducer<C, T> {
    pub(crate) fn client(&self) -> &Client<C> {
        &self.client
    }

    /// Fails every record that is queued or in flight. Their reports still have to be served.
    pub(crate) fn purge(&self) {
        let flags =
            sys::RD_KAFKA_PURGE_F_QUEUE | sys::RD_KAFKA_PURGE_F_INFLIGHT | sys::RD_KAFKA_PURGE_F_NON_BLOCKING;
        // SAFETY: the client is alive. The call fails only for invalid flags or on a consumer.
        let _ = unsafe { sys::rd_kafka_purge(self.client.native_ptr(), flags) };
    }

    /// Enqueues a record without blocking. Records of one partition are sent in call order.
    pub(crate) fn produce(&self, topic: &TopicName, record: Arc<T>) -> Result<(), Rejected<T>> {
        let mut waiting = Some(record);
        let submitted = self.topics.with(self.client(), topic, |handle| {
            waiting.take().map_or(Ok(()), |record| self.submit(handle, record))
        });
        match (submitted, waiting) {
            (Ok(result), _) => result,
            (Err(code), Some(record)) => Err((code, record)),
            (Err(_), None) => Ok(()),
        }
    }

    /// Enqueues records in order, with one librdkafka call for each run that has the same partition setting. Appends the
    /// rejected ones to `refused`, in order.
    pub(crate) fn produce_all(
        &self,
        topic: &TopicName,
        records: &mut Vec<Arc<T>>,
        refused: &mut Vec<Rejected<T>>,
    ) {
        let mut rest = records.drain(..);
        let submitted = self.topics.with(self.client(), topic, |handle| {
            let mut batch = ProduceBatch::default();
            for record in rest.by_ref() {
                let Some((message, is_small)) = record.with_record(plain_message) else {
                    batch.submit(handle, refused);
                    refused.extend(self.submit(handle, record).err());
                    continue;
                };
                if !batch.accepts(&message, is_small) {
                    batch.submit(handle, refused);
                    (batch.partition, batch.is_small) = (message.partition, is_small);
                }
                batch.push(message, record);
            }
            batch.submit(handle, refused);
        });
        if let Err(code) = submitted {
            refused.extend(rest.map(|record| (code, record)));
        }
    }

    /// `topic` is a handle of this client.
    fn submit(&self, topic: *mut sys::rd_kafka_topic_t, record: Arc<T>) -> Result<(), Rejected<T>> {
        let pointers = record.with_record(RawRecord::of);
        let record = Arc::into_raw(record);
        // SAFETY: the handle is alive. Payload and key belong to `record`, which is neither cleared nor refilled nor
        // dropped until librdkafka returns it; key and headers are copied. After success it may be freed at any time, and
        // is not accessed again.
        let code =
            unsafe { produce_one(self.client().native_ptr(), topic, &pointers, record.cast_mut().cast()) };
        if code == ErrorCode::NO_ERROR {
            return Ok(());
        }
        // SAFETY: librdkafka refused the record, so it neither keeps the opaque value nor reports on it.
        Err((code, unsafe { Arc::from_raw(record) }))
    }

    /// Waits for an event, then serves those that are ready, up to about `max` delivery reports. Appends the reports to
    /// `into` in order, passes log lines to the context, and passes errors to `on_error`.
    pub(crate) fn serve(
        &self,
        mut timeout: Duration,
        max: usize,
        into: &mut Vec<(DeliveryReport, Arc<T>)>,
        on_error: impl Fn(&ClientError),
    ) {
        while into.len() < max {
            let Some(event) = self.queue.poll(std::mem::take(&mut timeout)) else { return };
            if event.kind() == sys::RD_KAFKA_EVENT_DR {
                Self::take_reports(&event, into);
            } else if let Err(error) = event.serve(&self.client) {
                on_error(&error);
            }
        }
    }

    fn take_reports(event: &Event, into: &mut Vec<(DeliveryReport, Arc<T>)>) {
        let first = into.len();
        into.reserve(event.messages());
        while let Some(message) = event.next_message() {
            // SAFETY: the message belongs to the event, which lives through this turn.
            let report = DeliveryReport::of(unsafe { MessageRef::new(message) }, into.len() > first);
            // SAFETY: `_private` is the documented place of a record's opaque value. All records of this client went
            // through `submit`, so this is an `Arc<T>` that it gave away; each is reported once, and the message does not
            // touch its payload any more.
            let record = unsafe { Arc::from_raw((*message)._private.cast::<T>()) };
            into.push((report, record));
        }
    }
}

/// Records without headers or a timestamp, for one `rd_kafka_produce_batch` call.
struct ProduceBatch {
    /// The partition of every record, or -1 to let the partitioner choose.
    partition: i32,
    /// Whether librdkafka copies the payloads.
    is_small: bool,
    messages: [sys::rd_kafka_message_t; MAX_BATCH],
    count: usize,
}

const MAX_BATCH: usize = 64;

const NO_MESSAGE: sys::rd_kafka_message_t = sys::rd_kafka_message_t {
    err: sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR,
    rkt: ptr::null_mut(),
    partition: -1,
    payload: ptr::null_mut(),
    len: 0,
    key: ptr::null_mut(),
    key_len: 0,
    offset: 0,
    _private: ptr::null_mut(),
};

impl Default for ProduceBatch {
    fn default() -> Self {
        Self { partition: -1, is_small: true, messages: [NO_MESSAGE; MAX_BATCH], count: 0 }
    }
}

impl ProduceBatch {
    fn accepts(&self, message: &sys::rd_kafka_message_t, is_small: bool) -> bool {
        self.count < MAX_BATCH && self.partition == message.partition && self.is_small == is_small
    }

    /// Takes ownership of the record on behalf of librdkafka.
    fn push<T>(&mut self, message: sys::rd_kafka_message_t, record: Arc<T>) {
        let opaque = Arc::into_raw(record).cast_mut().cast();
        self.messages[self.count] = sys::rd_kafka_message_t { _private: opaque, ..message };
        self.count += 1;
    }

    /// `topic` must be a live handle of a client whose opaque values all have type `T`, like those in this batch.
    fn submit<T: DeliveryOpaque>(
        &mut self,
        topic: *mut sys::rd_kafka_topic_t,
        refused: &mut Vec<Rejected<T>>,
    ) {
        let (messages, length) = (self.messages.as_mut_ptr(), std::mem::take(&mut self.count));
        if length == 0 {
            return;
        }
        let count = c_int::try_from(length).unwrap_or(c_int::MAX);
        // SAFETY: the handle is alive, and there are `count` messages. Each payload lies in its opaque value, which is
        // neither cleared nor refilled nor dropped until librdkafka returns it; keys are copied. librdkafka frees no
        // payload. Each message's `err` is set.
        let taken = unsafe {
            sys::rd_kafka_produce_batch(topic, self.partition, message_flags(self.is_small), messages, count)
        };
        if taken == count {
            return;
        }
        for message in (0..length).map(|index| messages.wrapping_add(index)) {
            // SAFETY: the message is in our array. A topic's error may be any broker code, so a valid value is restored.
            let code = unsafe {
                let code = ErrorCode::read(&raw const (*message).err);
                (&raw mut (*message).err).write(NO_MESSAGE.err);
                code
            };
            if code != ErrorCode::NO_ERROR {
                // SAFETY: librdkafka refused the record, so it neither keeps the opaque value nor reports on it; those
                // that it accepted may be freed and are not touched.
                refused.push((code, unsafe { Arc::from_raw((*message)._private.cast()) }));
            }
        }
    }
}

fn message_flags(is_small: bool) -> c_int {
    if is_small { sys::RD_KAFKA_MSG_F_COPY } else { 0 }
}

/// Converts a record without headers or a timestamp. Returns the message, which lacks its opaque value, and `is_small`.
fn plain_message(record: &RecordView<'_>) -> Option<(sys::rd_kafka_message_t, bool)> {
    if !record.headers.is_empty() || record.timestamp_ms != 0 {
        return None;
    }
    let ((payload, len), (key, key_len)) = (parts(record.payload), parts(record.key));
    let partition = record.partition;
    let message = sys::rd_kafka_message_t { partition, payload, len, key, key_len, ..NO_MESSAGE };
    Some((message, record.is_small))
}

/// Pointers into a record, for one produce call.
struct RawRecord {
    payload: (*mut c_void, usize),
    key: (*mut c_void, usize),
    /// An owned copy of the headers, or null.
    headers: *mut sys::rd_kafka_headers_t,
    partition: i32,
    timestamp_ms: i64,
    is_small: bool,
}

impl RawRecord {
    fn of(record: &RecordView<'_>) -> Self {
        Self {
            payload: parts(record.payload),
            key: parts(record.key),
            headers: native_headers(record.headers),
            partition: record.partition,
            timestamp_ms: record.timestamp_ms,
            is_small: record.is_small,
        }
    }
}

impl DeliveryReport {
    /// Returns the report for a record that librdkafka did not accept.
    pub(crate) fn rejected(code: ErrorCode) -> Self {
        Self {
            error: Some(code),
            persistence: Persistence::Never,
            partition: -1,
            offset: -1,
            timestamp_ms: None,
            continues_batch: false,
        }
    }

    fn of(message: MessageRef<'_>, continues_batch: bool) -> Self {
        Self {
            error: message.error(),
            persistence: message.persistence(),
            partition: message.partition(),
            offset: message.offset(),
            timestamp_ms: message.timestamp_ms(),
            continues_batch,
        }
    }
}

/// # Safety
/// The handles must be alive, payload and key live and unchanged, and a payload that stays until the report, or until this
/// fails.
unsafe fn produce_one(
    client: *mut sys::rd_kafka_t,
    topic: *mut sys::rd_kafka_topic_t,
    record: &RawRecord,
    opaque: *mut c_void,
) -> ErrorCode {
    let RawRecord { headers, partition, timestamp_ms, .. } = *record;
    let ((payload, length), (key, key_length)) = (record.payload, record.key);
    if headers.is_null() && timestamp_ms == 0 {
        let flags = message_flags(record.is_small);
        // SAFETY: by contract; librdkafka does not free the payload.
        let failed = unsafe {
            sys::rd_kafka_produce(topic, partition, flags, payload, length, key, key_length, opaque)
        };
        // SAFETY: reads what the call before left for this thread.
        return if failed == 0 { ErrorCode::NO_ERROR } else { unsafe { sys::rd_kafka_last_error() } };
    }
    // SAFETY: as above. The list of tagged arguments ends with END; headers belong to librdkafka if this succeeds.
    let code = unsafe {
        sys::rd_kafka_producev(
            client,
            Tag::RD_KAFKA_VTYPE_RKT,
            topic,
            Tag::RD_KAFKA_VTYPE_PARTITION,
            partition,
            Tag::RD_KAFKA_VTYPE_VALUE,
            payload,
            length,
            Tag::RD_KAFKA_VTYPE_KEY,
            key,
            key_length,
            Tag::RD_KAFKA_VTYPE_OPAQUE,
            opaque,
            Tag::RD_KAFKA_VTYPE_TIMESTAMP,
            timestamp_ms,
            Tag::RD_KAFKA_VTYPE_HEADERS,
            headers,
            Tag::RD_KAFKA_VTYPE_END,
        )
    };
    if code != ErrorCode::NO_ERROR && !headers.is_null() {
        // SAFETY: made above, and still ours since the call failed.
        unsafe { sys::rd_kafka_headers_destroy(headers) };
    }
    code
}

fn parts(bytes: Option<&[u8]>) -> (*mut c_void, usize) {
    bytes.map_or((ptr::null_mut(), 0), |bytes| (bytes.as_ptr().cast_mut().cast(), bytes.len()))
}

/// Copies headers to a new librdkafka list. Returns null if there are none.
fn native_headers(headers: &[Header]) -> *mut sys::rd_kafka_headers_t {
    if headers.is_empty() {
        return ptr::null_mut();
    }
    // SAFETY: makes a list of our own.
    let list = unsafe { sys::rd_kafka_headers_new(headers.len()) };
    for header in headers {
        let (name, value) = (header.name.as_bytes(), header.value.as_deref());
        let (start, length) = parts(value);
        // SAFETY: the list is ours; name and value live through the call, which copies them. It fails only for lists
        // that may not be changed. No allocation is larger than `isize::MAX`.
        let _ = unsafe {
            sys::rd_kafka_header_add(
                list,
                name.as_ptr().cast(),
                name.len().cast_signed(),
                start,
                length.cast_signed(),
            )
        };
    }
    list
}
