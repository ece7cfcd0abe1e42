//! The item of a delivery stream.

use std::{error::Error, fmt, ops::Deref, sync::Arc};

use super::{in_flight::InFlight, shared::StreamShared};
use crate::consumer::handler::{
    delivery::Delivery,
    outcome::{IntoOutcome, Outcome},
};

/// A [`Delivery`] that waits for its acknowledgement. It can be sent to another task or thread.
///
/// Until then the message counts as being handled: it holds back its partition's committed offset, counts against the
/// buffer limits, and a shutdown, a revocation or a migration waits for it.
///
/// Dropping it is a failed attempt, which the retry policy handles when the stream is next polled. If the stream ends or
/// is dropped first, the message is left to the partition's next owner.
///
/// As with a handler, its result is ignored once the application has seen [`cancelled`](Delivery::cancelled) on this
/// delivery, even an acknowledgement. Otherwise an acknowledgement counts while the shutdown or revocation waits. A failure
/// at that time uses no attempt. Do not acknowledge the rest of a chunk whose work was interrupted, because
/// those acknowledgements still count.
#[must_use = "a delivery that is dropped without `ack` is retried"]
pub struct PendingDelivery {
    delivery: Delivery,
    shared: Arc<StreamShared>,
    /// The message's key in `shared`, until it is settled.
    id: Option<u64>,
}

impl PendingDelivery {
    pub(super) fn new(shared: Arc<StreamShared>, message: InFlight) -> Self {
        Self { delivery: message.delivery(), id: Some(shared.insert(message)), shared }
    }

    pub(super) fn may_begin(&self) -> bool {
        self.id.is_some_and(|id| self.shared.may_begin(id))
    }

    pub(super) fn withdraw(mut self) {
        if let Some(message) = self.id.take().and_then(|id| self.shared.remove(id)) {
            message.withdraw();
        }
    }

    /// Marks the message as done. Its offset is committed once all earlier messages of its partition are done too.
    pub fn ack(self) {
        self.settle(Outcome::Done);
    }

    /// Fails this attempt. The stream yields the message again, until the retry policy's last step applies. A
    /// [`PermanentError`](crate::consumer::PermanentError) goes to that step at once.
    pub fn fail(self, error: impl Into<Box<dyn Error + Send + Sync>> + 'static) {
        self.settle(Err::<(), _>(error));
    }

    /// Ends this attempt with anything that a handler can return, such as a `Result` or an [`Outcome`].
    ///
    /// Like [`ack`](Self::ack) and [`fail`](Self::fail), it does not block, and has no effect once the subscription's
    /// [`timeout`](crate::Subscriber::timeout) has failed the attempt.
    pub fn settle(mut self, outcome: impl IntoOutcome + 'static) {
        let result = outcome.into_outcome();
        if let Some(message) = self.id.take().and_then(|id| self.shared.remove(id)) {
            message.settle(result);
        }
    }
}

impl Deref for PendingDelivery {
    type Target = Delivery;

    fn deref(&self) -> &Delivery {
        &self.delivery
    }
}

impl Drop for PendingDelivery {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.shared.report_dropped(id);
        }
    }
}

impl fmt::Debug for PendingDelivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PendingDelivery").field(&self.delivery).finish()
    }
}
