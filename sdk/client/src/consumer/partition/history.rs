//! The assignment history of a subscription, which outlives its clients.

use std::{
    collections::BTreeMap,
    time::{SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use zms_core::{
    consumer::commit_metadata::TopicId,
    metadata::name::{ClusterName, TopicName},
};

use crate::consumer::handler::delivery::Origin;

/// The history of the topic that the subscription currently reads.
#[derive(Debug, Default)]
pub(crate) struct AssignmentHistory(Mutex<Option<TopicHistory>>);

#[derive(Debug)]
struct TopicHistory {
    topic: TopicName,
    first_assigned_ms: i64,
    topic_ids: BTreeMap<ClusterName, TopicId>,
}

/// The subscription's first assignment of a topic, which may have been empty.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FirstAssignment {
    pub(crate) timestamp_ms: i64,
    /// It is the assignment that was just recorded.
    pub(crate) is_current: bool,
}

impl AssignmentHistory {
    pub(crate) fn record_assignment(&self, topic: &TopicName) -> FirstAssignment {
        let mut history = self.0.lock();
        if let Some(history) = history.as_ref().filter(|history| history.topic == *topic) {
            return FirstAssignment { timestamp_ms: history.first_assigned_ms, is_current: false };
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let timestamp_ms = i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
        *history = Some(TopicHistory {
            topic: topic.clone(),
            first_assigned_ms: timestamp_ms,
            topic_ids: BTreeMap::new(),
        });
        FirstAssignment { timestamp_ms, is_current: true }
    }

    /// Records the topic's id on a cluster. Returns whether it replaces a different one.
    pub(crate) fn record_topic_id(&self, origin: &Origin, id: TopicId) -> bool {
        let mut history = self.0.lock();
        history
            .as_mut()
            .filter(|history| history.topic == origin.topic)
            .and_then(|history| history.topic_ids.insert(origin.cluster.clone(), id))
            .is_some_and(|previous| previous != id)
    }
}
