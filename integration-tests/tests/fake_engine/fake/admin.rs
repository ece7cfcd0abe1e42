//! The fake admin client.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use zms_core::{
    metadata::name::{GroupName, TopicName},
    migration::TopicAccess,
};
use zms_sdk_client::engine::{
    BrokerSettings, Capabilities, ClusterAdmin, CommittedOffset, ConsumerControl, EngineError,
    GroupDescription, GroupMember, LogRange, NewTopic, TopicInfo,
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

    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    fn broker_settings(&self, _: Duration) -> Result<Vec<BrokerSettings>, EngineError> {
        Ok(Vec::new())
    }

    fn access(&self, _: &TopicName, _: Duration) -> Result<TopicAccess, EngineError> {
        Ok(TopicAccess::Untold)
    }

    fn end_offsets(&self, topics: &[TopicName], timeout: Duration) -> Vec<Result<Vec<i64>, EngineError>> {
        let ends = |topic| Ok(self.log_ranges(topic, timeout)?.iter().map(|log| log.high).collect());
        topics.iter().map(ends).collect()
    }

    fn describe_group(&self, _: &GroupName, _: Duration) -> Result<Option<GroupDescription>, EngineError> {
        Ok(None)
    }

    fn members(&self, _: &GroupName, _: &TopicName, _: Duration) -> Result<Vec<GroupMember>, EngineError> {
        Ok(Vec::new())
    }

    fn create_group(&self, _: &GroupName, _: &TopicName, _: Duration) -> Result<(), EngineError> {
        Ok(())
    }

    fn brokers_without_group(&self, _: &GroupName, _: Duration) -> Result<Vec<String>, EngineError> {
        Ok(Vec::new())
    }

    fn try_offset_reads(&self, _: Duration) -> Result<(), EngineError> {
        Ok(())
    }

    fn try_delivery_reads(&self, _: Duration) -> Result<(), EngineError> {
        Ok(())
    }

    fn forget_broker(&self, _: &str, _: Duration) -> Result<Option<Vec<String>>, EngineError> {
        Ok(None)
    }
}
