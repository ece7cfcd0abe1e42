//! The cache of an admin client that serves a single dry run of many migrations.
//!
//! The checks of one topic would otherwise request its metadata and its configs again and again, and connect
//! a new consumer to sample its records. A running migration must see every change, so its client keeps
//! nothing.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use rdkafka::client::DefaultClientContext;
use zms_core::metadata::name::TopicName;

use super::KafkaAdmin;
use crate::{
    engine::{EngineError, migration::BrokerVersion},
    kafka::ffi::{self, ConfigEntry, Consumer, ErrorCode, Resource, TopicOverview},
};

type Reader = Consumer<DefaultClientContext>;

#[derive(Default)]
pub(super) struct DryRunCache {
    /// The first definite response for each topic.
    topics: Mutex<HashMap<TopicName, Result<TopicOverview, ErrorCode>>>,
    configs: Mutex<HashMap<String, Vec<ConfigEntry>>>,
    /// Every broker runs Kafka 2.6 or later. Any other result may depend on the rights on a topic.
    has_current_brokers: AtomicBool,
    /// Consumers without an assignment. There are at most as many as there were concurrent requests.
    readers: Mutex<Vec<Reader>>,
}

impl KafkaAdmin {
    pub(super) fn overview(&self, topic: &TopicName, timeout: Duration) -> Result<TopicOverview, ErrorCode> {
        let fetch = || ffi::topic_overview(self.client(), topic.as_str(), timeout);
        let Some(cache) = self.dry_run.get() else { return fetch() };
        if let Some(known) = cache.topics.lock().get(topic) {
            return known.clone();
        }
        let response = fetch();
        let is_missing =
            matches!(response, Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC));
        if response.is_ok() || is_missing {
            cache.topics.lock().insert(topic.clone(), response.clone());
        }
        response
    }

    /// Asks any broker for the configs of a topic, or a broker for its own.
    pub(super) fn configs(
        &self,
        resource: Resource<'_>,
        timeout: Duration,
    ) -> Result<Vec<ConfigEntry>, ErrorCode> {
        let fetch = || ffi::describe_configs(self.client(), resource, None, timeout)?.response();
        let (Some(cache), Resource::Topic(topic)) = (self.dry_run.get(), resource) else { return fetch() };
        if let Some(known) = cache.configs.lock().get(topic) {
            return Ok(known.clone());
        }
        let entries = fetch()?;
        cache.configs.lock().insert(topic.to_owned(), entries.clone());
        Ok(entries)
    }

    pub(super) fn version_or(
        &self,
        fetch: impl FnOnce() -> Result<BrokerVersion, EngineError>,
    ) -> Result<BrokerVersion, EngineError> {
        let Some(cache) = self.dry_run.get() else { return fetch() };
        if cache.has_current_brokers.load(Relaxed) {
            return Ok(BrokerVersion::From2_6);
        }
        let version = fetch()?;
        cache.has_current_brokers.fetch_or(version == BrokerVersion::From2_6, Relaxed);
        Ok(version)
    }

    /// Returns a consumer that [`release_reader`](Self::release_reader) has kept.
    pub(super) fn idle_reader(&self) -> Option<Reader> {
        self.dry_run.get()?.readers.lock().pop()
    }

    /// Keeps a consumer that has had no error for the next topic, or closes it.
    pub(super) fn release_reader(&self, reader: Reader) {
        if let Some(cache) = self.dry_run.get()
            && reader.unassign().is_ok()
        {
            cache.readers.lock().push(reader);
        }
    }
}
