//! The signal that tells handlers that their partition's assignment is ending.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{batch::Batch, delivery::Delivery};

/// The cancellation signal of one assignment of a partition.
pub(crate) struct Cancellation {
    /// Unique in the process.
    id: u64,
    token: CancellationToken,
    /// Cancelled when the subscription is about to stop waiting for the handlers.
    expiry: CancellationToken,
    /// Cancelled when the member must let go of the partition. Workers then end the calls that they can.
    abort: CancellationToken,
    has_ended_calls: AtomicBool,
    /// The offsets of the deliveries through which a handler has seen the signal.
    seen: Mutex<BTreeSet<i64>>,
}

impl Default for Cancellation {
    fn default() -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        Self {
            id,
            token: CancellationToken::new(),
            expiry: CancellationToken::new(),
            abort: CancellationToken::new(),
            has_ended_calls: AtomicBool::new(false),
            seen: Mutex::default(),
        }
    }
}

impl Cancellation {
    pub(crate) fn cancel(&self) {
        self.token.cancel();
    }

    pub(crate) fn expire(&self) {
        self.expiry.cancel();
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.expiry.is_cancelled()
    }

    pub(crate) fn expired(&self) -> impl Future<Output = ()> + Send + use<> {
        self.expiry.clone().cancelled_owned()
    }

    pub(crate) fn abort(&self) {
        self.expire();
        self.abort.cancel();
    }

    pub(crate) fn is_aborted(&self) -> bool {
        self.abort.is_cancelled()
    }

    /// Completes when the call for the message at `offset` must be cancelled. Its result is then ignored.
    pub(crate) async fn aborted(&self, offset: i64) {
        self.abort.cancelled().await;
        self.seen.lock().insert(offset);
        self.has_ended_calls.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_ended_calls(&self) -> bool {
        self.has_ended_calls.load(Ordering::Relaxed)
    }

    /// Returns `true` if the handler of this message has seen the signal, and may therefore have stopped halfway.
    pub(crate) fn was_seen(&self, offset: i64) -> bool {
        self.seen.lock().contains(&offset)
    }
}

impl Delivery {
    /// Completes when this subscription stops handling the message's partition: at a shutdown, a revocation or a seek,
    /// or when it replaces its client.
    ///
    /// Once a handler has seen the signal, here or through [`is_cancelled`](Self::is_cancelled), its result is ignored.
    /// The message is not committed, dead-lettered or counted as failed, and the partition's next owner handles it.
    /// The handler can therefore return anything. One that does not look at the signal can finish within the
    /// [drain limit](crate::Subscriber::drain_limit) or the shutdown's deadline, and its result counts. After
    /// that, or as soon as the partition is lost, the future of an async handler is dropped. A migration's drain
    /// cancels no handler.
    ///
    /// This method is cancel safe.
    pub fn cancelled(&self) -> impl Future<Output = ()> + Send + use<> {
        let (cancellation, offset) = (Arc::clone(self.cancellation()), self.fetched_offset());
        async move {
            cancellation.token.cancelled().await;
            cancellation.seen.lock().insert(offset);
        }
    }

    /// Returns `true` if [`cancelled`](Self::cancelled) would complete at once. The handler's result is then ignored.
    pub fn is_cancelled(&self) -> bool {
        let cancellation = self.cancellation();
        let is_cancelled = cancellation.token.is_cancelled();
        if is_cancelled {
            cancellation.seen.lock().insert(self.fetched_offset());
        }
        is_cancelled
    }

    /// Returns a number that the deliveries with the same cancellation signal share.
    #[doc(hidden)]
    pub fn assignment_id(&self) -> u64 {
        self.cancellation().id
    }

    /// Like [`cancelled`](Self::cancelled), but the handler's result still counts.
    #[doc(hidden)]
    pub fn assignment_ended(&self) -> impl Future<Output = ()> + Send + use<> {
        self.cancellation().token.clone().cancelled_owned()
    }

    /// Completes after [`assignment_ended`](Self::assignment_ended), shortly before the drain limit or the
    /// shutdown's deadline. If the partition was lost or was the target of a seek, it completes at once.
    #[doc(hidden)]
    pub fn assignment_expired(&self) -> impl Future<Output = ()> + Send + use<> {
        self.cancellation().expired()
    }
}

impl Batch {
    /// Like [`Delivery::cancelled`]. A handler that has seen the signal leaves the whole batch to the next owner.
    pub fn cancelled(&self) -> impl Future<Output = ()> + Send + use<> {
        self.0[0].cancelled()
    }

    /// Like [`Delivery::is_cancelled`], for the whole batch.
    pub fn is_cancelled(&self) -> bool {
        self.0[0].is_cancelled()
    }
}
