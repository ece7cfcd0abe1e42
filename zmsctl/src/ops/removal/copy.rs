//! A topic on one cluster, as far as its deletion is concerned.

use std::sync::Arc;

use zms_sdk::{ClusterName, TopicName, spi::LogRange};

use crate::ops::{brokers::Brokers, problem::Problem};

pub(crate) struct TopicCopy {
    pub(crate) topic: TopicName,
    pub(crate) brokers: Arc<Brokers>,
    pub(crate) logs: Vec<LogRange>,
    replication: i32,
}

impl TopicCopy {
    /// Returns `None` if the topic does not exist on the cluster.
    pub(crate) async fn read(brokers: Arc<Brokers>, topic: &TopicName) -> Result<Option<Self>, Problem> {
        let Some(info) = brokers.topic(topic).await? else { return Ok(None) };
        let name = topic.clone();
        let logs = brokers
            .request("cannot read the topic's offsets", move |it| it.admin.log_ranges(&name, it.timeout));
        let logs = logs.await?;
        Ok(Some(Self { topic: topic.clone(), brokers, logs, replication: info.replication }))
    }

    pub(crate) fn cluster(&self) -> &ClusterName {
        self.brokers.cluster()
    }

    /// Counts offsets, of which compaction and transactions leave some without a record.
    pub(crate) fn records(&self) -> u64 {
        self.logs.iter().map(|log| log.high.abs_diff(log.low)).sum()
    }

    pub(crate) fn replicas(&self) -> u64 {
        self.logs.len() as u64 * u64::from(self.replication.unsigned_abs())
    }

    /// Deletes the topic unless it has received records since it was read, and waits until it is gone.
    pub(crate) async fn delete(&self) -> Result<(), Problem> {
        let Some(now) = Self::read(Arc::clone(&self.brokers), &self.topic).await? else { return Ok(()) };
        if !now.logs.iter().map(|log| log.high).eq(self.logs.iter().map(|log| log.high)) {
            return Err(Problem::refused(format!(
                "a producer still writes to the topic on {}; stop it first",
                self.cluster()
            )));
        }
        self.brokers.delete(&self.topic).await
    }
}
