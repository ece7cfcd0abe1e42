//! Runs a [`Partitioner`] as librdkafka's partitioner callback.
//!
//! librdkafka calls it with the partition count that the client knows at that moment: in the produce call, or on its own
//! thread once the topic's first metadata arrives. Records without a key go to its sticky partitioner instead.

use std::{ffi::c_void, ptr, slice};

use super::{produce::DeliveryOpaque, sys};
use crate::engine::Partitioner;

/// The context of a producer, which owns its partitioner.
pub(crate) trait PartitionerContext {
    /// Returns the partitioner. It must keep its address when the context moves.
    fn partitioner(&self) -> Option<&Partitioner>;
}

/// Makes `partitioner` choose the partitions of every topic.
///
/// # Safety
/// `config` must be alive and not shared. `partitioner` must outlive the client that is created from it, and the opaque value
/// of each of that client's records must point to a `T`.
pub(super) unsafe fn set_partitioner<T: DeliveryOpaque>(
    config: *mut sys::rd_kafka_conf_t,
    partitioner: &Partitioner,
) {
    // SAFETY: by contract. The configuration owns its default topic configuration, and the callback only reads the opaque.
    unsafe {
        let mut topic_config = sys::rd_kafka_conf_get_default_topic_conf(config);
        if topic_config.is_null() {
            topic_config = sys::rd_kafka_topic_conf_new();
            sys::rd_kafka_conf_set_default_topic_conf(config, topic_config);
        }
        sys::rd_kafka_topic_conf_set_opaque(topic_config, ptr::from_ref(partitioner).cast_mut().cast());
        sys::rd_kafka_topic_conf_set_partitioner_cb(topic_config, Some(partition::<T>));
    }
}

unsafe extern "C" fn partition<T: DeliveryOpaque>(
    topic: *const sys::rd_kafka_topic_t,
    key: *const c_void,
    key_length: usize,
    partitions: i32,
    partitioner: *mut c_void,
    record: *mut c_void,
) -> i32 {
    // Such a record arrives only if sticky partitioning is turned off.
    if key.is_null() {
        // SAFETY: these are the arguments that librdkafka passes to any partitioner.
        return unsafe {
            sys::rd_kafka_msg_partitioner_random(topic, key, key_length, partitions, partitioner, record)
        };
    }
    // SAFETY: the key lives through the call. Both opaque values are valid by the contract of `set_partitioner`, and the
    // record has not been reported yet.
    let (key, partitioner, record) = unsafe {
        (
            slice::from_raw_parts(key.cast::<u8>(), key_length),
            &*partitioner.cast::<Partitioner>(),
            &*record.cast::<T>(),
        )
    };
    partitioner.partition(key, partitions).unwrap_or_else(|error| {
        record.set_partitioner_error(error);
        // librdkafka fails a record whose partition is too high. With -1 it would wait until its timeout.
        i32::MAX
    })
}
