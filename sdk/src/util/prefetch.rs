//! Memory asked for before it is used.
//!
//! One thread makes messages and another one reports about them, and more are on their way than a CPU's cache holds: what
//! belongs to a message has to come from elsewhere when it is touched first, which takes some 100 ns each time. Asked for a
//! few messages ahead, it is there.

#![allow(unsafe_code)]

use std::ptr;

/// The part of memory that caches hold together, in bytes, on most machines.
const LINE: usize = 64;

/// Has memory brought into this CPU's cache, to be changed soon. Costs next to nothing, and does not wait.
pub(crate) fn prefetch<T: ?Sized>(memory: &T) {
    for offset in (0..size_of_val(memory)).step_by(LINE) {
        hint(ptr::from_ref(memory).cast::<u8>().wrapping_add(offset));
    }
}

/// The same of its first line.
pub(crate) fn prefetch_line<T: ?Sized>(memory: &T) {
    hint(ptr::from_ref(memory).cast());
}

#[cfg(target_arch = "x86_64")]
fn hint(place: *const u8) {
    // SAFETY: a hint neither reads nor writes, nor faults, whatever the address.
    unsafe { std::arch::asm!("prefetchw [{}]", in(reg) place, options(nostack, preserves_flags, readonly)) };
}

#[cfg(target_arch = "aarch64")]
fn hint(place: *const u8) {
    // SAFETY: a hint neither reads nor writes, nor faults, whatever the address.
    unsafe {
        std::arch::asm!("prfm pstl1keep, [{}]", in(reg) place, options(nostack, preserves_flags, readonly))
    };
}

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn hint(_place: *const u8) {}
