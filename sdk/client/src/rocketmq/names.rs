//! The names of topics and groups on the brokers.
//!
//! `RocketMQ` forbids the dot that dead-letter topics and broadcast instances have in their names. It allows `|`, which no
//! topic name in the registry contains, so that takes the dot's place.

use super::error::failure;
use crate::engine::{EngineError, FailureKind};

const MAX_TOPIC: usize = 127;
/// Leaves room for the prefix of the retry topic.
const MAX_GROUP: usize = MAX_TOPIC - RETRY_PREFIX.len();

pub(super) const RETRY_PREFIX: &str = "%RETRY%";
/// A group that every broker has, for reading without a group of one's own.
pub(super) const READER_GROUP: &str = "TOOLS_CONSUMER";

pub(super) fn topic(name: &str) -> Result<String, EngineError> {
    encode("topic", name, MAX_TOPIC)
}

pub(super) fn group(name: &str) -> Result<String, EngineError> {
    encode("group", name, MAX_GROUP)
}

/// Returns the registry's name for a topic or a group on the brokers.
pub(super) fn decode(name: &str) -> String {
    name.replace('|', ".")
}

fn encode(what: &str, name: &str, max_length: usize) -> Result<String, EngineError> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"._-%|".contains(&byte);
    if name.len() > max_length || !name.bytes().all(is_valid) {
        let reason = format!(
            "RocketMQ does not accept the {what} name {name:?}: use at most {max_length} letters, digits, '.', '_' and '-'"
        );
        return Err(failure(FailureKind::Rejected, reason));
    }
    Ok(name.replace('.', "|"))
}
