//! The Kafka engine, built on librdkafka. `zms_sdk::kafka` has the precedence of its properties.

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
mod ranges;
#[cfg(test)]
#[cfg(feature = "testing")]
mod tests;
mod tiered;
mod tokens;

use std::{error::Error, sync::Arc, time::Duration};

use zms_core::metadata::{
    ClusterSpec,
    name::{ClusterName, TopicName},
};

use self::tokens::TokenCache;
use crate::{
    engine::{
        AssignmentListener, ClusterAdmin, ConsumerClient, ConsumerSpec, Engine, EngineError,
        GroupDescription, OpenError, Partitioner, ProducerClient, ProducerSpec,
        migration::{HistoryCopier, MigrationClient, MigrationEngine},
    },
    registry::port::SharedRegistry,
};

pub(crate) use self::tokens::LocalTokens;
pub use self::tokens::Token;

/// The engine for Kafka clusters. Its clients are independent of one another.
#[derive(Debug, Clone, Default)]
pub struct KafkaEngine {
    tokens: TokenCache,
}

impl KafkaEngine {
    /// Creates an engine that takes `OAUTHBEARER` tokens from `ZMS_TOKEN_COMMAND` or `ZMS_TOKEN_FILE`.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the token source for clusters whose `sasl.mechanism` is `OAUTHBEARER`. Needs the feature `ssl`.
    ///
    /// All clients of a cluster share a token for three quarters of its lifetime. `source` runs on a
    /// background thread, so it may call another service but should return within seconds. After an error the
    /// clients keep a token that is still valid. Without one they log an authentication failure, and ask
    /// again after 10 s.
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

impl Engine for KafkaEngine {
    fn open_producer(&self, spec: &ProducerSpec) -> Result<Arc<dyn ProducerClient>, OpenError> {
        Ok(Arc::new(producer::WideProducer::open(spec, &self.tokens, None)?))
    }

    fn open_producer_with_partitioner(
        &self,
        spec: &ProducerSpec,
        partitioner: Partitioner,
    ) -> Result<Arc<dyn ProducerClient>, OpenError> {
        Ok(Arc::new(producer::WideProducer::open(spec, &self.tokens, Some(partitioner))?))
    }

    fn open_consumer(
        &self,
        spec: &ConsumerSpec,
        listener: Arc<dyn AssignmentListener>,
    ) -> Result<Box<dyn ConsumerClient>, OpenError> {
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
        consumer::probe::describe_group(spec, &self.tokens, timeout).map(Some)
    }

    fn open_admin(&self, cluster: &ClusterSpec) -> Result<Arc<dyn ClusterAdmin>, OpenError> {
        Ok(Arc::new(admin::KafkaAdmin::open(cluster, &self.tokens)?))
    }

    fn with_registry(&self, _: &SharedRegistry) -> Option<Arc<dyn Engine>> {
        None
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
        Ok(Arc::new(admin::KafkaAdmin::open(cluster, &self.tokens)?))
    }

    fn with_registry(&self, _: &SharedRegistry) -> Option<Arc<dyn MigrationEngine>> {
        None
    }
}
