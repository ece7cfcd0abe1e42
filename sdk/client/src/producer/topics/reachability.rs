//! Tells failover controllers whether this producer can reach the clusters of its topics that have a standby,
//! and whether those acknowledge its sends.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep_until};
use zms_core::{
    metadata::name::TopicName,
    migration::failover::{ClientReport, ProducerReport},
};

use super::{
    send_trend::{Sample, SendTrend},
    table::TopicTable,
};
use crate::{
    engine::{FailureKind, trial::TrialSpec},
    producer::{
        clients::ClientId,
        cutover::Cutover,
        pipeline::{ActiveRoute, TopicPipeline},
    },
    routing::{MigrationWriter, StandbyClient},
};

const INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

/// A topic that has a standby.
struct Reporter {
    pipeline: Arc<TopicPipeline>,
    active: Arc<ActiveRoute>,
    writer: Arc<dyn MigrationWriter>,
    trend: SendTrend,
}

impl Reporter {
    fn has_new_acknowledgements(&self) -> bool {
        self.trend.has_new_acknowledgements(self.pipeline.meter.delivered())
    }
}

fn sample(pipeline: &TopicPipeline) -> Sample {
    let meter = &pipeline.meter;
    Sample { acknowledged: meter.delivered(), failed: meter.failed(), is_waiting: pipeline.in_flight() > 0 }
}

/// Runs until the handle is dropped. A client that gets acknowledgements costs no request, and an idle one
/// costs one request in each round. The registry is written only when a report changes.
pub(crate) async fn report_reachability(topics: Weak<TopicTable>) {
    let mut trends = HashMap::<(TopicName, ClientId), SendTrend>::new();
    let mut next = Instant::now();
    loop {
        sleep_until(next).await;
        next = Instant::now() + INTERVAL;
        let Some(cutovers) = topics.upgrade().map(|topics| topics.cutovers()) else { return };
        let mut clients = HashMap::<ClientId, Vec<Reporter>>::new();
        for cutover in cutovers {
            let Some(writer) = cutover.writer().filter(|writer| writer.has_standby()) else { continue };
            let pipeline = Arc::clone(&cutover.pipeline);
            let Some(active) = pipeline.active_owned() else { continue };
            let client = active.binding.lease.id();
            let trend = trends.remove(&(pipeline.name.clone(), client));
            if trend.is_none() {
                writer.try_standby(standby_client(&cutover, &active));
            }
            let trend = trend.unwrap_or_else(|| SendTrend::new(sample(&pipeline)));
            clients.entry(client).or_default().push(Reporter { pipeline, active, writer, trend });
        }
        let reporters = join_all(clients.into_values().map(report)).await.into_iter().flatten();
        trends = reporters
            .map(|it| ((it.pipeline.name.clone(), it.active.binding.lease.id()), it.trend))
            .collect();
    }
}

fn standby_client(cutover: &Arc<Cutover>, active: &ActiveRoute) -> StandbyClient {
    let engine = Arc::clone(&cutover.pipeline.shared.clients.engine);
    let cutover = Arc::downgrade(cutover);
    let first = Arc::clone(&active.route);
    let spec_on = move |cluster| {
        let cutover = cutover.upgrade().ok_or("the producer has closed")?;
        let active = cutover.pipeline.active_owned();
        let route = active.as_ref().map_or(&first, |active| &active.route);
        cutover.connector.spec_on(route, cluster).map(TrialSpec::Producer)
    };
    StandbyClient { engine, spec_on: Box::new(spec_on) }
}

/// Reports for the topics of one client.
async fn report(mut reporters: Vec<Reporter>) -> Vec<Reporter> {
    let Some(first) = reporters.first() else { return reporters };
    let is_acknowledging = || reporters.iter().any(Reporter::has_new_acknowledgements);
    let is_reachable = is_acknowledging() || responds(first).await || is_acknowledging();
    for Reporter { pipeline, active, writer, trend } in &mut reporters {
        writer.report(ClientReport {
            probe: Some(ProducerReport { cluster: active.cluster().clone(), is_reachable }),
            sends: Some(trend.update(sample(pipeline), active.limits.linger, Instant::now())),
            ..ClientReport::default()
        });
    }
    reporters
}

/// A response counts even if it is an error, such as a denial. A client that has failed gets none.
async fn responds(reporter: &Reporter) -> bool {
    let client = reporter.active.binding.lease.client().clone();
    let topic = reporter.pipeline.name.clone();
    let response =
        reporter.pipeline.shared.runtime.spawn_blocking(move || client.ping(&topic, PROBE_TIMEOUT));
    let is_lost = |kind| matches!(kind, FailureKind::Unreachable | FailureKind::Purged | FailureKind::Fatal);
    !matches!(response.await, Ok(Err(error)) if is_lost(error.kind))
}
