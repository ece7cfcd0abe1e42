//! Safe wrappers for the parts of librdkafka that the `rdkafka` crate lacks, or exposes with a panic. All of the adapter's
//! unsafe code is here.
//!
//! rdkafka's consumer, producer and admin clients read error codes as an enum, also in their destructors, so
//! the adapter has its own [`Client`] and makes every request here. See [`ErrorCode`].
//!
//! # Workarounds
//!
//! These hold for librdkafka 2.16 and rdkafka 0.40. Paths and tests are relative to `kafka` and
//! `kafka::tests`. To try an upgrade, remove a workaround and run its test. `ffi/version.rs` names the tested
//! release. Where an upstream report is known, the workaround's own module links it.
//!
//! - `ffi/sys.rs` and `ffi/code.rs` read error codes as numbers. Remove them when rdkafka can represent an
//!   unknown code. Test: `unknown_codes`.
//! - `ffi/handle.rs` owns the client. Remove it when rdkafka releases the main queue, and the configuration
//!   of a client that it fails to create. Test: `./dev memcheck`.
//! - `ffi/main_thread.rs` pauses the main thread during `ListOffsets`, which races with it. Remove it when
//!   that call no longer looks up the leaders on the caller's thread. Test:
//!   `concurrent_offset_requests_with_unknown_leaders_are_safe`.
//! - `ffi/broker_threads.rs` restores the bootstrap servers. Remove it when librdkafka keeps them. Test:
//!   `every_kind_of_client_survives_a_metadata_response_without_brokers`.
//! - `ffi/descriptions.rs` delays a client's destruction. Remove it when that is safe during a describe
//!   request. Its own test checks the delay, and no test provokes the crash.
//! - `ffi/empty_metadata.rs` lets a `DescribeCluster` request time out if its response lists no broker.
//!   Remove it when librdkafka reports an error instead of aborting. Test: `fenced_brokers`.
//! - `ffi/topic_id.rs` and `ffi/background.rs` replace `DescribeTopics`, and `ffi/write_access.rs` guards its
//!   one use. Remove them when that call survives a top-level error. Test: `metadata_errors`.
//! - `ffi/commit.rs` has one commit in flight. That can go when librdkafka keeps their order in retries.
//!   Test: `a_retried_commit_does_not_overwrite_a_newer_one`.
//! - `ffi/enqueue.rs` makes one call for each partition setting. Join them when a mixed call reports a record
//!   whose partition does not exist. Test: `a_partition_that_does_not_exist_fails_the_record_alone`.
//! - `ffi/rotation.rs` and `producer/stall.rs` keep broker threads from spinning. Remove them when a thread
//!   sleeps while idempotence holds a batch back. Tests: `rotation`, and
//!   `a_stalled_broker_costs_little_cpu_time` in the target `long`.
//! - `ffi/kept_report.rs` and `producer/linger_thread.rs` suspend the linger. Remove them when `linger.ms`
//!   can change on a running client. Test: `linger`.
//! - `producer/widening` shares out the partitions among several clients. Remove it when a produce request
//!   can have several partitions. Test: `./dev bench distance`.
//! - `producer/inferred_acks.rs` checks inferred acknowledgements. Remove it when librdkafka infers none from
//!   a broker that may not know the producer. Test: `sequence_gap` in the target `long`.
//! - `ffi/transmissions.rs` checks the status of failed records. Remove it when librdkafka doubts every
//!   record that it has transmitted. Test: `send_results`.
//! - `producer/rewind.rs` returns the records behind an oversized batch. Remove it when librdkafka splits
//!   such a batch. Test: `rejected_batch` in the target `servers`.
//! - `ffi/acls.rs` cannot tell an empty list from a denial, so callers check the right first. That can go
//!   when librdkafka reports the response's error. Test: `documented_acls` in the target `migrations`.
//! - `admin/group_requests.rs` has a client with a `group.id`, and replaces it after an outage. Remove it
//!   when librdkafka needs no such id and clears its coordinator cache. Test: `coordinator_lookup`.
//! - `consumer/session.rs` rejoins before the session expires. Remove it when librdkafka keeps its member id
//!   through an outage, and has a session timer for the group protocol `consumer`. Its own tests check the
//!   steps.
//! - `consumer/empty_assignment.rs` reports a join without partitions. Remove it when librdkafka does so with
//!   the group protocol `consumer`. Test: `assignments` in the target `servers`.
//! - `consumer/leave_group.rs` unsubscribes before a close. Remove it when a close always sends `LeaveGroup`.
//!   Test: `member_closed_while_joining_does_not_stall_the_group` in the target `servers`.
//! - `consumer/backlog_reader.rs` and `ffi/fetch_gate.rs` fetch a backlog in turns. Remove them when a
//!   running client can change its fetch size, and pause a partition without discarding a response. Tests:
//!   `prefetch`, and `backlog` in the target `servers`.
//! - `consumer/seek.rs` repeats a seek for one round trip. Remove it when a seek cancels an offset lookup
//!   that is in flight. Test: `seeks`.
//! - `consumer/topic_id.rs` polls the topic id. Remove it when librdkafka reports a recreated topic. Test:
//!   `a_topic_recreated_under_a_running_consumer_is_read_from_its_beginning` in the target `servers`.
#![allow(unsafe_code)]

mod acls;
mod background;
mod blocks;
mod broker_threads;
mod client;
mod code;
mod commit;
mod configs;
mod consumer;
mod create;
mod delete;
mod descriptions;
mod empty_metadata;
mod enqueue;
mod event;
mod fence_acls;
mod fetch_gate;
mod group_offsets;
mod groups;
mod handle;
mod interceptor;
mod inventory;
mod kept_report;
mod list;
mod log;
mod main_thread;
mod metadata;
#[cfg(feature = "testing")]
mod mock;
mod partitioner;
mod partitions;
mod produce;
mod queue;
mod raw;
mod record;
mod request;
mod rotation;
mod survey;
mod sys;
mod throttle;
mod timeout;
mod token;
mod topic_handles;
mod topic_id;
mod transaction;
mod transmissions;
mod version;
mod write_access;

pub(crate) use self::code::ErrorCode;
#[cfg(feature = "testing")]
pub(crate) use self::mock::MockHandle;
#[cfg(all(test, feature = "testing"))]
pub(super) use self::record::send_foreign;
pub(super) use self::{
    acls::{ClusterRight, group_acls, has_acls, topic_acls},
    background::BackgroundCalls,
    blocks::OldestBlock,
    client::{
        AdminClient, Open, base_config, cluster_id, drop_in_background, fatal_error,
        lacks_default_authorities,
    },
    configs::{
        ConfigEntry, Resource, alter_topic, describe_configs, set_topic_settings, validate_topic_settings,
    },
    consumer::{Consumer, Fetched, Rebalance, RebalanceHandler},
    create::create_topic,
    delete::delete_topic,
    event::ClientError,
    fence_acls::FenceAcl,
    fetch_gate::FetchGate,
    group_offsets::{alter_group_offsets, fetch_group_offsets},
    groups::{
        describe_group, describe_protocol, describe_stable_group, has_member_epoch, is_member, is_rebalancing,
    },
    handle::Client,
    interceptor::{ApiKey, EarlyReport, Interceptor, Response},
    inventory::{group_names, inspect_group, protocol_types},
    list::{
        End, ListEntry, LogEnds, entries, fetchable_ends, position, remove_other_topics, request_log_ends,
        set_leader_epochs, watermarks,
    },
    metadata::{
        Overviews, PartitionMetadata, Placements, TopicOverview, broker_ids, footprint, partition_counts,
        ping, placements, topic_metadata, topic_overview, topic_overviews, topic_partitions,
    },
    partitioner::{BuiltinPartitioner, NativePartitioner, PartitionerContext},
    partitions::create_partitions,
    produce::{DeliveryReport, NativeProducer, Part, RecordId},
    queue::{Messages, Wake, WatchedQueue},
    record::{MessageRef, Persistence, flush_slice},
    rotation::{BatchLimits, Rotation},
    survey::{ClusterDescription, ClusterRequests},
    throttle::{ThrottleHandler, take_throttle_time},
    timeout::{deadline, remaining},
    transaction::TransactionalProducer,
    write_access::WriteAccessQuery,
};
