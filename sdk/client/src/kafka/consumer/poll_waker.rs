//! Wakes a consumer's poll.

use std::{sync::Arc, task::Waker, time::Instant};

use parking_lot::{Condvar, Mutex};

use crate::kafka::ffi::Wake;

/// Reports that a poll has something to do: to the poll that is waiting, and to the caller that is not
/// polling.
#[derive(Default)]
pub(super) struct PollWaker {
    is_woken: Mutex<bool>,
    changed: Condvar,
    caller: Mutex<Option<Waker>>,
}

impl PollWaker {
    pub(super) fn set_caller(&self, waker: Waker) {
        *self.caller.lock() = Some(waker);
    }

    pub(super) fn waker(self: &Arc<Self>) -> Waker {
        Waker::from(Arc::clone(self))
    }

    /// Waits for a wake-up, or consumes one since the last wait. Returns `false` at the deadline.
    pub(super) fn wait(&self, deadline: Instant) -> bool {
        let mut is_woken = self.is_woken.lock();
        if Instant::now() < deadline {
            self.changed.wait_while_until(&mut is_woken, |is_woken| !*is_woken, deadline);
        }
        std::mem::take(&mut *is_woken)
    }

    pub(super) fn notify(&self) {
        *self.is_woken.lock() = true;
        self.changed.notify_one();
        if let Some(caller) = &*self.caller.lock() {
            caller.wake_by_ref();
        }
    }
}

impl Wake for PollWaker {
    fn wake(&self) {
        self.notify();
    }
}

impl std::task::Wake for PollWaker {
    fn wake(self: Arc<Self>) {
        self.notify();
    }
}

#[cfg(test)]
mod tests {
    use std::{thread, time::Duration};

    use super::*;

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(60)
    }

    #[test]
    fn a_wake_before_the_wait_is_not_lost() {
        let poll_waker = PollWaker::default();
        poll_waker.wake();
        poll_waker.wake();
        assert!(poll_waker.wait(soon()));
        assert!(!poll_waker.wait(Instant::now()), "heard once");
    }

    #[test]
    fn a_wake_ends_a_wait() {
        let poll_waker = Arc::new(PollWaker::default());
        let is_ready = Arc::clone(&poll_waker);
        let waiter = thread::spawn(move || is_ready.wait(soon()));
        poll_waker.wake();
        assert!(waiter.join().unwrap());
    }
}
