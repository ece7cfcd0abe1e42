//! Converts librdkafka's errors to [`EngineError`].

use rdkafka::error::RDKafkaErrorCode as Code;

use super::ffi::{ClientError, ErrorCode};
use crate::engine::{EngineError, FailureKind};

/// Classifies an error code.
pub(super) fn kind_of(code: ErrorCode) -> FailureKind {
    let Some(code) = code.known() else { return FailureKind::Other };
    match code {
        Code::BrokerTransportFailure
        | Code::AllBrokersDown
        | Code::Resolve
        | Code::MessageTimedOut
        | Code::OperationTimedOut
        | Code::TimedOutQueue
        | Code::WaitingForCoordinator
        | Code::RequestTimedOut
        | Code::BrokerNotAvailable
        | Code::NetworkException => FailureKind::Unreachable,
        Code::MessageSizeTooLarge
        | Code::MessageBatchTooLarge
        | Code::InvalidMessageSize
        | Code::OffsetMetadataTooLarge => FailureKind::TooLarge,
        Code::UnknownTopic | Code::UnknownPartition | Code::UnknownTopicOrPartition => {
            FailureKind::UnknownTopic
        }
        Code::Authentication
        | Code::TopicAuthorizationFailed
        | Code::GroupAuthorizationFailed
        | Code::ClusterAuthorizationFailed
        | Code::SaslAuthenticationFailed
        | Code::DelegationTokenAuthorizationFailed
        | Code::DelegationTokenExpired
        | Code::TransactionalIdAuthorizationFailed => FailureKind::Denied,
        Code::InconsistentGroupProtocol
        | Code::InvalidSessionTimeout
        | Code::InvalidGroupId
        | Code::UnsupportedSASLMechanism
        | Code::IllegalSASLState
        | Code::UnsupportedVersion
        | Code::UnsupportedFeature
        | Code::UnsupportedAssignor
        | Code::UnsupportedCompressionType
        | Code::InvalidRequiredAcks
        | Code::GroupMaxSizeReached
        | Code::SecurityDisabled => FailureKind::Unsuited,
        Code::PolicyViolation
        | Code::InvalidConfig
        | Code::InvalidPartitions
        | Code::InvalidReplicationFactor
        | Code::InvalidReplicaAssignment
        | Code::InvalidRecord
        | Code::InvalidTimestamp
        | Code::InvalidTopic => FailureKind::Rejected,
        Code::QueueFull => FailureKind::QueueFull,
        Code::PurgeQueue | Code::PurgeInflight | Code::DestroyBroker => FailureKind::Purged,
        Code::IllegalGeneration
        | Code::UnknownMemberId
        | Code::RebalanceInProgress
        | Code::AssignmentLost
        | Code::PollExceeded
        | Code::StaleMemberEpoch
        | Code::FencedMemberEpoch => FailureKind::Superseded,
        Code::FencedInstanceId => FailureKind::Fenced,
        Code::Fatal | Code::Fenced => FailureKind::Fatal,
        _ => FailureKind::Other,
    }
}

/// Returns whether a group's coordinator is moving to another broker, or is still loading its groups.
pub(super) fn is_coordinator_change(code: ErrorCode) -> bool {
    matches!(
        code.known(),
        Some(Code::NotCoordinator | Code::CoordinatorNotAvailable | Code::CoordinatorLoadInProgress)
    )
}

pub(super) fn from_code(code: ErrorCode) -> EngineError {
    EngineError { kind: kind_of(code), reason: describe(code, "") }
}

/// The reason of every timeout and lost connection. The admin client replaces it with the cluster and the
/// time.
pub(super) const NO_RESPONSE: &str = "the brokers did not respond";

/// librdkafka has many codes and texts for an outage. They follow one sentence, as [details](with_details).
fn describe(code: ErrorCode, text: &str) -> String {
    let original = if text.is_empty() { code.to_string() } else { format!("{code}: {text}") };
    match code.known() {
        Some(Code::MessageTimedOut) => with_details("its delivery timeout has expired", &original),
        Some(Code::Resolve) => with_details("a broker's host name cannot be resolved", &original),
        _ if kind_of(code) == FailureKind::Unreachable => with_details(NO_RESPONSE, &original),
        _ => original,
    }
}

/// Appends librdkafka's text in the form that `zmsctl` and its web page hide by default.
pub(super) fn with_details(sentence: &str, details: &str) -> String {
    format!("{sentence} [librdkafka: {}]", details.replace('[', "(").replace(']', ")"))
}

/// Converts the cause of a fatal client error.
pub(super) fn fatal(code: ErrorCode, text: &str) -> EngineError {
    let kind = if kind_of(code) == FailureKind::Fenced { FailureKind::Fenced } else { FailureKind::Fatal };
    EngineError { kind, reason: format!("{code}: {text}") }
}

/// Converts the cause of a member's fatal error, and explains the refusals under `group.protocol=consumer`.
pub(super) fn fatal_in_group(code: ErrorCode, text: &str) -> EngineError {
    let error = fatal(code, text);
    let explanation = match code.known() {
        // librdkafka drops the broker's message, which names the obstacle.
        Some(Code::GroupIdNotFound) => {
            "the group has members with the classic protocol, and the brokers cannot switch it to \
             group.protocol=consumer while those use the assignor cooperative-sticky, or if \
             group.consumer.migration.policy forbids it; stop all of those members before you start the new \
             ones, or switch the running members with `zmsctl group set <group> --consumer \
             group.protocol=consumer`"
        }
        Some(Code::UnreleasedInstanceId) => {
            "another member has this instance id; this one joins when that member has stopped or its session \
             has expired"
        }
        _ => return error,
    };
    failure(error.kind, with_details(explanation, &error.reason))
}

/// An error event or a failed request, with librdkafka's description.
pub(super) fn from_client_error(error: &ClientError) -> EngineError {
    let kind = if error.is_fatal { FailureKind::Fatal } else { kind_of(error.code) };
    failure(kind, describe(error.code, &error.text))
}

/// Converts a code, and names the operation or the right that it concerns.
pub(super) fn in_context(code: ErrorCode, context: &str) -> EngineError {
    failure(kind_of(code), format!("{context}: {}", describe(code, "")))
}

/// Converts a local error, such as an invalid offset in a partition list.
pub(super) fn other(error: impl std::error::Error) -> EngineError {
    failure(FailureKind::Other, error.to_string())
}

pub(super) fn failure(kind: FailureKind, reason: impl Into<String>) -> EngineError {
    EngineError { kind, reason: reason.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_that_need_a_fix_are_persistent() {
        for lasting in [
            Code::Authentication,
            Code::SaslAuthenticationFailed,
            Code::TopicAuthorizationFailed,
            Code::GroupAuthorizationFailed,
            Code::ClusterAuthorizationFailed,
            Code::UnsupportedVersion,
            Code::UnsupportedSASLMechanism,
            Code::InvalidSessionTimeout,
            Code::InconsistentGroupProtocol,
            Code::FencedInstanceId,
            Code::Fatal,
        ] {
            assert!(kind_of(ErrorCode(lasting as i32)).is_lasting(), "{lasting:?}");
        }
        for passing in [
            Code::AllBrokersDown,
            Code::BrokerTransportFailure,
            Code::UnknownTopicOrPartition,
            Code::NotCoordinator,
            Code::CoordinatorLoadInProgress,
            Code::IllegalGeneration,
            Code::FencedMemberEpoch,
            Code::UnreleasedInstanceId,
            Code::PollExceeded,
            Code::RequestTimedOut,
        ] {
            assert!(!kind_of(ErrorCode(passing as i32)).is_lasting(), "{passing:?}");
        }
    }

    #[test]
    fn a_fatal_consumer_error_is_fatal_whatever_its_code() {
        let error = ClientError { is_fatal: true, ..ErrorCode::UNKNOWN_GROUP.into() };
        assert_eq!(from_client_error(&error).kind, FailureKind::Fatal);
    }
}
