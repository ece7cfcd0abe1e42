//! Whether a handle works.

use std::time::SystemTime;

use serde::Serialize;
use zms_core::metadata::name::{ClusterName, GroupName, TopicName};

use crate::{consumer::Health, util::serialize};

/// Whether a handle works: its subscriptions, its sends, its registry.
///
/// It can be serialised; names are those of the fields in `camelCase`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ZmsHealth {
    /// Since when the registry is away, if it is; as JSON `registryAwaySinceMs`, since the Unix epoch. Messages flow all the
    /// same.
    #[serde(rename = "registryAwaySinceMs", serialize_with = "serialize::some_time")]
    pub registry_away: Option<SystemTime>,
    /// The subscriptions that run, and those of groups that have ended by themselves and were not begun again.
    pub subscriptions: Vec<SubscriptionHealth>,
    /// Groups whose [`Subscription`](crate::Subscription) was dropped without a shutdown, until they are subscribed to again.
    /// JSON omits an empty list.
    ///
    /// A subscription that was dropped before its first assignment, and never waited for, also stays in `subscriptions` as
    /// [`Health::Stopped`], so the handle is not ready. A later drop may be deliberate and does not affect readiness.
    #[serde(serialize_with = "serialize::texts", skip_serializing_if = "Vec::is_empty")]
    pub dropped: Vec<GroupName>,
    /// Topics to which nothing can be sent, because no client can be opened for their cluster.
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

/// One subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SubscriptionHealth {
    /// Its group, or the topic that it reads without one.
    #[serde(serialize_with = "serialize::text")]
    pub group: GroupName,
    /// How it is.
    pub health: Health,
}

/// A topic to which nothing can be sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct UnusableTopic {
    /// The topic.
    #[serde(serialize_with = "serialize::text")]
    pub topic: TopicName,
    /// Its cluster.
    #[serde(serialize_with = "serialize::text")]
    pub cluster: ClusterName,
    /// Why no client can be opened.
    pub reason: String,
}

impl ZmsHealth {
    /// For a readiness probe: all subscriptions handle messages, and all topics in use can be sent to.
    pub fn is_ready(&self) -> bool {
        self.unusable.is_empty() && self.subscriptions.iter().all(|one| one.health.is_ready())
    }

    /// For a liveness probe: no subscription has ended by itself. Everything else mends itself, or would fail in the same
    /// way after a restart.
    pub fn is_alive(&self) -> bool {
        self.subscriptions.iter().all(|one| one.health.is_alive())
    }
}
