//! Allocations that are used again. What one thread allocates and another one frees, for each message, costs the
//! allocator more than all the rest of the way; going round, it costs a short lock that nobody else wants.

use std::{
    fmt, iter, mem,
    ops::Deref,
    sync::{Mutex, MutexGuard, PoisonError},
};

use crate::util::prefetch::prefetch;

/// Empty boxes or the like, up to a limit.
///
/// Whoever is done with them puts them at the back. Whoever needs one takes it from the front, which is filled with those that
/// came back last: the two rarely wait for one another, and what is used next is likely still in the CPU's cache.
pub(crate) struct ObjectPool<B> {
    front: Apart<Mutex<Vec<B>>>,
    back: Apart<Mutex<Vec<B>>>,
    most: usize,
}

/// On cache lines of its own.
#[repr(align(128))]
struct Apart<T>(T);

/// So many go to the front at a time.
pub(crate) const FRONT: usize = 64;

/// The memory of one is asked for when so many others are to be used before it.
const AHEAD: usize = 4;

impl<B: Deref> ObjectPool<B> {
    /// Keeps this many at most, and a few.
    pub(crate) fn new(most: usize) -> Self {
        Self { front: Apart(Mutex::default()), back: Apart(Mutex::default()), most }
    }

    /// One of them, with what is still in it.
    ///
    /// Where there is none, several are made in a row, and so lie side by side: between single ones the allocator could not
    /// join what the client library gives back, and its next records would lie scattered over all memory.
    pub(crate) fn take(&self, mut make: impl FnMut() -> B) -> B {
        let mut front = locked(&self.front);
        if front.is_empty() {
            let mut back = locked(&self.back);
            let rest = back.len().saturating_sub(FRONT);
            front.extend(back.drain(rest..));
            drop(back);
            if front.is_empty() {
                front.extend(iter::repeat_with(&mut make).take(FRONT));
            }
        }
        let taken = front.pop();
        if let Some(later) = front.iter().rev().nth(AHEAD - 1) {
            prefetch(&**later);
        }
        taken.unwrap_or_else(make)
    }

    /// Takes them back. Whatever is still in them is dropped when they are used again, so there should be nothing.
    pub(crate) fn recycle(&self, empty: &mut Vec<B>) {
        let mut back = locked(&self.back);
        let room = self.most.saturating_sub(back.len());
        let surplus = empty.split_off(room.min(empty.len()));
        back.append(empty);
        drop(back);
        drop(surplus);
    }

    /// Gives the memory of all of them back.
    pub(crate) fn clear(&self) {
        let front = mem::take(&mut *locked(&self.front));
        let back = mem::take(&mut *locked(&self.back));
        drop((front, back));
    }

    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        locked(&self.front).len() + locked(&self.back).len()
    }
}

/// Held for a few instructions.
fn locked<B>(part: &Apart<Mutex<Vec<B>>>) -> MutexGuard<'_, Vec<B>> {
    part.0.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<B> fmt::Debug for ObjectPool<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spares").field("most", &self.most).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_taken_back_is_used_again_and_no_more_is_kept_than_allowed() {
        let spares = ObjectPool::new(2);
        let take = || spares.take(|| Box::new(0));
        let mut used: Vec<_> = (0..=FRONT).map(|_| take()).collect();
        assert_eq!(spares.count(), FRONT - 1, "so many are made at a time");
        spares.clear();
        let kept = &raw const *used[1];
        *used[1] = 7;
        spares.recycle(&mut used);
        assert!(used.is_empty());
        assert_eq!(spares.count(), 2);
        let again = take();
        assert_eq!((&raw const *again, *again), (kept, 7));
        spares.recycle(&mut vec![again, Box::new(0), Box::new(0)]);
        assert_eq!(spares.count(), 3, "one at the front, two at the back");
        spares.clear();
        assert_eq!(spares.count(), 0);
    }
}
