//! Measures and deletes topics.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{
    StreamExt,
    future::{try_join, try_join_all},
    stream,
};
use serde::Deserialize;
use zms_core::metadata::name::TopicName;

use super::{RocketMqAdmin, inspect::is_system_topic};
use crate::{
    engine::{
        EngineError, FailureKind,
        topic_admin::{Footprint, TopicAdmin, TopicSize},
    },
    rocketmq::{
        broker::{Broker, TopicConfig},
        error::failure,
        group::Group,
        layout::Layout,
        names,
        protocol::{code::request, frame::Request, json},
        route::Route,
    },
};

/// The number of topics that are measured within one timeout, and at a time.
const BATCH: usize = 32;

/// A queue as a broker's statistics describe it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct QueueStatistics {
    min_offset: Option<i64>,
    max_offset: i64,
    last_update_timestamp: Option<i64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct QueueId {
    queue_id: i32,
}

impl Broker {
    /// Returns how many records a topic has stored since each time. The broker's search finds the record that
    /// is nearest to a time, so a count can be one too high for each queue that has been written since.
    async fn messages_since(&self, topic: &str, times_ms: &[i64]) -> Result<Vec<u64>, EngineError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Statistics {
            offset_table: BTreeMap<String, QueueStatistics>,
        }
        let response =
            self.connection.call(Request::new(request::TOPIC_STATISTICS).field("topic", topic)).await?;
        let mut counts = vec![0; times_ms.len()];
        for (key, queue) in json::parse::<Statistics>(&response.body)?.offset_table {
            let id = json::parse::<QueueId>(key.as_bytes())?.queue_id;
            let search = async |time: &i64| {
                let search = Request::new(request::SEARCH_OFFSET).field("topic", topic).field("queueId", id);
                let response = self.connection.call(search.field("timestamp", time)).await?;
                Ok::<_, EngineError>(response.field::<i64>("offset")?)
            };
            let last_write = queue.last_update_timestamp.unwrap_or(i64::MAX);
            let written = times_ms.iter().take_while(|time| **time <= last_write);
            for (count, offset) in counts.iter_mut().zip(try_join_all(written.map(search)).await?) {
                *count +=
                    u64::try_from(queue.max_offset - offset.max(queue.min_offset.unwrap_or(0))).unwrap_or(0);
            }
        }
        Ok(counts)
    }

    /// Without its timer wheel, version 5.3 deletes the topic and then reports an error.
    async fn delete_topic(&self, topic: &str) -> Result<(), EngineError> {
        match self.connection.call(Request::new(request::DELETE_TOPIC).field("topic", topic)).await {
            Err(error) if self.topics().await?.contains_key(topic) => Err(error),
            _ => Ok(()),
        }
    }

    /// Version 4 keeps the committed offsets, beyond the end of a later topic of this name. They become 0.
    async fn forget_offsets(&self, topic: &str) -> Result<(), EngineError> {
        for (key, queues) in self.offset_table().await? {
            let Some(name) = key.strip_prefix(topic).and_then(|rest| rest.strip_prefix('@')) else {
                continue;
            };
            for queue in queues.into_keys() {
                Group { broker: self, name }.commit(topic, queue, 0).await?;
            }
        }
        Ok(())
    }
}

impl RocketMqAdmin {
    async fn topics_by_master(&self) -> Result<Vec<(Broker, BTreeMap<String, TopicConfig>)>, EngineError> {
        let masters = self.cluster.all_brokers().await?;
        let topics = try_join_all(masters.iter().map(Broker::topics)).await?;
        Ok(masters.into_iter().zip(topics).collect())
    }

    async fn measure_footprint(&self) -> Result<Footprint, EngineError> {
        let (listed, masters) = try_join(self.cluster.listed_brokers(), self.topics_by_master()).await?;
        let copies = |name: &str| listed.get(name).map_or(1, |broker| broker.broker_addrs.len() as u64);
        let is_own = |cluster: &Option<String>| {
            masters.iter().any(|(it, _)| listed.get(&it.name).is_some_and(|it| it.cluster == *cluster))
        };
        let down = listed.values().filter(|broker| broker.master().is_none() && is_own(&broker.cluster));
        let mut footprint = Footprint {
            brokers: masters.iter().map(|(master, _)| copies(&master.name)).sum(),
            max_replication: masters.iter().map(|(master, _)| copies(&master.name)).min().unwrap_or(0),
            brokers_down: down.map(|broker| broker.broker_name.clone()).collect(),
            topics: BTreeMap::new(),
        };
        for (master, topics) in &masters {
            // Brokers define over a thousand queues for themselves, and never create most of them.
            for (name, config) in topics.iter().filter(|(name, _)| !is_system_topic(name, &listed)) {
                let queues = match config.counts(master) {
                    Ok(counts) if !counts.is_sealed() => counts.total(),
                    // A sealed topic reports no queues, but its files remain.
                    _ => {
                        let layout = self.cluster.layouts.read(name, Duration::ZERO).await?.layout;
                        layout.counts().get(&master.name).copied().unwrap_or(0)
                    }
                };
                let size: &mut TopicSize = footprint.topics.entry(names::decode(name)).or_default();
                size.partitions += u64::from(queues.unsigned_abs());
                size.replicas += u64::from(queues.unsigned_abs()) * copies(&master.name);
            }
        }
        Ok(footprint)
    }

    /// Name servers have one route for a name, with the brokers of every cluster that they serve. Only an
    /// entry that has the name of one of those clusters excludes the others.
    async fn other_clusters(&self, route: &Route) -> Result<Option<String>, EngineError> {
        let own = self.cluster.name.as_str();
        let is_listed = self.cluster.listed_brokers().await?.values().any(|broker| broker.is_of(own));
        let clusters: BTreeSet<_> =
            route.listed.values().map(|broker| broker.replicas.cluster_label()).collect();
        let others = clusters.into_iter().filter(|cluster| *cluster != own).collect::<Vec<_>>().join(", ");
        let is_shared = !others.is_empty() && self.cluster.layouts.is_named(is_listed).await?;
        Ok(is_shared
            .then(|| format!("the name servers of {own} also route the topic to the brokers of {others}")))
    }

    /// Follows `mqadmin deleteTopic`, which asks the brokers first and then the name servers.
    async fn delete(&self, topic: &str) -> Result<(), EngineError> {
        let route = self.cluster.existing_route(topic).await?;
        if let Some(reason) = self.other_clusters(&route).await? {
            return Err(failure(FailureKind::Rejected, reason));
        }
        for master in self.cluster.brokers_of(&route).await? {
            master.delete_topic(topic).await?;
            master.forget_offsets(topic).await?;
            for address in route.listed[&master.name].replicas.slaves() {
                self.cluster.replica(&master.name, address).await?.delete_topic(topic).await?;
            }
        }
        let unlist = &Request::new(request::DELETE_ROUTE).field("topic", topic);
        self.cluster.on_name_servers(|server| async move { server.call(unlist.clone()).await }).await?;
        self.cluster.change_layout(topic, |layout| *layout = Layout::default()).await
    }
}

impl TopicAdmin for RocketMqAdmin {
    fn footprint(&self, timeout: Duration) -> Result<Footprint, EngineError> {
        self.io.wait(timeout, self.measure_footprint())
    }

    fn messages_since(
        &self,
        topics: &[TopicName],
        times_ms: &[i64],
        timeout: Duration,
    ) -> Result<Vec<Result<Vec<u64>, EngineError>>, EngineError> {
        let masters = self.io.wait(timeout, self.topics_by_master())?;
        let measure = async |topic: &TopicName| {
            let (topic, mut sums) = (names::topic(topic.as_str())?, vec![0; times_ms.len()]);
            for (master, _) in masters.iter().filter(|(_, topics)| topics.contains_key(&topic)) {
                let counts = master.messages_since(&topic, times_ms).await?;
                sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
            }
            Ok(sums)
        };
        let mut counts = Vec::new();
        for batch in topics.chunks(BATCH) {
            let measured = stream::iter(batch).map(&measure).buffered(BATCH).collect::<Vec<_>>();
            counts.extend(self.io.wait(timeout, async { Ok(measured.await) })?);
        }
        Ok(counts)
    }

    fn creates_topics_on_demand(&self, timeout: Duration) -> Result<bool, EngineError> {
        self.io.wait(timeout, async {
            for broker in self.cluster.all_brokers().await? {
                if broker.settings(["autoCreateTopicEnable"]).await? != [Some("false".to_owned())] {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }

    fn alter_topic(
        &self,
        _: &TopicName,
        _: &BTreeMap<String, Option<String>>,
        _: bool,
        _: Duration,
    ) -> Result<(), EngineError> {
        Err(failure(FailureKind::Rejected, "RocketMQ has no settings for one topic; configure its brokers"))
    }

    fn shared_with(&self, topic: &TopicName, timeout: Duration) -> Result<Option<String>, EngineError> {
        self.with_topic(topic, timeout, async |topic| {
            self.other_clusters(&self.cluster.existing_route(topic).await?).await
        })
    }

    fn delete_topic(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        self.with_topic(topic, timeout, async |topic| self.delete(topic).await).map_err(|error| {
            failure(
                error.kind,
                format!("{error}; if only some brokers have deleted it, run mqadmin deleteTopic"),
            )
        })
    }
}
