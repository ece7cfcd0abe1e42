//! Finds out which write fences a cluster permits, without changing anything.

use std::time::Duration;

use zms_core::{
    metadata::name::TopicName,
    migration::{AclFence, ConfigFence, FenceQuery, FenceSupport},
};

use super::{
    topic_config::config_entries,
    version::{has_old_format, oldest_broker_version},
    write_fence::{fence_settings, own_value},
};
use crate::{
    engine::{EngineError, FailureKind, migration::BrokerVersion},
    kafka::{
        admin::KafkaAdmin,
        error::from_code,
        ffi::{self, ClusterRight, ErrorCode, FenceAcl, Resource},
    },
};

const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
/// These authorizers decide by ACLs, `super.users` and [`ALLOW_EVERYONE`] alone.
const KAFKA_AUTHORIZERS: [&str; 3] = [
    "kafka.security.auth.SimpleAclAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
];

/// The outer error is a failed request. The inner one is the reason why a fence is unavailable.
type Availability<T> = Result<Result<T, String>, EngineError>;

pub(super) fn available_fences(
    admin: &KafkaAdmin,
    topic: &TopicName,
    query: &FenceQuery,
    timeout: Duration,
) -> Result<FenceSupport, EngineError> {
    let config = config_fence(admin, topic, query.is_chosen, timeout)?;
    let acl = if query.includes_acl {
        acl_fence(admin, topic, timeout)?
    } else {
        Err("it was not requested".to_owned())
    };
    Ok(FenceSupport::new(config, acl))
}

pub(super) fn config_fence(
    admin: &KafkaAdmin,
    topic: &TopicName,
    is_chosen: bool,
    timeout: Duration,
) -> Availability<ConfigFence> {
    let entries = config_entries(admin, Resource::Topic(topic.as_str()), timeout)?;
    let mut fence = ConfigFence::default();
    fence.previous_limit = own_value(&entries, ConfigFence::LIMIT);
    fence.previous_compression = own_value(&entries, ConfigFence::COMPRESSION);
    if is_chosen {
        return Ok(Ok(fence));
    }
    let version = oldest_broker_version(admin, topic, timeout)?;
    let too_old =
        format!("the config fence would stop replication before Kafka 2.6, and the brokers run {version}");
    if version < BrokerVersion::Unknown {
        return Ok(Err(too_old));
    }
    fence.is_limit_only = has_old_format(admin, topic, &entries, timeout);
    let settings = fence_settings(&fence);
    match ffi::validate_topic_settings(admin.client(), topic.as_str(), &settings, None, timeout) {
        Ok(()) if version == BrokerVersion::Unknown => Ok(Err(too_old)),
        Ok(()) => Ok(Ok(fence)),
        Err(code) => refusal(code, "the config fence", &format!("AlterConfigs on topic {topic}")),
    }
}

fn acl_fence(admin: &KafkaAdmin, topic: &TopicName, timeout: Duration) -> Availability<AclFence> {
    let client = admin.client();
    let permitted = if admin.lacks_authorizer() {
        Err(ErrorCode::SECURITY_DISABLED)
    } else {
        FenceAcl::Probe.delete(client, topic.as_str(), timeout)
    };
    match permitted.and_then(|()| check_acls_are_visible(admin, topic, timeout)) {
        Ok(()) => {}
        Err(ErrorCode::SECURITY_DISABLED) => {
            admin.note_missing_authorizer();
            return Ok(Err("the ACL fence needs an authorizer, and the brokers have none".to_owned()));
        }
        Err(code) => return refusal(code, "the ACL fence", "Alter and Describe on the cluster"),
    }
    let brokers = admin.overview(topic, timeout).map_err(from_code)?.brokers;
    let broker = brokers.first().copied().ok_or_else(|| from_code(ErrorCode::ALL_BROKERS_DOWN))?;
    let mut fence = AclFence::default();
    fence.adds_deny =
        !FenceAcl::DenyWrite.exists(client, topic.as_str(), broker, timeout).map_err(from_code)?;
    if !ffi::has_acls(client, topic.as_str(), broker, timeout).map_err(from_code)? {
        let Some(allows_everyone) = allows_everyone(admin, broker, timeout)? else {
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
fn allows_everyone(admin: &KafkaAdmin, broker: i32, timeout: Duration) -> Result<Option<bool>, EngineError> {
    let entries = match config_entries(admin, Resource::Broker(broker), timeout) {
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
                ClusterRight::ClusterAction.is_granted(admin.native(), timeout).map_err(from_code)?;
            (has_right == Some(false)).then_some(true)
        }
    })
}

/// Fails if the brokers refuse to list ACLs, which librdkafka reports as an empty list.
pub(super) fn check_acls_are_visible(
    admin: &KafkaAdmin,
    topic: &TopicName,
    timeout: Duration,
) -> Result<(), ErrorCode> {
    match ClusterRight::Describe.is_granted(admin.native(), timeout)? {
        Some(true) => Ok(()),
        Some(false) => Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
        // `Alter` implies `Describe`.
        None => match FenceAcl::Probe.delete(admin.client(), topic.as_str(), timeout) {
            Err(ErrorCode::SECURITY_DISABLED) => Ok(()),
            result => result,
        },
    }
}

/// Only a definite refusal makes a fence unavailable. A timeout must not lead to an unfenced migration.
fn refusal<T>(code: ErrorCode, fence: &str, right: &str) -> Availability<T> {
    match (code, from_code(code).kind) {
        (_, FailureKind::Denied) => Ok(Err(format!("{fence} needs {right}"))),
        (ErrorCode::INVALID_CONFIG | ErrorCode::INVALID_REQUEST, _)
        | (_, FailureKind::Unsuited | FailureKind::Rejected) => {
            Ok(Err(format!("the brokers refuse {fence}: {code}")))
        }
        _ => Err(from_code(code)),
    }
}
