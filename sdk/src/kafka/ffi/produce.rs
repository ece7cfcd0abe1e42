//! Records handed to the library, large ones without copying their payloads, and their reports, many at a time.
//!
//! A record goes with one allocation of the caller's, its *freight*. The library is given pointers into it, and the
//! freight itself as the value that comes back with the report. From the hand-over to the report the library has it;
//! a record that it refuses never left.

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
    ErrorCode,
    client::create,
    event::{ClientError, Event},
    record::{MessageRef, Persistence},
    request::Queue,
    sys::{self, rd_kafka_vtype_t as Tag},
    topic_handles::TopicHandles,
};
use crate::message::Header;

/// What travels with a record: its data, and whatever the sender wants back.
pub(in crate::kafka) trait DeliveryOpaque: Send + Sync + 'static {
    /// Shows the record in it. Payload and key stay where they are, unchanged, as long as the freight is neither emptied nor
    /// filled anew, which nobody does between the moment when the library is told of it and the report, or the refusal.
    fn with_record<R>(&self, read: impl FnOnce(&RecordView<'_>) -> R) -> R;
}

/// A record as the library is told of it.
pub(in crate::kafka) struct RecordView<'a> {
    pub(in crate::kafka) payload: Option<&'a [u8]>,
    pub(in crate::kafka) key: Option<&'a [u8]>,
    pub(in crate::kafka) headers: &'a [Header],
    /// -1: any.
    pub(in crate::kafka) partition: i32,
    /// 0: now.
    pub(in crate::kafka) timestamp_ms: i64,
    /// The library copies its payload: its threads then find it beside the rest of the record, and sooner.
    pub(in crate::kafka) is_small: bool,
}

/// What became of a record.
#[derive(Debug, Clone, Copy)]
pub(in crate::kafka) struct DeliveryReport {
    /// `None`: it was acknowledged.
    pub(in crate::kafka) error: Option<ErrorCode>,
    pub(in crate::kafka) persistence: Persistence,
    pub(in crate::kafka) partition: i32,
    pub(in crate::kafka) offset: i64,
    pub(in crate::kafka) timestamp_ms: Option<i64>,
    /// Whether the record was in the same batch as the one reported before it.
    pub(in crate::kafka) continues_batch: bool,
}

/// A record refused: why, and all of it.
pub(in crate::kafka) type Rejected<T> = (ErrorCode, Arc<T>);

/// A producer whose records are all of one type of freight: what makes it safe to take them back from the library.
pub(in crate::kafka) struct NativeProducer<C, T>
where
    C: ClientContext,
{
    /// Before the client, which their handles belong to.
    topics: TopicHandles,
    /// Before the client too.
    queue: Queue,
    client: Client<C>,
    record: PhantomData<fn(Arc<T>) -> Arc<T>>,
}

impl<C: ClientContext, T> FromClientConfigAndContext<C> for NativeProducer<C, T> {
    fn from_config_and_context(config: &ClientConfig, context: C) -> KafkaResult<Self> {
        let client = create(config, RDKafkaType::RD_KAFKA_PRODUCER, sys::RD_KAFKA_EVENT_DR, context)?;
        Ok(Self { topics: TopicHandles::default(), queue: Queue::main(&client), client, record: PhantomData })
    }
}

impl<C, T> NativeProducer<C, T>
where
    C: ClientContext,
    T: DeliveryOpaque,
{
    pub(in crate::kafka) fn client(&self) -> &Client<C> {
        &self.client
    }

    /// Fails every record that is queued or in flight. Their reports still have to be served.
    pub(in crate::kafka) fn purge(&self) {
        let flags =
            sys::RD_KAFKA_PURGE_F_QUEUE | sys::RD_KAFKA_PURGE_F_INFLIGHT | sys::RD_KAFKA_PURGE_F_NON_BLOCKING;
        // SAFETY: the client is alive. The call fails only for invalid flags or on a consumer.
        let _ = unsafe { sys::rd_kafka_purge(self.client.native_ptr(), flags) };
    }

    /// Hands a record over. Never blocks. Records of one partition are sent in the order of these calls.
    pub(in crate::kafka) fn produce(&self, topic: &TopicName, record: Arc<T>) -> Result<(), Rejected<T>> {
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

    /// Hands records over in this order, as many by one call of the library as follow one another to one partition, or to
    /// any. Those that it refused go into `refused`, in order.
    pub(in crate::kafka) fn produce_all(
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
        // SAFETY: the handle is alive. Payload and key belong to the freight, which is neither emptied nor filled nor
        // dropped until the library gives it back; key and headers are copied. After success it may be gone at any time,
        // and is not looked at any more.
        let code =
            unsafe { produce_one(self.client().native_ptr(), topic, &pointers, record.cast_mut().cast()) };
        if code == ErrorCode::NO_ERROR {
            return Ok(());
        }
        // SAFETY: the library refused the record, so it neither keeps the freight nor reports on it.
        Err((code, unsafe { Arc::from_raw(record) }))
    }

    /// Waits for an event and serves it: reports go into `into`, in order, log lines to the context, and errors to
    /// `on_error`. Takes what else is there without waiting, up to about `most` reports.
    pub(in crate::kafka) fn serve(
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
            // through `hand_over`, so this is a freight that it gave away; each is reported once, and the message does not
            // touch its payload any more.
            let record = unsafe { Arc::from_raw((*message)._private.cast::<T>()) };
            into.push((report, record));
        }
    }
}

/// Plain records that the library takes by one call.
struct ProduceBatch {
    /// Of all of them; -1 for any.
    partition: i32,
    /// All are.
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
    /// Whether a record can go with those that it has.
    fn accepts(&self, message: &sys::rd_kafka_message_t, is_small: bool) -> bool {
        self.count < MAX_BATCH && self.partition == message.partition && self.is_small == is_small
    }

    /// The freight is the library's from here on.
    fn push<T>(&mut self, message: sys::rd_kafka_message_t, record: Arc<T>) {
        let opaque = Arc::into_raw(record).cast_mut().cast();
        self.messages[self.count] = sys::rd_kafka_message_t { _private: opaque, ..message };
        self.count += 1;
    }

    /// `topic` is a live handle of a client whose records are all of this type of freight, as those here are.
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
        // SAFETY: the handle is alive, and there are as many messages as said. Each payload lies in its freight, which is
        // neither emptied nor filled nor dropped until the library gives it back; keys are copied. The library frees no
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
                // SAFETY: the library refused the record, so it neither keeps the freight nor reports on it; those that it
                // took may be gone and are not touched.
                refused.push((code, unsafe { Arc::from_raw((*message)._private.cast()) }));
            }
        }
    }
}

/// Flags of a record: whether the library copies its payload.
fn message_flags(is_small: bool) -> c_int {
    if is_small { sys::RD_KAFKA_MSG_F_COPY } else { 0 }
}

/// A plain record in the library's words, still without its freight, and whether it is small.
fn plain_message(record: &RecordView<'_>) -> Option<(sys::rd_kafka_message_t, bool)> {
    if !record.headers.is_empty() || record.timestamp_ms != 0 {
        return None;
    }
    let ((payload, len), (key, key_len)) = (parts(record.payload), parts(record.key));
    let partition = record.partition;
    let message = sys::rd_kafka_message_t { partition, payload, len, key, key_len, ..NO_MESSAGE };
    Some((message, record.is_small))
}

/// A record as pointers for the library. Made while the record is shown, and used until the library has taken it.
struct RawRecord {
    payload: (*mut c_void, usize),
    key: (*mut c_void, usize),
    /// A list of copies that is ours; null for none.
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
    /// Of a record that the library did not take.
    pub(in crate::kafka) fn rejected(code: ErrorCode) -> Self {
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
        // SAFETY: by contract; the library does not free the payload.
        let failed = unsafe {
            sys::rd_kafka_produce(topic, partition, flags, payload, length, key, key_length, opaque)
        };
        // SAFETY: reads what the call before left for this thread.
        return if failed == 0 { ErrorCode::NO_ERROR } else { unsafe { sys::rd_kafka_last_error() } };
    }
    // SAFETY: as above. The list of tagged arguments ends with END; headers belong to the library if this succeeds.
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

/// A list of copies; null for none.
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
