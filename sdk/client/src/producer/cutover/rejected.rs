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
use zms_core::routing::route::TopicRoute;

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

/// The result of an attempt to get rejected records accepted by the same cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retry {
    /// The records have been sent again, or wait for that. A later round looks at them.
    Pending,
    /// The attempt does not apply to these records, or has confirmed their rejection.
    Unhelpful,
}

impl Retry {
    fn pending_if(is_pending: bool) -> Self {
        if is_pending { Self::Pending } else { Self::Unhelpful }
    }
}

/// Has the route read again until no rejected record is waiting.
///
/// Each round takes the first of these steps that helps: it sends oversized batches again in smaller ones,
/// it sends denied records again with fresh metadata, or it [concludes](conclude).
pub(super) async fn review(cutover: Arc<Cutover>) {
    let pipeline = &cutover.pipeline;
    tracing::warn!(topic = %pipeline.name, "the cluster rejected a record; checking whether the topic has migrated");
    let mut is_topic_missing = false;
    loop {
        let lacks_only_partitions = !is_topic_missing && pipeline.lacks_only_named_partitions();
        let patience = if lacks_only_partitions { PARTITION_REFRESH_TIMEOUT } else { REFRESH_TIMEOUT };
        let is_route_current = match cutover.writer() {
            Some(writer) => timeout(patience, writer.refresh()).await.is_ok(),
            None => true,
        };
        // A missing partition is almost never the sign of a migration, so the last known route may judge it.
        let may_judge = is_route_current || lacks_only_partitions;

        let mut state = cutover.state.lock().await;
        let trusted_route = state.route.clone().filter(|_| may_judge);
        let mut retry = retry_oversized(&cutover, &mut state, is_route_current).await;
        if retry == Retry::Unhelpful && trusted_route.is_some() {
            retry = retry_denied(pipeline, is_route_current, &mut is_topic_missing).await;
        }
        if retry == Retry::Unhelpful {
            conclude(pipeline, trusted_route.as_deref()).await;
        }
        drop(state);

        if pipeline.try_end_review() {
            return;
        }
        sleep(REFRESH_INTERVAL).await;
    }
}

/// Ends the hold for rejected records that no retry helps, as far as the route allows.
async fn conclude(pipeline: &Arc<TopicPipeline>, trusted_route: Option<&TopicRoute>) {
    if let Some(route) = trusted_route {
        // A rejection by the route's own cluster is final. All other records are sent again.
        pipeline.fail_rejected(route);
        if matches!(pipeline.hold_reason(), HoldReason::Rejected(_)) {
            pipeline.release().await;
        }
    } else if !pipeline.hold_reason().needs_new_route() {
        // The registry is unavailable. The cluster may accept new records while the rejected ones wait.
        pipeline.release_without_retries().await;
    }
}

/// Sends the records of oversized batches again, through a client with smaller ones.
async fn retry_oversized(cutover: &Cutover, state: &mut CutoverState, is_route_current: bool) -> Retry {
    let pipeline = &cutover.pipeline;
    let Some((route, rejected)) = state.route.clone().zip(pipeline.hold_for_oversized()) else {
        return Retry::Unhelpful;
    };
    if pipeline.binding().is_some_and(|binding| !binding.is_idle()) {
        // The client has yet to return the records that wait behind them.
        return Retry::pending_if(is_route_current);
    }
    if !cutover.connector.shrink_batches(&route.cluster.name, rejected, is_route_current) {
        return Retry::Unhelpful;
    }
    if is_route_current {
        pipeline.fail_rejected(&route);
    }
    pipeline.hold(HoldReason::Switching(route.cluster.name.clone()));
    cutover.follow(state, route).await;
    Retry::Pending
}

/// Sends the records that the current cluster has denied, or has no topic or partition for, once more with fresh
/// metadata.
async fn retry_denied(
    pipeline: &Arc<TopicPipeline>,
    is_route_current: bool,
    is_topic_missing: &mut bool,
) -> Retry {
    let Some(active) = pipeline.active_owned() else { return Retry::Unhelpful };
    match pipeline.prepare_denial_retry(&active) {
        DenialRetry::Later => Retry::Pending,
        DenialRetry::Now => match pipeline.fetch_metadata(&active.binding.lease).await {
            Ok(()) => {
                pipeline.release().await;
                Retry::Pending
            }
            Err(error) if error.kind == FailureKind::UnknownTopic => {
                *is_topic_missing = true;
                Retry::pending_if(active.may_have_stale_metadata() || !is_route_current)
            }
            // Without a response, nothing confirms the refusal. The records wait until their deadlines.
            Err(error) => {
                Retry::pending_if(matches!(error.kind, FailureKind::Unreachable | FailureKind::QueueFull))
            }
        },
        DenialRetry::No => Retry::Unhelpful,
    }
}
