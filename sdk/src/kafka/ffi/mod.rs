//! What the client library's safe crate does not offer, or offers with a panic. The only unsafe code of this crate.
//!
//! rdkafka's consumer, producer and admin clients read error codes as an enum, also in their destructors, so the adapter
//! uses only its bare `Client` and makes every request here. See [`ErrorCode`].
#![allow(unsafe_code)]

mod acls;
mod client;
mod code;
mod commit;
mod consumer;
mod create;
mod event;
mod fence_acls;
mod groups;
mod inventory;
mod list;
mod metadata;
#[cfg(feature = "testing")]
mod mock;
mod positions;
mod produce;
mod queue;
mod record;
mod request;
mod settings;
mod still;
mod sys;
mod token;
mod topic_id;
mod topics;
mod transaction;

use std::time::Duration;

pub(crate) use self::code::ErrorCode;
#[cfg(feature = "testing")]
pub(crate) use self::mock::MockHandle;
#[cfg(all(test, feature = "testing"))]
pub(super) use self::record::send_foreign;
pub(super) use self::{
    acls::{ClusterRight, group_acls, has_acls, may_describe_cluster, topic_acls},
    client::{AdminClient, cluster_id, fatal_error},
    consumer::{Consumer, Fetched, Rebalance, RebalanceHandler},
    create::create_topic,
    event::ClientError,
    fence_acls::FenceAcl,
    groups::{describe_group, describe_protocol, is_member},
    inventory::{group_names, inspect_group},
    list::{End, ListEntry, LogEnds, ask_log_ends, entries, known_log_end, known_log_start, position},
    metadata::{
        PartitionMetadata, TopicOverview, broker_ids, partition_counts, topic_names, topic_overview,
        topic_partitions,
    },
    positions::{group_positions, set_group_positions},
    produce::{Freight, FreightProducer, Outline, Rejected, Report},
    queue::{Messages, Wake, WatchedQueue},
    record::{MessageRef, Persistence, flush_slice},
    settings::{ConfigEntry, Resource, describe_configs, set_topic_settings, validate_topic_settings},
    token::give_token,
    topic_id::{TopicIdRequest, may_write},
    transaction::TransactionalProducer,
};

fn milliseconds(limit: Duration) -> i32 {
    i32::try_from(limit.as_millis()).unwrap_or(i32::MAX)
}
