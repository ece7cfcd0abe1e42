//! Limits the handler calls of a subscription that has one pool of workers for each of several topics.

use std::{num::NonZeroUsize, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// A worker holds a slot for one run. Workers get slots in the order in which they ask, so no topic starves another.
pub(crate) struct CallSlots {
    free: Semaphore,
    size: Mutex<Size>,
}

struct Size {
    limit: usize,
    /// Slots that were in use when the limit fell, and are removed as they are released.
    surplus: usize,
}

/// Releases its slot when dropped.
pub(super) struct Slot(Arc<CallSlots>);

impl CallSlots {
    pub(crate) fn new(limit: NonZeroUsize) -> Self {
        let limit = limit.get().min(Semaphore::MAX_PERMITS);
        Self { free: Semaphore::new(limit), size: Mutex::new(Size { limit, surplus: 0 }) }
    }

    pub(crate) fn resize(&self, limit: NonZeroUsize) {
        let (limit, mut size) = (limit.get().min(Semaphore::MAX_PERMITS), self.size.lock());
        let existing = size.limit + size.surplus;
        self.free.add_permits(limit.saturating_sub(existing));
        let surplus = existing.saturating_sub(limit);
        *size = Size { limit, surplus: surplus - self.free.forget_permits(surplus) };
    }

    pub(super) async fn acquire(self: Arc<Self>) -> Slot {
        // The semaphore is never closed.
        if let Ok(permit) = self.free.acquire().await {
            permit.forget();
        }
        Slot(self)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut size = self.0.size.lock();
        match size.surplus.checked_sub(1) {
            Some(surplus) => size.surplus = surplus,
            None => self.0.free.add_permits(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_lower_limit_applies_as_slots_are_released() {
        let limit = |limit| NonZeroUsize::new(limit).unwrap();
        let slots = Arc::new(CallSlots::new(limit(3)));
        let take_all =
            || std::iter::from_fn(|| Arc::clone(&slots).acquire().now_or_never()).collect::<Vec<_>>();
        let mut held = take_all();
        assert_eq!(held.len(), 3);
        slots.resize(limit(1));
        held.pop();
        assert_eq!(take_all().len(), 0);
        slots.resize(limit(4));
        assert_eq!(take_all().len(), 2);
        slots.resize(limit(1));
        drop(held);
        assert_eq!(take_all().len(), 1);
    }
}
