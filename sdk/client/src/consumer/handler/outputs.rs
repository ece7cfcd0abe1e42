//! The messages that a handler sends for its input, and their ids.

use std::{
    error::Error,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::oneshot};
use twox_hash::XxHash3_128;

use super::delivery::Delivery;
use crate::{
    message::{ID_HEADER, Message},
    trace,
};

/// A message that a handler has passed to [`Delivery::send`].
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) topic: String,
    pub(crate) message: Message,
}

/// Sends the outputs of a subscription.
pub(crate) trait OutputSink: Send + Sync {
    /// Begins a sequence of outputs that must be stored in their order.
    fn open(&self) -> Box<dyn OutputSequence>;

    /// Returns the runtime that awaits the results. It must not depend on the application's.
    fn runtime(&self) -> Handle;
}

pub(crate) trait OutputSequence: Send {
    /// Sends an output at once if it can, and otherwise keeps it for [`finish`](Self::finish). Does not
    /// block.
    fn push(&mut self, output: Output);

    /// Returns `true` if it keeps an output, which the send buffer therefore does not bound.
    fn has_unsent(&self) -> bool;

    /// Sends the rest, drops `unsent` once it keeps no output, and waits for all results.
    fn finish(
        self: Box<Self>,
        unsent: Option<oneshot::Sender<()>>,
    ) -> BoxFuture<'static, Result<(), OutputFailure>>;
}

/// The first output of a sequence that was not acknowledged.
pub(crate) struct OutputFailure {
    /// The number of outputs before it.
    pub(crate) position: usize,
    pub(crate) error: Box<dyn Error + Send + Sync>,
}

/// The outputs of the running calls for one batch of records.
#[derive(Default)]
pub(super) struct Outbox {
    /// Saves the lock for the calls of a handler that sends nothing.
    is_used: AtomicBool,
    /// The latest attempt and its outputs, by the index of the record.
    calls: Mutex<Vec<(u32, Vec<Output>)>>,
}

impl Outbox {
    pub(super) fn push(&self, index: usize, attempt: u32, output: Output) {
        let mut calls = self.calls.lock();
        if calls.len() <= index {
            calls.resize_with(index + 1, Default::default);
        }
        let (latest, outputs) = &mut calls[index];
        // A task of an attempt that has timed out may still be sending.
        if attempt > *latest {
            (*latest, *outputs) = (attempt, Vec::new());
        }
        if attempt == *latest {
            outputs.push(output);
        }
        self.is_used.store(true, Relaxed);
    }

    #[inline]
    pub(super) fn take(&self, index: usize, attempt: u32) -> Vec<Output> {
        if self.is_used.load(Relaxed) { self.take_locked(index, attempt) } else { Vec::new() }
    }

    fn take_locked(&self, index: usize, attempt: u32) -> Vec<Output> {
        let taken = self.calls.lock().get_mut(index).map_or_default(std::mem::take);
        if taken.0 == attempt { taken.1 } else { Vec::new() }
    }

    /// Returns the number of outputs that no worker has taken.
    pub(super) fn left_over(&mut self) -> usize {
        self.calls.get_mut().iter().map(|(_, outputs)| outputs.len()).sum()
    }
}

impl Delivery {
    /// Sends `message` as an output of this delivery, once the handler has succeeded. Does not block.
    ///
    /// The delivery counts as done only when the brokers have acknowledged its outputs, and a failed send
    /// fails the call. The partition's next calls do not wait for that, so they are repeated after such a
    /// failure. Outputs are stored in the order of their inputs, and continue the handler's trace.
    ///
    /// An output without an [id](Message::id) of its own gets one that follows from the group, this delivery,
    /// the topic, and the number of earlier outputs to that topic. A repeated call that sends in the same
    /// order therefore gives the same ids, and a consumer can drop the duplicates.
    ///
    /// Call this before the handler returns. A later output is not sent, and the SDK logs an error. A
    /// [stream](crate::Subscriber::stream) and a subscription with
    /// [`start_offsets`](crate::Subscriber::start_offsets) have no outputs, so the attempt fails there.
    ///
    /// ```
    /// use zms_sdk::{Delivery, Message};
    ///
    /// async fn invoice(order: Delivery) {
    ///     order.send("invoices", Message::new("due").key_copied(order.key().unwrap_or_default()));
    /// }
    /// ```
    pub fn send(&self, topic: &str, message: Message) {
        let mut message = message.changed();
        trace::continue_in(&mut message, self.headers());
        self.queue_output(Output { topic: topic.to_owned(), message });
    }
}

/// Gives an id to each output of `input` that has none. `scope` identifies the group or the reader, because
/// two groups make different outputs of it.
///
/// Services keep these ids in their databases, so a later release must derive the same text from the same
/// facts.
pub(crate) fn assign_ids(scope: &str, input: &Delivery, outputs: &mut [Output]) {
    let mut counts: Vec<(u128, usize)> = Vec::new();
    for Output { topic, message } in outputs {
        let hash = hash_of(scope, input, topic);
        let index = counts.iter().position(|(known, _)| *known == hash).unwrap_or_else(|| {
            counts.push((hash, 0));
            counts.len() - 1
        });
        let position = counts[index].1;
        counts[index].1 += 1;
        if message.headers.iter().all(|header| header.name != ID_HEADER) {
            *message = std::mem::take(message).header(ID_HEADER, format!("{hash:032x}-{position}"));
        }
    }
}

/// Returns the id that stands in for that of an input which has none.
pub(crate) fn substitute_id(input: &Delivery) -> Option<String> {
    let has_id = input.header(ID_HEADER).is_some_and(|id| !id.is_empty());
    (!has_id).then(|| format!("{}@{}", input.log_id(), input.offset()))
}

/// An input's own id stays the same when it is stored twice or copied to another cluster, so it comes first.
fn hash_of(scope: &str, input: &Delivery, topic: &str) -> u128 {
    let substitute = substitute_id(input);
    let identity = substitute.as_ref().map(String::as_bytes).or_else(|| input.header(ID_HEADER));
    let parts = [scope.as_bytes(), input.topic().as_bytes(), topic.as_bytes(), identity.unwrap_or_default()];
    let mut text = Vec::with_capacity(parts.iter().map(|part| size_of::<u64>() + part.len()).sum());
    for part in parts {
        text.extend((part.len() as u64).to_be_bytes());
        text.extend(part);
    }
    XxHash3_128::oneshot(&text)
}

#[cfg(test)]
#[cfg(feature = "testing")]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::testing::{DeliveryBuilder, outputs};

    fn ids(input: DeliveryBuilder, topics: &[&str]) -> Vec<String> {
        let input = input.build();
        for topic in topics {
            input.send(topic, Message::from(&input));
        }
        let id_of = |(_, message)| DeliveryBuilder::new(message).build().id().unwrap().to_owned();
        outputs(&input).into_iter().map(id_of).collect()
    }

    fn order() -> DeliveryBuilder {
        DeliveryBuilder::new(Message::new("paid"))
    }

    fn order_with_id() -> DeliveryBuilder {
        DeliveryBuilder::new(Message::new("paid").id("order-1"))
    }

    #[test]
    fn the_ids_that_services_have_stored_stay_the_same() {
        assert_eq!(ids(order().offset(7), &["invoices"]), ["769eb6773864c69e9c618d4eba47eb4f-0"]);
        assert_eq!(ids(order_with_id(), &["invoices", "invoices"])[1], "cc644ab1d975b85e27ff0824ed60b838-1");
    }

    #[test]
    fn a_repeated_input_gives_the_same_ids() {
        assert_eq!(ids(order().attempt(3), &["a", "b"])[1..], ids(order(), &["b"]));
        assert_eq!(ids(order_with_id().cluster("other").offset(9), &["a"]), ids(order_with_id(), &["a"]));
    }

    #[test]
    fn different_outputs_have_different_ids() {
        let inputs = [
            order(),
            order().offset(1),
            order().cluster("other"),
            order().group("other"),
            order_with_id(),
            order_with_id().topic("other"),
        ];
        let all = inputs.into_iter().flat_map(|input| ids(input, &["a", "b", "a"]));
        assert_eq!(all.chain(["order-1".to_owned()]).collect::<BTreeSet<_>>().len(), 6 * 3 + 1);
    }

    #[test]
    fn an_output_keeps_an_id_of_its_own() {
        let input = order().build();
        input.send("invoices", Message::new("due").id("own"));
        assert_eq!(outputs(&input), [("invoices".to_owned(), Message::new("due").id("own"))]);
    }
}
