//! Numbers a topic's queues as partitions.
//!
//! A route lists only the brokers that are up, and a broker's queues can be added later, so neither gives
//! stable numbers. The layout does, because it grows at its end. The registry holds it, and each name server
//! has a copy for clients that cannot reach the registry.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    connection::Connection,
    error::failure,
    protocol::{
        code::{request, response},
        frame::Request,
    },
};
use crate::engine::{EngineError, FailureKind};

pub(super) const NAMESPACE: &str = "ZMS_PARTITIONS";
/// Bounds the memory that a response can claim.
pub(super) const MAX_QUEUES: i32 = 100_000;

/// One queue of a topic. Queues sort as in the Java client.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Queue {
    #[serde(rename = "brokerName")]
    pub(super) broker: String,
    #[serde(rename = "queueId")]
    pub(super) id: i32,
}

/// A stored format: later versions may only add fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    /// If name servers differ, the highest revision applies.
    pub(super) revision: u64,
    /// The queues in the order of their partitions, as a broker, a first id and an end id.
    queues: Vec<(String, i32, i32)>,
    /// The number of each broker's queues that accepted writes when it was last listed.
    pub(super) writable: BTreeMap<String, i32>,
    /// The number of each broker's queues that keys map to. It stays while the broker is read-only. Version
    /// 0.1.1 drops this field from the name servers' copies, and maps keys to the writable queues.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) keyed: BTreeMap<String, i32>,
    /// The address of the master on which each broker last had all of its queues.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) masters: BTreeMap<String, String>,
    /// The numbers of queues that an increase has requested. Brokers add theirs one after another, and keys
    /// move only once all have, so that an increase that stops halfway moves none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) planned: BTreeMap<String, i32>,
}

impl Layout {
    pub(super) fn queues(&self) -> Vec<Queue> {
        let all =
            self.queues.iter().flat_map(|(broker, first, end)| (*first..*end).map(move |id| (broker, id)));
        all.take(MAX_QUEUES as usize).map(|(broker, id)| Queue { broker: broker.clone(), id }).collect()
    }

    /// Returns the number of queues of each broker.
    pub(super) fn counts(&self) -> BTreeMap<String, i32> {
        self.queues.iter().map(|(broker, _, end)| (broker.clone(), *end)).collect()
    }

    /// Sets a broker's number of queues. Removing queues renumbers the partitions after them.
    pub(super) fn resize(&mut self, broker: &str, count: i32) {
        for (_, _, end) in self.queues.iter_mut().filter(|run| run.0 == broker) {
            *end = count.min(*end);
        }
        self.queues.retain(|(_, first, end)| first < end);
        let known = self.queues.iter().rfind(|run| run.0 == broker).map_or(0, |run| run.2);
        if known < count {
            self.queues.push((broker.to_owned(), known, count));
        }
        if count == 0 {
            self.writable.remove(broker);
            self.keyed.remove(broker);
            self.planned.remove(broker);
            self.masters.remove(broker);
        }
    }

    /// Sets the number of a broker's queues that keys map to. An unfinished increase prevents a higher one.
    pub(super) fn set_keyed(&mut self, broker: &str, count: i32) {
        let limit = self.keyed.get(broker).filter(|_| self.planned.contains_key(broker));
        self.keyed.insert(broker.to_owned(), limit.map_or(count, |limit| count.min(*limit)));
    }

    /// Maps keys to the planned queues if all of them exist.
    pub(super) fn complete_plan(&mut self) {
        let counts = self.counts();
        if self.planned.iter().all(|(broker, planned)| counts.get(broker) >= Some(planned)) {
            self.keyed.append(&mut self.planned);
        }
    }

    /// Returns whether an increase that has not finished has added this queue.
    pub(super) fn is_planned(&self, queue: &Queue) -> bool {
        self.planned.contains_key(&queue.broker) && !self.has_keys(queue)
    }

    pub(super) fn has_keys(&self, queue: &Queue) -> bool {
        self.keyed
            .get(&queue.broker)
            .or(self.writable.get(&queue.broker))
            .is_some_and(|count| queue.id < *count)
    }

    /// Returns whether both layouts have the same queues, and the same writable ones.
    pub(super) fn agrees_with(&self, other: &Self) -> bool {
        self.queues == other.queues && self.writable == other.writable
    }

    /// Adds the queues that `copy` has after those of this layout. A copy that lacks some is ignored, because
    /// version 0.1.1 writes one to an empty name server while a broker is down.
    pub(super) fn extend_by(&mut self, copy: &Self) {
        if copy.revision > self.revision && copy.queues().starts_with(&self.queues()) {
            self.queues.clone_from(&copy.queues);
            self.writable.extend(copy.writable.clone());
            for (broker, count) in copy.writable.iter().chain(&copy.keyed) {
                if self.keyed.get(broker).is_some_and(|keyed| keyed < count) {
                    self.set_keyed(broker, *count);
                }
            }
        }
    }

    /// Returns the default if the name server has no layout for the topic.
    pub(super) async fn read(name_server: &Connection, topic: &str) -> Result<Self, EngineError> {
        let request = Request::new(request::GET_VALUE).field("namespace", NAMESPACE).field("key", topic);
        let response = name_server.request(request).await?;
        if response.code == response::NOT_FOUND {
            return Ok(Self::default());
        }
        serde_json::from_str(&name_server.successful(response)?.field::<String>("value")?).map_err(|_| {
            let reason = format!(
                "name server {} has an invalid value for {topic} in {NAMESPACE}",
                name_server.address
            );
            failure(FailureKind::Unsuited, reason)
        })
    }

    pub(super) async fn write(&self, name_server: &Connection, topic: &str) -> Result<(), EngineError> {
        let value = serde_json::to_string(self).expect("strings and numbers serialize");
        let request = Request::new(request::PUT_VALUE).field("namespace", NAMESPACE).field("key", topic);
        name_server.call(request.field("value", value)).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(layout: &Layout) -> Vec<String> {
        layout.queues().into_iter().map(|Queue { broker, id }| format!("{broker}{id}")).collect()
    }

    #[test]
    fn added_queues_leave_the_other_partitions_their_numbers() {
        let mut layout = Layout::default();
        for (broker, count) in [("b", 2), ("c", 1), ("a", 1), ("b", 3), ("c", 1)] {
            layout.resize(broker, count);
        }
        assert_eq!(names(&layout), ["b0", "b1", "c0", "a0", "b2"]);
        let stored = r#"{"revision":0,"queues":[["b",0,2],["c",0,1],["a",0,1],["b",2,3]],"writable":{}}"#;
        assert_eq!(serde_json::to_string(&layout).unwrap(), stored);
        layout.resize("b", 1);
        layout.resize("c", 0);
        assert_eq!(names(&layout), ["b0", "a0"]);
    }

    #[test]
    fn keys_move_only_once_every_broker_has_its_planned_queues() {
        let mut layout = Layout::default();
        let observe = |layout: &mut Layout, broker, count| {
            layout.resize(broker, count);
            layout.set_keyed(broker, count);
            layout.complete_plan();
            layout.queues().iter().filter(|queue| layout.has_keys(queue)).count()
        };
        assert_eq!([observe(&mut layout, "a", 1), observe(&mut layout, "b", 1)], [1, 2]);
        layout.planned = [("a".to_owned(), 3), ("b".to_owned(), 2)].into();
        assert_eq!([observe(&mut layout, "a", 3), observe(&mut layout, "b", 2)], [2, 5]);
    }

    #[test]
    fn a_copy_can_add_queues_but_can_neither_remove_nor_renumber_them() {
        let layout = |revision, brokers: &str| {
            let mut layout = Layout { revision, ..Layout::default() };
            brokers.split(' ').for_each(|broker| layout.resize(broker, 1));
            layout
        };
        for (revision, copy, expected) in [(3, "a b c", 3), (2, "a b c", 2), (3, "b", 2), (3, "b a c", 2)] {
            let mut stored = layout(2, "a b");
            stored.extend_by(&layout(revision, copy));
            assert_eq!(names(&stored), ["a0", "b0", "c0"][..expected], "{copy}");
        }
    }
}
