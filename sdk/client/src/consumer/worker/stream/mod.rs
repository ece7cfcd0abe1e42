//! A stream of deliveries that the application acknowledges.
//!
//! The stream takes the place of each pool's worker, and takes a message from the run queue only when it is polled.
//! There is no channel in between, so a message counts as running exactly while the application holds it.

mod in_flight;
mod pending;
pub(crate) mod shared;

use std::{
    collections::VecDeque,
    fmt, mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::{
    Stream, StreamExt,
    future::BoxFuture,
    stream::{FuturesUnordered, poll_fn},
};
use tokio::{task::coop, time::Sleep};

pub use self::pending::PendingDelivery;
use self::{
    in_flight::{InFlight, Pulled},
    shared::StreamShared,
};
use super::runner::Worker;

/// How long the first delivery of a chunk waits for the others.
const CHUNK_WAIT: Duration = Duration::from_secs(1);

/// The messages of a subscription, from [`Subscriber::stream`](crate::Subscriber::stream).
///
/// The stream ends when the subscription starts to shut down. Deliveries that it has yielded can still be acknowledged
/// until the shutdown's deadline. Dropping the stream ends the subscription with
/// [`Fault::StreamDropped`](crate::status::Fault::StreamDropped), unless the [`Subscription`](crate::Subscription) is shut
/// down within 2 s.
///
/// Waiting for the next delivery is cancel safe.
#[must_use = "dropping the stream ends its subscription"]
pub struct DeliveryStream {
    shared: Arc<StreamShared>,
    /// One for each pool, polled in turn.
    workers: VecDeque<Box<Worker>>,
    /// The messages that wait for their key. The buffer limits bound them.
    locking: FuturesUnordered<BoxFuture<'static, Option<InFlight>>>,
    /// Expires when a retry is due or the rate limit allows another message.
    timer: Pin<Box<Sleep>>,
    chunk_wait: Duration,
}

impl DeliveryStream {
    pub(crate) fn new(shared: Arc<StreamShared>, timeout: Option<Duration>) -> Self {
        let chunk_wait = timeout.map_or(CHUNK_WAIT, |timeout| CHUNK_WAIT.min(timeout / 4));
        Self {
            shared,
            workers: VecDeque::new(),
            locking: FuturesUnordered::new(),
            timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
            chunk_wait,
        }
    }

    /// Groups the deliveries into chunks of up to `max`. A chunk that is not full is yielded one second after its first
    /// delivery, or after a quarter of the subscription's [`timeout`](crate::Subscriber::timeout) if that is less.
    ///
    /// This takes the place of `StreamExt::chunks`, which waits for a full chunk without a limit. That would deadlock
    /// whenever further messages wait for the chunk's acknowledgement, as they do in a migration.
    ///
    /// # Panics
    /// Panics if `max` is 0.
    pub fn chunks(mut self, max: usize) -> impl Stream<Item = Vec<PendingDelivery>> + Send + Unpin {
        assert!(max > 0, "the maximum chunk size is 0; at least 1 is needed");
        let (mut chunk, mut due) = (Vec::new(), None);
        poll_fn(move |cx| {
            while chunk.len() < max {
                match self.poll_next_unpin(cx) {
                    Poll::Ready(Some(delivery)) => {
                        due.get_or_insert_with(|| Box::pin(tokio::time::sleep(self.chunk_wait)));
                        chunk.push(delivery);
                    }
                    Poll::Ready(None) => break,
                    Poll::Pending => {
                        let Some(due) = &mut due else { return Poll::Pending };
                        ready!(due.as_mut().poll(cx));
                        break;
                    }
                }
            }
            due = None;
            if !chunk.iter().all(PendingDelivery::may_begin) {
                // Requeue the whole chunk, so that no message overtakes an earlier one.
                chunk.drain(..).for_each(PendingDelivery::withdraw);
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            Poll::Ready(Some(mem::take(&mut chunk)).filter(|chunk| !chunk.is_empty()))
        })
    }

    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Option<InFlight>> {
        self.shared.register(cx.waker());
        'pull: loop {
            let Some(inbox) = self.shared.take_inbox() else {
                self.workers.clear();
                self.locking.clear();
                return Poll::Ready(None);
            };
            self.workers.extend(inbox.workers);
            inbox.dropped.into_iter().for_each(InFlight::fail_dropped);
            while let Poll::Ready(Some(locked)) = self.locking.poll_next_unpin(cx) {
                if locked.is_some() {
                    return Poll::Ready(locked);
                }
            }
            let mut due = None;
            for _ in 0..self.workers.len() {
                let Some(mut worker) = self.workers.pop_front() else { break };
                match InFlight::pull(&mut worker) {
                    Pulled::Message(message) => {
                        self.workers.push_back(worker);
                        return Poll::Ready(Some(message));
                    }
                    Pulled::Locking(message) => {
                        self.workers.push_back(worker);
                        self.locking.push(message);
                        continue 'pull;
                    }
                    Pulled::Nothing { until } => {
                        self.workers.push_back(worker);
                        due = due.into_iter().chain(until).min();
                    }
                    Pulled::End => {}
                }
            }
            let Some(due) = due else { return Poll::Pending };
            self.timer.as_mut().reset(due.into());
            ready!(self.timer.as_mut().poll(cx));
        }
    }
}

impl Stream for DeliveryStream {
    type Item = PendingDelivery;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<PendingDelivery>> {
        // With a backlog the stream is always ready, and its task would never yield to the runtime.
        let budget = ready!(coop::poll_proceed(cx));
        let message = ready!(self.poll_message(cx));
        budget.made_progress();
        Poll::Ready(message.map(|message| PendingDelivery::new(Arc::clone(&self.shared), message)))
    }
}

impl Drop for DeliveryStream {
    fn drop(&mut self) {
        self.shared.end();
    }
}

impl fmt::Debug for DeliveryStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeliveryStream").finish_non_exhaustive()
    }
}
