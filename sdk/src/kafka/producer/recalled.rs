//! Keeps recalled records from reaching their cluster when it returns.
//!
//! librdkafka can purge only all topics at once. While another topic has records in the client, the recalled
//! topic's partitions are therefore paused until its records have timed out.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use zms_core::metadata::name::TopicName;

use super::Native;

/// The least time between two checks of the paused topics.
const INTERVAL: Duration = Duration::from_millis(20);

/// The topics that have only recalled records.
#[derive(Default)]
pub(super) struct RecalledTopics {
    paused: HashMap<TopicName, Vec<i32>>,
    checked_at: Option<Instant>,
}

impl RecalledTopics {
    pub(super) fn is_due(&self, native: &Native) -> bool {
        (!self.paused.is_empty() || native.has_recalled())
            && self.checked_at.is_none_or(|at| at.elapsed() >= INTERVAL)
    }

    /// Pauses those topics, and resumes the ones that have no records or new ones.
    pub(super) fn update(&mut self, native: &Native) {
        let backlog = native.backlog();
        native.resume(self.paused.extract_if(|topic, _| backlog.get(topic) != Some(&0)));
        for (topic, _) in backlog.into_iter().filter(|(_, awaited)| *awaited == 0) {
            // A topic has no known partitions before its first metadata.
            if self.paused.get(&topic).is_none_or(Vec::is_empty) {
                let partitions: Vec<_> = native.known_partitions(&topic).collect();
                native.pause([(topic.clone(), partitions.clone())]);
                self.paused.insert(topic, partitions);
            }
        }
        self.checked_at = Some(Instant::now());
    }

    pub(super) fn contains(&self, topic: &TopicName) -> bool {
        self.paused.contains_key(topic)
    }
}
