//! The memory for the records that a subscription's clients have fetched and not yet returned from a poll.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use zms_core::consumer::prefetch::Limits;

/// The default of `max_buffered_bytes`.
pub(crate) const DEFAULT_BUFFER_BYTES: usize = 64 << 20;
/// With less, ordinary batches would each exceed the budget.
const MIN_BYTES: usize = 1 << 20;

/// Half of a subscription's buffer. Its clients share it, of which there are two during a migration.
#[derive(Debug)]
pub struct PrefetchBudget {
    bytes: usize,
    used: AtomicUsize,
    clients: AtomicUsize,
}

impl PrefetchBudget {
    pub(crate) fn of_buffer(buffer_bytes: usize) -> Self {
        Self {
            bytes: (buffer_bytes / 2).max(MIN_BYTES),
            used: AtomicUsize::new(0),
            clients: AtomicUsize::new(0),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the memory that all clients use, or have reserved for the fetches in flight.
    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// Returns the part of the buffer that is left for the workers' queues. A custom engine takes none of it.
    pub(crate) fn rest_of(&self, buffer_bytes: usize) -> usize {
        if self.clients.load(Relaxed) == 0 { buffer_bytes } else { buffer_bytes.div_ceil(2) }
    }
}

impl Default for PrefetchBudget {
    fn default() -> Self {
        Self::of_buffer(DEFAULT_BUFFER_BYTES)
    }
}

/// One client's use of a [`PrefetchBudget`]. Dropping it returns the memory.
pub(crate) struct PrefetchAccount {
    budget: Arc<PrefetchBudget>,
    used: usize,
}

impl PrefetchAccount {
    pub(crate) fn new(budget: Arc<PrefetchBudget>) -> Self {
        budget.clients.fetch_add(1, Relaxed);
        Self { budget, used: 0 }
    }

    #[cfg(feature = "rocketmq")]
    pub(crate) fn used(&self) -> usize {
        self.used
    }

    pub(crate) fn set_used(&mut self, used: usize) {
        self.budget.used.fetch_add(used.wrapping_sub(self.used), Relaxed);
        self.used = used;
    }

    pub(crate) fn limits(&self) -> Limits {
        let PrefetchBudget { bytes, used, clients } = &*self.budget;
        let used_by_others = used.load(Relaxed).saturating_sub(self.used);
        // A paused client that holds one large batch must not stop the client that it waits for.
        let maximum = bytes.saturating_sub(used_by_others).max(bytes / 16);
        Limits { planned: maximum.min(bytes / clients.load(Relaxed)), maximum }
    }
}

impl Drop for PrefetchAccount {
    fn drop(&mut self) {
        self.set_used(0);
        self.budget.clients.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_client_gets_what_the_first_leaves_and_all_of_it_afterwards() {
        let mebibytes =
            |account: &PrefetchAccount| (account.limits().planned >> 20, account.limits().maximum >> 20);
        let budget = Arc::new(PrefetchBudget::default());
        let mut source = PrefetchAccount::new(Arc::clone(&budget));
        source.set_used(24 << 20);
        let mut target = PrefetchAccount::new(budget);
        target.set_used(1 << 20);
        assert_eq!([mebibytes(&source), mebibytes(&target)], [(16, 31), (8, 8)]);
        source.set_used(100 << 20);
        assert_eq!(mebibytes(&target), (2, 2));
        drop(source);
        assert_eq!(mebibytes(&target), (32, 32));
    }
}
