//! The Kafka adapter: librdkafka behind the engine port.
//!
//! It translates and decides nothing. A client's properties come from four layers, later ones winning: the SDK's
//! defaults (`partitioner=murmur2_random`, `partition.assignment.strategy=cooperative-sticky`), the cluster's
//! properties, the caller's, and what the SDK relies on and nobody may change: no topic is ever created by accident
//! (`allow.auto.create.topics=false`) and positions move only by explicit commits (`enable.auto.commit=false`,
//! `enable.auto.offset.store=false`). The values `${env:NAME}` and `${file:/path}` are resolved here, at the last
//! moment, and appear in no log, error or `Debug` text.

mod admin;
mod config;
mod connection;
mod consumer;
mod error;
mod features;
pub(crate) mod ffi;
mod logging;
mod metadata;
mod offsets;
mod producer;
#[cfg(test)]
#[cfg(feature = "testing")]
mod tests;
mod tokens;

use std::{error::Error, sync::Arc, time::Duration};

use zms_core::metadata::{
    BrokerKind, ClusterSpec,
    name::{ClusterName, TopicName},
};

use self::tokens::TokenCache;
use crate::engine::{
    AssignmentListener, ClusterAdmin, ConsumerClient, ConsumerSpec, Engine, EngineError, Engines,
    GroupDescription, OpenError, ProducerClient, ProducerSpec,
    migration::{HistoryCopier, MigrationClient, MigrationEngine},
};

pub use self::tokens::Token;

/// Kafka through librdkafka. Clients opened by it are independent of one another.
#[derive(Debug, Clone, Default)]
pub struct KafkaEngine {
    tokens: TokenCache,
}

impl KafkaEngine {
    /// An engine.
    pub fn new() -> Self {
        Self::default()
    }

    /// Asks the application for tokens, for clusters whose `sasl.mechanism` is `OAUTHBEARER`. Needs the feature `ssl`.
    ///
    /// All clients of a cluster share a token for three quarters of its life. The source is called on threads of clients,
    /// which do nothing else meanwhile: it may ask another service, and should answer within some seconds. What it fails
    /// with is logged as a failed authentication, and it is asked again after ten seconds.
    ///
    /// ```
    /// use std::{sync::Arc, time::{Duration, SystemTime}};
    /// use zms_sdk::{Zms, kafka::{KafkaEngine, Token}};
    ///
    /// let engine = KafkaEngine::new().tokens(|_cluster| {
    ///     let jwt = std::fs::read_to_string("/run/secrets/kafka-token")?;
    ///     Ok(Token::new(jwt.trim(), "billing", SystemTime::now() + Duration::from_secs(600)))
    /// });
    /// let builder = Zms::builder().engine(Arc::new(engine));
    /// # let _ = builder;
    /// ```
    #[must_use]
    pub fn tokens(
        mut self,
        source: impl Fn(&ClusterName) -> Result<Token, Box<dyn Error + Send + Sync>> + Send + Sync + 'static,
    ) -> Self {
        self.tokens = TokenCache::from(source);
        self
    }
}

/// The built-in engines. This stands here because the `engine` module must not import an adapter.
impl Default for Engines {
    fn default() -> Self {
        let kafka = Arc::new(KafkaEngine::new());
        Self::empty()
            .with(BrokerKind::Kafka, Arc::clone(&kafka) as _)
            .with_migration(BrokerKind::Kafka, kafka)
    }
}

impl Engine for KafkaEngine {
    fn open_producer(&self, spec: &ProducerSpec) -> Result<Arc<dyn ProducerClient>, OpenError> {
        admin::identity::check(&spec.cluster, &self.tokens)?;
        Ok(Arc::new(producer::KafkaProducer::open(spec, &self.tokens)?))
    }

    fn open_consumer(
        &self,
        spec: &ConsumerSpec,
        listener: Arc<dyn AssignmentListener>,
    ) -> Result<Box<dyn ConsumerClient>, OpenError> {
        admin::identity::check(&spec.cluster, &self.tokens)?;
        Ok(Box::new(consumer::KafkaConsumer::open(spec, listener, &self.tokens)?))
    }

    fn check_producer_properties(&self, properties: &[(String, String)]) -> Result<(), String> {
        config::ClientSettings::check(properties)
    }

    fn check_consumer_properties(&self, properties: &[(String, String)]) -> Result<(), String> {
        config::ClientSettings::check(properties)
    }

    fn missing_feature(&self, property: &str, value: &str) -> Option<&'static str> {
        features::needed_by(property, value)
    }

    fn probe_consumer(&self, spec: &ConsumerSpec, timeout: Duration) -> Result<(), EngineError> {
        consumer::probe::probe_consumer(spec, &self.tokens, timeout)
    }

    fn describe_group(
        &self,
        spec: &ConsumerSpec,
        timeout: Duration,
    ) -> Result<Option<GroupDescription>, EngineError> {
        consumer::describe_group::describe_group(spec, &self.tokens, timeout).map(Some)
    }

    fn open_admin(&self, cluster: &ClusterSpec) -> Result<Arc<dyn ClusterAdmin>, OpenError> {
        Ok(Arc::new(admin::KafkaAdmin::open(cluster, &self.tokens)?))
    }
}

impl MigrationEngine for KafkaEngine {
    fn history_copier(
        &self,
        topic: &TopicName,
        source: &ClusterSpec,
        target: &ClusterSpec,
    ) -> Result<Option<Box<dyn HistoryCopier>>, OpenError> {
        Ok(Some(Box::new(admin::migration::KafkaCopier::new(topic, source, target, &self.tokens)?)))
    }

    fn open_for_moves(&self, cluster: &ClusterSpec) -> Result<Arc<dyn MigrationClient>, OpenError> {
        Ok(Arc::new(admin::migration::KafkaMigrationClient {
            admin: admin::KafkaAdmin::open(cluster, &self.tokens)?,
        }))
    }
}
