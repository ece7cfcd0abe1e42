//! Proves that a list of groups is complete.
//!
//! A client asks the live brokers for their groups, and each names those whose partition of the offsets topic
//! it leads. The groups of a partition without a leader are therefore missing without any error.

use std::time::{Duration, Instant};

use rdkafka::client::ClientContext;

use crate::{
    engine::{EngineError, FailureKind},
    kafka::{
        error::from_code,
        ffi::{self, Client, ErrorCode},
    },
};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Runs `list`, and fails unless every group has had the same live coordinator before and after it.
pub(super) fn from_every_coordinator<T>(
    client: &Client<impl ClientContext>,
    timeout: Duration,
    list: impl FnOnce(Duration) -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    let began = Instant::now();
    let left = || timeout.saturating_sub(began.elapsed());
    let before = coordinators(client, left())?;
    let listed = list(left())?;
    // A cluster without the offsets topic has no groups, and any that appear meanwhile are new.
    if !before.is_empty() && coordinators(client, left())? != before {
        return Err(incomplete("some have changed their coordinator meanwhile"));
    }
    Ok(listed)
}

/// Returns the leader of each partition of the offsets topic.
fn coordinators(client: &Client<impl ClientContext>, timeout: Duration) -> Result<Vec<i32>, EngineError> {
    match ffi::topic_partitions(client, OFFSETS_TOPIC, timeout) {
        Ok(mut partitions) if partitions.iter().all(|partition| partition.leader >= 0) => {
            partitions.sort_by_key(|partition| partition.id);
            Ok(partitions.iter().map(|partition| partition.leader).collect())
        }
        Ok(_) => Err(incomplete(&format!("a partition of {OFFSETS_TOPIC} has no leader"))),
        Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC) => Ok(Vec::new()),
        // The replicas of the other topics still show a broker that is down.
        Err(code) if from_code(code).kind == FailureKind::Denied => {
            match ffi::footprint(client, timeout).map_err(from_code)?.brokers_down.first() {
                Some(broker) => Err(incomplete(&format!(
                    "broker {broker} is down, and this principal may not describe {OFFSETS_TOPIC}"
                ))),
                None => Ok(Vec::new()),
            }
        }
        Err(code) => Err(from_code(code)),
    }
}

fn incomplete(reason: &str) -> EngineError {
    EngineError { kind: FailureKind::Other, reason: format!("the list may lack groups, because {reason}") }
}
