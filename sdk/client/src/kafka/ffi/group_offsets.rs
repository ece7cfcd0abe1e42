//! Fetches and alters the committed offsets of any group.
//!
//! The client must have a `group.id` of its own. When a coordinator changes, librdkafka also looks up that group, and
//! crashes without one.

use std::{ffi::CString, time::Duration};

use rdkafka::{TopicPartitionList, client::ClientContext};

use super::{
    code::ErrorCode,
    handle::Client,
    list::{ListEntry, raw_entries},
    raw::{error, first},
    request::{Options, Queue},
    sys,
};

/// Fetches a group's offsets for the partitions in `list`. Each entry has its own error code.
pub(crate) fn fetch_group_offsets(
    client: &Client<impl ClientContext>,
    group: &str,
    list: &TopicPartitionList,
    timeout: Duration,
) -> Result<Vec<ListEntry>, ErrorCode> {
    // SAFETY: both lists are alive during the call.
    unsafe { with_offsets(client, group, list.ptr(), timeout, |found| raw_entries(found)) }
}

/// Fetches a group's offsets for `list`, or for all partitions if it is null, and passes the response to `read`.
///
/// # Safety
/// `list` must be null or live.
pub(super) unsafe fn with_offsets<T>(
    client: &Client<impl ClientContext>,
    group: &str,
    list: *const sys::rd_kafka_topic_partition_list_t,
    timeout: Duration,
    read: impl FnOnce(*const sys::rd_kafka_topic_partition_list_t) -> T,
) -> Result<T, ErrorCode> {
    use sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_LISTCONSUMERGROUPOFFSETS;
    let group = CString::new(group).map_err(|_| ErrorCode::INVALID_GROUP_ID)?;
    check_group(client)?;
    let queue = Queue::new(client);
    let options = Options::for_coordinator(client, RD_KAFKA_ADMIN_OP_LISTCONSUMERGROUPOFFSETS);
    // SAFETY: all are alive; the calls copy name and list, then the request and the options, and the answer is an event
    // on `queue`. The request is destroyed once.
    let event = unsafe {
        let mut request = sys::rd_kafka_ListConsumerGroupOffsets_new(group.as_ptr(), list);
        sys::rd_kafka_ListConsumerGroupOffsets(client.native_ptr(), &raw mut request, 1, options.0, queue.0);
        sys::rd_kafka_ListConsumerGroupOffsets_destroy(request);
        queue.coordinator_response(timeout)?
    };
    // SAFETY: the result and all that it leads to live with the event; each is null when there is none.
    unsafe {
        let result = sys::rd_kafka_event_ListConsumerGroupOffsets_result(event.0);
        let group = first(result, sys::rd_kafka_ListConsumerGroupOffsets_result_groups)?;
        error(sys::rd_kafka_group_result_error(group))?;
        Ok(read(sys::rd_kafka_group_result_partitions(group)))
    }
}

/// Commits the offsets in `list` for an empty group. Each entry has its own error code.
pub(crate) fn alter_group_offsets(
    client: &Client<impl ClientContext>,
    group: &str,
    list: &TopicPartitionList,
    timeout: Duration,
) -> Result<Vec<ListEntry>, ErrorCode> {
    use sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_ALTERCONSUMERGROUPOFFSETS;
    let group = CString::new(group).map_err(|_| ErrorCode::INVALID_GROUP_ID)?;
    check_group(client)?;
    let queue = Queue::new(client);
    let options = Options::for_coordinator(client, RD_KAFKA_ADMIN_OP_ALTERCONSUMERGROUPOFFSETS);
    // SAFETY: as in `with_offsets`.
    let event = unsafe {
        let mut request = sys::rd_kafka_AlterConsumerGroupOffsets_new(group.as_ptr(), list.ptr());
        sys::rd_kafka_AlterConsumerGroupOffsets(client.native_ptr(), &raw mut request, 1, options.0, queue.0);
        sys::rd_kafka_AlterConsumerGroupOffsets_destroy(request);
        queue.coordinator_response(timeout)?
    };
    // SAFETY: the result and all that it leads to live with the event; each is null when there is none.
    unsafe {
        let result = sys::rd_kafka_event_AlterConsumerGroupOffsets_result(event.0);
        let group = first(result, sys::rd_kafka_AlterConsumerGroupOffsets_result_groups)?;
        error(sys::rd_kafka_group_result_error(group))?;
        Ok(raw_entries(sys::rd_kafka_group_result_partitions(group)))
    }
}

fn check_group(client: &Client<impl ClientContext>) -> Result<(), ErrorCode> {
    // SAFETY: the handle is alive while `client` is borrowed; what it answers is null without a group, else destroyed once.
    unsafe {
        let own = sys::rd_kafka_consumer_group_metadata(client.native_ptr());
        if own.is_null() {
            return Err(ErrorCode::UNKNOWN_GROUP);
        }
        sys::rd_kafka_consumer_group_metadata_destroy(own);
    }
    Ok(())
}
