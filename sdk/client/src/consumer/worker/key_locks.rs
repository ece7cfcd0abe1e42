//! Keeps the handler calls for one key apart, in a subscription that reads a retry topic.
//!
//! Lanes cannot do that, because a retry and the later messages of its key are in different pools.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::batch_slice::QueuedMessage;

type Lock = Arc<tokio::sync::Mutex<()>>;

/// One lock for each key that a handler has, or that a worker waits for. Workers get a lock in the order in
/// which they ask, so a busy key cannot starve its retry.
#[derive(Default)]
pub(crate) struct KeyLocks {
    hasher: RandomState,
    locks: Mutex<HashMap<u64, Lock>>,
}

/// Holds the lock of one key, or waits for it.
pub(super) struct KeyGuard {
    owner: Arc<KeyLocks>,
    key: u64,
    /// `None` only while the guard is dropped.
    lock: Option<Lock>,
    held: Option<OwnedMutexGuard<()>>,
}

impl KeyLocks {
    /// Returns a future that locks the keys of `messages`.
    pub(super) fn lock(
        self: &Arc<Self>,
        messages: &mut dyn Iterator<Item = QueuedMessage<'_>>,
    ) -> impl Future<Output = Vec<KeyGuard>> + Send + use<> {
        let hash = |message: QueuedMessage<'_>| {
            let delivery = message.delivery();
            Some(self.hasher.hash_one((delivery.topic(), delivery.key()?)))
        };
        Arc::clone(self).lock_hashes(messages.filter_map(hash).collect())
    }

    async fn lock_hashes(self: Arc<Self>, mut keys: Vec<u64>) -> Vec<KeyGuard> {
        // Two batches cannot deadlock if both lock their keys in this order.
        keys.sort_unstable();
        keys.dedup();
        let mut guards = Vec::with_capacity(keys.len());
        for key in keys {
            let lock = Arc::clone(self.locks.lock().entry(key).or_default());
            let mut guard =
                KeyGuard { owner: Arc::clone(&self), key, lock: Some(Arc::clone(&lock)), held: None };
            guard.held = Some(lock.lock_owned().await);
            guards.push(guard);
        }
        guards
    }
}

impl Drop for KeyGuard {
    fn drop(&mut self) {
        self.held = None;
        let mut locks = self.owner.locks.lock();
        self.lock = None;
        if locks.get(&self.key).is_some_and(|lock| Arc::strong_count(lock) == 1) {
            locks.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_key_goes_to_its_first_waiter_and_leaves_nothing_behind() {
        let locks = Arc::new(KeyLocks::default());
        let lock = |keys: &[u64]| Box::pin(Arc::clone(&locks).lock_hashes(keys.to_vec()));
        let held = lock(&[2, 1, 2]).now_or_never().unwrap();
        assert!(lock(&[3]).now_or_never().is_some());
        let mut waiter = lock(&[2]);
        assert!((&mut waiter).now_or_never().is_none());
        drop(held);
        assert!(lock(&[1, 2]).now_or_never().is_none(), "the waiter comes first");
        assert!(waiter.now_or_never().is_some());
        assert!(locks.locks.lock().is_empty());
    }
}
