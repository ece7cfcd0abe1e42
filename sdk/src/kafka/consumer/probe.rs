//! Tries a consumer's settings on its cluster without joining its group.

use std::time::{Duration, Instant};

use rdkafka::{TopicPartitionList, client::DefaultClientContext};

use crate::{
    engine::{ConsumerSpec, EngineError, FailureKind, Membership, OpenError},
    kafka::{
        config::ClientSettings,
        error::{failure, from_code},
        ffi::{self, Consumer, deadline},
        metadata::topic_info,
        offsets::parse_committed,
        tokens::TokenCache,
    },
};

pub(in crate::kafka) fn probe_consumer(
    spec: &ConsumerSpec,
    tokens: &TokenCache,
    timeout: Duration,
) -> Result<(), EngineError> {
    let settings = ClientSettings::consumer(spec).map_err(|error| refused(&error))?.without_logs();
    let consumer: Consumer<_> = settings.open(DefaultClientContext).map_err(|error| refused(&error))?;
    if settings.needs_token() {
        tokens.of(&spec.cluster.name).provide(consumer.client());
    }
    let monitor = settings.monitor();
    let poll = || consumer.errors().for_each(|error| drop(monitor.record(&error)));
    let left = monitor.await_handshake(consumer.client(), timeout, poll)?;
    let result = check_cluster(&consumer, spec, deadline(left));
    poll();
    result.map_err(|error| monitor.explain(error))
}

fn check_cluster(
    consumer: &Consumer<DefaultClientContext>,
    spec: &ConsumerSpec,
    deadline: Instant,
) -> Result<(), EngineError> {
    let left = || deadline.saturating_duration_since(Instant::now());
    let ConsumerSpec { cluster, topic, .. } = spec;
    let info = topic_info(consumer.client(), topic.as_str(), left())?;
    if let Some(stated) = cluster.kafka_id.clone()
        && let Some(found) = ffi::cluster_id(consumer.client(), left()).filter(|found| *found != stated)
    {
        return Err(refused(&OpenError::OtherCluster { cluster: cluster.name.to_string(), stated, found }));
    }
    if info.is_none() {
        return Err(failure(
            FailureKind::UnknownTopic,
            format!("topic {topic} does not exist at {}", cluster.bootstrap),
        ));
    }
    if spec.membership == Membership::Group {
        // Fails for a principal that has no access to the group.
        let mut list = TopicPartitionList::new();
        list.add_partition(topic.as_str(), 0);
        parse_committed(consumer.committed(&mut list, left()).map_err(from_code)?)?;
    }
    Ok(())
}

fn refused(error: &OpenError) -> EngineError {
    failure(FailureKind::Unsuited, error.to_string())
}
