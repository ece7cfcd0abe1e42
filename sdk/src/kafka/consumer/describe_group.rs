//! Describes a consumer's group with that consumer's own settings, without joining it.

use std::time::{Duration, Instant};

use rdkafka::client::DefaultClientContext;

use crate::{
    engine::{ConsumerSpec, EngineError, FailureKind, GroupDescription, OpenError, inspect::Committer},
    kafka::{
        config::ClientSettings,
        error::{failure, from_client_error, from_code},
        ffi::{self, Consumer, ErrorCode, deadline, drop_in_background},
        tokens::TokenCache,
    },
};

const CONNECT_POLL: Duration = Duration::from_millis(20);

pub(in crate::kafka) fn describe_group(
    spec: &ConsumerSpec,
    tokens: &TokenCache,
    timeout: Duration,
) -> Result<GroupDescription, EngineError> {
    let refused = |error: OpenError| failure(FailureKind::Unsuited, error.to_string());
    let settings = ClientSettings::consumer(spec).map_err(refused)?.without_logs();
    let consumer: Consumer<_> = settings.open(DefaultClientContext).map_err(refused)?;
    if settings.needs_token() {
        tokens.of(&spec.cluster.name).provide(consumer.client());
    }
    let description = request(&consumer, spec.group.as_str(), timeout);
    drop_in_background(consumer);
    description
}

fn request(
    consumer: &Consumer<DefaultClientContext>,
    group: &str,
    timeout: Duration,
) -> Result<GroupDescription, EngineError> {
    let (client, deadline) = (consumer.client(), deadline(timeout));
    let left = || deadline.saturating_duration_since(Instant::now());
    // A subscription waits for this request before it opens the client that reports connection errors.
    while left() > timeout / 2 && ffi::cluster_id(client, CONNECT_POLL).is_none() {
        if let Some(error) = consumer.errors().find(|error| error.code == ErrorCode::ALL_BROKERS_DOWN) {
            return Err(from_client_error(&error));
        }
    }
    let mut description = ffi::describe_protocol(client, group, left()).map_err(from_code)?;
    if description.consumers() == 0
        && let Ok(group) = ffi::inspect_group(client, group, left())
    {
        let mut offsets = group.offsets.values().flat_map(|partitions| partitions.values());
        description.has_foreign_offsets =
            !group.is_simple && offsets.any(|offset| offset.committer == Committer::Other);
    }
    Ok(description)
}
