//! Reads partition lists, and sends `ListOffsets` requests.

use std::{ffi::CString, time::Duration};

use rdkafka::{Offset, TopicPartitionList, client::ClientContext};

use super::{
    code::ErrorCode,
    handle::Client,
    main_thread::with_main_thread_paused,
    raw::{array, bytes_at, pointers, succeeded, text},
    request::{Options, Queue},
    sys,
    timeout::milliseconds,
};

/// One entry of a partition list.
#[derive(Debug, Clone)]
pub(crate) struct ListEntry {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) leader_epoch: Option<i32>,
    pub(crate) metadata: String,
    pub(crate) error: ErrorCode,
    /// The timestamp of the record that [`End::Since`] has found.
    pub(crate) timestamp_ms: Option<i64>,
}

/// Reads a partition list. Metadata that is not UTF-8, which any client can commit, is returned as empty; the `rdkafka`
/// crate's accessor panics on it.
pub(crate) fn entries(list: &TopicPartitionList) -> Vec<ListEntry> {
    // SAFETY: the list is alive and borrowed, so nobody changes it meanwhile.
    unsafe { raw_entries(list.ptr()) }
}

/// Removes the entries of all topics but `topic`, and returns the name of one such topic.
pub(crate) fn remove_other_topics(list: &mut TopicPartitionList, topic: &str) -> Option<String> {
    // SAFETY: the list is alive and borrowed, and each element belongs to it.
    let names: Vec<_> = unsafe { elements(list.ptr()).map(|element| text((*element).topic)).collect() };
    let mut removed = None;
    for (index, name) in names.into_iter().enumerate().rev().filter(|(_, name)| name != topic) {
        // SAFETY: the list is alive and borrowed exclusively. A removal moves only later elements.
        unsafe { sys::rd_kafka_topic_partition_list_del_by_idx(list.ptr(), index.try_into().ok()?) };
        removed = Some(name);
    }
    removed
}

/// Gives each entry the leader epoch that `epoch_of` returns for its partition and offset.
pub(crate) fn set_leader_epochs(list: &mut TopicPartitionList, epoch_of: impl Fn(i32, i64) -> Option<i32>) {
    // SAFETY: the list is alive and borrowed exclusively, and each element belongs to it.
    unsafe {
        for element in elements(list.ptr()) {
            if let Some(epoch) = epoch_of((*element).partition, (*element).offset) {
                sys::rd_kafka_topic_partition_set_leader_epoch(element.cast_mut(), epoch);
            }
        }
    }
}

/// # Safety
/// `list` must be null or a live list that nobody changes during the call.
pub(super) unsafe fn raw_entries(list: *const sys::rd_kafka_topic_partition_list_t) -> Vec<ListEntry> {
    // SAFETY: null or live by contract, and each element belongs to it.
    unsafe { elements(list).map(|element| entry(element)).collect() }
}

/// The elements as pointers: a reference would assert that `err` is a valid value of the bindings' enum.
///
/// # Safety
/// `list` must be null or live.
pub(super) unsafe fn elements(
    list: *const sys::rd_kafka_topic_partition_list_t,
) -> impl Iterator<Item = *const sys::rd_kafka_topic_partition_t> {
    // SAFETY: null or live by contract.
    unsafe { list.as_ref() }.into_iter().flat_map(|list| pointers(list.elems, list.cnt))
}

/// # Safety
/// `element` must be live.
pub(super) unsafe fn entry(element: *const sys::rd_kafka_topic_partition_t) -> ListEntry {
    // SAFETY: live by contract; metadata that is not null has `metadata_size` bytes.
    unsafe {
        let metadata = bytes_at((*element).metadata, (*element).metadata_size).unwrap_or_default();
        ListEntry {
            partition: (*element).partition,
            offset: (*element).offset,
            leader_epoch: Some(sys::rd_kafka_topic_partition_get_leader_epoch(element)).filter(|it| *it >= 0),
            metadata: std::str::from_utf8(metadata).map_or_default(str::to_owned),
            error: ErrorCode::read(&raw const (*element).err),
            timestamp_ms: None,
        }
    }
}

/// The offset that a `ListOffsets` request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The log start offset.
    Low,
    /// The high watermark at any isolation level. The `rdkafka` crate's call returns the last stable offset to a
    /// `read_committed` client.
    High,
    /// The last stable offset: below the high watermark while a transaction is open.
    Stable,
    /// The first offset at or after a time in Unix milliseconds, or a negative one if there is no such
    /// record.
    Since(i64),
}

/// The offset after the last record or transaction marker that was taken from a partition's queue.
pub(crate) fn position(client: &Client<impl ClientContext>, topic: &str, partition: i32) -> Option<i64> {
    let mut list = TopicPartitionList::with_capacity(1);
    list.add_partition(topic, partition);
    // SAFETY: the client and the list are alive, and the list is not shared. A failure leaves the offset negative.
    let _ = unsafe { sys::rd_kafka_position(client.native_ptr(), list.ptr()) };
    Some(entries(&list).first()?.offset).filter(|offset| *offset >= 0)
}

/// Returns the log start offset, or -1, and the high watermark of the last fetch response.
pub(crate) fn watermarks(
    client: &Client<impl ClientContext>,
    topic: &str,
    partition: i32,
) -> Option<(i64, i64)> {
    let topic = CString::new(topic).ok()?;
    let (mut low, mut high) = (-1, -1);
    // SAFETY: the client is alive, and the call reads the name and writes both numbers before it returns.
    let error = unsafe {
        sys::rd_kafka_get_watermark_offsets(
            client.native_ptr(),
            topic.as_ptr(),
            partition,
            &raw mut low,
            &raw mut high,
        )
    };
    (error == ErrorCode::NO_ERROR && high >= 0).then_some((low, high))
}

/// Returns the offsets up to which the client could fetch with its isolation level. Blocks, but unlike
/// [`request_log_ends`] it does not pause librdkafka's main thread.
pub(crate) fn fetchable_ends(
    client: &Client,
    mut list: TopicPartitionList,
    timeout: Duration,
) -> Result<Vec<ListEntry>, ErrorCode> {
    list.set_all_offsets(Offset::End).map_err(|_| ErrorCode::INVALID_ARGUMENT)?;
    // SAFETY: the client and the list are alive during the call, which writes the results into the list.
    succeeded(unsafe {
        sys::rd_kafka_offsets_for_times(client.native_ptr(), list.ptr(), milliseconds(timeout))
    })?;
    Ok(entries(&list))
}

/// A `ListOffsets` request in flight.
pub(crate) struct LogEnds {
    queue: Queue,
    timeout: Duration,
}

/// Requests one offset of each partition in `list`.
pub(crate) fn request_log_ends(
    client: &Client<impl ClientContext>,
    mut list: TopicPartitionList,
    end: End,
    timeout: Duration,
) -> Result<LogEnds, ErrorCode> {
    // This request uses the same constants for the earliest and latest offset as a consumer.
    let which = match end {
        End::Low => Offset::Beginning,
        End::High | End::Stable => Offset::End,
        End::Since(unix_ms) => Offset::Offset(unix_ms),
    };
    list.set_all_offsets(which).map_err(|_| ErrorCode::INVALID_ARGUMENT)?;
    let queue = Queue::new(client);
    let options = Options::new(client, sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_LISTOFFSETS, timeout);
    if end == End::Stable {
        options.read_committed();
    }
    // If some leaders are unknown, the call first looks them up on this thread. If metadata arrives
    // meanwhile, librdkafka's main thread continues the same lookup and frees memory that this thread still
    // writes to.
    with_main_thread_paused(client, timeout, || {
        // SAFETY: all four are alive; the call copies list and options and answers with an event on `queue`. The main
        // thread, the only one that handles these lookups, is paused.
        unsafe { sys::rd_kafka_ListOffsets(client.native_ptr(), list.ptr(), options.0, queue.0) };
    })?;
    Ok(LogEnds { queue, timeout })
}

impl LogEnds {
    /// Waits for the response, which has a topic and an entry for each partition in any order.
    pub(crate) fn response(self) -> Result<Vec<(String, ListEntry)>, ErrorCode> {
        let event = self.queue.response(self.timeout)?;
        // SAFETY: the event is alive. Its result, which is null for another event type, the infos and their partitions live as long.
        unsafe {
            let result = sys::rd_kafka_event_ListOffsets_result(event.0);
            if result.is_null() {
                return Ok(Vec::new());
            }
            let infos = array(|count| sys::rd_kafka_ListOffsets_result_infos(result, count).cast_const());
            let read = |info| {
                let element = sys::rd_kafka_ListOffsetsResultInfo_topic_partition(info);
                let timestamp_ms =
                    Some(sys::rd_kafka_ListOffsetsResultInfo_timestamp(info)).filter(|it| *it >= 0);
                (text((*element).topic), ListEntry { timestamp_ms, ..entry(element) })
            };
            Ok(infos.into_iter().map(read).collect())
        }
    }
}
