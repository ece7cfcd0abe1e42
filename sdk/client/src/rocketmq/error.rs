//! Classifies the servers' responses.

use super::protocol::{Malformed, code::response, frame::Frame};
use crate::engine::{EngineError, FailureKind};

pub(super) fn failure(kind: FailureKind, reason: impl Into<String>) -> EngineError {
    EngineError { kind, reason: reason.into() }
}

/// Reports that a response lacks a fact that the caller cannot do without. Asking again would not help.
pub(super) fn unreported(broker: &str, fact: &str) -> EngineError {
    failure(FailureKind::Unsuited, format!("{broker} does not report {fact}"))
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
        response::SYSTEM_ERROR if says("timerWheelEnable") => FailureKind::Unsupported,
        response::MESSAGE_ILLEGAL if says("msg body") => FailureKind::TooLarge,
        response::NO_TOPIC => FailureKind::UnknownTopic,
        response::NOT_SUPPORTED => FailureKind::Unsuited,
        response::MESSAGE_ILLEGAL | response::INVALID_PARAMETER => FailureKind::Rejected,
        _ => FailureKind::Other,
    };
    let summary = frame.summary();
    let parts = [Some(&*summary).filter(|text| !text.is_empty()), explanation(frame, kind)];
    let text = parts.into_iter().flatten().collect::<Vec<_>>().join("; ");
    failure(kind, format!("{server} responded with code {}: {text}", frame.code))
}

/// Returns what the server's own text leaves out.
fn explanation(frame: &Frame, kind: FailureKind) -> Option<&'static str> {
    let says = |text| frame.remark().contains(text);
    Some(match frame.code {
        response::FLUSH_TIMEOUT => "the master has stored the message, but has not flushed it in time",
        response::NO_SLAVE => "the master has stored the message, but has no slave that is in sync",
        response::SLAVE_TIMEOUT => "the master has stored the message, but no slave has confirmed it in time",
        response::MESSAGE_ILLEGAL if says("key is missing") => {
            "the topic is compacted, so every message needs a key"
        }
        response::NO_PERMISSION if says("subscription group no permission") => {
            "the group has consumeEnable=false; enable it with mqadmin updateSubGroup"
        }
        response::NO_PERMISSION if says("message is forbidden") => {
            "the topic's perm or the broker's brokerPermission forbids that"
        }
        response::NO_PERMISSION if says("has no permission to access") => {
            "sending needs Pub, consuming needs Sub on the topic and the group, and reading their state needs Get"
        }
        response::NOT_SUPPORTED => "if this is a RocketMQ 5 proxy, list the name servers instead",
        response::BUSY if says("[REJECTREQUEST]") => {
            "the broker is overloaded, or is a slave that serves no such request"
        }
        _ if kind == FailureKind::Denied => "the access key is sasl.username, and its secret sasl.password",
        _ => return None,
    })
}

/// Returns whether the broker lacks the requested queue, as it does while the topic is sealed.
pub(super) fn is_missing_queue(frame: &Frame) -> bool {
    matches!(frame.code, response::SYSTEM_ERROR | response::INVALID_PARAMETER)
        && frame.remark().contains("queueId[")
        && frame.remark().contains("is illegal")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_illegal_message_is_too_large_only_if_the_broker_names_its_size() {
        let error = |remark: &str| {
            let frame =
                serde_json::json!({ "code": response::MESSAGE_ILLEGAL, "opaque": 1, "remark": remark });
            from_response("broker-a", &serde_json::from_value(frame).unwrap())
        };
        let too_large = error("the message is illegal, maybe msg body or properties length not matched");
        assert_eq!(too_large.kind, FailureKind::TooLarge);
        let keyless = error("Required message key is missing");
        assert_eq!(keyless.kind, FailureKind::Rejected);
        assert!(keyless.reason.ends_with("every message needs a key"), "{keyless}");
    }
}
