//! Hands the records of a block to librdkafka, in as few calls as possible.

use std::{
    ffi::{c_int, c_void},
    ptr,
    time::Instant,
};

use super::{
    code::ErrorCode,
    partitioner::preferring,
    produce::{Part, RecordId, Rejected},
    rotation::BatchLimits,
    sys::{self, rd_kafka_vtype_t as Tag},
    topic_handles::Topic,
};
use crate::{
    engine::BlockRecords,
    message::{HeaderList, MessageRef},
};

const NO_ERROR: sys::rd_kafka_resp_err_t = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;
/// Lets the partitioner choose.
const ANY_PARTITION: i32 = -1;

/// Enqueues the records of block `number`, or that `part` of them, in order, and returns the rejected ones in
/// order.
///
/// Each run of records that have the same partition setting, and neither headers nor a timestamp, takes one call. A call with
/// mixed partitions would lose a record whose partition does not exist. With `rotation`, all records without a key follow the
/// first one to its partition.
///
/// # Safety
/// `client` must be alive and own `topic`. Each payload must stay unchanged until its record is reported or rejected.
pub(super) unsafe fn enqueue(
    client: *mut sys::rd_kafka_t,
    topic: &Topic,
    rotation: Option<BatchLimits>,
    (number, records): (usize, &BlockRecords),
    part: Option<&Part>,
) -> Vec<Rejected> {
    let mut calls = Calls { client, topic: topic.handle.0, run: Vec::new(), rejected: Vec::new() };
    let count = part.map_or(records.len(), <[_]>::len);
    let mut keyless_partition = None;
    for at in 0..count {
        let index = part.map_or(at, |part| part[at].0);
        let id = RecordId::new(number, index);
        let mut record = records.get(index);
        record.partition = part.map(|part| part[at].1).or(record.partition);
        let is_keyless = record.key.is_none() && record.partition.is_none();
        if let Some(limits) = rotation.filter(|_| is_keyless && keyless_partition.is_none()) {
            calls.end_run();
            let choose = |preferred| preferring(preferred, || calls.one(id, &record, ANY_PARTITION));
            keyless_partition =
                topic.rotation.lock().add((count, records.size()), limits, Instant::now(), choose);
            continue;
        }
        let partition =
            if is_keyless { keyless_partition } else { record.partition }.unwrap_or(ANY_PARTITION);
        if count > 1 && record.timestamp_ms.is_none() && record.headers.count() == 0 {
            calls.extend_run(id, &record, partition, count - at);
        } else {
            calls.end_run();
            calls.one(id, &record, partition);
        }
    }
    calls.end_run();
    calls.rejected
}

/// The calls of one [`enqueue`], whose contract covers its handles and records.
struct Calls {
    client: *mut sys::rd_kafka_t,
    topic: *mut sys::rd_kafka_topic_t,
    /// Messages of one partition setting.
    run: Vec<sys::rd_kafka_message_t>,
    rejected: Vec<Rejected>,
}

impl Calls {
    fn one(&mut self, id: RecordId, record: &MessageRef<'_>, partition: i32) {
        let ((payload, len), (key, key_len)) = (parts(record.payload), parts(record.key));
        let headers = native_headers(record.headers);
        // SAFETY: by contract; librdkafka copies the key and does not free the payload. The list of tagged arguments ends
        // with END, and the headers belong to librdkafka if this succeeds.
        let code = unsafe {
            sys::rd_kafka_producev(
                self.client,
                Tag::RD_KAFKA_VTYPE_RKT,
                self.topic,
                Tag::RD_KAFKA_VTYPE_PARTITION,
                partition,
                Tag::RD_KAFKA_VTYPE_VALUE,
                payload,
                len,
                Tag::RD_KAFKA_VTYPE_KEY,
                key,
                key_len,
                Tag::RD_KAFKA_VTYPE_OPAQUE,
                id.opaque(),
                Tag::RD_KAFKA_VTYPE_TIMESTAMP,
                record.timestamp_ms.unwrap_or(0),
                Tag::RD_KAFKA_VTYPE_HEADERS,
                headers,
                Tag::RD_KAFKA_VTYPE_END,
            )
        };
        if code != ErrorCode::NO_ERROR {
            self.rejected.push((id, code));
            if !headers.is_null() {
                // SAFETY: made above, and still ours since the call failed.
                unsafe { sys::rd_kafka_headers_destroy(headers) };
            }
        }
    }

    /// Adds a record to the run, or starts one of up to `max` records with it.
    fn extend_run(&mut self, id: RecordId, record: &MessageRef<'_>, partition: i32, max: usize) {
        if self.run.first().is_none_or(|first| first.partition != partition) {
            self.end_run();
            self.run.reserve(max);
        }
        let ((payload, len), (key, key_len)) = (parts(record.payload), parts(record.key));
        self.run.push(sys::rd_kafka_message_t {
            err: NO_ERROR,
            rkt: ptr::null_mut(),
            partition,
            payload,
            len,
            key,
            key_len,
            offset: 0,
            _private: id.opaque(),
        });
    }

    fn end_run(&mut self) {
        let Some(partition) = self.run.first().map(|first| first.partition) else { return };
        let (messages, count) =
            (self.run.as_mut_ptr(), c_int::try_from(self.run.len()).unwrap_or(c_int::MAX));
        // SAFETY: by contract, and there are `count` messages. librdkafka copies the keys, frees no payload, and sets each
        // message's `err`.
        if unsafe { sys::rd_kafka_produce_batch(self.topic, partition, 0, messages, count) } < count {
            for message in (0..self.run.len()).map(|index| messages.wrapping_add(index)) {
                // SAFETY: the message is in `run`. A topic's error may be any broker code, so a valid value is restored.
                let (code, opaque) = unsafe {
                    let code = ErrorCode::read(&raw const (*message).err);
                    (&raw mut (*message).err).write(NO_ERROR);
                    (code, (*message)._private)
                };
                if code != ErrorCode::NO_ERROR {
                    self.rejected.push((RecordId::from_opaque(opaque), code));
                }
            }
        }
        self.run.clear();
    }
}

fn parts(bytes: Option<&[u8]>) -> (*mut c_void, usize) {
    bytes.map_or((ptr::null_mut(), 0), |bytes| (bytes.as_ptr().cast_mut().cast(), bytes.len()))
}

/// Copies headers to a new librdkafka list. Returns null if there are none.
fn native_headers(headers: HeaderList<'_>) -> *mut sys::rd_kafka_headers_t {
    let count = headers.count();
    if count == 0 {
        return ptr::null_mut();
    }
    // SAFETY: makes a list of our own.
    let list = unsafe { sys::rd_kafka_headers_new(count) };
    for (name, value) in headers {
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
