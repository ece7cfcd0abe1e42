//! Executes a coordinator's broker queries.

use zms_core::{
    metadata::name::TopicName,
    migration::{BrokerQuery, Coordinator, ObservedState, ReplicationQuery},
};

use super::{clusters::Clusters, refusals::query_failed};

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
        let response = response
            .await
            .inspect_err(|error| tracing::debug!(%topic, %error, "cannot check the replication"));
        return coordinator.replication_answered(response.unwrap_or(false));
    }
    let timestamps = Coordinator::timestamps_to_look_up(state, &queries);
    state.facts.extend(clusters.ask_for(coordinator, topic, queries).await);
    let Some(source) = state.migration().and_then(|record| record.from.as_ref()) else { return };
    for timestamp_ms in timestamps {
        let name = topic.clone();
        let lookup = clusters.query(source, move |client, timeout| {
            client.admin().map(|admin| admin.offsets_for_times(&name, timestamp_ms, timeout)).transpose()
        });
        match lookup.await {
            Ok(offsets) => {
                coordinator.found_time_offsets(state, timestamp_ms, &offsets.unwrap_or_default());
            }
            Err(error) => {
                tracing::warn!(%topic, %error, "cannot resolve a group's consumeFrom; older records count as unread");
            }
        }
    }
}
