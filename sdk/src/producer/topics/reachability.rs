//! Tells failover controllers whether this producer can reach the clusters of its topics that have a standby.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep_until};
use zms_core::{metadata::name::TopicName, migration::failover::ProducerReport};

use super::table::TopicTable;
use crate::{
    engine::FailureKind,
    producer::{
        clients::ClientId,
        pipeline::{ClientBinding, TopicPipeline},
    },
    routing::MigrationWriter,
};

const INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

/// A topic that has a standby.
struct Reporter {
    pipeline: Arc<TopicPipeline>,
    binding: Arc<ClientBinding>,
    writer: Arc<dyn MigrationWriter>,
    /// The number of acknowledgements in the previous round.
    acknowledged: Option<u64>,
}

impl Reporter {
    fn has_new_acknowledgements(&self) -> bool {
        self.acknowledged.is_some_and(|before| before != self.pipeline.meter.delivered())
    }
}

/// Runs until the handle is dropped. A client that gets acknowledgements costs no request, and an idle one costs one
/// request in each round. The registry is written only when a report changes.
pub(crate) async fn report_reachability(topics: Weak<TopicTable>) {
    let (mut acknowledged, mut next) = (HashMap::<TopicName, u64>::new(), Instant::now());
    loop {
        sleep_until(next).await;
        next = Instant::now() + INTERVAL;
        let Some(cutovers) = topics.upgrade().map(|topics| topics.cutovers()) else { return };
        let mut clients = HashMap::<ClientId, Vec<Reporter>>::new();
        let before = std::mem::take(&mut acknowledged);
        for cutover in cutovers {
            let Some(writer) = cutover.writer().filter(|writer| writer.has_standby()) else { continue };
            let pipeline = Arc::clone(&cutover.pipeline);
            let Some(binding) = pipeline.binding() else { continue };
            acknowledged.insert(pipeline.name.clone(), pipeline.meter.delivered());
            let acknowledged = before.get(&pipeline.name).copied();
            let reporters = clients.entry(binding.lease.id()).or_default();
            reporters.push(Reporter { pipeline, binding, writer, acknowledged });
        }
        join_all(clients.into_values().map(report)).await;
    }
}

/// Reports for the topics of one client.
async fn report(reporters: Vec<Reporter>) {
    let Some(first) = reporters.first() else { return };
    let is_acknowledging = || reporters.iter().any(Reporter::has_new_acknowledgements);
    let is_reachable = is_acknowledging() || responds(first).await || is_acknowledging();
    for Reporter { binding, writer, .. } in &reporters {
        writer.report(ProducerReport { cluster: binding.cluster().clone(), is_reachable });
    }
}

/// A response counts even if it is an error, such as a denial.
async fn responds(reporter: &Reporter) -> bool {
    let (client, topic) = (reporter.binding.lease.client().clone(), reporter.pipeline.name.clone());
    let response =
        reporter.pipeline.shared.runtime.spawn_blocking(move || client.ping(&topic, PROBE_TIMEOUT));
    !matches!(response.await, Ok(Err(error)) if error.kind == FailureKind::Unreachable)
}
