//! The failover status of some topics, for a process that runs no controller.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use zms_core::{
    metadata::name::TopicName,
    migration::failover::{Decision, FailoverPolicy, Obstacle},
};

use super::{election::Candidates, monitor::Monitor, status::TopicStatus, topics::Topic};
use crate::migration::{MigrationError, Migrator};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The status of a topic whose cluster has failed while no controller runs.
static UNATTENDED: Decision = Decision::Wait(Obstacle::NoLeader);

/// See [`Migrator::failover_status`].
pub(super) async fn status(
    migrator: &Migrator,
    topics: &[TopicName],
    timeout: Duration,
) -> Result<Vec<TopicStatus>, MigrationError> {
    let candidates = Candidates::read(&migrator.shared.registry).await?;
    let policy = candidates.leading(FailoverPolicy::default());
    let mut monitor = Monitor::new(migrator.clone());
    let began = Instant::now();
    loop {
        let assessment = monitor.assess(policy, candidates.has_leader(), Some(topics)).await?;
        if assessment.is_complete || began.elapsed() >= timeout {
            let wanted = assessment.decisions.iter().filter(|(topic, _)| topics.contains(&topic.name));
            let status = |(topic, decision): &(Topic, Decision)| {
                let is_unattended = !candidates.has_leader() && awaits_failover(decision);
                monitor.status(topic, if is_unattended { &UNATTENDED } else { decision })
            };
            return Ok(wanted.filter_map(status).collect());
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn awaits_failover(decision: &Decision) -> bool {
    matches!(decision, Decision::Wait(_) | Decision::CountVotes | Decision::FailOver(_) | Decision::Force)
}
