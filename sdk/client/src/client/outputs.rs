//! Sends the outputs of handlers through the handle's producers, so that none passes one that fails.
//!
//! Outputs that are in flight together usually share their fate: they are stored, or an outage or a missing
//! right fails them all. Three kinds do not, and are sent only when every earlier output has been
//! acknowledged, and before any later one:
//!
//! - An output that is larger, or names a higher partition, than any that its topic has taken, because it may
//!   be rejected alone.
//! - An output that has to wait for the send buffer, because it would time out later than those before it.
//! - The first output to a topic after a failure there, because the cause may end between two sends.

use std::{
    collections::VecDeque,
    slice,
    sync::{
        Arc,
        atomic::{AtomicI32, AtomicUsize, Ordering::Relaxed},
    },
};

use dashmap::DashMap;
use futures_util::future::BoxFuture;
use tokio::{runtime::Handle, sync::oneshot};

use crate::{
    consumer::{Output, OutputFailure, OutputSequence, OutputSink},
    message::Message,
    producer::{Demand, Producer, Resolver, SendError, Sending},
};

/// Brokers limit the compressed size, so a large output that they have taken says nothing about the next one.
/// An output up to this size fits any plausible limit without compression.
const MAX_COMPRESSED_IN_FLIGHT: usize = 16 << 10;

/// Like the sender of dead letters, it does not hold the handle.
#[derive(Clone)]
pub(super) struct OutputSender(Arc<Shared>);

struct Shared {
    resolver: Arc<Resolver>,
    runtime: Handle,
    /// The topics that have taken an output since their last failure.
    destinations: DashMap<String, Arc<Destination>>,
}

struct Destination {
    producer: Producer,
    /// The size of the largest of those outputs.
    largest: AtomicUsize,
    /// The highest partition that one of them has named.
    highest_partition: AtomicI32,
}

impl Destination {
    fn has_taken_like(&self, message: &Message) -> bool {
        let highest = self.highest_partition.load(Relaxed);
        message.size() <= self.largest.load(Relaxed)
            && message.partition.is_none_or(|partition| (0..=highest).contains(&partition))
    }
}

struct Sequence {
    shared: Arc<Shared>,
    acknowledged: usize,
    in_flight: Vec<(Sending, Arc<Destination>)>,
    unsent: VecDeque<Output>,
}

impl OutputSender {
    /// Must be called on the handle's own runtime.
    pub(super) fn new(resolver: Arc<Resolver>) -> Self {
        Self(Arc::new(Shared { resolver, runtime: Handle::current(), destinations: DashMap::new() }))
    }
}

impl OutputSink for OutputSender {
    fn open(&self) -> Box<dyn OutputSequence> {
        let shared = Arc::clone(&self.0);
        Box::new(Sequence { shared, acknowledged: 0, in_flight: Vec::new(), unsent: VecDeque::new() })
    }

    fn runtime(&self) -> Handle {
        self.0.runtime.clone()
    }
}

impl OutputSequence for Sequence {
    fn push(&mut self, output: Output) {
        let unsent = if self.unsent.is_empty() { self.offer(output).err() } else { Some(output) };
        self.unsent.extend(unsent);
    }

    fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    fn finish(
        mut self: Box<Self>,
        unsent: Option<oneshot::Sender<()>>,
    ) -> BoxFuture<'static, Result<(), OutputFailure>> {
        Box::pin(async move {
            let result = self.send_rest(unsent).await;
            result.map_err(|error| OutputFailure { position: self.acknowledged, error: error.into() })
        })
    }
}

impl Sequence {
    /// Returns the output if it must be sent alone.
    #[expect(clippy::result_large_err, reason = "a refused output goes back to its owner")]
    fn offer(&mut self, Output { topic, message }: Output) -> Result<(), Output> {
        let last = self.in_flight.last().map(|(_, destination)| destination);
        let last = last.filter(|destination| destination.producer.topic() == topic.as_str()).cloned();
        let destination = last.or_else(|| self.shared.destinations.get(&topic).as_deref().cloned());
        let Some(destination) = destination.filter(|it| it.has_taken_like(&message)) else {
            return Err(Output { topic, message });
        };
        let sending = destination.producer.offer(message).map_err(|message| Output { topic, message })?;
        self.in_flight.push((sending, destination));
        Ok(())
    }

    async fn send_rest(&mut self, unsent: Option<oneshot::Sender<()>>) -> Result<(), SendError> {
        while let Some(output) = self.unsent.pop_front() {
            if let Err(output) = self.offer(output) {
                self.await_in_flight().await?;
                self.shared.send_alone(output).await?;
                self.acknowledged += 1;
            }
        }
        drop(unsent);
        self.await_in_flight().await
    }

    /// Also waits for the sends after a failed one, so that they do not overlap with their repetition.
    async fn await_in_flight(&mut self) -> Result<(), SendError> {
        let mut first_failure = None;
        for (sending, destination) in std::mem::take(&mut self.in_flight) {
            match sending.await {
                Ok(_) => self.acknowledged += usize::from(first_failure.is_none()),
                Err(error) => {
                    self.shared.destinations.remove(destination.producer.topic().as_str());
                    first_failure.get_or_insert(error);
                }
            }
        }
        first_failure.map_or(Ok(()), Err)
    }
}

impl Shared {
    async fn send_alone(&self, Output { topic, message }: Output) -> Result<(), SendError> {
        let producer =
            match self.resolver.resolve_for(&topic, slice::from_ref(&message), Demand::Awaited).await {
                Ok(resolved) => Producer::new(resolved),
                Err(error) => return Err(SendError::unresolved(&topic, error, message)),
            };
        let (size, partition) = (message.size(), message.partition);
        producer.send(message).await?;
        // The first producer belongs to the topic's lookup, which has ended now.
        if let Ok(producer) = self.resolver.resolve(&topic, Demand::Awaited).map(Producer::new) {
            let size = if producer.compresses() { size.min(MAX_COMPRESSED_IN_FLIGHT) } else { size };
            let new = || Arc::new(Destination { producer, largest: 0.into(), highest_partition: 0.into() });
            let destination = self.destinations.entry(topic).or_insert_with(new);
            destination.largest.fetch_max(size, Relaxed);
            destination.highest_partition.fetch_max(partition.unwrap_or(0), Relaxed);
        }
        Ok(())
    }
}
