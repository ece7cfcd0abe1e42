//! A real Kafka cluster.

mod acls;
mod admin;
mod broker;
mod builder;
mod quota;
mod rejection;
mod slow_groups;
mod transactions;
mod version;
mod wire;

use std::sync::{Arc, OnceLock};
use std::thread;

use rdkafka::admin::TopicReplication;

use super::error::ServiceError;
use super::zookeeper::ZooKeeperServer;
use crate::proxy::Traffic;

pub use acls::Acls;
pub use broker::Broker;
pub use builder::KafkaBuilder;
pub use quota::Quota;
pub use slow_groups::SlowGroups;
pub use version::KafkaVersion;

/// A Kafka cluster on loopback ports. Clones share it; the last one to be dropped kills its brokers.
///
/// The brokers have Kafka's default settings, except that leadership leaves a dead broker after about three seconds.
#[derive(Clone, Debug)]
pub struct KafkaCluster {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    id: String,
    acls: OnceLock<Acls>,
    brokers: Vec<Broker>,
    /// Holds the metadata of a release before 4.0.
    _zookeeper: Option<ZooKeeperServer>,
}

impl KafkaCluster {
    /// The password of every user of a cluster with an [`authorizer`](KafkaBuilder::authorizer).
    pub const PASSWORD: &str = "secret";
    /// The number of users `user-1`, `user-2` and so on that such a cluster knows.
    pub(super) const USERS: u32 = 200;

    /// Starts an empty cluster and waits until it is ready. One broker suffices for most tests; three survive the loss
    /// of one.
    ///
    /// # Errors
    /// When Java or Maven is missing, or a broker does not come up within two minutes: the error shows its log.
    pub fn start(brokers: usize) -> Result<Self, ServiceError> {
        Self::builder().brokers(brokers).start()
    }

    /// Returns a builder for a cluster with custom settings.
    pub fn builder() -> KafkaBuilder {
        KafkaBuilder::default()
    }

    /// Returns the id that the cluster started with. Only [`rebuild`](Self::rebuild) gives it another.
    pub fn id(&self) -> &str {
        &self.inner.id
    }

    /// Returns the bootstrap servers for clients, through the proxies if there are any.
    pub fn bootstrap(&self) -> String {
        self.addresses(Broker::address)
    }

    /// Returns bootstrap servers that bypass the proxies, for inspecting a cluster that clients cannot reach.
    pub fn direct_bootstrap(&self) -> String {
        self.addresses(Broker::direct_address)
    }

    /// Returns the clients' traffic with all brokers so far, without replication and the direct listeners.
    ///
    /// # Panics
    /// When the cluster is not [`proxied`](KafkaBuilder::proxied).
    pub fn traffic(&self) -> Traffic {
        self.brokers().iter().map(|broker| broker.proxy().expect("a proxied cluster").traffic()).sum()
    }

    /// Returns an editor for the cluster's ACLs. Needs a JDK.
    pub fn acls(&self) -> &Acls {
        self.inner.acls.get_or_init(|| Acls::connect(&self.direct_bootstrap()))
    }

    /// Returns the brokers. Node ids start at 1, indexes at 0.
    pub fn brokers(&self) -> &[Broker] {
        &self.inner.brokers
    }

    /// Returns the broker at `index`.
    ///
    /// # Panics
    /// When the cluster has no more than `index` brokers.
    pub fn broker(&self, index: usize) -> &Broker {
        &self.inner.brokers[index]
    }

    /// Returns the process ids of the running brokers.
    pub fn pids(&self) -> Vec<u32> {
        self.brokers().iter().filter_map(Broker::pid).collect()
    }

    /// Kills all brokers (SIGKILL).
    pub fn kill(&self) {
        self.brokers().iter().for_each(Broker::kill);
    }

    /// Stops all brokers in parallel (SIGTERM).
    ///
    /// # Errors
    /// When a signal cannot be sent.
    pub fn stop(&self) -> Result<(), ServiceError> {
        self.each(Broker::stop)
    }

    /// Pauses all brokers (SIGSTOP).
    ///
    /// # Errors
    /// When one is not running.
    pub fn pause(&self) -> Result<(), ServiceError> {
        self.each(Broker::pause)
    }

    /// Resumes all paused brokers (SIGCONT).
    ///
    /// # Errors
    /// When one is not running.
    pub fn resume(&self) -> Result<(), ServiceError> {
        self.each(Broker::resume)
    }

    /// Restarts the stopped brokers with the same ports and data, and waits until they are ready.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn restart(&self) -> Result<(), ServiceError> {
        self.each(Broker::restart)
    }

    /// Replaces a cluster of the default version with an empty one on the same ports, and returns its new id.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn rebuild(&self) -> Result<String, ServiceError> {
        let id = builder::random_cluster_id();
        self.kill();
        self.each(|broker| broker.reformat(&id))?;
        self.restart().map(|()| id)
    }

    /// Creates a topic with a replica on every broker, up to three, and waits until every live broker knows its leaders.
    ///
    /// # Errors
    /// When the cluster rejects the request, for example because the topic exists, or does not respond within a minute.
    pub fn create_topic(&self, name: &str, partitions: i32) -> Result<(), ServiceError> {
        self.create_topic_with(name, partitions, &[])
    }

    /// As [`create_topic`](Self::create_topic), with topic settings such as `("cleanup.policy", "compact")`.
    ///
    /// # Errors
    /// As [`create_topic`](Self::create_topic).
    pub fn create_topic_with(
        &self,
        name: &str,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> Result<(), ServiceError> {
        let replicas = i32::try_from(self.brokers().len()).map_or(3, |brokers| brokers.min(3));
        admin::create_topic(
            &self.direct_bootstrap(),
            name,
            partitions,
            TopicReplication::Fixed(replicas),
            settings,
        )
    }

    /// As [`create_topic_with`](Self::create_topic_with), with the broker ids of each partition's replicas.
    ///
    /// # Errors
    /// As [`create_topic`](Self::create_topic).
    pub fn create_topic_on(
        &self,
        name: &str,
        replicas: &[&[i32]],
        settings: &[(&str, &str)],
    ) -> Result<(), ServiceError> {
        let partitions = i32::try_from(replicas.len()).unwrap_or(i32::MAX);
        admin::create_topic(
            &self.direct_bootstrap(),
            name,
            partitions,
            TopicReplication::Variable(replicas),
            settings,
        )
    }

    /// Deletes a topic and waits until no live broker lists it.
    ///
    /// # Errors
    /// When the cluster rejects the request, for example because there is no such topic, or does not respond within a
    /// minute.
    pub fn delete_topic(&self, name: &str) -> Result<(), ServiceError> {
        admin::delete_topic(&self.direct_bootstrap(), name)
    }

    /// Returns the number of a topic's partitions.
    ///
    /// # Errors
    /// When the cluster does not list the topic within two seconds.
    pub fn partitions(&self, name: &str) -> Result<usize, ServiceError> {
        admin::partitions(&self.direct_bootstrap(), name)
    }

    /// Raises the number of a topic's partitions to `total`, as Kafka's own tools do.
    ///
    /// # Errors
    /// When the cluster rejects the request, or does not respond within a minute.
    pub fn add_partitions(&self, name: &str, total: usize) -> Result<(), ServiceError> {
        admin::add_partitions(&self.direct_bootstrap(), name, total)
    }

    /// Limits the clients that have this `client.id`, and waits until every running broker reports the limit. It
    /// applies to each broker separately, and needs Kafka 2.6 or later.
    ///
    /// # Errors
    /// When the cluster rejects the request or does not respond.
    pub fn set_quota(&self, client_id: &str, quota: Quota) -> Result<(), ServiceError> {
        self.set_quota_of("client-id", client_id, quota)
    }

    /// Like [`set_quota`](Self::set_quota), for all clients of a user together.
    ///
    /// # Errors
    /// As [`set_quota`](Self::set_quota).
    pub fn set_user_quota(&self, user: &str, quota: Quota) -> Result<(), ServiceError> {
        self.set_quota_of("user", user, quota)
    }

    fn set_quota_of(&self, kind: &str, name: &str, quota: Quota) -> Result<(), ServiceError> {
        let running = self.brokers().iter().filter(|broker| broker.pid().is_some());
        quota::set(&running.map(Broker::direct_address).collect::<Vec<_>>(), kind, name, quota)
    }

    fn addresses(&self, address: impl Fn(&Broker) -> String) -> String {
        self.brokers().iter().map(address).collect::<Vec<_>>().join(",")
    }

    /// Applies `action` to all brokers in parallel, because they wait for one another.
    fn each(&self, action: impl Fn(&Broker) -> Result<(), ServiceError> + Sync) -> Result<(), ServiceError> {
        thread::scope(|scope| {
            let threads: Vec<_> =
                self.brokers().iter().map(|broker| scope.spawn(|| action(broker))).collect();
            threads
                .into_iter()
                .try_for_each(|action| action.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })
    }
}
