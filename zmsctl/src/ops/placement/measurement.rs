//! Reads the replicas and the traffic of every topic from a cluster's brokers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use zms_core::placement::{Usage, WINDOWS, window_starts};
use zms_sdk_client::{
    ClusterName, TopicName,
    engine::{EngineError, topic_admin::Footprint},
    producer::FailureKind,
};
use zms_sdk_operator::admin::Admin;

use crate::{
    context::Context,
    error::CommandError,
    ops::{brokers::Brokers, problem::Problem},
    time::now_ms,
};

/// How long a topic may lack a leader, as one does that has just been created.
const ELECTION_TIME: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

pub(super) struct Measurement {
    pub(super) brokers: Arc<Brokers>,
    pub(super) footprint: Footprint,
    /// The messages of each topic since each of [`window_starts`]. It lacks the brokers' own topics.
    messages: BTreeMap<String, [u64; WINDOWS]>,
}

impl Measurement {
    /// Fails unless every topic was measured, because a sum that lacks some would look like headroom.
    pub(super) async fn take(
        context: &Context,
        admin: &Admin,
        cluster: &ClusterName,
    ) -> Result<Self, Problem> {
        let brokers = Arc::new(Brokers::connect(admin, cluster, context.timeout()).await?);
        let listing = brokers.topics().await?;
        if !listing.is_complete {
            return Err(Problem::refused(format!(
                "cluster {cluster} lists only the topics that this principal may describe; grant Describe on all topics"
            )));
        }
        let mut topics: Vec<TopicName> = listing.names.iter().filter_map(|name| name.parse().ok()).collect();
        let footprint =
            brokers.request("cannot count the replicas", |it| it.topic_admin()?.footprint(it.timeout));
        let mut measurement =
            Self { brokers: Arc::clone(&brokers), footprint: footprint.await?, messages: BTreeMap::new() };
        let deadline = Instant::now() + ELECTION_TIME;
        while let Some((failed, error)) = measurement.count_messages(&brokers, topics).await? {
            if Instant::now() >= deadline {
                let what = format!("cannot measure topic {}", failed[0]);
                return Err(CommandError::Cluster { cluster: cluster.clone(), what, error }.into());
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
            topics = failed;
        }
        Ok(measurement)
    }

    /// Returns the topics that have failed, if any, with the error of the first.
    async fn count_messages(
        &mut self,
        brokers: &Brokers,
        topics: Vec<TopicName>,
    ) -> Result<Option<(Vec<TopicName>, EngineError)>, Problem> {
        let (asked, starts) = (topics.clone(), window_starts(i64::try_from(now_ms()).unwrap_or(i64::MAX)));
        let counts = brokers.request("cannot measure the topics", move |it| {
            it.topic_admin()?.messages_since(&asked, &starts, it.timeout)
        });
        let mut failures = None;
        for (topic, counts) in topics.into_iter().zip(counts.await?) {
            match counts {
                Ok(counts) => {
                    self.messages.extend([(topic.to_string(), counts.try_into().unwrap_or_default())]);
                }
                // The topic has been deleted since the listing.
                Err(error) if error.kind == FailureKind::UnknownTopic => {}
                Err(error) => failures.get_or_insert((Vec::new(), error)).0.push(topic),
            }
        }
        Ok(failures)
    }

    /// Returns a topic's usage and replication factor, if it exists on the cluster.
    pub(super) fn usage(&self, topic: &str, groups: u64) -> Option<(Usage, u64)> {
        let size = self.footprint.topics.get(topic)?;
        let replication = size.replicas / size.partitions.max(1);
        let messages = self.messages.get(topic).copied().unwrap_or_default();
        Some((Usage::of_topic(size.replicas, &messages, replication, groups), replication))
    }

    /// Estimates the replication factor of a topic that leaves it to the brokers, by the highest one in use.
    pub(super) fn usual_replication(&self) -> u64 {
        let factors = self.footprint.topics.values().map(|size| size.replicas / size.partitions.max(1));
        factors.max().unwrap_or(1).min(self.footprint.max_replication).max(1)
    }
}
