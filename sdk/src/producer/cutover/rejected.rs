//! Reviews records that a cluster has rejected with a non-retriable error, and has certainly not persisted.
//!
//! Either the topic has migrated and is fenced or deleted on that cluster, or the cluster will never accept
//! such a record. The registry tells which. The topic is held until then: a fenced topic rejects every record,
//! and each rejection makes the idempotent client restart its sequence numbers for all of its topics.
//!
//! The config fence rejects a record as too large, the ACL fence as denied. librdkafka caches a denial until its next
//! metadata response, and meanwhile rejects sends itself, even if the fence has been lifted.

use std::{sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};

use super::route_swap::{Cutover, CutoverState};
use crate::{
    engine::FailureKind,
    producer::pipeline::{DenialRetry, HoldReason, TopicPipeline},
};

/// How long to wait for the registry before new records are sent to the same cluster again. A registry outage must not
/// stop sending, and one oversized record must not block the others.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for records that name a missing partition. That is almost always their sender's mistake, which must
/// not hold the topic's other records for long.
const PARTITION_REFRESH_TIMEOUT: Duration = Duration::from_millis(200);
/// The least time between two reads of the route.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// Has the route read again until no rejected record is waiting.
pub(super) async fn review(cutover: Arc<Cutover>) {
    let pipeline = &cutover.pipeline;
    tracing::warn!(topic = %pipeline.name, "the cluster rejected a record; checking whether the topic has migrated");
    let mut is_topic_missing = false;
    loop {
        let is_of_partitions = !is_topic_missing && pipeline.lacks_only_named_partitions();
        let patience = if is_of_partitions { PARTITION_REFRESH_TIMEOUT } else { REFRESH_TIMEOUT };
        let is_fresh = match cutover.writer() {
            Some(writer) => timeout(patience, writer.refresh()).await.is_ok(),
            None => true,
        };
        let mut state = cutover.state.lock().await;
        match state.route.clone().filter(|_| is_fresh || is_of_partitions) {
            _ if retry_oversized(&cutover, &mut state, is_fresh).await => {}
            Some(_) if retry_denied(pipeline, is_fresh, &mut is_topic_missing).await => {}
            // The route is current, so a rejection by its cluster is final. All other records are sent again.
            Some(route) => {
                pipeline.fail_rejected(&route);
                if matches!(pipeline.hold_reason(), HoldReason::Rejected(_)) {
                    pipeline.release().await;
                }
            }
            None if pipeline.hold_reason().needs_new_route() => {}
            // The registry is unavailable. The cluster may accept new records while the rejected ones wait.
            None => pipeline.release_without_retries().await,
        }
        drop(state);
        if pipeline.try_end_review() {
            return;
        }
        sleep(REFRESH_INTERVAL).await;
    }
}

/// Sends the records of oversized batches again, through a client with smaller ones. Returns whether their
/// outcome is still open.
async fn retry_oversized(cutover: &Cutover, state: &mut CutoverState, is_route_current: bool) -> bool {
    let pipeline = &cutover.pipeline;
    let Some((route, rejected)) = state.route.clone().zip(pipeline.hold_for_oversized()) else {
        return false;
    };
    if pipeline.binding().is_some_and(|binding| !binding.is_idle()) {
        // The client has yet to return the records that wait behind them.
        return is_route_current;
    }
    if !cutover.connector.shrink_batches(&route.cluster.name, rejected, is_route_current) {
        return false;
    }
    if is_route_current {
        pipeline.fail_rejected(&route);
    }
    pipeline.hold(HoldReason::Switching(route.cluster.name.clone()));
    cutover.follow(state, route).await;
    true
}

/// Sends the records that the current cluster has denied, or has no topic or partition for, once more with fresh
/// metadata. Returns whether their outcome is still open.
async fn retry_denied(
    pipeline: &Arc<TopicPipeline>,
    is_route_current: bool,
    is_topic_missing: &mut bool,
) -> bool {
    let Some(active) = pipeline.active_owned() else { return false };
    match pipeline.prepare_denial_retry(&active) {
        DenialRetry::Later => true,
        DenialRetry::Now => match pipeline.fetch_metadata(&active.binding.lease).await {
            Ok(()) => {
                pipeline.release().await;
                true
            }
            Err(error) if error.kind == FailureKind::UnknownTopic => {
                *is_topic_missing = true;
                active.may_have_stale_metadata() || !is_route_current
            }
            // Without a response, nothing confirms the refusal. The records wait until their deadlines.
            Err(error) => matches!(error.kind, FailureKind::Unreachable | FailureKind::QueueFull),
        },
        DenialRetry::No => false,
    }
}
