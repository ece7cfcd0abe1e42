//! The results of one cluster's probes, for the cluster and for each topic that a controller watches on it.

use std::{collections::BTreeMap, time::Duration};

use zms_core::{
    metadata::name::TopicName,
    migration::failover::{ClusterHealth, Probe, ProbeOutcome, WriteHealth, Writes},
};
use zms_sdk_client::engine::survey::{Survey, WatchedTopics};

use crate::migration::text::first_few;

/// More topics than this are described only at intervals, unless something is wrong.
const FEW_TOPICS: usize = 100;
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Fails if no broker responds, or if the cluster has lost so many that it accepts no writes.
    pub(super) health: ClusterHealth,
    /// A broker has responded to the last probe.
    pub(super) responds: bool,
    /// Why the last probe has failed.
    pub(super) error: Option<String>,
    topics: BTreeMap<TopicName, TopicFindings>,
    /// When the topics were last described and found to accept writes on every broker.
    settled_at: Option<Duration>,
}

#[derive(Debug, Default)]
struct TopicFindings {
    min_in_sync: usize,
    /// `None` until a probe has asked about the topic.
    writes: Option<Writes>,
    health: WriteHealth,
}

impl Findings {
    pub(super) fn unusable(error: Option<String>) -> Self {
        Self { error, ..Self::default() }
    }

    pub(super) fn watch(&mut self, topics: WatchedTopics) {
        self.topics.retain(|topic, _| topics.contains_key(topic));
        for (topic, min_in_sync) in topics {
            self.topics.entry(topic).or_default().min_in_sync = min_in_sync;
        }
    }

    /// Returns the topics that the next probe should describe.
    pub(super) fn due_topics(&self, now: Duration) -> WatchedTopics {
        let is_due = self.topics.len() <= FEW_TOPICS
            || self.settled_at.is_none_or(|at| now.saturating_sub(at) >= DESCRIBE_INTERVAL);
        let due = self.topics.iter().filter(|(_, topic)| is_due || topic.writes.is_none());
        due.map(|(name, topic)| (name.clone(), topic.min_in_sync)).collect()
    }

    pub(super) fn record_response(&mut self, probe: Probe, survey: &Survey, asked: &WatchedTopics) {
        for (name, topic) in self.topics.iter_mut().filter(|(name, _)| asked.contains_key(*name)) {
            // The check of the standby reports a topic that cannot be described.
            topic.writes = Some(survey.writes.get(name).copied().unwrap_or_default());
        }
        let silent = survey.brokers.silent();
        let described = || self.topics.values().filter_map(|topic| topic.writes);
        if !silent.is_empty() || described().any(|writes| writes != Writes::Accepted) {
            self.settled_at = None;
        } else if asked.len() >= self.topics.len() {
            self.settled_at = Some(probe.ended);
        }
        self.error = if survey.brokers.lacks_majority() {
            Some(format!("the brokers {} do not respond", first_few(silent)))
        } else {
            let is_lost = described().next().is_some() && described().all(|writes| writes == Writes::Lost);
            is_lost.then(|| "too few brokers are left to accept the writes of any watched topic".to_owned())
        };
        let outcome = if self.error.is_some() { ProbeOutcome::TimedOut } else { ProbeOutcome::Responded };
        self.health.record(Probe { outcome, ..probe });
        self.responds = true;
        for topic in self.topics.values_mut() {
            if let Some(writes) = topic.writes {
                topic.health.record(probe, writes);
            }
        }
    }

    pub(super) fn record_failure(&mut self, probe: Probe, reason: String) {
        self.health.record(probe);
        self.responds = false;
        self.error = Some(reason);
        self.settled_at = None;
        for topic in self.topics.values_mut() {
            topic.health.record(probe, Writes::Lost);
        }
    }

    /// Returns the cluster's health as far as `topic` is concerned.
    pub(super) fn health_for(&self, topic: &TopicName, now: Duration, down_after: Duration) -> ClusterHealth {
        self.topics.get(topic).map_or_default(|topic| topic.health.health(now, down_after))
    }

    /// Returns whether a probe has ended since `topic` was watched, or none ever will.
    pub(super) fn has_probed(&self, topic: &TopicName) -> bool {
        self.topics.get(topic).is_some_and(|topic| topic.health != WriteHealth::default())
            || (self.error.is_some() && self.health == ClusterHealth::default())
    }
}
