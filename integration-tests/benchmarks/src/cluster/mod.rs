//! The cluster that a benchmark runs against.

mod batches;
mod mock;

use zms_integration_tests::{proxy::Traffic, services::KafkaCluster, shape::Shape};

use crate::{Failure, shape::ShapeArgs};

pub(crate) use mock::serve as serve_mock;

/// A running cluster, which stops when this value is dropped.
pub(crate) struct Cluster {
    servers: Servers,
    topics: u32,
}

enum Servers {
    Kafka(KafkaCluster),
    Mock(mock::MockProcess),
}

impl Cluster {
    /// Starts a real Kafka cluster. It has proxies only if a round trip is given, since they take CPU time.
    pub(crate) fn start_kafka(flags: &ShapeArgs) -> Result<Self, Failure> {
        let shape = flags.over(Shape::default());
        let builder = match flags.round_trip {
            Some(_) => shape.cluster(),
            None => KafkaCluster::builder().brokers(shape.replicas),
        };
        // A deleted topic's files go at once. The default delays would remove them during a later measurement.
        let builder = builder.property("log.segment.delete.delay.ms", "100");
        let cluster = builder.property("log.initial.task.delay.ms", "100").start()?;
        Ok(Self { servers: Servers::Kafka(cluster), topics: 0 })
    }

    /// Starts librdkafka's mock cluster.
    pub(crate) fn start_mock() -> Result<Self, Failure> {
        Ok(Self { servers: Servers::Mock(mock::MockProcess::start()?), topics: 0 })
    }

    pub(crate) fn bootstrap(&self) -> String {
        match &self.servers {
            Servers::Kafka(cluster) => cluster.bootstrap(),
            Servers::Mock(process) => process.bootstrap.clone(),
        }
    }

    /// Returns bootstrap servers that bypass the proxies.
    pub(crate) fn direct_bootstrap(&self) -> String {
        match &self.servers {
            Servers::Kafka(cluster) => cluster.direct_bootstrap(),
            Servers::Mock(_) => self.bootstrap(),
        }
    }

    /// Returns the clients' traffic so far, if the cluster has proxies.
    pub(crate) fn traffic(&self) -> Option<Traffic> {
        match &self.servers {
            Servers::Kafka(cluster) => cluster.broker(0).proxy().map(|_| cluster.traffic()),
            Servers::Mock(_) => None,
        }
    }

    /// Returns the process id of a mock cluster.
    pub(crate) fn mock_process(&self) -> Option<u32> {
        match &self.servers {
            Servers::Kafka(_) => None,
            Servers::Mock(mock) => Some(mock.process.id()),
        }
    }

    /// Creates a topic with a new name, and returns the name.
    pub(crate) fn create_topic(&mut self, work: &str, partitions: i32) -> Result<String, Failure> {
        self.topics += 1;
        let topic = format!("bench-{work}-{}", self.topics);
        self.create_topic_named(&topic, partitions)?;
        Ok(topic)
    }

    /// Returns the mean number of records in a topic's batches. A mock does not tell.
    pub(crate) fn batch_size(&self, topic: &str) -> Result<Option<f64>, Failure> {
        match &self.servers {
            Servers::Kafka(cluster) => batches::mean_size(cluster.broker(0).log_directory(), topic),
            Servers::Mock(_) => Ok(None),
        }
    }

    /// Frees a topic's disk space and page cache. A mock's topics are small, and stay.
    pub(crate) fn delete_topic(&self, topic: &str) -> Result<(), Failure> {
        match &self.servers {
            Servers::Kafka(cluster) => Ok(cluster.delete_topic(topic)?),
            Servers::Mock(_) => Ok(()),
        }
    }

    pub(crate) fn create_topic_named(&mut self, topic: &str, partitions: i32) -> Result<(), Failure> {
        match &mut self.servers {
            Servers::Kafka(cluster) => Ok(cluster.create_topic(topic, partitions)?),
            Servers::Mock(process) => process.create_topic(topic, partitions),
        }
    }
}
