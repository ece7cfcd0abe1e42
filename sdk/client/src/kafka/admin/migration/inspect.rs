//! The queries of the preflight checks.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use rdkafka::error::RDKafkaErrorCode as Code;
use zms_core::{
    metadata::name::TopicName,
    migration::{Acl, AclOperation, is_fence_config},
};

use super::{
    group_listing::from_every_coordinator,
    log_scan::{has_gaps, logs_end_at},
    queries::partition_ends,
};
use crate::{
    config::secret,
    engine::{
        ClusterAdmin, EngineError, FailureKind,
        inspect::{BrokerGroup, Inspector, Listing, ReadAccess, Replicas},
    },
    kafka::{
        admin::KafkaAdmin,
        error::from_code,
        ffi::{self, ErrorCode},
        metadata::topic_info,
        offsets::position_list,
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
/// From Kafka 4.4, brokers write the dead letters of share groups to a topic with this setting. If the topic
/// rejects a letter, they give up its record all the same.
const TAKES_SHARE_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";

impl Inspector for KafkaAdmin {
    fn topics(&self, timeout: Duration) -> Result<Listing, EngineError> {
        self.request(timeout, |client, left| {
            let topics = ffi::partition_counts(client, left).map_err(from_code)?;
            let (internal, names) =
                topics.into_keys().partition(|name| INTERNAL_TOPICS.contains(&name.as_str()));
            Ok(Listing {
                names,
                internal,
                is_complete: is_authorized(topic_info(client, UNUSED_NAME, left))?,
            })
        })
    }

    fn is_internal(&self, topic: &TopicName, timeout: Duration) -> Result<bool, EngineError> {
        if INTERNAL_TOPICS.contains(&topic.as_str()) {
            return Ok(true);
        }
        match self.topic_settings(topic, timeout) {
            Err(error) if error.kind == FailureKind::UnknownTopic => Ok(false),
            settings => Ok(settings?
                .get(TAKES_SHARE_DEAD_LETTERS)
                .is_some_and(|value| value.eq_ignore_ascii_case("true"))),
        }
    }

    fn groups(&self, timeout: Duration) -> Result<Listing, EngineError> {
        let names = self.request(timeout, |client, left| {
            from_every_coordinator(client, left, |left| ffi::group_names(client, left).map_err(from_code))
        })?;
        // Brokers before Kafka 2.3 do not report rights on the cluster.
        let is_complete =
            self.may_describe_cluster(timeout)? || is_authorized(self.group(UNUSED_NAME, timeout))?;
        Ok(Listing { names, internal: BTreeSet::new(), is_complete })
    }

    fn other_groups(&self, timeout: Duration) -> Result<BTreeMap<String, String>, EngineError> {
        self.request(timeout, |client, left| {
            let list = |left| ffi::protocol_types(client, left).map_err(from_code);
            let mut groups = from_every_coordinator(client, left, list)?;
            let consumers = ffi::group_names(client, left).map_err(from_code)?;
            groups.retain(|name, protocol| protocol != "consumer" && !consumers.contains(name));
            if !groups.is_empty() {
                // A consumer group that was deleted between the two lists would look like a share group.
                let again = ffi::protocol_types(client, left).map_err(from_code)?;
                groups.retain(|name, _| again.contains_key(name));
            }
            Ok(groups)
        })
    }

    fn has_write_fence(&self, topic: &TopicName, timeout: Duration) -> Result<bool, EngineError> {
        if is_fence_config(&self.topic_settings(topic, timeout)?) {
            return Ok(true);
        }
        if self.lacks_authorizer() {
            return Ok(false);
        }
        let acls = self.request(timeout, |client, left| {
            ffi::topic_acls(client, topic.as_str(), left).map_err(from_code)
        })?;
        Ok(acls.iter().any(|Acl { right, allows }| {
            !allows
                && right.operation == AclOperation::Write
                && right.principal == "User:*"
                && right.host == "*"
        }))
    }

    fn group(&self, group: &str, timeout: Duration) -> Result<BrokerGroup, EngineError> {
        self.group_request(timeout, |client, left| ffi::inspect_group(client, group, left))
    }

    fn topic_id(&self, topic: &TopicName, timeout: Duration) -> Result<Option<String>, EngineError> {
        let id = self.request(timeout, |client, left| {
            Ok(ffi::topic_metadata(client, topic.as_str(), left).map_err(from_code)?.id)
        })?;
        Ok(id.map(|id| id.to_string()))
    }

    fn replicas(&self, topic: &TopicName, timeout: Duration) -> Result<Vec<Replicas>, EngineError> {
        let replicas = self.partitions(topic, timeout)?.into_iter().map(|it| Replicas {
            partition: it.id,
            has_leader: it.leader >= 0,
            assigned: it.replicas,
            in_sync: it.in_sync,
        });
        Ok(replicas.collect())
    }

    fn leaders(&self, topic: &TopicName, timeout: Duration) -> Result<BTreeMap<i32, String>, EngineError> {
        let led = self.partitions(topic, timeout)?.into_iter().filter(|it| it.leader >= 0);
        Ok(led.map(|it| (it.id, it.leader.to_string())).collect())
    }

    fn is_replicated(
        &self,
        topic: &TopicName,
        high_watermarks: &[i64],
        timeout: Duration,
    ) -> Result<bool, EngineError> {
        let has_followers = self.replicas(topic, timeout)?.iter().any(|replicas| replicas.assigned != 1);
        if has_followers && !logs_end_at(self, topic, high_watermarks, timeout)? {
            return Ok(false);
        }
        // An offset below the log start is out of range too.
        Ok(partition_ends(self, topic, timeout)?.iter().map(|ends| &ends.high).eq(high_watermarks))
    }

    fn offsets_since(
        &self,
        topic: &TopicName,
        unix_ms: i64,
        timeout: Duration,
    ) -> Result<BTreeMap<i32, i64>, EngineError> {
        let offsets = self.offsets_for_times(topic, unix_ms, timeout)?;
        Ok(offsets.into_iter().filter_map(|(partition, offset)| Some((partition, offset?))).collect())
    }

    fn has_gaps(
        &self,
        topic: &TopicName,
        ranges: &BTreeMap<i32, Range<i64>>,
        timeout: Duration,
    ) -> Result<bool, EngineError> {
        let timeout = timeout.saturating_add(self.latency.allowance());
        has_gaps(self, topic, ranges, timeout)
    }

    fn may_write(&self, topic: &TopicName, timeout: Duration) -> Result<Option<bool>, EngineError> {
        self.write_access.is_granted(&self.cluster, &self.tokens, topic, timeout)
    }

    /// Commits an offset for a partition that cannot exist. Brokers check Read on the group, then Read on the topic, and
    /// only then reject the partition, so nothing is stored.
    fn may_consume(
        &self,
        topic: &TopicName,
        group: &str,
        timeout: Duration,
    ) -> Result<ReadAccess, EngineError> {
        let list = position_list(topic.as_str(), [(i32::MAX, 0)])?;
        self.group_request(timeout, |client, left| {
            let code = match ffi::alter_group_offsets(client, group, &list, left) {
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
        is_authorized(self.topic_settings(topic, timeout))
    }

    fn group_acls(&self, group: &str, timeout: Duration) -> Result<Vec<Acl>, EngineError> {
        self.request(timeout, |client, left| ffi::group_acls(client, group, left).map_err(from_code))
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
