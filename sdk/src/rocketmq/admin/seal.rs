//! The write fence. A broker accepts writes to a read-only topic, and rejects them only if the topic has no queues.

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

    /// Without a recorded fence, a topic counts as closed if no client would send to it.
    pub(super) fn write_state(&self, recorded: Option<&SealFence>) -> WriteState {
        let is_at =
            |stage| self.counts().all(|(name, counts)| self.wanted(name, counts, stage, recorded) == counts);
        if recorded.map_or_else(|| !self.accepts_clients(), |seal| is_at(Stage::of(seal))) {
            WriteState::Closed
        } else if recorded
            .map_or_else(|| self.counts().all(|(_, it)| !it.is_sealed()), |_| is_at(Stage::Open))
        {
            WriteState::Open { previous: None }
        } else {
            WriteState::Changing
        }
    }

    /// Returns a broker's settings at `stage`.
    fn wanted(
        &self,
        broker: &str,
        current: QueueCounts,
        stage: Stage,
        recorded: Option<&SealFence>,
    ) -> QueueCounts {
        let previous: BTreeMap<String, QueueCounts> =
            recorded.and_then(|seal| serde_json::from_str(&seal.previous).ok()).unwrap_or_default();
        let (saved, known) = (previous.get(broker).copied(), self.layout.get(broker).copied().unwrap_or(0));
        let unsealed = match saved {
            _ if !current.is_sealed() => current,
            Some(saved) if saved.total() >= known => saved,
            _ => QueueCounts::open(known),
        };
        // A broker that an operator had made read-only stays so, unless that would leave the topic closed.
        let stays_read_only =
            saved.is_some_and(|it| it.writable() == 0) && previous.values().any(|it| it.writable() > 0);
        match stage {
            Stage::Sealed if current.is_sealed() => current,
            Stage::Sealed => current.sealed(),
            Stage::ReadOnly => unsealed.with_writes(false),
            Stage::Open if stays_read_only => unsealed,
            Stage::Open => unsealed.with_writes(true),
        }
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
        let mut expected = BTreeMap::new();
        for HostedTopic { broker, config, counts } in &current.brokers {
            let wanted = current.wanted(&broker.name, *counts, stage, recorded);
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
