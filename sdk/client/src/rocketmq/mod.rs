//! The `RocketMQ` engine, for brokers from version 4.1 on. Needs the feature `rocketmq`.
//!
//! It has its own client for the remoting protocol. The published crates need a 5.x proxy, lack queue locks or require a newer
//! Rust, and a full client would hide the ordering, retries and rebalances that the SDK must control.
//!
//! A partition is one queue of one broker. `sasl.username` and `sasl.password` are the access key and its
//! secret. TLS has the properties of Kafka, and needs the feature `ssl`. Other properties without an
//! equivalent are ignored.

mod admin;
mod assignor;
mod broker;
mod cluster;
mod config;
mod connection;
mod consumer;
mod error;
mod group;
mod io_thread;
mod layout;
mod layout_store;
mod log_search;
mod log_store;
mod lookup;
mod name_server;
mod names;
mod producer;
mod protocol;
mod replication;
mod route;
#[cfg(test)]
mod stored_data;
mod table;
#[cfg(feature = "ssl")]
mod tls;

use std::{
    panic::{RefUnwindSafe, UnwindSafe},
    sync::{Arc, Weak},
    time::Duration,
};

use zms_core::metadata::{ClusterSpec, name::TopicName};

use self::{
    admin::RocketMqAdmin, consumer::RocketMqConsumer, layout_store::Reliance, producer::RocketMqProducer,
};
use crate::engine::{
    AssignmentListener, Capabilities, ClusterAdmin, ConsumerClient, ConsumerSpec, Engine, EngineError,
    GroupDescription, OpenError, Partitioner, ProducerClient, ProducerSpec,
    migration::{HistoryCopier, MigrationClient, MigrationEngine},
};
use crate::registry::port::{Registry, SharedRegistry};

const CAPABILITIES: Capabilities = Capabilities {
    delay_levels: true,
    topic_settings: false,
    stable_cluster_id: false,
    readable_when_fenced: false,
    history_copy: false,
    commit_metadata: false,
};

/// The engine for `RocketMQ` clusters. [`Engines::default`](crate::engine::Engines) includes it.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RocketMqEngine {
    registry: Option<Weak<dyn Registry>>,
}

// The engine only passes the registry on to its clients.
impl UnwindSafe for RocketMqEngine {}
impl RefUnwindSafe for RocketMqEngine {}

impl RocketMqEngine {
    /// Creates the engine.
    pub fn new() -> Self {
        Self::default()
    }
}

impl Engine for RocketMqEngine {
    fn open_producer(&self, spec: &ProducerSpec) -> Result<Arc<dyn ProducerClient>, OpenError> {
        Ok(Arc::new(RocketMqProducer::open(self, spec, None)?))
    }

    fn open_producer_with_partitioner(
        &self,
        spec: &ProducerSpec,
        partitioner: Partitioner,
    ) -> Result<Arc<dyn ProducerClient>, OpenError> {
        Ok(Arc::new(RocketMqProducer::open(self, spec, Some(partitioner))?))
    }

    fn open_consumer(
        &self,
        spec: &ConsumerSpec,
        listener: Arc<dyn AssignmentListener>,
    ) -> Result<Box<dyn ConsumerClient>, OpenError> {
        Ok(Box::new(RocketMqConsumer::open(self, spec, listener)?))
    }

    fn probe_consumer(&self, spec: &ConsumerSpec, timeout: Duration) -> Result<(), EngineError> {
        consumer::probe(self, spec, timeout)
    }

    fn open_admin(&self, cluster: &ClusterSpec) -> Result<Arc<dyn ClusterAdmin>, OpenError> {
        Ok(Arc::new(RocketMqAdmin::open(self, cluster, Reliance::Patient)?))
    }

    fn with_registry(&self, registry: &SharedRegistry) -> Option<Arc<dyn Engine>> {
        Some(Arc::new(Self { registry: Some(Arc::downgrade(registry)) }))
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
}

impl MigrationEngine for RocketMqEngine {
    fn open_for_moves(&self, cluster: &ClusterSpec) -> Result<Arc<dyn MigrationClient>, OpenError> {
        Ok(Arc::new(RocketMqAdmin::open(self, cluster, Reliance::Required)?))
    }

    fn with_registry(&self, registry: &SharedRegistry) -> Option<Arc<dyn MigrationEngine>> {
        Some(Arc::new(Self { registry: Some(Arc::downgrade(registry)) }))
    }

    fn history_copier(
        &self,
        _: &TopicName,
        _: &ClusterSpec,
        _: &ClusterSpec,
    ) -> Result<Option<Box<dyn HistoryCopier>>, OpenError> {
        Ok(None)
    }
}
