//! The wait of a worker before a run, for the limits that the pools of a subscription share, and for
//! room in the send buffer.

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
};

use futures_util::future::OptionFuture;

use super::{call_slots::Slot, key_locks::KeyGuard, lanes::BatchSize, runner::Worker};

/// Lets a worker call the handler until it is dropped.
pub(super) struct Admission {
    _slot: Option<Slot>,
    _keys: Option<Vec<KeyGuard>>,
}

impl Worker {
    /// Returns the wait for the run that has just been opened, or `None` if it needs none.
    pub(super) fn admission(&mut self) -> Option<impl Future<Output = Admission> + Send + use<>> {
        let limiter = &self.shared.processor.limiter;
        let (slots, unsent_outputs) = (limiter.slots.clone(), self.unsent_outputs.take());
        if slots.is_none() && unsent_outputs.is_none() {
            return None;
        }
        let count = match self.shared.batch_size {
            BatchSize::One if self.run.is_long_turn => usize::MAX,
            BatchSize::One => 1,
            BatchSize::UpTo(limit) => limit.get(),
        };
        let keys = limiter.keys.as_ref().map(|locks| locks.lock(&mut self.run.messages().take(count)));
        Some(async move {
            OptionFuture::from(unsent_outputs).await;
            // A worker that held a slot while it waited for a key could keep the key's holder from running.
            let keys = OptionFuture::from(keys).await;
            let slot = OptionFuture::from(slots.map(async |slots| slots.acquire().await)).await;
            Admission { _slot: slot, _keys: keys }
        })
    }
}

/// Waits on a worker thread.
pub(super) fn wait_blocking(admission: impl Future<Output = Admission>) -> Admission {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut admission = pin!(admission);
    loop {
        match admission.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(admission) => return admission,
            Poll::Pending => thread::park(),
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
