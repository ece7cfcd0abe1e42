//! The failover status of some topics, for a process that runs no controller.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use zms_core::{metadata::name::TopicName, migration::failover::FailoverPolicy};

use super::{election::Candidates, monitor::Monitor, status::TopicStatus};
use crate::migration::{MigrationError, Migrator};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Migrator {
    /// Returns the status that a [`Controller`](super::Controller) would report for each of `topics` that has
    /// a standby. Probes their clusters and checks their standbys, and writes nothing. What is not known after
    /// `timeout` leaves a topic unprotected. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn failover_status(
        &self,
        topics: &[TopicName],
        timeout: Duration,
    ) -> Result<Vec<TopicStatus>, MigrationError> {
        let candidates = Candidates::read(&self.shared.registry).await?;
        let policy = candidates.leading(FailoverPolicy::default());
        let mut monitor = Monitor::new(self.clone());
        let began = Instant::now();
        loop {
            let assessment = monitor.assess(policy, candidates.leader(), Some(topics)).await?;
            if assessment.is_complete || began.elapsed() >= timeout {
                let wanted = assessment.decisions.iter().filter(|(topic, _)| topics.contains(&topic.name));
                return Ok(wanted
                    .filter_map(|(topic, decision)| TopicStatus::new(topic, decision))
                    .collect());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
