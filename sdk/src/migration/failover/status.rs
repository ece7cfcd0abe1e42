//! What a controller reports about itself, the clusters and the topics.

use std::collections::VecDeque;

use serde::{Serialize, Serializer};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::failover::ClusterState,
};

use crate::{migration::json, util::clock::unix_ms};

/// The number of events that a status keeps.
const MAX_EVENTS: usize = 200;

/// The state of a [`Controller`](super::Controller) after its latest round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ControllerStatus {
    /// This controller's name.
    pub name: String,
    /// The name of the controller that acts, if one is known.
    pub leader: Option<String>,
    /// Whether this controller acts.
    pub is_leader: bool,
    /// Whether this controller only reports what it would do.
    pub dry_run: bool,
    /// The controllers that could act, in the order in which they take over.
    pub candidates: Vec<String>,
    /// Why the registry cannot be read. `topics` is then out of date.
    pub registry_error: Option<String>,
    /// Every cluster of the registry.
    pub clusters: Vec<ClusterStatus>,
    /// The topics that have a standby or an automatic migration.
    pub topics: Vec<TopicStatus>,
    /// The latest events, oldest first. Each is also logged.
    pub events: Vec<ControllerEvent>,
}

/// The result of a controller's probes of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The cluster.
    #[serde(serialize_with = "json::text")]
    pub name: ClusterName,
    /// Its state.
    #[serde(serialize_with = "cluster_state")]
    pub state: ClusterState,
    /// For how many milliseconds it has responded, or has not.
    pub for_ms: u64,
    /// Why the last probe failed.
    pub error: Option<String>,
}

/// The failover state of one topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TopicStatus {
    /// The topic.
    #[serde(serialize_with = "json::text")]
    pub name: TopicName,
    /// The cluster that it is on.
    #[serde(serialize_with = "json::text")]
    pub cluster: ClusterName,
    /// The cluster that it would fail over to.
    #[serde(serialize_with = "json::text_if_any")]
    pub standby: Option<ClusterName>,
    /// Its state.
    pub state: FailoverState,
    /// What keeps the topic in this state.
    pub reason: Option<String>,
}

/// The state in a [`TopicStatus`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum FailoverState {
    /// The topic's cluster and its standby are up.
    Protected,
    /// The topic would not fail over now.
    Unprotected,
    /// The topic's cluster does not respond, and the topic has not left it.
    Waiting,
    /// The topic is leaving a dead cluster.
    FailingOver,
    /// The topic has failed over. Its groups consume the rest on the previous cluster when that is back.
    Draining,
    /// The topic is returning to its previous cluster.
    FailingBack,
}

/// Something that a controller has done or observed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ControllerEvent {
    /// The time in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The topic, if it concerns one.
    #[serde(serialize_with = "json::text_if_any")]
    pub topic: Option<TopicName>,
    /// The description.
    pub text: String,
}

/// Logs events, and keeps the latest.
#[derive(Debug, Default)]
pub(super) struct Events(VecDeque<ControllerEvent>);

impl Events {
    pub(super) fn push(&mut self, topic: Option<&TopicName>, text: String) {
        let subject = topic.map(|topic| format!("topic {topic}: ")).unwrap_or_default();
        tracing::info!(target: "zms_sdk::controller", "{subject}{text}");
        if self.0.len() == MAX_EVENTS {
            self.0.pop_front();
        }
        self.0.push_back(ControllerEvent { at_ms: unix_ms(), topic: topic.cloned(), text });
    }

    pub(super) fn to_vec(&self) -> Vec<ControllerEvent> {
        self.0.iter().cloned().collect()
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with the field")]
fn cluster_state<S: Serializer>(state: &ClusterState, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(match state {
        ClusterState::Up => "up",
        ClusterState::Failing => "failing",
        ClusterState::Down => "down",
        _ => "unknown",
    })
}
