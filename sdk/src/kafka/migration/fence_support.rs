//! Finds out which write fences a cluster permits, without changing anything.

use std::time::Duration;

use zms_core::{
    metadata::name::TopicName,
    migration::{AclFence, ConfigFence, FenceQuery, FenceSupport},
};

use super::{
    super::error::coded,
    KafkaMoves,
    writes::{fence_settings, own_value},
};
use crate::engine::{EngineError, FailureKind, migration::BrokerVersion};
use crate::kafka::ffi::{self, ClusterRight, ConfigEntry, ErrorCode, FenceAcl, Resource};

const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
/// These authorizers decide by ACLs, `super.users` and [`ALLOW_EVERYONE`] alone.
const KAFKA_AUTHORIZERS: [&str; 3] = [
    "kafka.security.auth.SimpleAclAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
];

/// The outer error is a failed request. The inner one is the reason why a fence is unavailable.
type Availability<T> = Result<Result<T, String>, EngineError>;

impl KafkaMoves {
    pub(super) fn available_fences(
        &self,
        topic: &TopicName,
        query: &FenceQuery,
        timeout: Duration,
    ) -> Result<FenceSupport, EngineError> {
        let config = self.config_fence(topic, query.is_chosen, timeout)?;
        let acl = if query.includes_acl {
            self.acl_fence(topic, timeout)?
        } else {
            Err("it was not requested".to_owned())
        };
        Ok(FenceSupport::new(config, acl))
    }

    pub(super) fn config_fence(
        &self,
        topic: &TopicName,
        is_chosen: bool,
        timeout: Duration,
    ) -> Availability<ConfigFence> {
        let entries = self.config_entries(Resource::Topic(topic.as_str()), timeout)?;
        let mut fence = ConfigFence::default();
        fence.previous_limit = own_value(&entries, ConfigFence::LIMIT);
        fence.previous_compression = own_value(&entries, ConfigFence::COMPRESSION);
        if is_chosen {
            return Ok(Ok(fence));
        }
        let version = self.version(topic, timeout)?;
        let too_old = format!(
            "the config fence would stop replication before Kafka 2.6, and the brokers run {version}"
        );
        if version < BrokerVersion::Unknown {
            return Ok(Err(too_old));
        }
        fence.is_limit_only = self.has_old_format(topic, &entries, timeout);
        let settings = fence_settings(&fence);
        match ffi::validate_topic_settings(self.admin.client(), topic.as_str(), &settings, None, timeout) {
            Ok(()) if version == BrokerVersion::Unknown => Ok(Err(too_old)),
            Ok(()) => Ok(Ok(fence)),
            Err(code) => refusal(code, "the config fence", &format!("AlterConfigs on topic {topic}")),
        }
    }

    fn acl_fence(&self, topic: &TopicName, timeout: Duration) -> Availability<AclFence> {
        let client = self.admin.client();
        let permitted = FenceAcl::Probe.delete(client, topic.as_str(), timeout);
        match permitted.and_then(|()| self.check_acls_are_visible(topic, timeout)) {
            Ok(()) => {}
            Err(ErrorCode::SECURITY_DISABLED) => {
                return Ok(Err("the ACL fence needs an authorizer, and the brokers have none".to_owned()));
            }
            Err(code) => return refusal(code, "the ACL fence", "Alter and Describe on the cluster"),
        }
        let brokers = ffi::topic_overview(client, topic.as_str(), timeout).map_err(coded)?.brokers;
        let broker = brokers.first().copied().ok_or_else(|| coded(ErrorCode::ALL_BROKERS_DOWN))?;
        let mut fence = AclFence::default();
        fence.adds_deny =
            !FenceAcl::DenyWrite.exists(client, topic.as_str(), broker, timeout).map_err(coded)?;
        if !ffi::has_acls(client, topic.as_str(), broker, timeout).map_err(coded)? {
            let Some(allows_everyone) = self.allows_everyone(broker, timeout)? else {
                return Ok(Err(format!(
                    "the ACL fence needs Allow ACLs for the topic's clients: the topic has no ACL, and the brokers do not show \
                     whether its consumers rely on {ALLOW_EVERYONE}"
                )));
            };
            fence.adds_allow = allows_everyone;
        }
        Ok(Ok(fence))
    }

    /// Infers [`ALLOW_EVERYONE`], given that this client can describe a topic without ACLs. A wrong guess would either lock
    /// consumers out or open the topic to every user.
    ///
    /// Brokers list the authorizer's settings that are set, but hide their values.
    fn allows_everyone(&self, broker: i32, timeout: Duration) -> Result<Option<bool>, EngineError> {
        let entries = match self.config_entries(Resource::Broker(broker), timeout) {
            Err(error) if error.kind == FailureKind::Denied => return Ok(None),
            entries => entries?,
        };
        let entry = |name| entries.iter().find(|entry| entry.name == name);
        let authorizer = entry("authorizer.class.name").and_then(|entry| entry.value.as_deref());
        Ok(match (entry(ALLOW_EVERYONE), entry("super.users")) {
            (None, Some(_)) => Some(false),
            _ if !authorizer.is_some_and(|class| KAFKA_AUTHORIZERS.contains(&class)) => None,
            (Some(_), None) => Some(true),
            // A client that lacks a right is not a super user.
            _ => {
                let has_right =
                    ClusterRight::ClusterAction.is_granted(self.admin.client(), timeout).map_err(coded)?;
                (has_right == Some(false)).then_some(true)
            }
        })
    }

    /// Fails if the brokers refuse to list ACLs, which librdkafka reports as an empty list.
    pub(super) fn check_acls_are_visible(
        &self,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<(), ErrorCode> {
        match ClusterRight::Describe.is_granted(self.admin.client(), timeout)? {
            Some(true) => Ok(()),
            Some(false) => Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
            // `Alter` implies `Describe`.
            None => match FenceAcl::Probe.delete(self.admin.client(), topic.as_str(), timeout) {
                Err(ErrorCode::SECURITY_DISABLED) => Ok(()),
                result => result,
            },
        }
    }

    pub(super) fn config_entries(
        &self,
        resource: Resource<'_>,
        timeout: Duration,
    ) -> Result<Vec<ConfigEntry>, EngineError> {
        self.admin.request(timeout, |client, left| {
            ffi::describe_configs(client, resource, None, left).map_err(coded)?.answer().map_err(coded)
        })
    }
}

/// Only a definite refusal makes a fence unavailable. A timeout must not lead to an unfenced migration.
fn refusal<T>(code: ErrorCode, fence: &str, right: &str) -> Availability<T> {
    match (code, coded(code).kind) {
        (_, FailureKind::Denied) => Ok(Err(format!("{fence} needs {right}"))),
        (ErrorCode::INVALID_CONFIG | ErrorCode::INVALID_REQUEST, _)
        | (_, FailureKind::Unsuited | FailureKind::Rejected) => {
            Ok(Err(format!("the brokers refuse {fence}: {code}")))
        }
        _ => Err(coded(code)),
    }
}
