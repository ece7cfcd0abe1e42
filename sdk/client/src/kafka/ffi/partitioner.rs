//! librdkafka's partitioner callback, which runs a [`Partitioner`] and follows a topic's [rotation](super::rotation).
//!
//! librdkafka calls it with the partition count that the client knows at that moment: in the produce call, or on its own
//! thread once the topic's first metadata arrives. Records without a key arrive only if its sticky partitioner is off.

use std::{cell::Cell, collections::HashMap, ffi::c_void, ptr, slice};

use parking_lot::Mutex;

use super::{produce::RecordId, rotation::BatchLimits, sys};
use crate::engine::{EngineError, Partitioner};

/// A partitioner, and its errors for records that librdkafka is about to fail as `UnknownPartition`.
pub(crate) struct NativePartitioner {
    partitioner: Partitioner,
    errors: Mutex<HashMap<RecordId, EngineError>>,
}

impl NativePartitioner {
    pub(crate) fn new(partitioner: Partitioner) -> Self {
        Self { partitioner, errors: Mutex::default() }
    }

    pub(crate) fn take_error(&self, record: RecordId) -> Option<EngineError> {
        self.errors.lock().remove(&record)
    }
}

type HashFunction = unsafe extern "C" fn(
    *const sys::rd_kafka_topic_t,
    *const c_void,
    usize,
    i32,
    *mut c_void,
    *mut c_void,
) -> i32;

/// One of librdkafka's partitioners that hash the key.
#[derive(Clone, Copy)]
pub(crate) struct BuiltinPartitioner {
    hash: HashFunction,
    hashes_empty_key: bool,
    hashes_absent_key: bool,
}

impl BuiltinPartitioner {
    /// Takes a value of the property `partitioner`. Returns `None` for `random`.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let hash: HashFunction = match name.trim_end_matches("_random") {
            "consistent" => sys::rd_kafka_msg_partitioner_consistent,
            "murmur2" => sys::rd_kafka_msg_partitioner_murmur2,
            "fnv1a" => sys::rd_kafka_msg_partitioner_fnv1a,
            _ => return None,
        };
        Some(Self {
            hash,
            hashes_empty_key: name != "consistent_random",
            hashes_absent_key: !name.ends_with("_random"),
        })
    }

    /// Returns the partition of `key`, or `None` if librdkafka would choose any.
    pub(crate) fn partition(self, key: Option<&[u8]>, partitions: i32) -> Option<i32> {
        let key = key
            .or(self.hashes_absent_key.then_some(&[]))
            .filter(|key| self.hashes_empty_key || !key.is_empty())?;
        let none = ptr::null_mut();
        // SAFETY: these functions read only the key, which lives through the call. They divide by the count.
        Some(unsafe {
            (self.hash)(ptr::null(), key.as_ptr().cast(), key.len(), partitions.max(1), none, none)
        })
    }
}

/// The context of a producer, which owns its partitioner.
pub(crate) trait PartitionerContext {
    /// Returns the partitioner. It must keep its address when the context moves.
    fn partitioner(&self) -> Option<&NativePartitioner>;

    /// Returns the limits of a batch if records without a key rotate. The sticky partitioner must be off then.
    fn rotation(&self) -> Option<BatchLimits>;
}

thread_local! {
    /// The preferred partition for the record without a key that this thread is producing.
    static PREFERRED: Cell<Option<i32>> = const { Cell::new(None) };
    static CHOSEN: Cell<Option<i32>> = const { Cell::new(None) };
}

/// Runs `produce`, which enqueues one record without a key. The record goes to the first partition that has a leader, from
/// `preferred` or a random one on. Returns that partition, or `None` if librdkafka has not chosen one yet.
pub(super) fn preferring(preferred: Option<i32>, produce: impl FnOnce()) -> Option<i32> {
    PREFERRED.set(preferred);
    CHOSEN.set(None);
    produce();
    PREFERRED.set(None);
    CHOSEN.get()
}

/// Installs the callback for every topic. Without a `partitioner`, it hashes keys with murmur2.
///
/// # Safety
/// `config` must be alive and not shared. `partitioner` must outlive the client that is created from it.
pub(super) unsafe fn set_partitioner(
    config: *mut sys::rd_kafka_conf_t,
    partitioner: Option<&NativePartitioner>,
) {
    // SAFETY: by contract. The configuration owns its default topic configuration, and the callback only reads the opaque.
    unsafe {
        let mut topic_config = sys::rd_kafka_conf_get_default_topic_conf(config);
        if topic_config.is_null() {
            topic_config = sys::rd_kafka_topic_conf_new();
            sys::rd_kafka_conf_set_default_topic_conf(config, topic_config);
        }
        let opaque = partitioner.map_or(ptr::null(), ptr::from_ref);
        sys::rd_kafka_topic_conf_set_opaque(topic_config, opaque.cast_mut().cast());
        sys::rd_kafka_topic_conf_set_partitioner_cb(topic_config, Some(partition));
    }
}

unsafe extern "C" fn partition(
    topic: *const sys::rd_kafka_topic_t,
    key: *const c_void,
    key_length: usize,
    partitions: i32,
    partitioner: *mut c_void,
    record: *mut c_void,
) -> i32 {
    if key.is_null() {
        // SAFETY: this is a partitioner, in which librdkafka allows the call.
        let has_leader =
            |partition: &i32| unsafe { sys::rd_kafka_topic_partition_available(topic, *partition) != 0 };
        let first =
            PREFERRED.get().map_or_else(|| fastrand::i32(0..partitions), |preferred| preferred % partitions);
        let chosen = (first..partitions).chain(0..first).find(has_leader).unwrap_or(first);
        CHOSEN.set(Some(chosen));
        return chosen;
    }
    if partitioner.is_null() {
        // SAFETY: these are the arguments that librdkafka passes to any partitioner.
        return unsafe {
            sys::rd_kafka_msg_partitioner_murmur2(topic, key, key_length, partitions, partitioner, record)
        };
    }
    // SAFETY: the key lives through the call, and the partitioner is valid by the contract of `set_partitioner`.
    let (key, native) = unsafe {
        (slice::from_raw_parts(key.cast::<u8>(), key_length), &*partitioner.cast::<NativePartitioner>())
    };
    native.partitioner.partition(key, partitions).unwrap_or_else(|error| {
        native.errors.lock().insert(RecordId::from_opaque(record), error);
        // librdkafka fails a record whose partition is too high. With -1 it would wait until its timeout.
        i32::MAX
    })
}
