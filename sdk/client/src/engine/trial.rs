//! Tries a cluster with the settings of a producer or consumer, without sending a record or joining a group.

use std::{sync::Arc, time::Duration};

use zms_core::{metadata::name::TopicName, migration::WriteFence};

use super::{
    AssignmentListener, ConsumerClient, ConsumerControl, ConsumerSpec, Engine, EngineError, FailureKind,
    Membership, ProducerClient, ProducerSpec, Start,
};

/// The timeout of a request. The first includes connecting to a distant cluster with TLS and SASL.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The client that a producer or consumer would open on a cluster.
pub(crate) enum TrialSpec {
    Producer(ProducerSpec),
    Consumer(ConsumerSpec),
}

/// The part of a topic that a write fence leaves open to a trial. A failover removes the fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TrialScope {
    Everything,
    WithoutWrites,
    ConnectionOnly,
}

impl TrialScope {
    pub(crate) fn behind(fence: Option<&WriteFence>) -> Self {
        match fence {
            Some(fence) if fence.seal.is_some() => Self::ConnectionOnly,
            Some(fence) if fence.acl.is_some() => Self::WithoutWrites,
            _ => Self::Everything,
        }
    }
}

type Properties = Vec<(String, String)>;

/// A series of trials on one cluster. Its calls block, and so does dropping it, which closes its client.
#[derive(Default)]
pub(crate) struct Trials {
    /// Topics with the same settings share a producer.
    producer: Option<(Properties, Arc<dyn ProducerClient>)>,
    /// The settings that have had no response, so that further topics do not wait for a timeout each.
    unreachable: Vec<(Properties, EngineError)>,
}

impl Trials {
    pub(crate) fn run(
        &mut self,
        engine: &dyn Engine,
        spec: TrialSpec,
        topic: &TopicName,
        scope: TrialScope,
    ) -> Result<(), EngineError> {
        let (TrialSpec::Producer(ProducerSpec { properties, .. })
        | TrialSpec::Consumer(ConsumerSpec { properties, .. })) = &spec;
        if let Some((_, error)) = self.unreachable.iter().find(|(known, _)| known == properties) {
            return Err(error.clone());
        }
        match spec {
            TrialSpec::Producer(mut spec) => {
                let properties = spec.properties.clone();
                if scope == TrialScope::WithoutWrites {
                    // The brokers give no producer id to a principal that may write to no topic.
                    spec.properties.retain(|(name, _)| name != "enable.idempotence");
                }
                let client = self.producer(engine, &spec)?;
                self.connect(properties, client.ping(topic, TIMEOUT))?;
                if scope == TrialScope::Everything {
                    client.check_write_access(topic, TIMEOUT)?;
                }
                if scope == TrialScope::ConnectionOnly {
                    Ok(())
                } else {
                    client.check_leaders(topic, TIMEOUT)
                }
            }
            TrialSpec::Consumer(spec) => {
                let spec = ConsumerSpec { membership: Membership::Alone, ..spec };
                let client = engine.open_consumer(&spec, Arc::new(NoopListener)).map_err(unusable)?;
                let partitions = client.partitions(TIMEOUT);
                let mut result = self.connect(spec.properties, partitions.clone().map(drop));
                if scope != TrialScope::ConnectionOnly {
                    result = partitions.and_then(|count| read_offsets(&*client, count));
                }
                client.close();
                result
            }
        }
    }

    /// Fails if a client's first request has had no response.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn connect(
        &mut self,
        properties: Properties,
        response: Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        match response {
            Err(error) if error.kind == FailureKind::Unreachable => {
                self.unreachable.push((properties, error.clone()));
                Err(error)
            }
            _ => Ok(()),
        }
    }

    fn producer(
        &mut self,
        engine: &dyn Engine,
        spec: &ProducerSpec,
    ) -> Result<Arc<dyn ProducerClient>, EngineError> {
        if let Some((_, client)) = self.producer.as_ref().filter(|(known, _)| *known == spec.properties) {
            return Ok(Arc::clone(client));
        }
        self.close();
        let client = engine.open_producer(spec).map_err(unusable)?;
        self.producer = Some((spec.properties.clone(), Arc::clone(&client)));
        Ok(client)
    }

    fn close(&mut self) {
        if let Some((_, client)) = self.producer.take() {
            client.close(Duration::ZERO);
        }
    }
}

impl Drop for Trials {
    fn drop(&mut self) {
        self.close();
    }
}

/// Asks every leader of the topic, and the group's coordinator.
fn read_offsets(client: &dyn ConsumerClient, partitions: i32) -> Result<(), EngineError> {
    let all: Vec<i32> = (0..partitions).collect();
    if all.is_empty() {
        return Err(unusable("the topic does not exist"));
    }
    if client.log_ranges(&all, TIMEOUT)?.len() < all.len() {
        let reason = "the leader of a partition does not respond".to_owned();
        return Err(EngineError { kind: FailureKind::Unreachable, reason });
    }
    client.committed(&all[..1], TIMEOUT).map(drop)
}

pub(crate) fn unusable(reason: impl std::fmt::Display) -> EngineError {
    EngineError { kind: FailureKind::Unsuited, reason: reason.to_string() }
}

/// The listener of a client that gets no partitions.
pub(crate) struct NoopListener;

impl AssignmentListener for NoopListener {
    fn assigned(&self, _: &dyn ConsumerControl, _: &[i32]) -> Vec<(i32, Start)> {
        Vec::new()
    }

    fn revoked(&self, _: &dyn ConsumerControl, _: &[i32], _: bool) {}
}
