//! The health report of a handle.

use std::time::{Duration, SystemTime};

use serde::Serialize;
use zms_core::metadata::name::{ClusterName, GroupName, TopicName};

use crate::{consumer::Health, util::serialize};

/// The health of a handle's subscriptions, producers and registry connection.
///
/// Serializes with field names in `camelCase`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ZmsHealth {
    /// The time at which the registry became unreachable, if it is. Messages keep flowing meanwhile. In JSON:
    /// `registryAwaySinceMs`, since the Unix epoch.
    #[serde(rename = "registryAwaySinceMs", serialize_with = "serialize::some_time")]
    pub registry_away: Option<SystemTime>,
    /// The running subscriptions, and those that have failed and were not restarted.
    pub subscriptions: Vec<SubscriptionHealth>,
    /// Whether the handle is closing or closed. JSON omits `false`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub closed: bool,
    /// Topics that cannot be sent to, because no client can be opened for their cluster.
    pub unusable: Vec<UnusableTopic>,
    /// A message for each cluster whose entry has lost its `security.protocol` without a current backup. This process keeps
    /// its previous settings and stays ready; one that starts without a snapshot does not have them. JSON omits an empty
    /// list.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refused_downgrades: Vec<String>,
    /// Topics whose producers keep their last route because an entry is missing or invalid. They still send, so this does
    /// not affect readiness. JSON omits an empty list.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stale: Vec<StaleTopic>,
    /// Clusters that do not answer this handle's producers. They do not affect
    /// [readiness](Self::is_ready). JSON omits an empty list.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<SilentCluster>,
}

/// A cluster on which some topics have waited five seconds or more for an answer.
///
/// A topic is listed until the cluster answers one of its sends, or until a minute after its last timeout. An
/// idle producer makes no requests, so it does not notice an outage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SilentCluster {
    /// The cluster.
    #[serde(serialize_with = "serialize::text")]
    pub cluster: ClusterName,
    /// The topics that wait for it, in alphabetical order. Other brokers may still answer for other topics.
    #[serde(serialize_with = "serialize::texts")]
    pub topics: Vec<TopicName>,
    /// The start of the longest wait. In JSON: `sinceMs`, since the Unix epoch.
    #[serde(rename = "sinceMs", serialize_with = "serialize::time")]
    pub since: SystemTime,
}

impl SilentCluster {
    /// Groups topics by their cluster. Each comes with the length of its wait.
    pub(super) fn group(mut waits: Vec<(TopicName, ClusterName, Duration)>) -> Vec<Self> {
        waits.sort_by(|one, other| (&one.1, &one.0).cmp(&(&other.1, &other.0)));
        let now = SystemTime::now();
        let cluster = |waits: &[(TopicName, ClusterName, Duration)]| Self {
            cluster: waits[0].1.clone(),
            topics: waits.iter().map(|(topic, ..)| topic.clone()).collect(),
            since: now - waits.iter().map(|(.., waited)| *waited).max().unwrap_or_default(),
        };
        waits.chunk_by(|one, next| one.1 == next.1).map(cluster).collect()
    }
}

/// A topic whose producers cannot follow the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StaleTopic {
    /// The topic.
    #[serde(serialize_with = "serialize::text")]
    pub topic: TopicName,
    /// The fault in the registry.
    pub reason: String,
}

/// The health of one subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SubscriptionHealth {
    /// The group, or the topic of a standalone subscription.
    #[serde(serialize_with = "serialize::text")]
    pub group: GroupName,
    /// The subscription's health.
    pub health: Health,
}

/// A topic that cannot be sent to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct UnusableTopic {
    /// The topic.
    #[serde(serialize_with = "serialize::text")]
    pub topic: TopicName,
    /// The topic's cluster.
    #[serde(serialize_with = "serialize::text")]
    pub cluster: ClusterName,
    /// The reason why no client can be opened.
    pub reason: String,
}

impl ZmsHealth {
    /// Returns whether the handle is open, every subscription is consuming, and every topic in use has a client.
    /// For a readiness probe.
    ///
    /// A service stays ready while a cluster does not answer its sends. Such an outage affects all instances
    /// alike, so a probe would take the whole service down. Check [`silent`](Self::silent) if you want that.
    pub fn is_ready(&self) -> bool {
        !self.closed && self.unusable.is_empty() && self.subscriptions.iter().all(|one| one.health.is_ready())
    }

    /// Returns whether no subscription has failed. For a liveness probe: any other problem either resolves itself or would
    /// survive a restart.
    pub fn is_alive(&self) -> bool {
        self.subscriptions.iter().all(|one| one.health.is_alive())
    }
}
