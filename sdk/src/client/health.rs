//! The health report of a handle.

use std::time::SystemTime;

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
    /// Groups whose [`Subscription`](crate::Subscription) was dropped without a shutdown, until they are subscribed to again.
    /// JSON omits an empty list.
    ///
    /// A subscription that was dropped before its first assignment, and never waited for, also stays in `subscriptions` as
    /// [`Health::Stopped`], so the handle is not ready. A later drop may be deliberate and does not affect readiness.
    #[serde(serialize_with = "serialize::texts", skip_serializing_if = "Vec::is_empty")]
    pub dropped: Vec<GroupName>,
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
    /// Returns whether every subscription is consuming and every topic in use can be sent to. For a readiness probe.
    pub fn is_ready(&self) -> bool {
        self.unusable.is_empty() && self.subscriptions.iter().all(|one| one.health.is_ready())
    }

    /// Returns whether no subscription has failed. For a liveness probe: any other problem either resolves itself or would
    /// survive a restart.
    pub fn is_alive(&self) -> bool {
        self.subscriptions.iter().all(|one| one.health.is_alive())
    }
}
