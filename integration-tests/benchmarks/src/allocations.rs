//! Counts the calling thread's allocations during a measurement.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
};

thread_local! {
    /// The count so far, or `None` if this thread is not counting.
    static COUNT: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Runs `work` and returns how often it allocated or reallocated on this thread.
pub(crate) fn during<T>(work: impl FnOnce() -> T) -> (T, u64) {
    COUNT.set(Some(0));
    let result = work();
    (result, COUNT.take().unwrap_or_default())
}

/// The system allocator, with a thread-local counter.
struct Counting;

#[global_allocator]
static COUNTING: Counting = Counting;

fn count_allocation() {
    // A thread can still allocate after its thread-locals are destroyed.
    _ = COUNT.try_with(|count| count.set(count.get().map(|counted| counted + 1)));
}

// SAFETY: every call is the system allocator's, with the caller's own arguments; counting neither allocates nor panics.
#[expect(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count_allocation();
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count_allocation();
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count_allocation();
        unsafe { System.realloc(block, layout, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { System.dealloc(block, layout) }
    }
}

#[cfg(test)]
mod tests {
    use std::{hint::black_box, thread};

    use super::*;

    #[test]
    fn counts_allocations_and_reallocations() {
        let (kept, counted) = during(|| {
            let mut list = Vec::with_capacity(black_box(1));
            list.extend([1_u8, 2, 3]);
            (black_box(list), black_box(Box::new(4_u8)))
        });
        drop(kept);
        assert_eq!(counted, 3);
        assert_eq!(during(|| black_box(1) + 1).1, 0);
    }

    #[test]
    fn ignores_other_threads() {
        let counting = thread::spawn(|| during(thread::park).1);
        (0..1000).for_each(|size| drop(black_box(Vec::<u8>::with_capacity(size))));
        counting.thread().unpark();
        assert_eq!(counting.join().unwrap(), 0);
    }
}
