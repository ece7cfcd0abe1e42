//! Waits until every broker knows of a change to a topic. The controller acknowledges a change before the
//! brokers have applied it, and each of them answers requests from its own copy of the metadata.

use std::{collections::BTreeSet, thread, time::Duration};

use zms_core::metadata::name::TopicName;

use super::{KafkaAdmin, PROBE_TOPIC, end_offsets::list_offsets};
use crate::{
    engine::FailureKind,
    kafka::{
        error::kind_of,
        ffi::{self, ConfigEntry, End, ErrorCode, Resource, deadline, remaining},
    },
};

/// The change has been made, so a broker that is frozen or cut off only delays the caller by this much.
const MAX_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl KafkaAdmin {
    /// Waits until every broker reports the topic, or until none does.
    pub(super) fn await_existence(&self, topic: &TopicName, exists: bool, timeout: Duration) {
        self.await_brokers(timeout, |broker, left| {
            // A metadata request cannot be sent to a chosen broker, so it is only the fallback.
            let resource = Resource::Topic(topic.as_str());
            let mut response =
                ffi::describe_configs(self.client(), resource, Some(broker), left)?.response().map(drop);
            if response.is_err_and(|code| kind_of(code) == FailureKind::Denied) {
                response = ffi::topic_partitions(self.client(), topic.as_str(), left).map(drop);
            }
            match response {
                Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Ok(!exists),
                response => response.map(|()| exists),
            }
        });
    }

    /// Waits until every broker reports these settings of the topic. `None` is the cluster's default.
    pub(super) fn await_settings(
        &self,
        topic: &TopicName,
        settings: &[(&str, Option<&str>)],
        timeout: Duration,
    ) {
        self.await_brokers(timeout, |broker, left| {
            let resource = Resource::Topic(topic.as_str());
            let entries = ffi::describe_configs(self.client(), resource, Some(broker), left)?.response()?;
            Ok(settings.iter().all(|(name, value)| own_value(&entries, name) == *value))
        });
    }

    /// Waits until the topic has `total` partitions whose leaders serve them. A broker lists a new partition
    /// before it has created the log, and rejects a producer's first requests until then.
    pub(super) fn await_leaders(&self, topic: &TopicName, total: usize, timeout: Duration) {
        let deadline = deadline(timeout.min(MAX_WAIT + self.latency.allowance()));
        let partitions: Vec<_> = (0..).map(|partition| (topic.as_str(), partition)).take(total).collect();
        while !remaining(deadline).is_zero() {
            let overview = ffi::topic_overview(self.client(), topic.as_str(), remaining(deadline));
            match overview.map(|it| it.partitions.len()) {
                Ok(count) if count >= total && self.are_served(&partitions, remaining(deadline)) => return,
                // An identity may create a topic that it cannot describe.
                Err(code) if kind_of(code) == FailureKind::Denied => return,
                _ => thread::sleep(POLL_INTERVAL),
            }
        }
        let cluster = &self.cluster.name;
        tracing::warn!(%topic, %cluster, "cannot confirm that the new partitions are ready");
    }

    fn are_served(&self, partitions: &[(&str, i32)], timeout: Duration) -> bool {
        list_offsets(self.client(), partitions, End::High, timeout).is_ok_and(|ends| {
            ends.len() == partitions.len()
                && ends.values().all(|it| it.error == ErrorCode::NO_ERROR && it.offset >= 0)
        })
    }

    fn await_brokers(&self, timeout: Duration, knows: impl Fn(i32, Duration) -> Result<bool, ErrorCode>) {
        let deadline = deadline(timeout.min(MAX_WAIT + self.latency.allowance()));
        let brokers = ffi::ping(self.client(), PROBE_TOPIC, remaining(deadline)).unwrap_or_default();
        if brokers.len() > 1 {
            await_each(brokers.into_iter().collect(), remaining(deadline), knows);
        }
    }
}

fn own_value<'a>(entries: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    entries.iter().find(|entry| entry.name == name && entry.is_topic_override)?.value.as_deref()
}

/// Asks each broker until it `knows` or fails. A request gets half of the remaining time, so that a frozen
/// broker leaves some for the others.
fn await_each(
    mut brokers: BTreeSet<i32>,
    timeout: Duration,
    knows: impl Fn(i32, Duration) -> Result<bool, ErrorCode>,
) {
    let deadline = deadline(timeout);
    loop {
        brokers.retain(|broker| knows(*broker, remaining(deadline) / 2) == Ok(false));
        if brokers.is_empty() || remaining(deadline) < POLL_INTERVAL {
            return;
        }
        thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn only_a_broker_that_lags_is_asked_again() {
        let asked = RefCell::new(Vec::new());
        await_each([1, 2, 3].into(), Duration::from_secs(60), |broker, _| {
            asked.borrow_mut().push(broker);
            match broker {
                1 => Err(ErrorCode::OPERATION_TIMED_OUT),
                2 => Ok(asked.borrow().len() == 5),
                _ => Ok(true),
            }
        });
        assert_eq!(asked.into_inner(), [1, 2, 3, 2, 2]);
    }
}
