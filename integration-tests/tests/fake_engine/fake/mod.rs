//! A fake engine whose clusters a test scripts: their logs, assignments and failures.

mod admin;
mod cluster;
mod consumer;
mod control;
mod log;
mod state;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use zms_core::metadata::ClusterSpec;
use zms_sdk::producer::FailureKind;
use zms_sdk_client::{
    engine::{
        AssignmentListener, ClusterAdmin, ConsumerClient, ConsumerSpec, Engine, EngineError,
        GroupDescription, OpenError, Partitioner, ProducerClient, ProducerSpec,
    },
    registry::port::SharedRegistry,
};

use self::{admin::FakeAdmin, consumer::FakeClient, control::FakeControl};
pub(crate) use self::{cluster::FakeCluster, state::Event};

#[derive(Debug, Default)]
pub(crate) struct FakeEngine {
    clusters: Mutex<BTreeMap<String, Arc<FakeCluster>>>,
}

impl FakeEngine {
    pub(crate) fn cluster(&self, name: &str, partitions: i32) -> Arc<FakeCluster> {
        let cluster = Arc::new(FakeCluster::new(name, partitions));
        self.clusters.lock().unwrap().insert(name.to_owned(), Arc::clone(&cluster));
        cluster
    }
}

impl Engine for FakeEngine {
    fn open_producer(&self, _: &ProducerSpec) -> Result<Arc<dyn ProducerClient>, OpenError> {
        unreachable!("consumers only")
    }

    fn open_consumer(
        &self,
        spec: &ConsumerSpec,
        listener: Arc<dyn AssignmentListener>,
    ) -> Result<Box<dyn ConsumerClient>, OpenError> {
        let cluster = Arc::clone(&self.clusters.lock().unwrap()[spec.cluster.name.as_str()]);
        let member = cluster.join(spec)?;
        Ok(Box::new(FakeClient { control: FakeControl { cluster, member }, listener, commit: None }))
    }

    fn probe_consumer(&self, spec: &ConsumerSpec, _: Duration) -> Result<(), EngineError> {
        let rejects = self.clusters.lock().unwrap()[spec.cluster.name.as_str()].state().rejects_probes;
        if rejects { Err(failure(FailureKind::Denied)) } else { Ok(()) }
    }

    fn open_admin(&self, spec: &ClusterSpec) -> Result<Arc<dyn ClusterAdmin>, OpenError> {
        let cluster = Arc::clone(&self.clusters.lock().unwrap()[spec.name.as_str()]);
        if cluster.state().admin_user.as_ref() != spec.properties.get("sasl.username") {
            return Err(OpenError::Config {
                cluster: spec.name.to_string(),
                reason: "wrong user".to_owned(),
            });
        }
        cluster.state().admin_clients += 1;
        Ok(Arc::new(FakeAdmin(FakeControl { cluster, member: usize::MAX })))
    }

    fn open_producer_with_partitioner(
        &self,
        spec: &ProducerSpec,
        _: Partitioner,
    ) -> Result<Arc<dyn ProducerClient>, OpenError> {
        let reason = "its engine does not support a custom partitioner".to_owned();
        Err(OpenError::Config { cluster: spec.cluster.name.to_string(), reason })
    }

    fn check_producer_properties(&self, _: &[(String, String)]) -> Result<(), String> {
        Ok(())
    }

    fn check_consumer_properties(&self, _: &[(String, String)]) -> Result<(), String> {
        Ok(())
    }

    fn missing_feature(&self, _: &str, _: &str) -> Option<&'static str> {
        None
    }

    fn describe_group(&self, _: &ConsumerSpec, _: Duration) -> Result<Option<GroupDescription>, EngineError> {
        Ok(None)
    }

    fn with_registry(&self, _: &SharedRegistry) -> Option<Arc<dyn Engine>> {
        None
    }
}

pub(crate) fn failure(kind: FailureKind) -> EngineError {
    EngineError { kind, reason: format!("scripted: {kind:?}") }
}
