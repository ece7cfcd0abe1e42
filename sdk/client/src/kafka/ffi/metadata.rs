//! Metadata requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    ptr,
    time::Duration,
};

use rdkafka::client::ClientContext;
use zms_core::{consumer::commit_metadata::ClusterHash, migration::failover::Placement};

use super::{
    client::cluster_id,
    code::ErrorCode,
    handle::Client,
    raw::{pointers, succeeded, text},
    sys,
    timeout::milliseconds,
    topic_handles::{Handle, topic_handle},
};
use crate::engine::{
    TopicMetadata,
    topic_admin::{Footprint, TopicSize},
};

/// A partition in a metadata response.
#[derive(Clone)]
pub(crate) struct PartitionMetadata {
    pub(crate) id: i32,
    /// Negative when there is none.
    pub(crate) leader: i32,
    pub(crate) replicas: i32,
    pub(crate) in_sync: i32,
}

/// Fetches the partitions of a topic. The error is that of the request or of the topic.
pub(crate) fn topic_partitions(
    client: &Client<impl ClientContext>,
    topic: &str,
    timeout: Duration,
) -> Result<Vec<PartitionMetadata>, ErrorCode> {
    partitions(&Metadata::fetch(client, Some(topic), timeout)?, topic)
}

/// Fetches a topic's partition count, and its id unless the brokers are older than Kafka 2.8.
pub(crate) fn topic_metadata(
    client: &Client<impl ClientContext>,
    topic: &str,
    timeout: Duration,
) -> Result<TopicMetadata, ErrorCode> {
    let partitions = i32::try_from(topic_partitions(client, topic, timeout)?.len()).unwrap_or(i32::MAX);
    let cluster = cluster_id(client, Duration::ZERO).map(|id| ClusterHash::of(&id));
    Ok(TopicMetadata { id: client.log.topic_ids.get(topic), cluster, partitions })
}

/// The partitions of each topic.
pub(crate) type Placements = BTreeMap<String, Vec<Placement>>;

/// Fetches the partitions of `topics`, of which there must be one, and of those that earlier requests have
/// named. A topic with an error is left out. Returns `None` if the broker that responds is fenced, or if its
/// id is unknown because the request has gone to a bootstrap server.
pub(crate) fn placements(
    client: &Client<impl ClientContext>,
    topics: &[String],
    timeout: Duration,
) -> Result<Option<Placements>, ErrorCode> {
    assert!(!topics.is_empty(), "without a handle, librdkafka lets the brokers create missing topics");
    let _handles = topics.iter().map(|topic| topic_handle(client, topic)).collect::<Result<Vec<_>, _>>()?;
    let metadata = Metadata::request(client, false, None, timeout)?;
    // SAFETY: the arrays have the stated lengths and live as long as the response. No `err` field is read as
    // an enum.
    Ok(unsafe {
        let ids = |first: *mut i32, count| pointers(first, count).map(|id| *id).collect();
        let described = pointers((*metadata.0).topics, (*metadata.0).topic_cnt)
            .filter(|topic| ErrorCode::read(&raw const (**topic).err) == ErrorCode::NO_ERROR);
        let placements = described.map(|topic| {
            let partitions = pointers((*topic).partitions, (*topic).partition_cnt).map(|it| Placement {
                leader: Some((*it).leader).filter(|id| *id >= 0),
                replicas: ids((*it).replicas, (*it).replica_cnt),
                in_sync: ids((*it).isrs, (*it).isr_cnt),
            });
            (text((*topic).topic), partitions.collect())
        });
        brokers(&metadata).contains(&(*metadata.0).orig_broker_id).then(|| placements.collect())
    })
}

/// A topic's partitions and the brokers that can describe it.
#[derive(Clone)]
pub(crate) struct TopicOverview {
    pub(crate) partitions: Vec<PartitionMetadata>,
    /// The live brokers, starting with the one that responded.
    pub(crate) brokers: Vec<i32>,
}

/// Fetches a topic's overview. The error is that of the request or of the topic.
pub(crate) fn topic_overview(
    client: &Client<impl ClientContext>,
    topic: &str,
    timeout: Duration,
) -> Result<TopicOverview, ErrorCode> {
    let metadata = Metadata::fetch(client, Some(topic), timeout)?;
    Ok(TopicOverview { partitions: partitions(&metadata, topic)?, brokers: responder_first(&metadata) })
}

/// Overviews or errors by topic.
pub(crate) type Overviews = BTreeMap<String, Result<TopicOverview, ErrorCode>>;

/// Fetches the overview of every topic that this client may describe.
pub(crate) fn topic_overviews(
    client: &Client<impl ClientContext>,
    timeout: Duration,
) -> Result<Overviews, ErrorCode> {
    let metadata = Metadata::fetch(client, None, timeout)?;
    let brokers = responder_first(&metadata);
    let overview = |partitions| TopicOverview { partitions, brokers: brokers.clone() };
    // SAFETY: the array has the stated length and lives as long as the response.
    Ok(unsafe {
        let topics = pointers((*metadata.0).topics, (*metadata.0).topic_cnt);
        topics.map(|it| (text((*it).topic), partitions_of(it).map(overview))).collect()
    })
}

fn responder_first(metadata: &Metadata) -> Vec<i32> {
    // SAFETY: the response is alive.
    let responder = unsafe { (*metadata.0).orig_broker_id };
    let mut brokers = brokers(metadata);
    brokers.sort_by_key(|broker| *broker != responder);
    brokers
}

fn partitions(metadata: &Metadata, topic: &str) -> Result<Vec<PartitionMetadata>, ErrorCode> {
    // SAFETY: the array has the stated length and lives as long as the response.
    unsafe {
        let mut topics = pointers((*metadata.0).topics, (*metadata.0).topic_cnt);
        let found = topics.find(|it| text((**it).topic) == topic);
        partitions_of(found.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?)
    }
}

/// # Safety
/// `topic` must belong to a response that is alive.
unsafe fn partitions_of(
    topic: *const sys::rd_kafka_metadata_topic,
) -> Result<Vec<PartitionMetadata>, ErrorCode> {
    // SAFETY: by contract. The array has the stated length, and no `err` field is read as an enum.
    unsafe {
        succeeded(ErrorCode::read(&raw const (*topic).err))?;
        let partitions = pointers((*topic).partitions, (*topic).partition_cnt);
        Ok(partitions
            .map(|it| PartitionMetadata {
                id: (*it).id,
                leader: (*it).leader,
                replicas: (*it).replica_cnt,
                in_sync: (*it).isr_cnt,
            })
            .collect())
    }
}

/// Fetches the partition count of every topic that this client may describe.
pub(crate) fn partition_counts(
    client: &Client<impl ClientContext>,
    timeout: Duration,
) -> Result<BTreeMap<String, Result<i32, ErrorCode>>, ErrorCode> {
    let metadata = Metadata::fetch(client, None, timeout)?;
    // SAFETY: the array has the stated length and lives as long as the response. No `err` field is read as an enum.
    Ok(unsafe {
        pointers((*metadata.0).topics, (*metadata.0).topic_cnt)
            .map(|it| {
                let count = succeeded(ErrorCode::read(&raw const (*it).err)).map(|()| (*it).partition_cnt);
                (text((*it).topic), count)
            })
            .collect()
    })
}

/// Fetches the brokers, and the replicas of every topic that this client may describe.
pub(crate) fn footprint(
    client: &Client<impl ClientContext>,
    timeout: Duration,
) -> Result<Footprint, ErrorCode> {
    let metadata = Metadata::fetch(client, None, timeout)?;
    let (mut topics, mut holders) = (BTreeMap::new(), BTreeSet::new());
    // SAFETY: the arrays have the stated lengths and live as long as the response. No `err` field is read.
    unsafe {
        for topic in pointers((*metadata.0).topics, (*metadata.0).topic_cnt) {
            let size: &mut TopicSize = topics.entry(text((*topic).topic)).or_default();
            for partition in pointers((*topic).partitions, (*topic).partition_cnt) {
                size.partitions += 1;
                size.replicas += u64::from((*partition).replica_cnt.unsigned_abs());
                holders.extend(pointers((*partition).replicas, (*partition).replica_cnt).map(|id| *id));
            }
        }
    }
    let live = brokers(&metadata);
    let brokers_down = holders.iter().filter(|id| !live.contains(id)).map(i32::to_string).collect();
    Ok(Footprint { brokers: live.len() as u64, max_replication: live.len() as u64, brokers_down, topics })
}

/// Fetches the ids of the live brokers.
pub(crate) fn broker_ids(
    client: &Client<impl ClientContext>,
    timeout: Duration,
) -> Result<Vec<i32>, ErrorCode> {
    Ok(brokers(&Metadata::fetch(client, None, timeout)?))
}

/// Fetches the ids of the live brokers with a small request. librdkafka cannot request the brokers alone, so
/// this names a topic, which need not exist.
pub(crate) fn ping(
    client: &Client<impl ClientContext>,
    topic: &str,
    timeout: Duration,
) -> Result<Vec<i32>, ErrorCode> {
    Ok(brokers(&Metadata::fetch(client, Some(topic), timeout)?))
}

fn brokers(metadata: &Metadata) -> Vec<i32> {
    // SAFETY: the array has the stated length and lives as long as the response.
    unsafe { pointers((*metadata.0).brokers, (*metadata.0).broker_cnt).map(|it| (*it).id).collect() }
}

struct Metadata(*const sys::rd_kafka_metadata_t);

impl Metadata {
    /// Requests one topic, or all of them.
    fn fetch(
        client: &Client<impl ClientContext>,
        topic: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, ErrorCode> {
        let topic = topic.map(|topic| topic_handle(client, topic)).transpose()?;
        Self::request(client, topic.is_none(), topic.as_ref(), timeout)
    }

    /// Without `all` or a `topic`, requests the topics that the client knows.
    fn request(
        client: &Client<impl ClientContext>,
        all: bool,
        topic: Option<&Handle>,
        timeout: Duration,
    ) -> Result<Self, ErrorCode> {
        let only = topic.map_or(ptr::null_mut(), |topic| topic.0);
        let mut response = ptr::null();
        // SAFETY: the client and the topic handle are alive. On success the caller owns the response.
        succeeded(unsafe {
            sys::rd_kafka_metadata(
                client.native_ptr(),
                all.into(),
                only,
                &raw mut response,
                milliseconds(timeout),
            )
        })?;
        Ok(Self(response))
    }
}

impl Drop for Metadata {
    fn drop(&mut self) {
        // SAFETY: returned by `fetch`, and destroyed once.
        unsafe { sys::rd_kafka_metadata_destroy(self.0) }
    }
}
