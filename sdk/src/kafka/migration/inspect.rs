//! The queries of the preflight checks.

use std::{
    collections::BTreeMap,
    ops::Range,
    thread,
    time::{Duration, Instant},
};

use rdkafka::{Offset, TopicPartitionList, client::Client, error::RDKafkaErrorCode as Code};
use zms_core::{metadata::name::TopicName, migration::Acl};

use super::{
    super::{
        admin::topic_info,
        error::{coded, deadline, failure, reported, translated},
    },
    KafkaMoves,
};
use crate::kafka::ffi::{self, ErrorCode};
use crate::{
    config::secret,
    engine::{
        ClusterAdmin, EngineError, FailureKind,
        inspect::{BrokerGroup, Inspector, Listing, ReadAccess, Replicas},
    },
};

/// A name that only a wildcard ACL matches. A client that may describe it sees every topic, or every group.
const UNUSED_NAME: &str = "0-zms-visibility-probe";
/// The topics that brokers create for themselves.
const INTERNAL_TOPICS: [&str; 5] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "__remote_log_metadata",
    "__cluster_metadata",
];

const RETRY_BACKOFF: Duration = Duration::from_millis(100);

impl KafkaMoves {
    /// Retries while a group's coordinator moves or loads, as it does after the first group request to a new cluster.
    fn coordinator_request<T>(
        &self,
        timeout: Duration,
        send: impl Fn(&Client, Duration) -> Result<T, ErrorCode>,
    ) -> Result<T, EngineError> {
        let is_transient = |code: ErrorCode| {
            matches!(
                code.known(),
                Some(Code::NotCoordinator | Code::CoordinatorNotAvailable | Code::CoordinatorLoadInProgress)
            )
        };
        let deadline = deadline(timeout);
        let left = || deadline.saturating_duration_since(Instant::now());
        loop {
            let response =
                self.admin.group_request(left(), |client, timeout| match send(client, timeout) {
                    Err(code) if is_transient(code) && left() > RETRY_BACKOFF => Ok(None),
                    response => response.map(Some).map_err(coded),
                })?;
            match response {
                Some(response) => return Ok(response),
                None => thread::sleep(RETRY_BACKOFF),
            }
        }
    }
}

impl Inspector for KafkaMoves {
    fn topics(&self, timeout: Duration) -> Result<Listing, EngineError> {
        self.admin.request(timeout, |client, left| {
            let mut names = ffi::topic_names(client, left).map_err(coded)?;
            names.retain(|name| !INTERNAL_TOPICS.contains(&name.as_str()));
            Ok(Listing { names, is_complete: is_authorized(topic_info(client, UNUSED_NAME, left))? })
        })
    }

    fn groups(&self, timeout: Duration) -> Result<Listing, EngineError> {
        let names =
            self.admin.request(timeout, |client, left| ffi::group_names(client, left).map_err(coded))?;
        // Brokers before Kafka 2.3 do not report rights on the cluster.
        let is_complete = ffi::may_describe_cluster(self.admin.client(), timeout).map_err(coded)?
            || is_authorized(self.group(UNUSED_NAME, timeout))?;
        Ok(Listing { names, is_complete })
    }

    fn group(&self, group: &str, timeout: Duration) -> Result<BrokerGroup, EngineError> {
        self.coordinator_request(timeout, |client, left| ffi::inspect_group(client, group, left))
    }

    fn replicas(&self, topic: &TopicName, timeout: Duration) -> Result<Vec<Replicas>, EngineError> {
        let partitions = self.admin.request(timeout, |client, left| {
            ffi::topic_partitions(client, topic.as_str(), left).map_err(coded)
        })?;
        let replicas = partitions.iter().map(|it| Replicas {
            partition: it.id,
            has_leader: it.leader >= 0,
            assigned: it.replicas,
            in_sync: it.in_sync,
        });
        Ok(replicas.collect())
    }

    fn is_replicated(
        &self,
        topic: &TopicName,
        high_watermarks: &[i64],
        timeout: Duration,
    ) -> Result<bool, EngineError> {
        let has_followers = self.replicas(topic, timeout)?.iter().any(|replicas| replicas.assigned != 1);
        if has_followers && !self.logs_end_at(topic, high_watermarks, timeout)? {
            return Ok(false);
        }
        // An offset below the log start is out of range too.
        Ok(self.ends(topic, timeout)?.iter().map(|ends| &ends.high).eq(high_watermarks))
    }

    fn offsets_since(
        &self,
        topic: &TopicName,
        unix_ms: i64,
        timeout: Duration,
    ) -> Result<BTreeMap<i32, i64>, EngineError> {
        let offsets = self.admin.offsets_for_times(topic, unix_ms, timeout)?;
        Ok(offsets.into_iter().filter_map(|(partition, offset)| Some((partition, offset?))).collect())
    }

    fn has_gaps(
        &self,
        topic: &TopicName,
        ranges: &BTreeMap<i32, Range<i64>>,
        timeout: Duration,
    ) -> Result<bool, EngineError> {
        let deadline = deadline(timeout);
        let reader = self.reader(topic).map_err(|error| failure(FailureKind::Other, error.to_string()))?;
        let mut starts = TopicPartitionList::new();
        for (partition, range) in ranges {
            let added = starts.add_partition_offset(topic.as_str(), *partition, Offset::Offset(range.start));
            added.map_err(|error| translated(&error))?;
        }
        reader.assign(&starts).map_err(coded)?;
        let mut unread = ranges.clone();
        while unread.values().any(|range| !range.is_empty()) {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(coded(ErrorCode::OPERATION_TIMED_OUT));
            }
            match reader.poll(left, |record| (record.partition(), record.offset())) {
                Some(Ok((partition, offset))) => {
                    let expected = unread.get_mut(&partition).and_then(Iterator::next);
                    if expected.is_some_and(|expected| expected < offset) {
                        return Ok(true);
                    }
                }
                // A marker at the end of the log only shows in the consumer's position.
                Some(Err(error)) if error.code == ErrorCode::PARTITION_EOF => {
                    let position = |partition| ffi::position(reader.client(), topic.as_str(), partition);
                    if unread.iter().any(|(at, range)| !range.is_empty() && position(*at) > Some(range.start))
                    {
                        return Ok(true);
                    }
                }
                // The reader never joins its group.
                Some(Err(error)) if error.code.known() != Some(Code::GroupAuthorizationFailed) => {
                    return Err(reported(&error));
                }
                _ => {}
            }
        }
        Ok(false)
    }

    fn may_write(&self, topic: &TopicName, timeout: Duration) -> Result<Option<bool>, EngineError> {
        self.admin
            .request(timeout, |client, left| ffi::may_write(client, topic.as_str(), left).map_err(coded))
    }

    /// Commits an offset for a partition that cannot exist. Brokers check Read on the group, then Read on the topic, and
    /// only then reject the partition, so nothing is stored.
    fn may_consume(
        &self,
        topic: &TopicName,
        group: &str,
        timeout: Duration,
    ) -> Result<ReadAccess, EngineError> {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(topic.as_str(), i32::MAX, Offset::Offset(0))
            .map_err(|error| translated(&error))?;
        self.coordinator_request(timeout, |client, left| {
            let code = match ffi::set_group_positions(client, group, &list, left) {
                Ok(entries) => entries.first().map_or(ErrorCode::FAIL, |entry| entry.error),
                Err(code) => code,
            };
            match code.known() {
                Some(Code::UnknownTopicOrPartition) => Ok(ReadAccess::Allowed),
                Some(Code::GroupAuthorizationFailed) => Ok(ReadAccess::GroupDenied),
                Some(Code::TopicAuthorizationFailed) => Ok(ReadAccess::TopicDenied),
                _ => Err(code),
            }
        })
    }

    fn may_describe_configs(&self, topic: &TopicName, timeout: Duration) -> Result<bool, EngineError> {
        is_authorized(self.admin.topic_settings(topic, timeout))
    }

    fn group_acls(&self, group: &str, timeout: Duration) -> Result<Vec<Acl>, EngineError> {
        self.admin.request(timeout, |client, left| ffi::group_acls(client, group, left).map_err(coded))
    }

    fn shared_principal(&self) -> Option<String> {
        let property = |name| self.cluster.properties.get(name).map(String::as_str);
        let protocol = property("security.protocol").unwrap_or("plaintext").to_ascii_lowercase();
        let user = match protocol.as_str() {
            "plaintext" => "ANONYMOUS",
            "sasl_plaintext" | "sasl_ssl" => {
                property("sasl.username").filter(|user| !secret::is_reference(user))?
            }
            _ => return None,
        };
        Some(format!("User:{user}"))
    }
}

/// Brokers check rights before existence, so a request about a missing topic was authorized.
fn is_authorized<T>(response: Result<T, EngineError>) -> Result<bool, EngineError> {
    match response {
        Err(error) if error.kind == FailureKind::Denied => Ok(false),
        Err(error) if error.kind != FailureKind::UnknownTopic => Err(error),
        _ => Ok(true),
    }
}
