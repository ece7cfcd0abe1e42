//! CPU prefetch hints.
//!
//! One thread creates records and another handles their delivery reports, and more records are in flight than a CPU
//! cache holds. The first access to a record's memory therefore costs about 100 ns, unless it was prefetched a few
//! records earlier.

#![allow(unsafe_code)]

use std::ptr;

/// The size of a cache line on most machines, in bytes.
const CACHE_LINE: usize = 64;

/// Prefetches all of `memory` for writing. Does not wait.
pub(crate) fn prefetch<T: ?Sized>(memory: &T) {
    for offset in (0..size_of_val(memory)).step_by(CACHE_LINE) {
        hint(ptr::from_ref(memory).cast::<u8>().wrapping_add(offset));
    }
}

/// Prefetches the first cache line of `memory` for writing.
pub(crate) fn prefetch_line<T: ?Sized>(memory: &T) {
    hint(ptr::from_ref(memory).cast());
}

#[cfg(target_arch = "x86_64")]
fn hint(address: *const u8) {
    // SAFETY: a hint neither reads nor writes, nor faults, whatever the address.
    unsafe {
        std::arch::asm!("prefetchw [{}]", in(reg) address, options(nostack, preserves_flags, readonly));
    }
}

#[cfg(target_arch = "aarch64")]
fn hint(address: *const u8) {
    // SAFETY: a hint neither reads nor writes, nor faults, whatever the address.
    unsafe {
        std::arch::asm!("prfm pstl1keep, [{}]", in(reg) address, options(nostack, preserves_flags, readonly));
    }
}

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn hint(_place: *const u8) {}
