//! The producers and members of one group, inside the test's process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use zms_sdk::testing::Sandbox;
use zms_sdk::{Delivery, GroupName, Subscriber, Subscription, TopicName, Zms};

use super::offsets::{OffsetQuery, OffsetWatcher, PartitionCommit};
use super::{Deployment, HandlerStats, Load, LoadProducer, WorkloadHandler};
use crate::guarantees::{Check, CopiesOnlyInNewEpochs, Guarantees, Record};
use crate::recorder::Recorder;
use crate::services::KafkaCluster;
use crate::wait::eventually_drained;

const HANDLER_TIME: Duration = Duration::from_millis(1);

/// A group and its topics, whose every message is checked against a set of guarantees.
///
/// Each group needs a workload of its own, and so does each broadcast instance or standalone consumer.
/// [`Load::also_for`] lets them share a producer.
pub struct Workload {
    topics: Vec<TopicName>,
    group: GroupName,
    handler: WorkloadHandler,
    /// The query for the group's committed offsets on each cluster whose address is known.
    queries: Vec<OffsetQuery>,
    watcher: Option<OffsetWatcher>,
    expected_foreign: u64,
}

impl Workload {
    /// Creates a topic and a group on the first cluster, and watches the group's committed offsets on all
    /// clusters.
    ///
    /// # Panics
    /// If the topic or the group cannot be created.
    pub async fn start(deployment: &Deployment, partitions: i32, guarantees: &[Check]) -> Self {
        Self::start_unwatched(deployment, partitions, guarantees).await.watch_offsets()
    }

    /// Like [`start`](Self::start), without watching committed offsets. Use it with members in other
    /// processes, whose reports can arrive after their commits.
    ///
    /// # Panics
    /// If the topic or the group cannot be created.
    pub async fn start_unwatched(deployment: &Deployment, partitions: i32, guarantees: &[Check]) -> Self {
        let topic = deployment.add_topic("orders", partitions).await;
        let group = deployment.add_group(&topic).await;
        Self {
            queries: deployment.offset_queries(&topic, &group, partitions),
            ..Self::named(&[topic.as_str()], group.as_str(), guarantees).with_handler_time(|_| HANDLER_TIME)
        }
    }

    /// Uses a topic and a group that exist in a sandbox with the clusters `a` and `b`, and watches the
    /// group's committed offsets on both. Handler calls take no time.
    ///
    /// # Panics
    /// If a name is invalid or a cluster is missing.
    pub fn on_sandbox(
        sandbox: &Sandbox,
        topic: &str,
        partitions: i32,
        group: &str,
        guarantees: &[Check],
    ) -> Self {
        let query = |cluster: &str| OffsetQuery {
            cluster: cluster.to_owned(),
            bootstrap: sandbox.cluster(cluster).expect("the sandbox has the cluster").bootstrap().to_owned(),
            group: group.to_owned(),
            topic: topic.to_owned(),
            partitions,
        };
        Self { queries: ["a", "b"].map(query).into(), ..Self::named(&[topic], group, guarantees) }
            .watch_offsets()
    }

    /// Uses topics and a group that already exist, in any registry and on any kind of broker. Committed
    /// offsets are not watched, and handler calls take no time.
    ///
    /// # Panics
    /// If a name is invalid.
    pub fn named(topics: &[&str], group: &str, guarantees: &[Check]) -> Self {
        let handler = WorkloadHandler {
            guarantees: Guarantees::of_group(group, guarantees),
            handled: HandlerStats::default(),
            recorder: Recorder::new(),
            acknowledged: Arc::default(),
            has_several_topics: topics.len() > 1,
            time: |_| Duration::ZERO,
        };
        Self {
            topics: topics.iter().map(|topic| TopicName::new(*topic).expect("a topic's name")).collect(),
            group: GroupName::new(group).expect("a group's name"),
            handler,
            queries: Vec::new(),
            watcher: None,
            expected_foreign: 0,
        }
    }

    /// Sets the handler time of members that join later. On a [`Deployment`] the default is 1 ms, which is
    /// long enough to detect overlapping calls.
    #[must_use]
    pub fn with_handler_time(mut self, handler_time: fn(&Record) -> Duration) -> Self {
        self.handler.time = handler_time;
        self
    }

    /// Adds the check for copies that holds while the partitions of a cluster change their leaders.
    #[must_use]
    pub fn with_copies_only_in_new_epochs(mut self, name: &str, cluster: &KafkaCluster) -> Self {
        let check = CopiesOnlyInNewEpochs::on(name, cluster, self.topic().as_str());
        self.handler.guarantees = self.handler.guarantees.and(Box::new(check));
        self
    }

    /// Sets how many messages that did not come from a [`Load`] the group must handle. The default is none.
    pub fn expect_foreign(&mut self, count: u64) {
        self.expected_foreign = count;
    }

    fn watch_offsets(mut self) -> Self {
        let guarantees = self.guarantees().clone();
        let on_commit = move |cluster: &str, found: &PartitionCommit| {
            guarantees.committed(cluster, found.partition, found.offset);
        };
        self.watcher = Some(OffsetWatcher::start(self.queries.clone(), on_commit));
        self
    }

    /// Returns the first topic.
    pub fn topic(&self) -> &TopicName {
        &self.topics[0]
    }

    /// Returns the group.
    pub fn group(&self) -> &GroupName {
        &self.group
    }

    /// Returns the group's checkers.
    pub fn guarantees(&self) -> &Guarantees {
        &self.handler.guarantees
    }

    /// Returns the members' counts.
    pub fn handled(&self) -> &HandlerStats {
        &self.handler.handled
    }

    /// Returns the record of the members' calls, which can also hold them.
    pub fn recorder(&self) -> &Recorder {
        &self.handler.recorder
    }

    /// Returns the members' handler.
    pub fn handler(&self) -> WorkloadHandler {
        self.handler.clone()
    }

    /// Returns a load to configure and start. Its name must be unique.
    pub fn load(&self, name: &str) -> Load {
        Load::new(name, &self.topics, self.handler())
    }

    /// Starts a producer with the default [`Load`]. Its name must be unique.
    ///
    /// # Panics
    /// When the topic cannot be resolved.
    pub async fn producer(&self, name: &str, zms: &Zms) -> LoadProducer {
        self.load(name).start(&[zms]).await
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
        let subscription = self.attach(options(zms.subscribe(self.group.as_str()))).await;
        subscription.ready().await.expect("the group can be joined");
        subscription
    }

    /// Starts any subscription with the workload's handler, without waiting for its assignment.
    ///
    /// # Panics
    /// If the subscription is refused.
    pub async fn attach(&self, subscriber: Subscriber) -> Subscription {
        let handler = self.handler();
        subscriber.handle(move |delivery| handler.clone().call(delivery)).await.expect("the group is known")
    }

    /// Like [`attach`](Self::attach), but registers a blocking handler, whose calls end at once.
    ///
    /// # Panics
    /// If the subscription is refused.
    pub async fn attach_blocking(&self, subscriber: Subscriber) -> Subscription {
        let handler = self.handler();
        let record = move |delivery: Delivery| handler.record(&delivery);
        subscriber.handle_blocking(record).await.expect("the group is known")
    }

    /// Waits until everything acknowledged so far is handled.
    ///
    /// # Panics
    /// If that does not happen in time.
    pub async fn until_all_handled(&self) {
        eventually_drained("everything acknowledged is handled", || self.guarantees().outstanding()).await;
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
        let query = self.queries.iter().find(|query| query.cluster == cluster);
        let query = query.expect("the address of the cluster is known").clone();
        let found = tokio::task::spawn_blocking(move || query.committed()).await;
        found.expect("the cluster answers")
    }

    /// Waits until everything acknowledged is handled. Then checks the guarantees, and that there was exactly
    /// one call for each acknowledged message. No send may be running.
    ///
    /// # Panics
    /// If a check fails.
    pub async fn assert_handled_once(&self) {
        self.until_all_handled().await;
        self.check();
        let acknowledged = self.handler.acknowledged.load(SeqCst);
        assert_eq!(self.handled().count(), acknowledged, "the calls of group `{}`", self.group);
    }

    /// Stops watching offsets and checks the guarantees.
    ///
    /// # Panics
    /// If a guarantee was violated.
    #[track_caller]
    pub fn assert_holds(mut self) {
        drop(self.watcher.take());
        self.check();
    }

    #[track_caller]
    fn check(&self) {
        self.guarantees().assert_holds();
        assert_eq!(self.handled().foreign(), self.expected_foreign, "messages without a number");
    }
}

impl std::fmt::Debug for Workload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Workload")
            .field("topics", &self.topics)
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}
