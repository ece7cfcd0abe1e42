//! A topic's queues and brokers: the name servers' route, combined with the topic's [`Layout`].

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::{try_join, try_join_all};
use serde::Deserialize;

use super::{
    broker::{Broker, QueueCounts, TopicConfig},
    cluster::{BrokerData, Cluster},
    connection::Connection,
    error::failure,
    layout::{Layout, MAX_QUEUES, Queue},
    names,
    protocol::{
        code::{request, response},
        frame::Request,
        json,
    },
};
use crate::engine::{EngineError, FailureKind, TopicInfo};

#[derive(Debug, Default)]
pub(super) struct Route {
    /// The queue of each partition.
    pub(super) queues: Vec<Queue>,
    /// The brokers that are up, by name.
    pub(super) live: BTreeMap<String, LiveBroker>,
    layout: Layout,
}

#[derive(Debug, Clone)]
pub(super) struct LiveBroker {
    pub(super) counts: QueueCounts,
    /// The master and its slaves.
    replicas: usize,
}

impl Route {
    pub(super) fn partitions(&self) -> impl Iterator<Item = (i32, &Queue)> {
        (0..).zip(&self.queues)
    }

    pub(super) fn queue(&self, partition: i32) -> Option<&Queue> {
        self.queues.get(usize::try_from(partition).ok()?)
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
            let counts = self.live.get(&queue.broker).map(|broker| broker.counts);
            counts.is_some_and(|counts| counts.is_sealed() || queue.id < counts.readable())
        })
    }

    fn sorted(&self, filter: impl Fn(&Queue) -> bool) -> Vec<i32> {
        let mut found: Vec<_> = self.partitions().filter(|(_, queue)| filter(queue)).collect();
        found.sort_by_key(|(_, queue)| *queue);
        found.into_iter().map(|(partition, _)| partition).collect()
    }

    pub(super) fn replicas(&self, queue: &Queue) -> i32 {
        self.live.get(&queue.broker).map_or(0, |broker| i32::try_from(broker.replicas).unwrap_or(i32::MAX))
    }

    pub(super) fn info(&self) -> TopicInfo {
        let leaderless = self.partitions().filter(|(_, queue)| !self.live.contains_key(&queue.broker));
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
            try_join(self.live_route(&server, topic), Layout::read(&server, topic)).await
        };
        let (live, stored) = self.on_name_server(look_up).await?;
        let mut layout = self.reconcile(topic, &live, stored.clone()).await?;
        if layout != stored {
            // This name server may have missed a revision.
            let latest = self.latest_layout(topic).await?;
            layout = self.reconcile(topic, &live, latest.clone()).await?;
            layout.revision += u64::from(layout != latest);
            self.store_layout(topic, &layout).await?;
        }
        let queues = layout.queues();
        if queues.is_empty() && live.is_empty() {
            // Without a broker, the name server cannot tell.
            return if self.live_brokers().await?.is_empty() { Err(self.no_broker()) } else { Ok(None) };
        }
        Ok(Some(Route { queues, live, layout }))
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
        let live = self.live_counts(topic).await?;
        let of = |(broker, counts): (String, QueueCounts)| {
            (0..counts.readable()).map(move |id| Queue { broker: broker.clone(), id })
        };
        Ok(live.into_iter().flat_map(of).take(MAX_QUEUES as usize).collect())
    }

    /// Returns the name servers' view of the topic on each broker that is up.
    pub(super) async fn live_counts(
        &self,
        topic: &str,
    ) -> Result<BTreeMap<String, QueueCounts>, EngineError> {
        let live = self.on_name_server(|server| async move { self.live_route(&server, topic).await }).await?;
        Ok(live.into_iter().map(|(name, broker)| (name, broker.counts)).collect())
    }

    /// Connects to every broker of a topic. Fails if one is down.
    pub(super) async fn brokers_of(&self, route: &Route) -> Result<Vec<Broker>, EngineError> {
        if let Some(queue) = route.queues.iter().find(|queue| !route.live.contains_key(&queue.broker)) {
            let mut error = self.broker_is_down(&queue.broker);
            error.reason += "; if it was removed for good, delete the topic's key in the name servers' namespace ZMS_PARTITIONS";
            return Err(error);
        }
        try_join_all(route.live.keys().map(|name| self.broker(name))).await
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

    async fn live_route(
        &self,
        name_server: &Connection,
        topic: &str,
    ) -> Result<BTreeMap<String, LiveBroker>, EngineError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct RouteData {
            broker_datas: Vec<BrokerData>,
            queue_datas: Vec<QueueData>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct QueueData {
            broker_name: String,
            read_queue_nums: i32,
            write_queue_nums: i32,
            perm: i32,
        }
        let response = name_server.request(Request::new(request::ROUTE).field("topic", topic)).await?;
        if response.code == response::NO_TOPIC {
            return Ok(BTreeMap::new());
        }
        let route: RouteData = json::parse(&name_server.successful(response)?.body)?;
        self.remember(&route.broker_datas);
        let live = route.queue_datas.into_iter().filter_map(|data| {
            let broker = route.broker_datas.iter().find(|it| it.broker_name == data.broker_name)?;
            broker.master()?;
            let counts = QueueCounts::new(data.read_queue_nums, data.write_queue_nums, data.perm);
            Some((data.broker_name, LiveBroker { counts, replicas: broker.broker_addrs.len() }))
        });
        Ok(live.collect())
    }

    /// Adds the new queues to `layout`, and removes those whose broker confirms that they are gone.
    async fn reconcile(
        &self,
        topic: &str,
        live: &BTreeMap<String, LiveBroker>,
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
        for (name, LiveBroker { counts, .. }) in live {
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
