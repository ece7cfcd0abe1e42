//! Tries the reads of offsets that a migration, a failover and the commands for groups need.

use std::time::{Duration, Instant};

use zms_sdk_client::{
    TopicName,
    engine::{ClusterAdmin, EngineError},
};

use super::{finding::Finding, subject::Subject};
use crate::text::plural;

/// The number of topics between two looks at the deadline. An engine may spend one timeout on each.
const BATCH: usize = 20;

/// Checks a cluster and those of its `topics` that have all their leaders. Blocks.
pub(super) fn check(
    cluster: &str,
    client: &dyn ClusterAdmin,
    topics: &[TopicName],
    timeout: Duration,
    deadline: Instant,
) -> Option<Finding> {
    let subject = Subject::new("cluster", &cluster);
    let action =
        "correct the cause on the brokers, or update zmsctl and the services if the brokers are newer";
    let unreadable = |what: &str, error: &EngineError| {
        Finding::error(&subject, format!("cannot read {what}: {error}"))
            .means("topics cannot grow there, migrate or fail over, and commands that need offsets fail")
            .action(action)
    };
    if let Err(error) = client.try_offset_reads(timeout) {
        return Some(unreadable("offsets", &error));
    }
    for (index, batch) in topics.chunks(BATCH).enumerate() {
        if Instant::now() > deadline {
            let left = plural(topics.len() - index * BATCH, "topic");
            let finding = Finding::note(&subject, format!("the end offsets of {left} were not read in time"));
            return Some(finding.means("they may be unreadable").action("run this again with --topic"));
        }
        for (topic, ends) in batch.iter().zip(client.end_offsets(batch, timeout)) {
            if let Err(error) = ends {
                return Some(unreadable(&format!("the end offsets of topic {topic}"), &error));
            }
        }
    }
    let error = client.try_delivery_reads(timeout).err()?;
    let finding = Finding::warning(&subject, format!("cannot read its delayed messages: {error}"));
    Some(finding.means("topics cannot migrate from there, unless the migration is forced").action(action))
}
