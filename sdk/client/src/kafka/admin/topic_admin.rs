//! Measures, changes and deletes topics.

use std::{collections::BTreeMap, time::Duration};

use rdkafka::error::RDKafkaErrorCode as Code;
use zms_core::metadata::name::TopicName;

use super::{KafkaAdmin, end_offsets::list_offsets, throttle::Waiting};
use crate::{
    engine::{
        ClusterAdmin, EngineError, FailureKind,
        topic_admin::{Footprint, TopicAdmin},
    },
    kafka::{
        error::{failure, from_client_error, from_code},
        ffi::{self, End, ErrorCode, ListEntry},
    },
};

const AUTO_CREATION: &str = "auto.create.topics.enable";

impl TopicAdmin for KafkaAdmin {
    fn footprint(&self, timeout: Duration) -> Result<Footprint, EngineError> {
        self.request(timeout, |client, left| ffi::footprint(client, left).map_err(from_code))
    }

    fn messages_since(
        &self,
        topics: &[TopicName],
        times_ms: &[i64],
        timeout: Duration,
    ) -> Result<Vec<Result<Vec<u64>, EngineError>>, EngineError> {
        let ends = self.end_offsets(topics, timeout);
        // A partition without a record since one time has none since a later one, so it is not asked again.
        let mut active = BTreeMap::new();
        for (index, ends) in ends.iter().enumerate() {
            let written = (0..).zip(ends.iter().flatten()).filter(|(_, end)| **end > 0);
            active
                .extend(written.map(|(partition, end)| ((topics[index].as_str(), partition), (index, *end))));
        }
        let mut counts: Vec<_> = ends.iter().map(|it| it.clone().map(|_| vec![0; times_ms.len()])).collect();
        let mut found = BTreeMap::<(String, i32), ListEntry>::new();
        for (window, &time) in times_ms.iter().enumerate() {
            // The first record since one time is also the first since any later one, up to its own timestamp.
            found.retain(|_, entry| entry.timestamp_ms >= Some(time));
            let mut open: Vec<_> = active.keys().copied().collect();
            open.retain(|(topic, partition)| !found.contains_key(&((*topic).to_owned(), *partition)));
            found.extend(
                self.request(timeout, |client, left| list_offsets(client, &open, End::Since(time), left))?,
            );
            active.retain(|(topic, partition), (index, end)| {
                let offset = match found.get(&((*topic).to_owned(), *partition)) {
                    Some(entry) if entry.error != ErrorCode::NO_ERROR => Err(from_code(entry.error)),
                    // librdkafka leaves the time in place of the offset if the leader does not respond.
                    Some(entry) if entry.offset != time => Ok(entry.offset),
                    _ => Err(failure(
                        FailureKind::Unreachable,
                        format!("no leader of {topic}/{partition} responded"),
                    )),
                };
                match (offset, &mut counts[*index]) {
                    (Ok(offset), Ok(counts)) if (0..*end).contains(&offset) => {
                        counts[window] += end.abs_diff(offset);
                        return true;
                    }
                    (Err(error), counts) => *counts = Err(error),
                    _ => {}
                }
                false
            });
        }
        Ok(counts)
    }

    fn creates_topics_on_demand(&self, timeout: Duration) -> Result<bool, EngineError> {
        let brokers = self.broker_settings(timeout)?;
        let values: Vec<_> = brokers.iter().filter_map(|broker| broker.settings.get(AUTO_CREATION)).collect();
        if values.iter().any(|value| *value != "false") {
            return Ok(true);
        }
        let live = self.request(timeout, |client, left| {
            ffi::ping(client, super::PROBE_TOPIC, left).map_err(from_code)
        })?;
        if values.len() < live.len() {
            return Err(failure(FailureKind::Other, format!("not every broker reports {AUTO_CREATION}")));
        }
        Ok(false)
    }

    fn alter_topic(
        &self,
        topic: &TopicName,
        settings: &BTreeMap<String, Option<String>>,
        validate_only: bool,
        timeout: Duration,
    ) -> Result<(), EngineError> {
        let settings: Vec<_> =
            settings.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
        // The request is idempotent, so it may be repeated after a throttle.
        self.request(timeout, |client, left| {
            ffi::alter_topic(client, topic.as_str(), &settings, validate_only, left).map_err(|error| {
                match error.code.known() {
                    Some(Code::InvalidConfig | Code::InvalidRequest | Code::PolicyViolation)
                        if !error.text.is_empty() =>
                    {
                        failure(FailureKind::Rejected, error.text)
                    }
                    _ => from_client_error(&error),
                }
            })
        })?;
        if !validate_only {
            self.await_settings(topic, &settings, timeout);
        }
        Ok(())
    }

    /// A deletion counts against the same quota as a creation.
    fn delete_topic(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        self.request_creation(timeout, Waiting::Before, |client, left| {
            ffi::delete_topic(client, topic.as_str(), left).map_err(|error| from_client_error(&error))
        })?;
        self.await_existence(topic, false, timeout);
        Ok(())
    }

    fn shared_with(&self, _: &TopicName, _: Duration) -> Result<Option<String>, EngineError> {
        Ok(None)
    }
}
