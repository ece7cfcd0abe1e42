//! A topic's queues and brokers: the name servers' route, combined with the topic's [`Layout`].

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::{try_join, try_join_all};

use super::{
    broker::{Broker, QueueCounts, TopicConfig},
    cluster::Cluster,
    connection::Connection,
    error::failure,
    layout::{Layout, MAX_QUEUES, Queue},
    name_server::{ListedBroker, Listing, list_topic},
    names,
};
use crate::engine::{EngineError, FailureKind, TopicInfo};

#[derive(Debug, Default)]
pub(super) struct Route {
    /// The queue of each partition.
    pub(super) queues: Vec<Queue>,
    pub(super) listed: Listing,
    layout: Layout,
}

impl Route {
    pub(super) fn partitions(&self) -> impl Iterator<Item = (i32, &Queue)> {
        (0..).zip(&self.queues)
    }

    pub(super) fn queue(&self, partition: i32) -> Option<&Queue> {
        self.queues.get(usize::try_from(partition).ok()?)
    }

    /// Returns the brokers that have a master.
    pub(super) fn masters(&self) -> impl Iterator<Item = &String> {
        self.listed.keys().filter(|name| self.has_master(name))
    }

    pub(super) fn has_master(&self, broker: &str) -> bool {
        self.listed.get(broker).is_some_and(|it| it.replicas.master().is_some())
    }

    /// Returns the number of queues of every broker, whether it is up or not.
    pub(super) fn counts(&self) -> BTreeMap<String, i32> {
        self.layout.counts()
    }

    /// Returns the partitions to send to, in the order in which the Java client maps keys to them.
    pub(super) fn writable(&self) -> Vec<i32> {
        self.sorted(|queue| self.layout.writable.get(&queue.broker).is_some_and(|count| queue.id < *count))
    }

    /// Returns the partitions that a group divides, in the Java client's order. A seal does not start a rebalance.
    pub(super) fn readable(&self) -> Vec<i32> {
        self.sorted(|queue| {
            let counts = self.listed.get(&queue.broker).map(|broker| broker.counts);
            counts.is_some_and(|counts| counts.is_sealed() || queue.id < counts.readable())
        })
    }

    fn sorted(&self, filter: impl Fn(&Queue) -> bool) -> Vec<i32> {
        let mut found: Vec<_> = self.partitions().filter(|(_, queue)| filter(queue)).collect();
        found.sort_by_key(|(_, queue)| *queue);
        found.into_iter().map(|(partition, _)| partition).collect()
    }

    pub(super) fn replicas(&self, queue: &Queue) -> i32 {
        let listed = self.listed.get(&queue.broker).filter(|it| it.replicas.master().is_some());
        listed.map_or(0, |it| i32::try_from(it.replicas.slaves().count() + 1).unwrap_or(i32::MAX))
    }

    pub(super) fn info(&self) -> TopicInfo {
        let leaderless = self.partitions().filter(|(_, queue)| !self.has_master(&queue.broker));
        TopicInfo {
            partitions: i32::try_from(self.queues.len()).unwrap_or(i32::MAX),
            leaderless: leaderless.map(|(partition, _)| partition).collect(),
            replication: self.queues.iter().map(|queue| self.replicas(queue).max(1)).min().unwrap_or(1),
        }
    }
}

impl Cluster {
    /// Looks up a topic by its name on the brokers. Returns `None` if it does not exist.
    pub(super) async fn route(&self, topic: &str) -> Result<Option<Route>, EngineError> {
        let look_up = |server: Arc<Connection>| async move {
            try_join(list_topic(&server, topic), Layout::read(&server, topic)).await
        };
        let (listings, copies): (Vec<_>, Vec<_>) = self.on_name_servers(look_up).await?.into_iter().unzip();
        let listed = self.merge(listings);
        self.remember(listed.values().map(|broker| &broker.replicas));
        let latest = copies.iter().max_by_key(|layout| layout.revision).cloned().unwrap_or_default();
        let mut layout = self.reconcile(topic, &listed, latest.clone()).await?;
        layout.revision += u64::from(layout != latest);
        if copies.iter().any(|copy| *copy != layout) {
            self.store_layout(topic, &layout).await?;
        }
        let queues = layout.queues();
        if queues.is_empty() && listed.is_empty() {
            // Without a broker, the name server cannot tell.
            return if self.live_brokers().await?.is_empty() { Err(self.no_broker()) } else { Ok(None) };
        }
        Ok(Some(Route { queues, listed, layout }))
    }

    pub(super) async fn existing_route(&self, topic: &str) -> Result<Route, EngineError> {
        self.route(topic).await?.ok_or_else(|| self.no_topic(topic))
    }

    pub(super) fn no_topic(&self, topic: &str) -> EngineError {
        let reason = format!("topic {} does not exist on cluster {}", names::decode(topic), self.name);
        failure(FailureKind::UnknownTopic, reason)
    }

    /// Returns the readable queues of a topic that has no layout, in the Java client's order.
    pub(super) async fn live_queues(&self, topic: &str) -> Result<Vec<Queue>, EngineError> {
        let listed = self.merge(self.listings(topic).await?);
        let of = |(broker, ListedBroker { counts, .. }): (String, ListedBroker)| {
            (0..counts.readable()).map(move |id| Queue { broker: broker.clone(), id })
        };
        Ok(listed.into_iter().flat_map(of).take(MAX_QUEUES as usize).collect())
    }

    /// Connects to every broker of a topic. Fails if one is down.
    pub(super) async fn brokers_of(&self, route: &Route) -> Result<Vec<Broker>, EngineError> {
        if let Some(queue) = route.queues.iter().find(|queue| !route.has_master(&queue.broker)) {
            let mut error = self.broker_is_down(&queue.broker);
            error.reason += "; if it was removed for good, delete the topic's key in the name servers' namespace ZMS_PARTITIONS";
            return Err(error);
        }
        try_join_all(route.masters().map(|name| self.broker(name))).await
    }

    /// Replaces the layout of a topic that was just created with these numbers of queues.
    pub(super) async fn reset_layout(
        &self,
        topic: &str,
        counts: &BTreeMap<String, i32>,
    ) -> Result<(), EngineError> {
        let mut layout = Layout::default();
        layout.revision = self.latest_layout(topic).await?.revision + 1;
        layout.writable.clone_from(counts);
        for (broker, count) in counts {
            layout.resize(broker, *count);
        }
        self.store_layout(topic, &layout).await
    }

    /// Adds the new queues to `layout`, and removes those whose broker confirms that they are gone.
    async fn reconcile(
        &self,
        topic: &str,
        live: &Listing,
        mut layout: Layout,
    ) -> Result<Layout, EngineError> {
        let known = layout.counts();
        if known.keys().any(|broker| !live.contains_key(broker)) {
            let up = self.live_brokers().await?;
            for name in known.keys().filter(|name| !live.contains_key(*name) && up.contains_key(*name)) {
                if let Some(None) = self.confirmed_counts(name, topic).await {
                    layout.resize(name, 0);
                }
            }
        }
        for (name, ListedBroker { counts, .. }) in live {
            let is_shrunk = known.get(name).is_some_and(|known| counts.total() < *known);
            if !counts.is_sealed()
                && (!is_shrunk || self.confirmed_counts(name, topic).await == Some(Some(*counts)))
            {
                layout.resize(name, counts.total());
            }
            layout.writable.insert(name.clone(), counts.writable());
        }
        Ok(layout)
    }

    /// Asks the broker itself, because a name server may be behind. Returns `None` if it does not respond, and `Some(None)`
    /// if it lacks the topic.
    async fn confirmed_counts(&self, broker: &str, topic: &str) -> Option<Option<QueueCounts>> {
        let topics = self.broker(broker).await.ok()?.topics().await.ok()?;
        Some(topics.get(topic).map(TopicConfig::counts))
    }

    async fn latest_layout(&self, topic: &str) -> Result<Layout, EngineError> {
        let all = self.on_name_servers(|server| async move { Layout::read(&server, topic).await }).await?;
        Ok(all.into_iter().max_by_key(|layout| layout.revision).unwrap_or_default())
    }

    async fn store_layout(&self, topic: &str, layout: &Layout) -> Result<(), EngineError> {
        self.on_name_servers(|server| async move { layout.write(&server, topic).await }).await.map(drop)
    }
}
