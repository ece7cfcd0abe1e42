//! librdkafka's C interface: the generated bindings, with plain numbers wherever a broker chooses an enum's value.
//!
//! The declarations below shadow the generated ones. Declare a function here before calling it if its signature has
//! `rd_kafka_resp_err_t`, and read `err` fields with [`ErrorCode::read`].

use std::ffi::{c_char, c_int, c_void};

pub(super) use rdkafka_sys::bindings::*;

use super::code::ErrorCode;

unsafe extern "C" {
    pub(super) fn rd_kafka_AdminOptions_set_broker(
        options: *mut rd_kafka_AdminOptions_t,
        broker_id: i32,
        errstr: *mut c_char,
        errstr_size: usize,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_AdminOptions_set_operation_timeout(
        options: *mut rd_kafka_AdminOptions_t,
        timeout_ms: c_int,
        errstr: *mut c_char,
        errstr_size: usize,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_AdminOptions_set_request_timeout(
        options: *mut rd_kafka_AdminOptions_t,
        timeout_ms: c_int,
        errstr: *mut c_char,
        errstr_size: usize,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_AdminOptions_set_validate_only(
        options: *mut rd_kafka_AdminOptions_t,
        true_or_false: c_int,
        errstr: *mut c_char,
        errstr_size: usize,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_ConfigEntry_source(entry: *const rd_kafka_ConfigEntry_t) -> c_int;
    pub(super) fn rd_kafka_ConfigResource_error(config: *const rd_kafka_ConfigResource_t) -> ErrorCode;
    pub(super) fn rd_kafka_NewTopic_set_config(
        new_topic: *mut rd_kafka_NewTopic_t,
        name: *const c_char,
        value: *const c_char,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_assign(
        rk: *mut rd_kafka_t,
        partitions: *const rd_kafka_topic_partition_list_t,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_list_groups(
        rk: *mut rd_kafka_t,
        group: *const c_char,
        grplistp: *mut *const rd_kafka_group_list,
        timeout_ms: c_int,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_commit_queue(
        rk: *mut rd_kafka_t,
        offsets: *const rd_kafka_topic_partition_list_t,
        rkqu: *mut rd_kafka_queue_t,
        cb: Option<
            unsafe extern "C" fn(
                rk: *mut rd_kafka_t,
                err: ErrorCode,
                offsets: *mut rd_kafka_topic_partition_list_t,
                commit_opaque: *mut c_void,
            ),
        >,
        commit_opaque: *mut c_void,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_committed(
        rk: *mut rd_kafka_t,
        partitions: *mut rd_kafka_topic_partition_list_t,
        timeout_ms: c_int,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_error_code(error: *const rd_kafka_error_t) -> ErrorCode;
    pub(super) fn rd_kafka_event_error(rkev: *mut rd_kafka_event_t) -> ErrorCode;
    pub(super) fn rd_kafka_fatal_error(
        rk: *mut rd_kafka_t,
        errstr: *mut c_char,
        errstr_size: usize,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_flush(rk: *mut rd_kafka_t, timeout_ms: c_int) -> ErrorCode;
    pub(super) fn rd_kafka_get_watermark_offsets(
        rk: *mut rd_kafka_t,
        topic: *const c_char,
        partition: i32,
        low: *mut i64,
        high: *mut i64,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_header_add(
        hdrs: *mut rd_kafka_headers_t,
        name: *const c_char,
        name_size: isize,
        value: *const c_void,
        value_size: isize,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_header_get_all(
        hdrs: *const rd_kafka_headers_t,
        idx: usize,
        namep: *mut *const c_char,
        valuep: *mut *const c_void,
        sizep: *mut usize,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_last_error() -> ErrorCode;
    pub(super) fn rd_kafka_message_detach_headers(
        rkmessage: *mut rd_kafka_message_t,
        hdrsp: *mut *mut rd_kafka_headers_t,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_message_headers(
        rkmessage: *const rd_kafka_message_t,
        hdrsp: *mut *mut rd_kafka_headers_t,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_metadata(
        rk: *mut rd_kafka_t,
        all_topics: c_int,
        only_rkt: *mut rd_kafka_topic_t,
        metadatap: *mut *const rd_kafka_metadata_t,
        timeout_ms: c_int,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_oauthbearer_set_token(
        rk: *mut rd_kafka_t,
        token_value: *const c_char,
        md_lifetime_ms: i64,
        md_principal_name: *const c_char,
        extensions: *mut *const c_char,
        extension_size: usize,
        errstr: *mut c_char,
        errstr_size: usize,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_oauthbearer_set_token_failure(
        rk: *mut rd_kafka_t,
        errstr: *const c_char,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_offsets_for_times(
        rk: *mut rd_kafka_t,
        offsets: *mut rd_kafka_topic_partition_list_t,
        timeout_ms: c_int,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_pause_partitions(
        rk: *mut rd_kafka_t,
        partitions: *mut rd_kafka_topic_partition_list_t,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_poll_set_consumer(rk: *mut rd_kafka_t) -> ErrorCode;
    pub(super) fn rd_kafka_position(
        rk: *mut rd_kafka_t,
        partitions: *mut rd_kafka_topic_partition_list_t,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_producev(rk: *mut rd_kafka_t, ...) -> ErrorCode;
    pub(super) fn rd_kafka_purge(rk: *mut rd_kafka_t, purge_flags: c_int) -> ErrorCode;
    pub(super) fn rd_kafka_resume_partitions(
        rk: *mut rd_kafka_t,
        partitions: *mut rd_kafka_topic_partition_list_t,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_seek(
        rkt: *mut rd_kafka_topic_t,
        partition: i32,
        offset: i64,
        timeout_ms: c_int,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_subscribe(
        rk: *mut rd_kafka_t,
        topics: *const rd_kafka_topic_partition_list_t,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_topic_result_error(topicres: *const rd_kafka_topic_result_t) -> ErrorCode;
    pub(super) fn rd_kafka_unsubscribe(rk: *mut rd_kafka_t) -> ErrorCode;
}

type OnNew = unsafe extern "C" fn(
    *mut rd_kafka_t,
    *const rd_kafka_conf_t,
    *mut c_void,
    *mut c_char,
    usize,
) -> ErrorCode;
type OnThread = unsafe extern "C" fn(*mut rd_kafka_t, c_int, *const c_char, *mut c_void) -> ErrorCode;
type OnRequest = unsafe extern "C" fn(
    *mut rd_kafka_t,
    c_int,
    *const c_char,
    i32,
    i16,
    i16,
    i32,
    usize,
    *mut c_void,
) -> ErrorCode;
type OnResponse = unsafe extern "C" fn(
    *mut rd_kafka_t,
    c_int,
    *const c_char,
    i32,
    i16,
    i16,
    i32,
    usize,
    i64,
    ErrorCode,
    *mut c_void,
) -> ErrorCode;

unsafe extern "C" {
    pub(super) fn rd_kafka_conf_interceptor_add_on_conf_destroy(
        conf: *mut rd_kafka_conf_t,
        ic_name: *const c_char,
        callback: unsafe extern "C" fn(*mut c_void) -> ErrorCode,
        ic_opaque: *mut c_void,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_conf_interceptor_add_on_new(
        conf: *mut rd_kafka_conf_t,
        ic_name: *const c_char,
        callback: OnNew,
        ic_opaque: *mut c_void,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_interceptor_add_on_acknowledgement(
        rk: *mut rd_kafka_t,
        ic_name: *const c_char,
        callback: unsafe extern "C" fn(*mut rd_kafka_t, *mut rd_kafka_message_t, *mut c_void) -> ErrorCode,
        ic_opaque: *mut c_void,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_interceptor_add_on_destroy(
        rk: *mut rd_kafka_t,
        ic_name: *const c_char,
        callback: unsafe extern "C" fn(*mut rd_kafka_t, *mut c_void) -> ErrorCode,
        ic_opaque: *mut c_void,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_interceptor_add_on_request_sent(
        rk: *mut rd_kafka_t,
        ic_name: *const c_char,
        callback: OnRequest,
        ic_opaque: *mut c_void,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_interceptor_add_on_response_received(
        rk: *mut rd_kafka_t,
        ic_name: *const c_char,
        callback: OnResponse,
        ic_opaque: *mut c_void,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_interceptor_add_on_thread_exit(
        rk: *mut rd_kafka_t,
        ic_name: *const c_char,
        callback: OnThread,
        ic_opaque: *mut c_void,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_interceptor_add_on_thread_start(
        rk: *mut rd_kafka_t,
        ic_name: *const c_char,
        callback: OnThread,
        ic_opaque: *mut c_void,
    ) -> ErrorCode;
}

#[cfg(feature = "testing")]
unsafe extern "C" {
    #[cfg(test)]
    pub(super) fn rd_kafka_mock_set_apiversion(
        mcluster: *mut rd_kafka_mock_cluster_t,
        api_key: i16,
        min_version: i16,
        max_version: i16,
    ) -> ErrorCode;
    #[cfg(test)]
    pub(super) fn rd_kafka_mock_set_controller_id(mcluster: *mut rd_kafka_mock_cluster_t, broker_id: i32);
    #[cfg(test)]
    pub(super) fn rd_kafka_mock_broker_remove_from_metadata(
        mcluster: *mut rd_kafka_mock_cluster_t,
        broker_id: i32,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_mock_broker_set_down(
        mcluster: *mut rd_kafka_mock_cluster_t,
        broker_id: i32,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_mock_broker_set_rtt(
        mcluster: *mut rd_kafka_mock_cluster_t,
        broker_id: i32,
        rtt_ms: c_int,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_mock_broker_set_up(
        mcluster: *mut rd_kafka_mock_cluster_t,
        broker_id: i32,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_mock_partition_set_leader(
        mcluster: *mut rd_kafka_mock_cluster_t,
        topic: *const c_char,
        partition: i32,
        broker_id: i32,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_mock_push_request_errors_array(
        mcluster: *mut rd_kafka_mock_cluster_t,
        ApiKey: i16,
        cnt: usize,
        errors: *const ErrorCode,
    );
    pub(super) fn rd_kafka_mock_topic_create(
        mcluster: *mut rd_kafka_mock_cluster_t,
        topic: *const c_char,
        partition_cnt: c_int,
        replication_factor: c_int,
    ) -> ErrorCode;
    pub(super) fn rd_kafka_mock_topic_set_error(
        mcluster: *mut rd_kafka_mock_cluster_t,
        topic: *const c_char,
        err: ErrorCode,
    );
}
