//! Safe wrappers for the parts of librdkafka that the `rdkafka` crate lacks, or exposes with a panic. All of the adapter's
//! unsafe code is here.
//!
//! rdkafka's consumer, producer and admin clients read error codes as an enum, also in their destructors, so
//! the adapter has its own [`Client`] and makes every request here. See [`ErrorCode`].
#![allow(unsafe_code)]

mod acls;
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
mod enqueue;
mod event;
mod fence_acls;
mod group_offsets;
mod groups;
mod handle;
mod interceptor;
mod inventory;
mod kept_report;
mod list;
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

pub(crate) use self::code::ErrorCode;
#[cfg(feature = "testing")]
pub(crate) use self::mock::MockHandle;
#[cfg(all(test, feature = "testing"))]
pub(super) use self::record::send_foreign;
pub(super) use self::{
    acls::{ClusterRight, group_acls, has_acls, topic_acls},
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
    group_offsets::{alter_group_offsets, fetch_group_offsets},
    groups::{describe_group, describe_protocol, is_member},
    handle::Client,
    interceptor::{ApiKey, Interceptor, Response},
    inventory::{group_names, inspect_group, protocol_types},
    list::{End, ListEntry, LogEnds, entries, position, request_log_ends, watermarks},
    metadata::{
        Overviews, PartitionMetadata, TopicOverview, broker_ids, footprint, partition_counts, ping,
        topic_overview, topic_overviews, topic_partitions,
    },
    partitioner::{NativePartitioner, PartitionerContext},
    partitions::create_partitions,
    produce::{DeliveryReport, NativeProducer, RecordId},
    queue::{Messages, Wake, WatchedQueue},
    record::{MessageRef, Persistence, flush_slice},
    rotation::BatchLimits,
    survey::{ClusterDescription, ClusterRequests, placements},
    throttle::{ThrottleHandler, take_throttle_time},
    timeout::{deadline, remaining},
    topic_id::{TopicIdRequest, id_of_topic, may_write},
    transaction::TransactionalProducer,
};
