//! The fake admin client.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use zms_core::metadata::name::{GroupName, TopicName};
use zms_sdk::spi::{
    ClusterAdmin, CommittedOffset, ConsumerControl, EngineError, LogRange, NewTopic, TopicInfo,
};

use super::control::FakeControl;

/// An admin client with the same view as the members.
#[derive(Debug)]
pub(super) struct FakeAdmin(pub(super) FakeControl);

impl FakeAdmin {
    fn all(&self) -> Result<Vec<i32>, EngineError> {
        self.0.respond(|state| Ok((0..state.partitions()).collect()))
    }
}

impl ClusterAdmin for FakeAdmin {
    fn cluster_id(&self, _: Duration) -> Result<String, EngineError> {
        unreachable!("no test sets a cluster id")
    }

    fn topic(&self, _: &TopicName, _: Duration) -> Result<Option<TopicInfo>, EngineError> {
        let partitions = i32::try_from(self.all()?.len()).unwrap();
        Ok(Some(TopicInfo { partitions, leaderless: Vec::new(), replication: 1 }))
    }

    fn create_topic(&self, _: &NewTopic, _: Duration) -> Result<(), EngineError> {
        unreachable!("consumers create nothing")
    }

    fn topic_settings(&self, _: &TopicName, _: Duration) -> Result<BTreeMap<String, String>, EngineError> {
        unreachable!("consumers do not read topic settings")
    }

    fn has_messages(
        &self,
        _: &TopicName,
        (partition, stretch): (i32, Range<i64>),
        _: Duration,
    ) -> Result<bool, EngineError> {
        self.0.respond(|state| {
            let log = state.log(partition);
            Ok(log.records.iter().any(|record| stretch.contains(&record.offset)))
        })
    }

    fn log_ranges(&self, _: &TopicName, limit: Duration) -> Result<Vec<LogRange>, EngineError> {
        let logs = self.0.log_ranges(&self.all()?, limit)?;
        Ok(logs.into_iter().map(|(_, log)| log).collect())
    }

    fn committed(
        &self,
        _: &GroupName,
        _: &TopicName,
        limit: Duration,
    ) -> Result<Vec<CommittedOffset>, EngineError> {
        self.0.cluster.state().admin_reads += 1;
        self.0.committed(&self.all()?, limit)
    }

    fn offsets_for_times(
        &self,
        _: &TopicName,
        timestamp_ms: i64,
        limit: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        self.0.offsets_for_times(&self.all()?, timestamp_ms, limit)
    }

    fn set_positions(
        &self,
        _: &GroupName,
        _: &TopicName,
        _: &[CommittedOffset],
        _: Duration,
    ) -> Result<(), EngineError> {
        unreachable!("members commit for themselves")
    }
}
