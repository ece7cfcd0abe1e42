//! The arguments of a handler and of its callbacks, for their unit tests.

use std::sync::Arc;

use zms_core::{
    consumer::backpressure::Load,
    metadata::name::{ClusterName, GroupName, TopicName},
};

use crate::{
    consumer::{
        AssignmentChange, AssignmentKind, Batch, Cancellation, Delivery, Origin, RecordBatch, TopicCopy,
        assign_ids,
    },
    engine::RecordsBuilder,
    message::Message,
};

/// Builder for a [`Delivery`] that no broker has sent. It needs no runtime.
///
/// The delivery has the message's key, payload, headers, timestamp and partition, which defaults to 0.
///
/// ```
/// use zms_sdk::{Message, testing::DeliveryBuilder};
///
/// let delivery = DeliveryBuilder::new(Message::new("paid").key("order-42")).offset(7).attempt(3).build();
/// assert_eq!((delivery.payload(), delivery.offset(), delivery.attempt()), (Some(&b"paid"[..]), 7, 3));
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct DeliveryBuilder {
    message: Message,
    group: String,
    cluster: String,
    topic: String,
    offset: i64,
    attempt: u32,
    is_cancelled: bool,
}

impl DeliveryBuilder {
    /// Starts with the first attempt at offset 0. The group, the cluster and the topic are all called `test`.
    pub fn new(message: Message) -> Self {
        let [group, cluster, topic] = ["test"; 3].map(str::to_owned);
        Self { message, group, cluster, topic, offset: 0, attempt: 1, is_cancelled: false }
    }

    /// Sets the group.
    pub fn group(self, group: impl Into<String>) -> Self {
        Self { group: group.into(), ..self }
    }

    /// Sets the cluster, which also changes the [log id](Delivery::log_id).
    pub fn cluster(self, cluster: impl Into<String>) -> Self {
        Self { cluster: cluster.into(), ..self }
    }

    /// Sets the topic, which also changes the log id.
    pub fn topic(self, topic: impl Into<String>) -> Self {
        Self { topic: topic.into(), ..self }
    }

    /// Sets the offset.
    pub fn offset(self, offset: i64) -> Self {
        Self { offset, ..self }
    }

    /// Sets the attempt number.
    pub fn attempt(self, attempt: u32) -> Self {
        Self { attempt, ..self }
    }

    /// Makes the delivery [cancelled](Delivery::cancelled), as in a shutdown or a rebalance.
    pub fn cancelled(self) -> Self {
        Self { is_cancelled: true, ..self }
    }

    /// Returns the delivery.
    ///
    /// # Panics
    /// If the name of the group, the cluster or the topic is invalid.
    #[track_caller]
    pub fn build(self) -> Delivery {
        let origin = Origin {
            group: GroupName::new(self.group).expect("invalid group"),
            cluster: ClusterName::new(self.cluster).expect("invalid cluster"),
            topic: TopicName::new(self.topic).expect("invalid topic"),
            retries_of: None,
        };
        let Message { payload, key, headers, timestamp_ms, partition, .. } = self.message;
        let partition = partition.unwrap_or(0);
        let mut records = RecordsBuilder::with_capacity(partition, Load::default());
        records.push(self.offset, timestamp_ms, key.as_deref(), payload.as_deref());
        for header in &headers {
            records.header(&header.name, header.value.as_deref());
        }
        let cancellation = Cancellation::default();
        if self.is_cancelled {
            cancellation.cancel();
        }
        let log_id = TopicCopy::named(&origin.cluster, &origin.topic, 0).log_id(partition);
        RecordBatch::new(Arc::new(origin), log_id.into(), Arc::new(cancellation), records.build())
            .delivery(0, self.attempt)
    }
}

/// Returns a batch of these deliveries, in their order.
///
/// ```
/// use zms_sdk::{Message, testing::{self, DeliveryBuilder}};
///
/// let batch = testing::batch((5..8).map(|offset| DeliveryBuilder::new(Message::new("paid")).offset(offset).build()));
/// assert_eq!(batch.iter().map(|delivery| delivery.offset()).collect::<Vec<_>>(), [5, 6, 7]);
/// ```
///
/// # Panics
/// If there are no deliveries, because a handler never gets an empty batch.
#[track_caller]
pub fn batch(deliveries: impl IntoIterator<Item = Delivery>) -> Batch {
    let deliveries = Vec::from_iter(deliveries);
    assert!(!deliveries.is_empty(), "a batch needs at least one delivery");
    Batch(deliveries)
}

/// Takes the topics and the messages that a handler has [sent](Delivery::send) for this delivery or a clone
/// of it, with their ids.
///
/// ```
/// use zms_sdk::{Delivery, Message, testing::{self, DeliveryBuilder}};
///
/// fn invoice(order: Delivery) {
///     order.send("invoices", Message::new("due"));
/// }
///
/// let order = DeliveryBuilder::new(Message::new("paid")).build();
/// invoice(order.clone());
/// let [(topic, message)] = &testing::outputs(&order)[..] else { panic!() };
/// assert_eq!((topic.as_str(), &message.payload().unwrap()[..]), ("invoices", &b"due"[..]));
/// ```
pub fn outputs(delivery: &Delivery) -> Vec<(String, Message)> {
    let mut outputs = delivery.take_outputs();
    assign_ids(delivery.group(), delivery, &mut outputs);
    outputs.into_iter().map(|output| (output.topic, output.message)).collect()
}

/// Returns the argument of a callback for assignments or for start offsets. Its cluster is called `test`, and
/// its log ids are those that a [`DeliveryBuilder`] gives the same topic.
///
/// ```
/// use zms_sdk::{consumer::AssignmentKind, testing};
///
/// let change = testing::assignment(AssignmentKind::Revoked, "orders", [0, 1]);
/// assert_eq!((change.partitions, change.log_ids.len()), (vec![0, 1], 2));
/// ```
///
/// # Panics
/// If the topic's name is invalid.
#[track_caller]
pub fn assignment(
    kind: AssignmentKind,
    topic: &str,
    partitions: impl IntoIterator<Item = i32>,
) -> AssignmentChange {
    let delivery = DeliveryBuilder::new(Message::default()).topic(topic).build();
    let copy = TopicCopy::named(delivery.cluster(), delivery.topic(), 0);
    AssignmentChange::new(kind, delivery.origin(), &copy, partitions.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delivery_has_what_its_message_and_its_builder_say() {
        let builder = DeliveryBuilder::new(Message::tombstone("k").id("m1").partition(2)).topic("orders");
        let first = builder.clone().build();
        assert_eq!((first.key(), first.payload(), first.id()), (Some(&b"k"[..]), None, Some("m1")));
        assert_eq!((first.topic().as_str(), first.partition(), first.is_cancelled()), ("orders", 2, false));
        assert!(first.topic() == "orders" && first.group() != "orders");
        let second = builder.cluster("b").group("billing").cancelled().build();
        assert_eq!((second.group().as_str(), second.is_cancelled()), ("billing", true));
        assert_ne!(first.log_id(), second.log_id());
    }
}
