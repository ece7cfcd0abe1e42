//! Creates and describes topics.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::try_join_all;
use zms_core::{
    consumer::log_table::{CopyName, Landmark, LogTable},
    metadata::{name::TopicName, path},
    migration::Record,
};

use super::{RocketMqAdmin, limits::Limits};
use crate::{
    engine::{BrokerSettings, EngineError, FailureKind, LogRange, NewTopic},
    rocketmq::{
        broker::{Broker, Pull, QueueCounts, TopicConfig},
        error::failure,
        layout::{Layout, MAX_QUEUES, Queue},
        layout_store::{Reliance, unavailable},
        log_store::{now_ms, queue_name, queue_names},
        names::{self, READER_GROUP},
        route::Route,
    },
};

const REGISTRATION_POLL: Duration = Duration::from_millis(20);

impl RocketMqAdmin {
    /// Returns the number of queues that each broker would get. Together they have exactly the requested partitions.
    pub(super) async fn plan_queues(&self, topic: &NewTopic) -> Result<BTreeMap<String, i32>, EngineError> {
        let rejected = |reason: String| Err(failure(FailureKind::Rejected, reason));
        names::topic(topic.topic.as_str())?;
        if let Some(name) = topic.settings.keys().next() {
            return rejected(format!(
                "RocketMQ has no settings for one topic, such as {name}; configure its brokers"
            ));
        }
        if !(1..=MAX_QUEUES).contains(&topic.partitions) {
            return rejected(format!("a topic needs 1 to {MAX_QUEUES} partitions"));
        }
        let mut brokers = self.cluster.live_brokers().await?;
        if self.cluster.layouts.is_named(false).await? {
            brokers.retain(|_, broker| broker.is_of(self.cluster.name.as_str()));
        }
        let first = brokers.values().next().ok_or_else(|| self.cluster.no_broker())?;
        if let Some(other) = brokers.values().find(|broker| broker.cluster != first.cluster) {
            let (one, other) = (first.cluster_label(), other.cluster_label());
            return rejected(format!(
                "the name servers list the clusters {one} and {other}; name the entry after one"
            ));
        }
        let read_only = self.cluster.read_only_brokers().await?;
        brokers.retain(|name, _| !read_only.contains(name));
        if brokers.is_empty() {
            return rejected("every master is read-only".to_owned());
        }
        let replicas = brokers.values().map(|broker| broker.broker_addrs.len()).min().unwrap_or(1);
        if topic
            .replication
            .is_some_and(|wanted| usize::try_from(wanted).is_ok_and(|wanted| wanted > replicas))
        {
            return rejected(format!(
                "the brokers' slaves determine the replication factor, which is {replicas}"
            ));
        }
        let count = i32::try_from(brokers.len()).unwrap_or(i32::MAX);
        let shares =
            (0..count).map(|index| topic.partitions / count + i32::from(index < topic.partitions % count));
        Ok(brokers.into_keys().zip(shares).filter(|(_, share)| *share > 0).collect())
    }

    pub(super) async fn create(&self, new: &NewTopic) -> Result<(), EngineError> {
        let (queues, topic) = (self.plan_queues(new).await?, names::topic(new.topic.as_str())?);
        // The request would replace an existing topic's settings, and the name servers may not list it yet.
        let brokers = try_join_all(queues.keys().map(|name| self.cluster.broker(name))).await?;
        let known = try_join_all(brokers.iter().map(Broker::topics)).await?;
        let route = self.cluster.route(&topic).await?;
        if known.iter().any(|topics| topics.contains_key(&topic)) || route.is_some() {
            // If the topic is known only from a broker that is gone, this error names the remedy.
            if let Some(route) = route.filter(|route| route.listed.is_empty()) {
                self.cluster.brokers_of(&route).await?;
            }
            let reason = format!("topic {}: {}: it already exists", new.topic, EngineError::DUPLICATE_TOPIC);
            return Err(failure(FailureKind::Rejected, reason));
        }
        let (config, mut expected) = (TopicConfig::default(), BTreeMap::new());
        for (broker, count) in brokers.iter().zip(queues.values()) {
            broker.put_topic(&topic, &config, QueueCounts::open(*count)).await?;
            expected.insert(broker.name.clone(), QueueCounts::open(*count));
        }
        self.await_registration(&topic, &expected).await?;
        // A deleted topic of this name may have left its layout, and a client may have seen only some brokers.
        let reset = |layout: &mut Layout| {
            *layout = Layout::default();
            layout.writable.clone_from(&queues);
            layout.keyed.clone_from(&queues);
            for (broker, count) in &queues {
                layout.resize(broker, *count);
            }
        };
        self.cluster.change_layout(&topic, reset).await
    }

    /// Removes a broker from every layout, and returns the topics that had it.
    pub(super) async fn remove_from_layouts(&self, broker: &str) -> Result<Vec<String>, EngineError> {
        if self.cluster.listed_brokers().await?.contains_key(broker) {
            let reason =
                format!("{broker} is still listed by the name servers; stop it and its slaves first");
            return Err(failure(FailureKind::Rejected, reason));
        }
        let mut changed = Vec::new();
        for topic in self.cluster.layouts.topics().await? {
            if self.cluster.layouts.read(&topic, Duration::ZERO).await?.layout.counts().contains_key(broker) {
                self.keep_log_ids(&topic, broker).await?;
                self.cluster.change_layout(&topic, |layout| layout.resize(broker, 0)).await?;
                changed.push(names::decode(&topic));
            }
        }
        Ok(changed)
    }

    /// Stores the ids of a topic's logs before the removal of a broker renumbers its partitions. Consumers of
    /// version 0.1.5 have derived those ids from the numbers, and have stored no table.
    async fn keep_log_ids(&self, topic: &str, removed: &str) -> Result<(), EngineError> {
        let Ok(name) = TopicName::new(names::decode(topic)) else { return Ok(()) };
        let Some(route) = self.cluster.route(topic).await? else { return Ok(()) };
        let copy = CopyName::new(&self.cluster.name, &name, self.retirements(&name).await?);
        let mut table = LogTable::default();
        let sync = async |table: &mut LogTable| {
            let synced = self.cluster.sync_logs(topic, table).await;
            synced.registry.and(synced.name_servers)
        };
        sync(&mut table).await?;
        table.name(now_ms(), copy, &queue_names(&route));
        for queue in route.queues.iter().filter(|queue| queue.broker == removed) {
            if let Some(log) = table.log_mut(&queue_name(queue, false)) {
                // A new broker of this name must not inherit the id.
                log.landmark.get_or_insert(Landmark { offset: 0, stored_ms: now_ms() });
            }
        }
        sync(&mut table).await
    }

    /// Returns how many copies of a topic were deleted on this cluster.
    async fn retirements(&self, topic: &TopicName) -> Result<i64, EngineError> {
        let path = path::migration(topic);
        let node = self.cluster.layouts.read_node(&path, Reliance::Patient).await;
        let Some(node) = node.map_err(|error| unavailable(&path, &error))? else { return Ok(0) };
        let record = Record::parse(&path, &node.data)
            .map_err(|error| failure(FailureKind::Other, error.to_string()))?;
        Ok(record.map_or(0, |record| record.retirements(&self.cluster.name)))
    }

    /// Waits until the name servers show a change of the topic, so that clients find it.
    pub(super) async fn await_registration(
        &self,
        topic: &str,
        expected: &BTreeMap<String, QueueCounts>,
    ) -> Result<(), EngineError> {
        loop {
            let listings = self.cluster.listings(topic).await?;
            // A broker that is read-only as a whole registers its own permission in place of the topic's.
            let read_only = self.cluster.read_only_brokers().await?;
            // A name server that has just started gets the change with the broker's registration.
            let is_shown = |(name, counts): (&String, &QueueCounts)| {
                let mut listed = listings.iter().filter_map(|listing| listing.get(name)).peekable();
                listed.peek().is_some()
                    && listed.all(|it| {
                        it.counts == *counts || read_only.contains(name) && it.counts.has_same_queues(*counts)
                    })
            };
            if expected.iter().all(is_shown) {
                return Ok(());
            }
            tokio::time::sleep(REGISTRATION_POLL).await;
        }
    }

    /// A topic has the settings of its brokers. If those differ, the lowest of each applies.
    pub(super) async fn settings_of(
        &self,
        topic: &str,
        route: &Route,
    ) -> Result<BTreeMap<String, String>, EngineError> {
        let read = async |name: &String| Limits::of_topic(&self.cluster.broker(name).await?, topic).await;
        let lowest = try_join_all(route.masters().map(read)).await?.into_iter().reduce(Limits::lowest);
        let settings = lowest.ok_or_else(|| self.cluster.no_broker())?.as_kafka();
        Ok(settings.map(|(name, _, value)| (name.to_owned(), value)).collect())
    }

    /// Brokers have names, so they are numbered in that order.
    pub(super) async fn all_broker_settings(&self) -> Result<Vec<BrokerSettings>, EngineError> {
        let limits = try_join_all(self.cluster.all_brokers().await?.iter().map(Limits::read)).await?;
        let settings = |limits: Limits| limits.as_kafka().map(|(_, name, value)| (name.to_owned(), value));
        Ok((0..)
            .zip(limits)
            .map(|(broker, limits)| BrokerSettings { broker, settings: settings(limits).collect() })
            .collect())
    }

    /// The end offsets include every record that was acknowledged before a broker was added to `dispatched`.
    pub(super) async fn logs(
        &self,
        topic: &str,
        dispatched: &mut BTreeSet<String>,
    ) -> Result<Vec<LogRange>, EngineError> {
        let route = self.dispatched_route(topic, dispatched).await?;
        let log = async |(_, queue): (i32, &Queue)| {
            self.cluster.broker(&queue.broker).await?.log_range(topic, queue.id).await
        };
        try_join_all(route.partitions().map(log)).await
    }

    pub(super) async fn time_offsets(
        &self,
        topic: &str,
        unix_ms: i64,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        let route = self.dispatched_route(topic, &mut BTreeSet::new()).await?;
        try_join_all(route.partitions().map(|(partition, queue)| async move {
            let pull = Pull { group: READER_GROUP, topic, queue: queue.id };
            Ok((partition, self.cluster.broker(&queue.broker).await?.offset_for_time(pull, unix_ms).await?))
        }))
        .await
    }

    async fn dispatched_route(
        &self,
        topic: &str,
        dispatched: &mut BTreeSet<String>,
    ) -> Result<Route, EngineError> {
        let route = self.cluster.existing_route(topic).await?;
        let mut brokers = self.cluster.brokers_of(&route).await?;
        brokers.retain(|broker| !dispatched.contains(&broker.name));
        try_join_all(brokers.iter().map(Broker::await_dispatch)).await?;
        dispatched.extend(brokers.into_iter().map(|broker| broker.name));
        Ok(route)
    }
}
