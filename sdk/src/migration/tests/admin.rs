//! An engine that also reports group members, which verification needs.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use zms_core::{
    metadata::ClusterSpec,
    migration::{BrokerAction, BrokerQuery, BrokerResponse},
};

use super::*;
use crate::engine::{
    ClusterAdmin, CommittedOffset, EngineError, FailureKind, GroupMember, LogRange, NewTopic, OpenError,
    TopicInfo, migration::MigrationClient,
};

type Response<T> = Result<T, EngineError>;

#[derive(Debug, Clone)]
pub(super) struct AdminEngine {
    pub(super) brokers: Brokers,
    pub(super) hides_commits: Arc<AtomicBool>,
}

impl MigrationEngine for AdminEngine {
    fn open_for_moves(&self, spec: &ClusterSpec) -> Result<Arc<dyn MigrationClient>, OpenError> {
        let inner = self.brokers.open_for_moves(spec)?;
        Ok(Arc::new(AdminClient { engine: self.clone(), cluster: spec.name.clone(), inner }))
    }
}

#[derive(Debug)]
struct AdminClient {
    engine: AdminEngine,
    cluster: ClusterName,
    inner: Arc<dyn MigrationClient>,
}

impl MigrationClient for AdminClient {
    fn answer(&self, topic: &TopicName, query: &BrokerQuery, timeout: Duration) -> Response<BrokerResponse> {
        if matches!(query, BrokerQuery::Committed { .. }) && self.engine.hides_commits.load(Relaxed) {
            return no_response();
        }
        self.inner.answer(topic, query, timeout)
    }

    fn carry_out(&self, topic: &TopicName, action: &BrokerAction, timeout: Duration) -> Response<()> {
        self.inner.carry_out(topic, action, timeout)
    }

    fn admin(&self) -> Option<&dyn ClusterAdmin> {
        Some(self)
    }
}

impl ClusterAdmin for AdminClient {
    /// Assigns one partition to each member, in the order of their client ids.
    fn members(&self, group: &GroupName, topic: &TopicName, _: Duration) -> Response<Vec<GroupMember>> {
        let members = self.engine.brokers.topic(&self.cluster, topic).unwrap_or_default().members;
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

fn no_response<T>() -> Response<T> {
    Err(EngineError { kind: FailureKind::Unreachable, reason: "no response".to_owned() })
}
