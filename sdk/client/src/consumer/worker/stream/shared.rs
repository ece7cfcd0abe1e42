//! The state that a stream shares with its deliveries, its pools and its timeout task.

use std::{
    collections::BTreeMap,
    future::pending,
    io, mem,
    sync::{Arc, Weak},
    task::Waker,
    time::{Duration, Instant},
};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;

use super::in_flight::{InFlight, now};
use crate::consumer::worker::{
    runner::{Runner, Worker, WorkerWaker},
    shared::PoolState,
    worker_status::ActiveCall,
};

#[derive(Default)]
pub(crate) struct StreamShared {
    // Never held while a message is settled.
    state: Mutex<State>,
    waker: Arc<AtomicWaker>,
    ended: CancellationToken,
}

#[derive(Default)]
struct State {
    /// The messages that the application holds, oldest first. The buffer limits bound them.
    in_flight: BTreeMap<u64, InFlight>,
    next_id: u64,
    inbox: Inbox,
    has_ended: bool,
}

/// The events for the stream's next poll.
#[derive(Default)]
pub(super) struct Inbox {
    /// The workers of new pools.
    #[expect(clippy::vec_box, reason = "a runner receives boxed workers")]
    pub(super) workers: Vec<Box<Worker>>,
    pub(super) dropped: Vec<InFlight>,
}

impl StreamShared {
    /// Returns the runner that hands the workers of all pools to this stream.
    pub(crate) fn runner(self: &Arc<Self>) -> Arc<dyn Runner> {
        // Weak, because each worker refers to its runner.
        Arc::new(StreamRunner(Arc::downgrade(self)))
    }

    /// Ends the stream. Messages in flight can still be settled.
    pub(crate) fn end(&self) {
        let inbox = {
            let mut state = self.state.lock();
            state.has_ended = true;
            mem::take(&mut state.inbox)
        };
        inbox.dropped.into_iter().for_each(InFlight::discard);
        self.ended.cancel();
        self.waker.wake();
    }

    /// Fails the messages that exceed `timeout`, until the stream has ended or was dropped.
    pub(crate) async fn enforce_timeout(&self, timeout: Option<Duration>) {
        let expire = async {
            let Some(timeout) = timeout else { return pending().await };
            loop {
                match self.take_expired(timeout) {
                    Ok(message) => message.time_out(),
                    Err(next) => tokio::time::sleep_until(next.into()).await,
                }
            }
        };
        let _: Option<()> = self.ended.run_until_cancelled(expire).await;
    }

    /// Takes the oldest message if it has exceeded `timeout`, or else returns the earliest time at which one can.
    fn take_expired(&self, timeout: Duration) -> Result<InFlight, Instant> {
        let now = now();
        match self.state.lock().in_flight.first_entry() {
            Some(oldest) if oldest.get().since + timeout <= now => Ok(oldest.remove()),
            Some(oldest) => Err(oldest.get().since + timeout),
            None => Err(now + timeout),
        }
    }

    pub(super) fn register(&self, waker: &Waker) {
        self.waker.register(waker);
    }

    /// Returns `None` once the stream has ended.
    pub(super) fn take_inbox(&self) -> Option<Inbox> {
        let mut state = self.state.lock();
        (!state.has_ended).then(|| mem::take(&mut state.inbox))
    }

    pub(super) fn insert(&self, message: InFlight) -> u64 {
        let state = &mut *self.state.lock();
        state.next_id += 1;
        state.in_flight.insert(state.next_id, message);
        state.next_id
    }

    pub(super) fn may_begin(&self, id: u64) -> bool {
        self.state.lock().in_flight.get(&id).is_some_and(InFlight::may_begin)
    }

    /// Returns `None` if the message has timed out.
    pub(super) fn remove(&self, id: u64) -> Option<InFlight> {
        self.state.lock().in_flight.remove(&id)
    }

    /// Leaves a dropped delivery for the stream's next poll. A task that is cancelled may drop its deliveries just before
    /// its stream, and that must not use up their attempts.
    pub(super) fn report_dropped(&self, id: u64) {
        let Some(mut message) = self.remove(id) else { return };
        message.stop_running();
        let mut state = self.state.lock();
        if state.has_ended {
            drop(state);
            message.discard();
        } else {
            state.inbox.dropped.push(message);
            drop(state);
            self.waker.wake();
        }
    }
}

struct StreamRunner(Weak<StreamShared>);

impl Runner for StreamRunner {
    fn start(&self, worker: Box<Worker>) -> Result<Option<AbortHandle>, (Box<Worker>, io::Error)> {
        // Without a stream the subscription is about to stop, and needs no worker.
        let Some(stream) = self.0.upgrade() else { return Ok(None) };
        worker.shared.set_waker(worker.handle.index(), WorkerWaker::Stream(Arc::clone(&stream.waker)));
        stream.state.lock().inbox.workers.push(worker);
        stream.waker.wake();
        Ok(None)
    }

    fn oldest_unacknowledged(&self, pool: &PoolState) -> Option<ActiveCall> {
        let stream = self.0.upgrade()?;
        let state = stream.state.lock();
        state.in_flight.values().find_map(|message| message.as_call_of(pool))
    }
}
