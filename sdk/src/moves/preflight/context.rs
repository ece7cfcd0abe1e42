//! The input of every check.

use zms_core::{
    migration::{Answer, Fact, Mode, TopicFacts, World},
    name::{ClusterName, TopicName},
};

use crate::moves::{MoveOptions, clusters::Clusters};

/// A migration that has not started. Both clusters have responded and the topic exists on the source, except in forced
/// mode, where checks must not query the source.
pub(super) struct Context<'a> {
    pub(super) topic: &'a TopicName,
    pub(super) source: &'a ClusterName,
    pub(super) target: &'a ClusterName,
    pub(super) options: &'a MoveOptions,
    /// The registry's state, and the broker responses that the coordinator requested.
    pub(super) world: &'a World,
    pub(super) clusters: &'a Clusters,
}

impl Context<'_> {
    pub(super) fn is_forced(&self) -> bool {
        self.options.mode == Mode::Forced
    }

    /// Returns the topic's description on `cluster`, or `None` if it does not exist there or was not read.
    pub(super) fn topic_on(&self, cluster: &ClusterName) -> Option<&TopicFacts> {
        match self.world.facts.get(&Fact::Topic { cluster: cluster.clone() })? {
            Answer::Topic(facts) => facts.as_ref(),
            _ => None,
        }
    }

    /// Queries the brokers, unless the coordinator already has the response.
    pub(super) async fn ask(&self, fact: Fact) -> Answer {
        match self.world.facts.get(&fact) {
            Some(answer) => answer.clone(),
            None => self.clusters.answer(self.topic, fact).await.1,
        }
    }
}
