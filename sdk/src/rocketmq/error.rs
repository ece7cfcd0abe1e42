//! Classifies the servers' responses.

use super::protocol::{Malformed, code::response, frame::Frame};
use crate::engine::{EngineError, FailureKind};

pub(super) fn failure(kind: FailureKind, reason: impl Into<String>) -> EngineError {
    EngineError { kind, reason: reason.into() }
}

impl From<Malformed> for EngineError {
    fn from(error: Malformed) -> Self {
        failure(FailureKind::Other, format!("invalid response from a RocketMQ server: {error}"))
    }
}

/// Converts a response that reports an error.
pub(super) fn from_response(server: &str, frame: &Frame) -> EngineError {
    let says = |text| frame.remark().contains(text);
    let kind = match frame.code {
        response::NO_PERMISSION => FailureKind::Denied,
        // Version 4 reports these as exceptions.
        response::SYSTEM_ERROR if says("AclException") => FailureKind::Denied,
        response::SYSTEM_ERROR if says("size exceeded") => FailureKind::TooLarge,
        response::MESSAGE_ILLEGAL => FailureKind::TooLarge,
        response::NO_TOPIC => FailureKind::UnknownTopic,
        response::NOT_SUPPORTED => FailureKind::Unsuited,
        response::INVALID_PARAMETER => FailureKind::Rejected,
        _ => FailureKind::Other,
    };
    let hint = if kind == FailureKind::Denied {
        "; the access key is sasl.username, and its secret sasl.password"
    } else {
        ""
    };
    failure(kind, format!("{server} responded with code {}: {}{hint}", frame.code, frame.summary()))
}

/// Returns whether the broker lacks the requested queue, as it does while the topic is sealed.
pub(super) fn is_missing_queue(frame: &Frame) -> bool {
    matches!(frame.code, response::SYSTEM_ERROR | response::INVALID_PARAMETER)
        && frame.remark().contains("queueId[")
        && frame.remark().contains("is illegal")
}
