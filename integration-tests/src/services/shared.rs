//! Servers that all tests of one test binary share.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use super::error::ServiceError;
use super::kafka::{KafkaBuilder, KafkaCluster, KafkaVersion};
use super::zookeeper::ZooKeeperServer;

/// One `ZooKeeper` server and the single-broker clusters `a` and `b`. They start on first use and exit with the
/// process.
///
/// They are for tests that do not stop servers. Such tests avoid each other by using [`Shared::unique`] names.
#[derive(Debug)]
pub struct Shared {
    zookeeper: ZooKeeperServer,
    a: KafkaCluster,
    b: KafkaCluster,
}

impl Shared {
    /// Returns the servers. The first call starts them in parallel.
    ///
    /// # Panics
    /// If they fail to start.
    pub fn get() -> &'static Self {
        static SHARED: OnceLock<Shared> = OnceLock::new();
        SHARED.get_or_init(|| {
            Self::start().unwrap_or_else(|error| panic!("the shared servers do not start: {error}"))
        })
    }

    /// Returns `<prefix>-<number>`, which is unique within this process.
    pub fn unique(prefix: &str) -> String {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        format!("{prefix}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns a user of clusters with an authorizer that no other test of this process uses.
    ///
    /// # Panics
    /// When all users are taken.
    pub fn unique_user() -> String {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        assert!(number <= KafkaCluster::USERS, "all test users are taken");
        format!("user-{number}")
    }

    /// Returns a Kafka 2.2.1 cluster, started on first use.
    pub fn oldest() -> &'static KafkaCluster {
        static CLUSTER: OnceLock<KafkaCluster> = OnceLock::new();
        CLUSTER.get_or_init(|| started(KafkaCluster::builder().version(KafkaVersion::V2_2)))
    }

    /// Returns a cluster with an [`authorizer`](KafkaBuilder::authorizer), started on first use.
    pub fn authorized() -> &'static KafkaCluster {
        static CLUSTER: OnceLock<KafkaCluster> = OnceLock::new();
        CLUSTER.get_or_init(|| started(KafkaCluster::builder().authorizer()))
    }

    /// Returns a cluster of two brokers, started on first use.
    pub fn replicated() -> &'static KafkaCluster {
        static CLUSTER: OnceLock<KafkaCluster> = OnceLock::new();
        CLUSTER.get_or_init(|| started(KafkaCluster::builder().brokers(2)))
    }

    /// Returns the `ZooKeeper` server.
    pub fn zookeeper(&self) -> &ZooKeeperServer {
        &self.zookeeper
    }

    /// Returns the first cluster.
    pub fn a(&self) -> &KafkaCluster {
        &self.a
    }

    /// Returns the second cluster.
    pub fn b(&self) -> &KafkaCluster {
        &self.b
    }

    fn start() -> Result<Self, ServiceError> {
        thread::scope(|scope| {
            let a = scope.spawn(|| KafkaCluster::start(1));
            let b = scope.spawn(|| KafkaCluster::start(1));
            let zookeeper = ZooKeeperServer::start()?;
            let join = |cluster: thread::ScopedJoinHandle<'_, _>| {
                cluster.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            };
            Ok(Self { zookeeper, a: join(a)?, b: join(b)? })
        })
    }
}

fn started(builder: KafkaBuilder) -> KafkaCluster {
    builder.start().unwrap_or_else(|error| panic!("a shared cluster does not start: {error}"))
}
