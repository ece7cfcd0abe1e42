//! The admin API of the in-memory clusters. It reports only group members, which verification needs.

use std::{collections::BTreeMap, time::Duration};

use super::{brokers::Cluster, *};
use crate::engine::{
    ClusterAdmin, CommittedOffset, EngineError, FailureKind, GroupMember, LogRange, NewTopic, TopicInfo,
};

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
}

pub(super) fn no_response<T>() -> Response<T> {
    Err(EngineError { kind: FailureKind::Unreachable, reason: "no response".to_owned() })
}
