//! Divides a consumer's prefetch budget among its queues.
//!
//! A queue pulls as many records as its share has room for. Their size is known only from earlier ones, so a
//! response that does not fit the budget is dropped. That queue then reserves memory for one record at a
//! time, and so does a queue whose records exceed its share.

use std::sync::Arc;

use parking_lot::Mutex;
use slab::Slab;
use tokio::sync::Notify;

use crate::engine::prefetch_budget::PrefetchAccount;

/// A broker returns a quarter of this for a pull, so a larger share would gain nothing.
const MAX_SHARE: usize = 1 << 20;

/// The memory of all queues of one consumer.
pub(super) struct Memory {
    state: Mutex<State>,
    /// Serves the queues that reserve memory in the order of their arrival.
    line: tokio::sync::Mutex<()>,
    /// Wakes the first queue in line.
    changed: Notify,
}

struct State {
    account: PrefetchAccount,
    queues: Slab<Queue>,
}

#[derive(Clone, Copy, Default)]
struct Queue {
    bytes: usize,
    is_paused: bool,
}

impl Memory {
    pub(super) fn new(account: PrefetchAccount) -> Arc<Self> {
        let state = Mutex::new(State { account, queues: Slab::new() });
        Arc::new(Self { state, line: tokio::sync::Mutex::new(()), changed: Notify::new() })
    }

    pub(super) fn add_queue(self: &Arc<Self>) -> Arc<QueueMemory> {
        let key = self.state.lock().queues.insert(Queue::default());
        Arc::new(QueueMemory { all: Arc::clone(self), key, changed: Notify::new() })
    }
}

impl State {
    fn share(&self) -> usize {
        (self.account.limits().planned / 2 / self.queues.len()).min(MAX_SHARE)
    }

    /// A queue owns its share, so one that keeps up never waits for memory. The rest is lent only while it
    /// leaves room for all shares, which take up to half of the budget.
    fn fits(&self, key: usize, bytes: usize) -> bool {
        let share = self.share();
        let queue = self.queues[key];
        if queue.bytes + bytes <= share {
            return true;
        }
        let planned = self.account.limits().planned;
        let borrowed: usize = self.queues.iter().map(|(_, it)| it.bytes.saturating_sub(share)).sum();
        let more = (queue.bytes + bytes - share).min(bytes);
        let limit = if queue.is_paused { planned / 2 } else { planned / 4 * 3 };
        self.account.used() + bytes <= limit && borrowed + more <= planned - share * self.queues.len()
    }

    /// Returns whether no poll could free any memory. A single record may then exceed the budget.
    fn is_starved(&self) -> bool {
        self.queues.iter().all(|(_, queue)| queue.is_paused || queue.bytes == 0)
    }

    fn recharge(&mut self, key: usize, before: usize, after: usize) {
        self.queues[key].bytes = self.queues[key].bytes - before + after;
        self.account.set_used(self.account.used() - before + after);
    }
}

/// The memory of one queue.
pub(super) struct QueueMemory {
    all: Arc<Memory>,
    key: usize,
    changed: Notify,
}

impl QueueMemory {
    pub(super) fn set_paused(&self, is_paused: bool) {
        self.all.state.lock().queues[self.key].is_paused = is_paused;
        self.notify();
    }

    /// Waits until half of the share is free. Returns how many records of this size fit, which is 0 only if
    /// one exceeds the whole share.
    pub(super) async fn room(&self, record_size: usize) -> usize {
        self.wait(&self.changed, |state| {
            let bytes = state.queues[self.key].bytes;
            let share = state.share();
            let records = share.saturating_sub(bytes) / record_size.max(1);
            (bytes == 0 || (bytes <= share / 2 && records > 0)).then_some(records)
        })
        .await
    }

    /// Takes the memory for a response, if it fits.
    pub(super) fn try_charge(self: &Arc<Self>, bytes: usize) -> Option<Charge> {
        let mut state = self.all.state.lock();
        state.fits(self.key, bytes).then(|| self.charge(&mut state, bytes))
    }

    /// Waits until the next poll would take a record of this queue, and there is memory for one.
    pub(super) async fn reserve(self: &Arc<Self>, bytes: usize) -> Charge {
        let is_wanted =
            |state: &State| matches!(state.queues[self.key], Queue { bytes: 0, is_paused: false });
        loop {
            self.wait(&self.changed, |state| is_wanted(state).then_some(())).await;
            let _first_in_line = self.all.line.lock().await;
            let reserved = self.wait(&self.all.changed, |state| {
                if !is_wanted(state) {
                    return Some(None);
                }
                (state.fits(self.key, bytes) || state.is_starved()).then(|| Some(self.charge(state, bytes)))
            });
            if let Some(charge) = reserved.await {
                return charge;
            }
        }
    }

    fn charge(self: &Arc<Self>, state: &mut State, bytes: usize) -> Charge {
        state.recharge(self.key, 0, bytes);
        Charge { queue: Arc::clone(self), bytes }
    }

    async fn wait<T>(&self, changed: &Notify, check: impl Fn(&mut State) -> Option<T>) -> T {
        loop {
            let next_change = changed.notified();
            if let Some(result) = check(&mut self.all.state.lock()) {
                return result;
            }
            next_change.await;
        }
    }

    fn notify(&self) {
        self.changed.notify_waiters();
        self.all.changed.notify_waiters();
    }
}

impl Drop for QueueMemory {
    fn drop(&mut self) {
        self.all.state.lock().queues.remove(self.key);
    }
}

/// The memory of one response. Dropping it returns the memory.
pub(super) struct Charge {
    queue: Arc<QueueMemory>,
    bytes: usize,
}

impl Charge {
    /// Corrects a reservation to the size of its response.
    pub(super) fn resize(&mut self, bytes: usize) {
        self.queue.all.state.lock().recharge(self.queue.key, self.bytes, bytes);
        self.bytes = bytes;
        self.queue.notify();
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const MIB: usize = 1 << 20;

    fn queues(count: usize) -> Vec<Arc<QueueMemory>> {
        let memory = Memory::new(PrefetchAccount::new(Arc::default()));
        (0..count).map(|_| memory.add_queue()).collect()
    }

    #[test]
    fn queues_that_are_never_polled_pull_their_shares_and_no_more() {
        for count in [20, 200, 2000] {
            let mut charges = Vec::new();
            for queue in &queues(count) {
                while let Some(records) = queue.room(1000).now_or_never() {
                    charges.push(queue.try_charge(records.min(32) * 1000).unwrap());
                }
            }
            assert!((8 * MIB..=16 * MIB).contains(&charges.iter().map(|it| it.bytes).sum()));
        }
    }

    #[test]
    fn large_records_wait_for_memory_but_not_for_paused_queues() {
        let queues = queues(200);
        let mut charges: Vec<_> = queues.iter().map_while(|queue| queue.try_charge(4 * MIB)).collect();
        assert_eq!(charges.len(), 4);

        let mut first = Box::pin(queues[10].reserve(4 * MIB));
        let mut second = Box::pin(queues[11].reserve(40 * MIB));
        assert!((&mut first).now_or_never().is_none());
        charges.pop();
        assert!((&mut second).now_or_never().is_none());
        charges.push(first.now_or_never().unwrap());

        assert!((&mut second).now_or_never().is_none());
        for charge in &charges {
            charge.queue.set_paused(true);
        }
        charges.push(second.now_or_never().unwrap());
        assert!(queues[12].reserve(MIB).now_or_never().is_none());
        assert!(queues[13].try_charge(1000).is_some(), "a queue within its share waits for nobody");
    }
}
