//! Adds queues to a topic.

use std::collections::BTreeMap;

use super::{RocketMqAdmin, seal::HostedTopic};
use crate::{
    engine::{EngineError, FailureKind},
    rocketmq::{broker::QueueCounts, error::failure, layout::MAX_QUEUES},
};

impl RocketMqAdmin {
    /// Raises the number of queues to `total`, on those of the topic's brokers that accept writes to all of
    /// theirs. Repeating this after a failure completes the increase.
    pub(super) async fn grow(
        &self,
        topic: &str,
        total: usize,
        validate_only: bool,
    ) -> Result<(), EngineError> {
        let rejected = |reason: String| failure(FailureKind::Rejected, reason);
        let total = i32::try_from(total).ok().filter(|total| *total <= MAX_QUEUES);
        let total = total.ok_or_else(|| rejected(format!("a topic has at most {MAX_QUEUES} partitions")))?;
        let state = self.topic_state(topic).await?;
        let read_only = self.cluster.read_only_brokers().await?;
        let missing = total - state.counts().map(|(_, counts)| counts.total()).sum::<i32>();
        let open = state.counts().filter(|(name, counts)| {
            !read_only.contains(*name)
                && !counts.is_sealed()
                && *counts == counts.resized(counts.total()).with_writes(true)
        });
        let mut planned: BTreeMap<_, _> = open.map(|(name, counts)| (name.clone(), counts.total())).collect();
        for _ in 0..missing {
            let fewest = planned.values_mut().min_by_key(|count| **count);
            *fewest.ok_or_else(|| {
                rejected("no broker of the topic accepts writes to all of its queues".to_owned())
            })? += 1;
        }
        if validate_only {
            return Ok(());
        }
        self.cluster.change_layout(topic, |layout| layout.planned.clone_from(&planned)).await?;
        let mut expected: BTreeMap<String, QueueCounts> = BTreeMap::new();
        for HostedTopic { broker, config, counts } in state.hosted() {
            let Some(wanted) = planned.get(&broker.name).map(|count| counts.resized(*count)) else {
                continue;
            };
            if wanted != *counts {
                broker.put_topic(topic, config, wanted).await?;
            }
            expected.insert(broker.name.clone(), wanted);
        }
        self.await_registration(topic, &expected).await?;
        // This stores the new partitions' numbers.
        self.cluster.existing_route(topic).await.map(drop)
    }
}
