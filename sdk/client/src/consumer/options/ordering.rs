//! The ordering guarantee of a subscription.

/// Selects which messages are handled one at a time, in offset order. The order holds across retries, resizes,
/// rebalances and client replacements.
///
/// For a stream, see [`Subscriber::stream`](crate::Subscriber::stream).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Ordering {
    /// Messages of a partition are handled in order.
    ///
    /// A newly assigned partition goes to worker `partition % workers`, unless another worker has fewer
    /// partitions. It keeps that worker until it is revoked or the subscription is resized. A worker handles
    /// about 64 messages before it turns to its next partition, and workers beyond the number of partitions
    /// stay idle. A retry delay does not block the worker's other partitions, but a slow handler call does,
    /// unless [`work_stealing`](crate::Subscriber::work_stealing) is on.
    #[default]
    Partition,
    /// Messages with the same partition and key are handled in order, on any worker.
    ///
    /// A slow key or a retry delay does not block other keys. Messages without a key are unordered, but an empty key
    /// counts as a key. Keys are compared by a 64-bit hash, and two that collide share one order.
    ///
    /// Messages after an unfinished one are handled, but the committed offset stays below it.
    Key,
    /// Each message is handled independently, on any worker.
    Unordered,
}
