//! The cache of an admin client that serves a single dry run of many migrations.
//!
//! The checks of one topic would otherwise request its metadata and its configs again and again, and connect
//! a new consumer to sample its records. A running migration must see every change, so its client keeps
//! nothing.

mod read_ahead;

use std::{
    collections::HashMap,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rdkafka::{TopicPartitionList, client::DefaultClientContext};
use zms_core::metadata::name::TopicName;

use self::read_ahead::ReadAhead;
use super::{KafkaAdmin, migration::log_scan::reader_group};
use crate::{
    engine::{ClusterAdmin, EngineError, migration::BrokerVersion},
    kafka::{
        config::ClientSettings,
        error::from_code,
        ffi::{
            self, ConfigEntry, Consumer, ErrorCode, Overviews, Resource, TopicOverview, deadline, remaining,
        },
        tiered::is_tiered,
    },
};

pub(super) type Reader = Consumer<DefaultClientContext>;

#[derive(Default)]
pub(super) struct DryRunCache {
    /// Every topic that the client may describe, or `None` if the request has failed.
    listing: OnceLock<Option<Overviews>>,
    /// The first definite response for each topic that the listing leaves open.
    topics: Mutex<HashMap<TopicName, Result<TopicOverview, ErrorCode>>>,
    ends: Mutex<ReadAhead>,
    configs: Mutex<HashMap<String, Vec<ConfigEntry>>>,
    /// Every broker runs Kafka 2.6 or later. Any other result may depend on the rights on a topic.
    has_current_brokers: AtomicBool,
    /// The brokers have reported that they check no ACLs.
    lacks_authorizer: AtomicBool,
    /// Consumers without an assignment. There are at most as many as there were concurrent requests.
    readers: Mutex<Vec<Reader>>,
}

impl KafkaAdmin {
    pub(super) fn overview(&self, topic: &TopicName, timeout: Duration) -> Result<TopicOverview, ErrorCode> {
        let deadline = deadline(timeout);
        let fetch = || ffi::topic_overview(self.client(), topic.as_str(), remaining(deadline));
        let Some(cache) = self.dry_run.get() else { return fetch() };
        let listing = cache.listing.get_or_init(|| ffi::topic_overviews(self.client(), timeout / 2).ok());
        match listing.as_ref().map(|listing| listing.get(topic.as_str())) {
            Some(Some(Ok(listed))) => return Ok(listed.clone()),
            // An authorizer also leaves out the topics that the client may not describe.
            Some(None) if self.lacks_authorizer() => return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            _ => {}
        }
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

    /// Returns `true` if this dry run has [found](Self::note_missing_authorizer) no authorizer.
    pub(super) fn lacks_authorizer(&self) -> bool {
        self.dry_run.get().is_some_and(|cache| cache.lacks_authorizer.load(Relaxed))
    }

    pub(super) fn note_missing_authorizer(&self) {
        if let Some(cache) = self.dry_run.get() {
            cache.lacks_authorizer.store(true, Relaxed);
        }
    }

    /// Runs `read` on a consumer that other topics use too, and that is assigned `positions`. Returns `None`
    /// outside a dry run, and for a topic that may be tiered, whose fetches need a longer wait.
    pub(super) fn with_shared_reader<T>(
        &self,
        topic: &TopicName,
        positions: &TopicPartitionList,
        timeout: Duration,
        read: impl FnOnce(&Reader) -> Result<T, EngineError>,
    ) -> Result<Option<T>, EngineError> {
        let Some(cache) = self.dry_run.get() else { return Ok(None) };
        if !self.topic_settings(topic, timeout).is_ok_and(|it| !it.is_empty() && !is_tiered(&it)) {
            return Ok(None);
        }
        let idle = cache.readers.lock().pop();
        let reader = idle.map_or_else(|| self.open_shared_reader(topic, timeout), Ok)?;
        reader.assign(positions).map_err(from_code)?;
        // A connected consumer would otherwise look for the leaders only at its next scan, after up to 1 s.
        ffi::topic_overview(reader.client(), topic.as_str(), timeout).map_err(from_code)?;
        let result = read(&reader)?;
        if reader.unassign().is_ok() {
            cache.readers.lock().push(reader);
        }
        Ok(Some(result))
    }

    fn open_shared_reader(&self, topic: &TopicName, timeout: Duration) -> Result<Reader, EngineError> {
        // The last fetch for one topic is empty, and the first one for the next topic has to wait for it.
        let configure = |settings: ClientSettings| settings.read_committed().with_short_fetch_wait();
        let reader = self.open_consumer(&reader_group(topic), configure)?;
        self.confirm_identity(reader.client(), timeout)?;
        Ok(reader)
    }
}
