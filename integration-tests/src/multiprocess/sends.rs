//! Compares the sends in journals with the logs of Kafka clusters.

use std::path::PathBuf;

use zms_core::verify::stamp;
use zms_sdk::{ClusterName, TopicName};

use super::journal::{Entry, Tail};
use crate::guarantees::{CheckedSends, Claim, SendResults};
use crate::kafka::read_log;
use crate::services::KafkaCluster;

/// Checks every send in the journals of a topic. The producers must have exited, and all brokers must run.
pub(crate) fn check_sends(
    topic: &TopicName,
    journals: &[PathBuf],
    clusters: &[(ClusterName, KafkaCluster)],
) -> Result<CheckedSends, String> {
    let mut results = SendResults::default();
    for path in journals {
        let mut journal = Tail::open(path).map_err(|error| format!("{}: {error}", path.display()))?;
        while let Some(entry) = journal.read() {
            match entry {
                Entry::Acknowledged { record, .. } => {
                    let payload = stamp(&record.stream.producer, record.number);
                    results.add(record.stream.key, payload, Claim::Stored(record.at));
                }
                Entry::Failed { outcome, stream, number, error, .. } => {
                    let claim = if outcome == "unknown" { Claim::Unknown } else { Claim::NotSent(error) };
                    results.add(stream.key, stamp(&stream.producer, number), claim);
                }
                Entry::Handled { .. } | Entry::Committed { .. } | Entry::Entered { .. } => {}
            }
        }
    }
    let logs = clusters
        .iter()
        .map(|(name, kafka)| (name.as_str(), read_log(&kafka.direct_bootstrap(), topic.as_str())));
    results.check(logs).map_err(|violation| format!("{topic}: {violation}"))
}
