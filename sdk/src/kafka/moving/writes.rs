//! Closing a topic for writes, and opening it again.
//!
//! With `max.message.bytes=0` a broker refuses every record of every client, whatever acknowledgement it asks for, as one
//! that is too large; readers and replicas go on. No permission has to be changed, and nobody has to be restarted.

use std::{collections::BTreeSet, time::Duration};

use zms_core::{migration::Writes, name::TopicName};

use super::{
    super::{
        error::{coded, failure},
        native::{self, ConfigEntry, Resource},
    },
    KafkaMoves,
};
use crate::engine::port::{EngineError, FailureKind};

/// The setting.
pub(super) const LIMIT: &str = "max.message.bytes";
/// Its value on a closed topic.
pub(super) const CLOSED: &str = "0";

/// What a leader says of the setting.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Told {
    value: Option<String>,
    /// Set for the topic, not for the cluster.
    is_own: bool,
}

impl KafkaMoves {
    /// `None`: back to the cluster's default.
    pub(super) fn set_write_limit(
        &self,
        topic: &TopicName,
        value: Option<&str>,
        limit: Duration,
    ) -> Result<(), EngineError> {
        native::set_topic_setting(self.admin.client(), topic.as_str(), (LIMIT, value), limit).map_err(coded)
    }

    /// Every leader says for itself: a change reaches one broker after the other.
    pub(super) fn writes(&self, topic: &TopicName, limit: Duration) -> Result<Writes, EngineError> {
        let resource = Resource::Topic(topic.as_str());
        let leaders = self.leaders(topic, limit)?;
        let ask =
            |leader: &i32| native::describe_configs(self.admin.client(), resource, Some(*leader), limit);
        // All are asked before the first is waited for.
        let asked: Vec<_> = leaders.iter().map(ask).collect();
        let mut told = Vec::with_capacity(asked.len());
        for pending in asked {
            told.push(said(pending.map_err(coded)?.answer().map_err(coded)?));
        }
        Ok(judge(&told))
    }

    fn leaders(&self, topic: &TopicName, limit: Duration) -> Result<BTreeSet<i32>, EngineError> {
        let partitions = self.admin.request(limit, |client, left| {
            native::topic_partitions(client, topic.as_str(), left).map_err(coded)
        })?;
        let mut leaders = BTreeSet::new();
        for partition in partitions {
            if partition.leader < 0 {
                let reason = format!("partition {} of {topic} has no leader", partition.id);
                return Err(failure(FailureKind::Unreachable, reason));
            }
            leaders.insert(partition.leader);
        }
        Ok(leaders)
    }
}

fn said(entries: Vec<ConfigEntry>) -> Told {
    let entry = entries.into_iter().find(|entry| entry.name == LIMIT);
    let is_own = entry.as_ref().is_some_and(|entry| entry.is_topic_override);
    Told { value: entry.and_then(|entry| entry.value), is_own }
}

fn judge(told: &[Told]) -> Writes {
    let Some(first) = told.first() else { return Writes::Changing };
    if told.iter().all(|told| told.value.as_deref() == Some(CLOSED)) {
        Writes::Closed
    } else if told.iter().all(|other| other == first) {
        Writes::Open { previous: first.value.clone().filter(|_| first.is_own) }
    } else {
        Writes::Changing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(value: &str, is_own: bool) -> Told {
        Told { value: Some(value.to_owned()), is_own }
    }

    #[test]
    fn a_topic_is_closed_once_every_leader_says_so() {
        let (closed, open) = (told("0", true), told("1048588", false));
        assert_eq!(judge(&[closed.clone(), closed.clone()]), Writes::Closed);
        assert_eq!(judge(&[closed, open.clone()]), Writes::Changing);
        assert_eq!(judge(&[open.clone(), open]), Writes::Open { previous: None });
        assert_eq!(judge(&[told("7000", true)]), Writes::Open { previous: Some("7000".to_owned()) });
        assert_eq!(judge(&[]), Writes::Changing);
    }
}
