//! Sets client quotas. librdkafka has no call for them, so this module writes version 0 of the requests itself.

use super::super::error::{IoContext, ServiceError};
use super::wire::{request, string};
use crate::wait::await_that;

const DESCRIBE_CLIENT_QUOTAS: i16 = 48;
const ALTER_CLIENT_QUOTAS: i16 = 49;
/// The encoded length of an array with one element.
const ONE: &[u8] = &1_i32.to_be_bytes();
const FALSE: &[u8] = &[0];
const MATCH_EXACTLY: &[u8] = &[0];

/// A limit above which a broker delays its responses to a client.
#[derive(Clone, Copy, Debug)]
pub enum Quota {
    /// The bytes that the client may produce in a second.
    ProducerByteRate(u32),
    /// The bytes that the client may fetch in a second.
    ConsumerByteRate(u32),
    /// The percentage of one broker thread's time that the client's requests may take.
    RequestPercentage(f64),
    /// The partitions that the client may create in a second.
    ControllerMutationRate(f64),
}

impl Quota {
    /// Returns the name and the value, as both requests encode them.
    fn encode(self) -> Vec<u8> {
        let (name, value) = match self {
            Self::ProducerByteRate(rate) => ("producer_byte_rate", rate.into()),
            Self::ConsumerByteRate(rate) => ("consumer_byte_rate", rate.into()),
            Self::RequestPercentage(percentage) => ("request_percentage", percentage),
            Self::ControllerMutationRate(rate) => ("controller_mutation_rate", rate),
        };
        [&string(name)[..], &value.to_be_bytes()].concat()
    }
}

pub(super) fn set(brokers: &[String], kind: &str, name: &str, quota: Quota) -> Result<(), ServiceError> {
    let first = brokers.first().ok_or_else(|| ServiceError::NotRunning("the Kafka cluster".to_owned()))?;
    let kind = string(kind);
    let name = string(name);
    let limit = quota.encode();
    // The request has one entry, with one entity and one change. The flags are `remove` and `validate_only`.
    let change = [ONE, ONE, &kind, &name, ONE, &limit, FALSE, FALSE].concat();
    let response = request(first, ALTER_CLIENT_QUOTAS, 0, &change).context("set a quota")?;
    // The entry's error code follows the correlation id, the throttle time and the number of entries.
    if response.get(12..14) != Some(&[0, 0]) {
        let problem = format!("setting {quota:?}: {}", response.escape_ascii());
        return Err(ServiceError::Request { name: format!("Kafka at {first}"), problem });
    }
    let filter = [ONE, &kind, MATCH_EXACTLY, &name, FALSE].concat();
    for broker in brokers {
        await_that("the broker reports the quota", || {
            let response = request(broker, DESCRIBE_CLIENT_QUOTAS, 0, &filter);
            response.is_ok_and(|response| response.windows(limit.len()).any(|bytes| bytes == limit))
        });
    }
    Ok(())
}
