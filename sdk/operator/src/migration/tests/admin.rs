//! The admin API of the in-memory clusters. It reports only group members, which verification needs.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use zms_core::migration::TopicAccess;
use zms_sdk_client::engine::{
    BrokerSettings, Capabilities, ClusterAdmin, CommittedOffset, EngineError, FailureKind, GroupDescription,
    GroupMember, LogRange, NewTopic, TopicInfo,
};

use super::{brokers::Cluster, *};

type Response<T> = Result<T, EngineError>;

impl ClusterAdmin for Cluster {
    /// Assigns one partition to each member, in the order of their client ids.
    fn members(&self, group: &GroupName, topic: &TopicName, _: Duration) -> Response<Vec<GroupMember>> {
        let members = self.brokers.topic(&self.name, topic).unwrap_or_default().members;
        let members = members.into_iter().filter(|(of, _)| of == group).zip(0..);
        let members = members.map(|((_, id), partition)| GroupMember {
            client_id: id.clone(),
            id,
            host: "/10.0.0.1".to_owned(),
            partitions: vec![partition],
        });
        Ok(members.collect())
    }

    fn cluster_id(&self, _: Duration) -> Response<String> {
        no_response()
    }

    fn topic(&self, _: &TopicName, _: Duration) -> Response<Option<TopicInfo>> {
        no_response()
    }

    fn create_topic(&self, _: &NewTopic, _: Duration) -> Response<()> {
        no_response()
    }

    fn topic_settings(&self, _: &TopicName, _: Duration) -> Response<BTreeMap<String, String>> {
        no_response()
    }

    fn log_ranges(&self, _: &TopicName, _: Duration) -> Response<Vec<LogRange>> {
        no_response()
    }

    fn committed(&self, _: &GroupName, _: &TopicName, _: Duration) -> Response<Vec<CommittedOffset>> {
        no_response()
    }

    fn offsets_for_times(&self, _: &TopicName, _: i64, _: Duration) -> Response<Vec<(i32, Option<i64>)>> {
        no_response()
    }

    fn set_positions(
        &self,
        _: &GroupName,
        _: &TopicName,
        _: &[CommittedOffset],
        _: Duration,
    ) -> Response<()> {
        no_response()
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

    fn has_messages(&self, _: &TopicName, _: (i32, Range<i64>), _: Duration) -> Result<bool, EngineError> {
        Ok(true)
    }

    fn describe_group(&self, _: &GroupName, _: Duration) -> Result<Option<GroupDescription>, EngineError> {
        Ok(None)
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

pub(super) fn no_response<T>() -> Response<T> {
    Err(EngineError { kind: FailureKind::Unreachable, reason: "no response".to_owned() })
}
