//! Executes a coordinator's broker queries, and reports the permanent failures of queries and actions to it.

use futures_util::future::join_all;
use zms_core::{
    metadata::name::TopicName,
    migration::{
        BrokerAction, BrokerQuery, BrokerResponse, Coordinator, ObservedState, Refusal, ReplicationQuery,
    },
    text::escaped,
};
use zms_sdk_client::engine::{EngineError, FailureKind};

use super::clusters::Clusters;

/// Adds the brokers' responses to `state`, and resolves the start timestamps that the same decision depends on.
pub(super) async fn look_up(
    clusters: &Clusters,
    topic: &TopicName,
    queries: Vec<BrokerQuery>,
    coordinator: &mut Coordinator,
    state: &mut ObservedState,
) {
    if let Some(query) = coordinator.fence_query() {
        let writes = BrokerQuery::Writes { cluster: query.cluster.clone() };
        let response = clusters.fence_response(topic, query, state).await;
        let response = response.map_err(|error| query_failed(coordinator, &writes, error));
        return coordinator.fence_answered(response);
    }
    if let Some(ReplicationQuery { cluster, high_watermarks, .. }) = coordinator.replication_query() {
        let name = topic.clone();
        let response = clusters.inspect(&cluster, move |brokers, timeout| {
            brokers.is_replicated(&name, &high_watermarks, timeout)
        });
        let response = response.await.inspect_err(
            |error| tracing::debug!(%topic, error = %escaped(&error), "cannot check the replication"),
        );
        return coordinator.replication_answered(response.unwrap_or(false));
    }
    let timestamps = Coordinator::timestamps_to_look_up(state, &queries);
    let results = join_all(queries.iter().map(|query| clusters.try_answer(topic, query))).await;
    for (query, result) in queries.into_iter().zip(results) {
        let response = result.map_err(|error| query_failed(coordinator, &query, error));
        state.facts.insert(query, response.unwrap_or_else(BrokerResponse::Unreadable));
    }
    let Some(source) = state.migration().and_then(|record| record.from.as_ref()) else { return };
    for timestamp_ms in timestamps {
        match clusters.offsets_for_times(source, topic, timestamp_ms).await {
            Ok(offsets) => coordinator.found_time_offsets(state, timestamp_ms, &offsets),
            Err(error) => {
                tracing::warn!(%topic, error = %escaped(&error),
                    "cannot resolve a group's consumeFrom; older records count as unread");
            }
        }
    }
}

/// Reports a failed query if it was refused, and returns the error text.
fn query_failed(coordinator: &mut Coordinator, query: &BrokerQuery, error: EngineError) -> String {
    report(coordinator, Refusal::of_query(query.clone(), error.reason.clone()), error)
}

pub(super) fn action_ended(
    coordinator: &mut Coordinator,
    action: &BrokerAction,
    outcome: Result<(), EngineError>,
) {
    let outcome = outcome.map_err(|error| {
        report(coordinator, Refusal::of_action(action.clone(), error.reason.clone()), error)
    });
    coordinator.acted(action, outcome);
}

fn report(coordinator: &mut Coordinator, refusal: Refusal, error: EngineError) -> String {
    if is_refusal(&error) {
        coordinator.refused(refusal.denied(error.kind == FailureKind::Denied));
    }
    error.reason
}

/// Returns `true` if the request was not carried out and would fail again.
pub(super) fn is_refusal(error: &EngineError) -> bool {
    use FailureKind::{Denied, Rejected, TooLarge, Undecodable, Unsuited};
    matches!(error.kind, Denied | Rejected | TooLarge | Undecodable | Unsuited)
}
