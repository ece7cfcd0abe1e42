//! The write fence. A broker accepts writes to a read-only topic, and rejects them only if the topic has no queues.
//!
//! The fence therefore has three [stages](Stage), and each broker of the topic is at one of them.
//!
//! | Stage | Queues | Write permission | Clients | The broker |
//! |---|---|---|---|---|
//! | `Open` | Some | Yes | Send | Accepts sends and pulls |
//! | `ReadOnly` | Some | No | Stop sending once they see the route | Accepts sends and pulls |
//! | `Sealed` | None | No | Cannot send | Rejects sends and pulls |
//!
//! [`RocketMqAdmin::set_stage`] moves every broker from any stage to any other, so a call that was
//! interrupted can be repeated or reversed.
//!
//! | From | To | When | Change on the broker |
//! |---|---|---|---|
//! | `Open` | `ReadOnly` | The migration sets its fence | Removes the permission |
//! | `Open`, `ReadOnly` | `Sealed` | The groups have consumed the topic | Removes the permission and the queues |
//! | `Sealed` | `ReadOnly` | A group has an unread record after all | Restores the queues |
//! | `ReadOnly` | `Open` | The fence is removed | Grants the permission |
//! | `Sealed` | `Open` | The fence is removed | Restores the queues, and grants the permission |
//!
//! A broker that an operator had made read-only before the fence does not get the permission, unless all of
//! the topic's brokers were read-only. The queues are restored as the fence saved them, or from the topic's
//! layout if that has more. If neither has any, the broker stays sealed and the call fails.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use zms_core::migration::{SealFence, WriteState};

use super::RocketMqAdmin;
use crate::{
    engine::{EngineError, FailureKind},
    rocketmq::{
        broker::{Broker, QueueCounts, TopicConfig},
        error::failure,
    },
};

/// A topic on one of its brokers.
pub(super) struct HostedTopic {
    pub(super) broker: Broker,
    pub(super) config: TopicConfig,
    pub(super) counts: QueueCounts,
}

/// A topic's settings on each of its brokers, read from the brokers themselves.
pub(super) struct TopicState {
    brokers: Vec<HostedTopic>,
    /// The numbers of queues in the topic's layout, which a seal does not change.
    layout: BTreeMap<String, i32>,
}

/// The stages of a topic between open and sealed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Open,
    ReadOnly,
    Sealed,
}

impl Stage {
    pub(super) fn of(seal: &SealFence) -> Self {
        if seal.is_sealed { Self::Sealed } else { Self::ReadOnly }
    }
}

/// Each broker's settings from before the fence. Empty if no fence is recorded, or if its text is unreadable.
struct SavedCounts(BTreeMap<String, QueueCounts>);

impl SavedCounts {
    fn of(recorded: Option<&SealFence>) -> Self {
        Self(recorded.and_then(|seal| serde_json::from_str(&seal.previous).ok()).unwrap_or_default())
    }

    /// Returns whether `broker` keeps its permission as it is when the topic opens.
    fn stays_read_only(&self, broker: &str) -> bool {
        let was_read_only = self.0.get(broker).is_some_and(|saved| saved.writable() == 0);
        // Otherwise the topic would stay closed.
        let another_was_writable = self.0.values().any(|saved| saved.writable() > 0);
        was_read_only && another_was_writable
    }
}

impl TopicState {
    pub(super) fn brokers(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.iter().map(|hosted| &hosted.broker)
    }

    pub(super) fn hosted(&self) -> &[HostedTopic] {
        &self.brokers
    }

    pub(super) fn counts(&self) -> impl Iterator<Item = (&String, QueueCounts)> {
        self.brokers.iter().map(|hosted| (&hosted.broker.name, hosted.counts))
    }

    /// Returns the fence that would replace the current settings.
    pub(super) fn seal(&self) -> SealFence {
        SealFence::new(
            serde_json::to_string(&self.counts().collect::<BTreeMap<_, _>>()).expect("numbers serialize"),
        )
    }

    pub(super) fn accepts_clients(&self) -> bool {
        self.counts().any(|(_, counts)| counts.writable() > 0)
    }

    /// Returns whether the brokers enforce the `recorded` fence, or any fence if none is recorded.
    pub(super) fn write_state(&self, recorded: Option<&SealFence>) -> WriteState {
        let (is_closed, is_open) = if let Some(seal) = recorded {
            let saved = SavedCounts::of(recorded);
            (self.is_at(Stage::of(seal), &saved), self.is_at(Stage::Open, &saved))
        } else {
            // No stage is known to compare with, so the topic is closed if no client would send to it.
            let has_sealed_broker = self.counts().any(|(_, counts)| counts.is_sealed());
            (!self.accepts_clients(), !has_sealed_broker)
        };
        if is_closed {
            WriteState::Closed
        } else if is_open {
            WriteState::Open { previous: None }
        } else {
            WriteState::Changing
        }
    }

    /// Returns whether no broker needs a change to reach `stage`.
    fn is_at(&self, stage: Stage, saved: &SavedCounts) -> bool {
        self.counts().all(|(broker, current)| self.wanted(broker, current, stage, saved) == current)
    }

    /// Returns a broker's settings at `stage`.
    fn wanted(&self, broker: &str, current: QueueCounts, stage: Stage, saved: &SavedCounts) -> QueueCounts {
        let unsealed = if current.is_sealed() { self.restored(broker, saved) } else { current };
        match stage {
            Stage::Sealed if current.is_sealed() => current,
            Stage::Sealed => current.sealed(),
            Stage::ReadOnly => unsealed.with_writes(false),
            Stage::Open if saved.stays_read_only(broker) => unsealed,
            Stage::Open => unsealed.with_writes(true),
        }
    }

    /// Returns the settings that a sealed broker gets back. Fewer queues than the layout has would hide
    /// partitions.
    fn restored(&self, broker: &str, saved: &SavedCounts) -> QueueCounts {
        let in_layout = self.layout.get(broker).copied().unwrap_or(0);
        let covering_layout = saved.0.get(broker).copied().filter(|saved| saved.total() >= in_layout);
        covering_layout.unwrap_or_else(|| QueueCounts::open(in_layout))
    }
}

impl RocketMqAdmin {
    /// Fails unless every broker of the topic responds.
    pub(super) async fn topic_state(&self, topic: &str) -> Result<TopicState, EngineError> {
        let route = self.cluster.existing_route(topic).await?;
        let read = async |broker: Broker| {
            let config = broker.topics().await?.remove(topic).ok_or_else(|| self.cluster.no_topic(topic))?;
            Ok::<_, EngineError>(HostedTopic { counts: config.counts(&broker)?, broker, config })
        };
        let brokers = try_join_all(self.cluster.brokers_of(&route).await?.into_iter().map(read)).await?;
        Ok(TopicState { brokers, layout: route.counts() })
    }

    /// Brings every broker to `stage`, and waits until the name servers show it.
    pub(super) async fn set_stage(
        &self,
        topic: &str,
        stage: Stage,
        recorded: Option<&SealFence>,
    ) -> Result<(), EngineError> {
        let current = self.topic_state(topic).await?;
        let saved = SavedCounts::of(recorded);
        let mut expected = BTreeMap::new();
        for HostedTopic { broker, config, counts } in &current.brokers {
            let wanted = current.wanted(&broker.name, *counts, stage, &saved);
            if wanted.is_sealed() && stage != Stage::Sealed {
                let reason = format!(
                    "the topic's number of queues on {} is unknown; set it with mqadmin updateTopic",
                    broker.name
                );
                return Err(failure(FailureKind::Rejected, reason));
            }
            if wanted != *counts {
                broker.put_topic(topic, config, wanted).await?;
            }
            expected.insert(broker.name.clone(), wanted);
        }
        self.await_registration(topic, &expected).await
    }
}
