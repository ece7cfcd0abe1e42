//! Uses a consumer's settings without joining its group: to try them on the cluster, and to describe the group.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use rdkafka::client::DefaultClientContext;
use zms_core::{consumer::retry_topic, metadata::unregistered};

use crate::{
    engine::{
        ConsumerSpec, EngineError, FailureKind, GroupDescription, Membership, OpenError, inspect::Committer,
    },
    kafka::{
        admin::latency::Latency,
        config::ClientSettings,
        error::{failure, from_client_error, from_code},
        ffi::{self, Consumer, ErrorCode, deadline, drop_in_background, remaining},
        metadata::topic_info,
        offsets::{parse_committed, partition_list},
        tokens::TokenCache,
    },
};

pub(crate) fn probe_consumer(
    spec: &ConsumerSpec,
    tokens: &TokenCache,
    timeout: Duration,
) -> Result<(), EngineError> {
    let latency = Arc::default();
    let (settings, consumer) = open(spec, tokens, &latency).map_err(OpenError::into_unsuited)?;
    let monitor = settings.monitor();
    let poll = || consumer.errors().for_each(|error| drop(monitor.record(&error)));
    let left = monitor.await_handshake(consumer.client(), timeout, poll)?;
    let result = check_cluster(&consumer, spec, deadline(left.saturating_add(latency.allowance())));
    poll();
    result.map_err(|error| monitor.explain(error))
}

fn check_cluster(
    consumer: &Consumer<DefaultClientContext>,
    spec: &ConsumerSpec,
    deadline: Instant,
) -> Result<(), EngineError> {
    let ConsumerSpec { cluster, topic, .. } = spec;
    let info = topic_info(consumer.client(), topic.as_str(), remaining(deadline))?;
    check_identity(consumer, spec, remaining(deadline))?;
    if info.is_none() {
        let mut reason = format!("topic {topic} does not exist at {}", cluster.bootstrap);
        if unregistered::is_cluster(&cluster.name) {
            let partitions = retry_topic::partitions_needed(topic);
            let command = unregistered::creation_command(Some(&cluster.bootstrap), topic, partitions);
            reason = format!("{reason}; create it with `{command}`");
        }
        return Err(failure(FailureKind::UnknownTopic, reason));
    }
    if spec.membership == Membership::Group {
        // Fails for a principal that has no access to the group.
        let mut list = partition_list(topic.as_str(), &[0]);
        parse_committed(consumer.committed(&mut list, remaining(deadline)).map_err(from_code)?)?;
    }
    Ok(())
}

fn check_identity(
    consumer: &Consumer<DefaultClientContext>,
    spec: &ConsumerSpec,
    timeout: Duration,
) -> Result<(), EngineError> {
    if let Some(stated) = spec.cluster.kafka_id.clone()
        && let Some(found) = ffi::cluster_id(consumer.client(), timeout).filter(|found| *found != stated)
    {
        let cluster = spec.cluster.name.to_string();
        return Err(OpenError::OtherCluster { cluster, stated, found }.into_unsuited());
    }
    Ok(())
}

fn open(
    spec: &ConsumerSpec,
    tokens: &TokenCache,
    latency: &Arc<Latency>,
) -> Result<(ClientSettings, Consumer<DefaultClientContext>), OpenError> {
    let mut settings = ClientSettings::consumer(spec)?.without_logs();
    settings.fit_fetch_size();
    settings.intercept(Arc::clone(latency) as _);
    let consumer: Consumer<_> = settings.open(tokens, DefaultClientContext)?;
    Ok((settings, consumer))
}

const CONNECT_POLL: Duration = Duration::from_millis(20);

pub(crate) fn describe_group(
    spec: &ConsumerSpec,
    tokens: &TokenCache,
    timeout: Duration,
) -> Result<GroupDescription, EngineError> {
    let latency = Arc::default();
    let (_, consumer) = open(spec, tokens, &latency).map_err(OpenError::into_unsuited)?;
    let description = request(&consumer, spec.group.as_str(), &latency, timeout);
    let identity = check_identity(&consumer, spec, Duration::ZERO);
    drop_in_background(consumer);
    identity.and(description)
}

fn request(
    consumer: &Consumer<DefaultClientContext>,
    group: &str,
    latency: &Latency,
    timeout: Duration,
) -> Result<GroupDescription, EngineError> {
    let (client, deadline) = (consumer.client(), deadline(timeout));
    // A subscription waits for this request before it opens the client that reports connection errors.
    while remaining(deadline) > timeout / 2 && ffi::cluster_id(client, CONNECT_POLL).is_none() {
        if let Some(error) = consumer.errors().find(|error| error.code == ErrorCode::ALL_BROKERS_DOWN) {
            return Err(from_client_error(&error));
        }
    }
    let deadline = deadline + latency.allowance();
    let mut description = ffi::describe_protocol(client, group, remaining(deadline)).map_err(from_code)?;
    if description.consumers() == 0
        && let Ok(group) = ffi::inspect_group(client, group, remaining(deadline))
    {
        let mut offsets = group.offsets.values().flat_map(|partitions| partitions.values());
        description.has_foreign_offsets =
            !group.is_simple && offsets.any(|offset| offset.committer == Committer::Other);
    }
    Ok(description)
}
