//! Reuses per-record allocations.
//!
//! Allocating on one thread and freeing on another would cost more than the rest of a send. Reuse costs one short and
//! usually uncontended lock.

use std::{fmt, iter, mem, ops::Deref};

use crossbeam_utils::CachePadded;
use parking_lot::Mutex;

use super::prefetch::prefetch;

/// A bounded pool of empty boxes or similar allocations.
///
/// Objects are recycled into `back` and taken from `front`, so the two sides rarely contend. `front` is refilled with
/// the most recently recycled objects, which are likely still in the CPU cache.
pub(crate) struct ObjectPool<B> {
    front: CachePadded<Mutex<Vec<B>>>,
    back: CachePadded<Mutex<Vec<B>>>,
    capacity: usize,
}

/// The number of objects that one refill of `front` moves or creates.
pub(crate) const FRONT: usize = 64;

/// An object is prefetched this many takes before it is used.
const PREFETCH_DISTANCE: usize = 4;

impl<B: Deref> ObjectPool<B> {
    /// Creates a pool that keeps up to `capacity` objects, plus one refill.
    pub(crate) fn new(capacity: usize) -> Self {
        Self { front: CachePadded::default(), back: CachePadded::default(), capacity }
    }

    /// Returns a pooled object as it was recycled, or a new one.
    ///
    /// New objects are created a whole refill at a time, so that they are adjacent in memory. Scattered ones would
    /// keep the allocator from coalescing what librdkafka frees, and librdkafka's next records would be scattered
    /// too.
    pub(crate) fn take(&self, mut make: impl FnMut() -> B) -> B {
        let mut front = self.front.lock();
        if front.is_empty() {
            let mut back = self.back.lock();
            let rest = back.len().saturating_sub(FRONT);
            front.extend(back.drain(rest..));
            drop(back);
            if front.is_empty() {
                front.extend(iter::repeat_with(&mut make).take(FRONT));
            }
        }
        let taken = front.pop();
        if let Some(later) = front.iter().rev().nth(PREFETCH_DISTANCE - 1) {
            prefetch(&**later);
        }
        taken.unwrap_or_else(make)
    }

    /// Moves `objects` into the pool. They should be empty, because their content is dropped only when they are
    /// reused.
    pub(crate) fn recycle(&self, objects: &mut Vec<B>) {
        let mut back = self.back.lock();
        let free = self.capacity.saturating_sub(back.len());
        let surplus = objects.split_off(free.min(objects.len()));
        back.append(objects);
        drop(back);
        drop(surplus);
    }

    /// Frees all pooled objects.
    pub(crate) fn clear(&self) {
        let front = mem::take(&mut *self.front.lock());
        let back = mem::take(&mut *self.back.lock());
        drop((front, back));
    }

    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        self.front.lock().len() + self.back.lock().len()
    }
}

impl<B> fmt::Debug for ObjectPool<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectPool").field("capacity", &self.capacity).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recycled_objects_are_reused_up_to_the_capacity() {
        let pool = ObjectPool::new(2);
        let take = || pool.take(|| Box::new(0));
        let mut used: Vec<_> = (0..=FRONT).map(|_| take()).collect();
        assert_eq!(pool.count(), FRONT - 1, "a whole refill is created at once");
        pool.clear();
        let kept = &raw const *used[1];
        *used[1] = 7;
        pool.recycle(&mut used);
        assert!(used.is_empty());
        assert_eq!(pool.count(), 2);
        let again = take();
        assert_eq!((&raw const *again, *again), (kept, 7));
        pool.recycle(&mut vec![again, Box::new(0), Box::new(0)]);
        assert_eq!(pool.count(), 3, "one at the front, two at the back");
        pool.clear();
        assert_eq!(pool.count(), 0);
    }
}
