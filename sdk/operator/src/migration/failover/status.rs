//! What a controller reports about itself, the clusters and the topics.

use std::collections::VecDeque;

use serde::{Serialize, Serializer};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::{
        Mode,
        failover::{ClusterState, Decision, Obstacle},
    },
    text::escaped,
};
use zms_sdk_client::util::clock::unix_ms;

use super::topics::Topic;
use crate::migration::json;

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
    /// Its bootstrap servers, if its entry can be used.
    pub bootstrap: Option<String>,
    /// Its state.
    #[serde(serialize_with = "cluster_state")]
    pub state: ClusterState,
    /// For how many milliseconds its probes have succeeded, or have failed.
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
    /// The reason for the topic's state. For a protected topic, the clients that have not tried the
    /// standby.
    pub reason: Option<String>,
    /// Whether the reason is that no controller runs.
    #[serde(skip)]
    pub lacks_controller: bool,
}

impl TopicStatus {
    /// Returns `None` for a topic that does not concern a controller.
    pub(super) fn new(topic: &Topic, decision: &Decision) -> Option<Self> {
        let (state, obstacle) = match decision {
            Decision::Ignore => return None,
            Decision::Protected => (FailoverState::Protected, None),
            Decision::Unprotected(obstacle) => (FailoverState::Unprotected, Some(obstacle)),
            Decision::Wait(obstacle) => (FailoverState::Waiting, Some(obstacle)),
            Decision::CountVotes => (FailoverState::Waiting, None),
            Decision::FailOver(_) | Decision::Force => (FailoverState::FailingOver, None),
            Decision::FailBack(_) => (FailoverState::FailingBack, None),
            Decision::Resume | Decision::Abort => match topic.record().filter(|it| it.mode == Mode::Forced) {
                Some(record) if record.phase.is_before_the_flip() => (FailoverState::FailingOver, None),
                Some(_) => (FailoverState::Draining, None),
                None => (FailoverState::FailingBack, None),
            },
        };
        Some(Self {
            name: topic.name.clone(),
            cluster: topic.cluster().clone(),
            standby: topic.standby().cloned(),
            state,
            reason: obstacle.map(ToString::to_string),
            lacks_controller: matches!(obstacle, Some(Obstacle::NoLeader)),
        })
    }
}

impl ControllerStatus {
    /// No failover can start without the registry.
    pub(super) fn withdraw_protection(&mut self) {
        for topic in self.topics.iter_mut().filter(|topic| topic.state == FailoverState::Protected) {
            topic.state = FailoverState::Unprotected;
            topic.reason = Some("the controller cannot read the registry".to_owned());
        }
    }
}

/// The state in a [`TopicStatus`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum FailoverState {
    /// The topic will fail over if its cluster stops accepting writes.
    Protected,
    /// Something that a failover needs is missing or unknown.
    Unprotected,
    /// The topic's cluster does not accept its writes, and the topic has not left it.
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
        let subject = topic.map_or_default(|topic| format!("topic {topic}: "));
        tracing::info!(target: "zms_sdk::controller", "{subject}{}", escaped(&text));
        self.keep(topic, text);
    }

    /// Like [`Self::push`], for an event that needs an operator's attention.
    pub(super) fn warn(&mut self, topic: &TopicName, text: String) {
        tracing::warn!(target: "zms_sdk::controller", "topic {topic}: {}", escaped(&text));
        self.keep(Some(topic), text);
    }

    fn keep(&mut self, topic: Option<&TopicName>, text: String) {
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
