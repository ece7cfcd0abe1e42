//! Producers and members of one topic and one group, inside the test's process.

use std::collections::BTreeMap;
use std::time::Duration;

use zms_core::verify::Position;
use zms_sdk::{Delivery, GroupName, Outcome, Subscriber, Subscription, TopicName, Zms};

use super::offsets::{OffsetQuery, OffsetWatcher, PartitionCommit};
use super::{Deployment, HandlerStats, LoadProducer};
use crate::guarantees::{Check, Guarantees, Record};
use crate::wait::eventually_drained;

const HANDLER_TIME: Duration = Duration::from_millis(1);

/// A topic and a group whose every message is checked against a set of guarantees.
pub struct Workload {
    topic: TopicName,
    group: GroupName,
    guarantees: Guarantees,
    handled: HandlerStats,
    clusters: Vec<(String, String)>,
    partitions: i32,
    watcher: Option<OffsetWatcher>,
    handler_time: fn(&Record) -> Duration,
}

impl Workload {
    /// Creates a topic and a group on the first cluster, and watches the group's committed offsets on all clusters.
    ///
    /// # Panics
    /// If the topic or the group cannot be created.
    pub async fn start(deployment: &Deployment, partitions: i32, guarantees: &[Check]) -> Self {
        Self::start_unwatched(deployment, partitions, guarantees).await.watch_offsets()
    }

    /// Like [`start`](Self::start), without watching committed offsets. Use it with members in other processes, whose
    /// reports can arrive after their commits.
    ///
    /// # Panics
    /// If the topic or the group cannot be created.
    pub async fn start_unwatched(deployment: &Deployment, partitions: i32, guarantees: &[Check]) -> Self {
        let topic = deployment.topic("orders", partitions).await;
        let group = deployment.group(&topic).await;
        let guarantees = Guarantees::of_group(group.as_str(), guarantees);
        let bootstrap = |(name, cluster): &(zms_sdk::ClusterName, crate::services::KafkaCluster)| {
            (name.to_string(), cluster.direct_bootstrap())
        };
        let clusters = deployment.clusters().iter().map(bootstrap).collect();
        Self {
            topic,
            group,
            guarantees,
            handled: HandlerStats::default(),
            clusters,
            partitions,
            watcher: None,
            handler_time: |_| HANDLER_TIME,
        }
    }

    /// Sets the handler time of members that join later. The default of 1 ms is long enough to detect overlapping
    /// calls.
    #[must_use]
    pub fn with_handler_time(mut self, handler_time: fn(&Record) -> Duration) -> Self {
        self.handler_time = handler_time;
        self
    }

    fn watch_offsets(mut self) -> Self {
        let queries = self.clusters.iter().map(|(cluster, _)| self.query(cluster)).collect();
        let guarantees = self.guarantees.clone();
        let on_commit = move |cluster: &str, found: &PartitionCommit| {
            guarantees.committed(cluster, found.partition, found.offset);
        };
        self.watcher = Some(OffsetWatcher::start(queries, on_commit));
        self
    }

    fn query(&self, cluster: &str) -> OffsetQuery {
        let (cluster, bootstrap) = self
            .clusters
            .iter()
            .find(|(name, _)| name == cluster)
            .expect("the cluster is registered")
            .clone();
        let (group, topic) = (self.group.to_string(), self.topic.to_string());
        OffsetQuery { cluster, bootstrap, group, topic, partitions: self.partitions }
    }

    /// Returns the topic.
    pub fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// Returns the group.
    pub fn group(&self) -> &GroupName {
        &self.group
    }

    /// Returns the group's checkers.
    pub fn guarantees(&self) -> &Guarantees {
        &self.guarantees
    }

    /// Returns the members' counts.
    pub fn handled(&self) -> &HandlerStats {
        &self.handled
    }

    /// Starts a producer. Its name must be unique.
    ///
    /// # Panics
    /// When the topic cannot be resolved.
    pub async fn producer(&self, name: &str, zms: &Zms) -> LoadProducer {
        let producer = zms.producer(self.topic.as_str()).await.expect("the topic is known");
        LoadProducer::start(name, producer, &self.guarantees)
    }

    /// Starts a member with four workers, and waits for its assignment.
    ///
    /// # Panics
    /// When it cannot join.
    pub async fn member(&self, zms: &Zms) -> Subscription {
        self.member_with(zms, |subscriber| subscriber.workers(4)).await
    }

    /// Starts a member with custom options, and waits for its assignment.
    ///
    /// # Panics
    /// When it cannot join.
    pub async fn member_with(
        &self,
        zms: &Zms,
        options: impl FnOnce(Subscriber) -> Subscriber,
    ) -> Subscription {
        let (guarantees, handled, handler_time) =
            (self.guarantees.clone(), self.handled.clone(), self.handler_time);
        let subscriber = options(zms.subscribe(self.group.as_str()));
        let subscription = subscriber
            .handle(move |delivery: Delivery| {
                handle(delivery, guarantees.clone(), handled.clone(), handler_time)
            })
            .await
            .expect("the group is known");
        subscription.ready().await.expect("the group can be joined");
        subscription
    }

    /// Waits until everything acknowledged so far is handled.
    ///
    /// # Panics
    /// If that does not happen in time.
    pub async fn until_all_handled(&self) {
        eventually_drained("everything acknowledged is handled", || self.guarantees.outstanding()).await;
    }

    /// Returns the group's committed offsets on a cluster, by partition.
    ///
    /// # Panics
    /// When the cluster does not answer.
    pub async fn committed(&self, cluster: &str) -> BTreeMap<i32, i64> {
        self.commits(cluster).await.into_iter().map(|found| (found.partition, found.offset)).collect()
    }

    /// Returns the group's commits on a cluster, including their metadata.
    ///
    /// # Panics
    /// When the cluster does not answer.
    pub async fn commits(&self, cluster: &str) -> Vec<PartitionCommit> {
        let query = self.query(cluster);
        let found = tokio::task::spawn_blocking(move || query.committed()).await;
        found.expect("the cluster answers")
    }

    /// Stops watching offsets and checks the guarantees.
    ///
    /// # Panics
    /// If a guarantee was violated.
    #[track_caller]
    pub fn assert_holds(mut self) {
        drop(self.watcher.take());
        self.guarantees.assert_holds();
        assert_eq!(self.handled.foreign(), 0, "only numbered messages were sent");
    }
}

impl std::fmt::Debug for Workload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Trial")
            .field("topic", &self.topic)
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}

async fn handle(
    delivery: Delivery,
    guarantees: Guarantees,
    handled: HandlerStats,
    handler_time: fn(&Record) -> Duration,
) -> Outcome {
    let at = Position {
        cluster: delivery.cluster().to_string(),
        partition: delivery.partition(),
        offset: delivery.offset(),
    };
    let Some(record) = Record::read(delivery.payload().unwrap_or_default(), delivery.key(), at) else {
        handled.record_foreign();
        return Outcome::Done;
    };
    let call = guarantees.handling(&record);
    tokio::time::sleep(handler_time(&record)).await;
    handled.record(&record.at.cluster);
    call.done();
    Outcome::Done
}
