//! Reads the strings, arrays and errors that librdkafka returns as raw pointers.

use std::{
    ffi::{CStr, c_char, c_void},
    slice,
};

use super::{code::ErrorCode, sys};

pub(super) fn succeeded(result: ErrorCode) -> Result<(), ErrorCode> {
    match result {
        ErrorCode::NO_ERROR => Ok(()),
        code => Err(code),
    }
}

/// # Safety
/// `error` must be null or live.
pub(super) unsafe fn error(error: *const sys::rd_kafka_error_t) -> Result<(), ErrorCode> {
    if error.is_null() {
        return Ok(());
    }
    // SAFETY: it is live.
    succeeded(unsafe { sys::rd_kafka_error_code(error) })
}

/// # Safety
/// `owned` must be null or an error that the caller owns. It is destroyed.
pub(super) unsafe fn take_error(owned: *mut sys::rd_kafka_error_t) -> Result<(), ErrorCode> {
    // SAFETY: by contract; both calls accept null.
    unsafe {
        let result = error(owned);
        sys::rd_kafka_error_destroy(owned);
        result
    }
}

/// # Safety
/// `text` must be null or a live C string.
pub(super) unsafe fn text(text: *const c_char) -> String {
    if text.is_null() {
        return String::new();
    }
    // SAFETY: it is live.
    unsafe { CStr::from_ptr(text) }.to_string_lossy().into_owned()
}

/// # Safety
/// `start` must be null or the start of `length` bytes that live for `'a` unchanged.
pub(super) unsafe fn bytes_at<'a>(start: *const c_void, length: usize) -> Option<&'a [u8]> {
    // SAFETY: by contract.
    (!start.is_null()).then(|| unsafe { slice::from_raw_parts(start.cast(), length) })
}

/// Copies an array that librdkafka returns with its length.
///
/// # Safety
/// `get` must return null, or an array of the length that it stores.
pub(super) unsafe fn array<T: Copy>(get: impl FnOnce(*mut usize) -> *const T) -> Vec<T> {
    let mut count = 0;
    let start = get(&raw mut count);
    if start.is_null() || count == 0 {
        return Vec::new();
    }
    // SAFETY: by contract.
    unsafe { slice::from_raw_parts(start, count) }.to_vec()
}

/// A pointer to each element of a C array.
pub(super) fn pointers<T>(start: *const T, count: i32) -> impl Iterator<Item = *const T> {
    (0..usize::try_from(count).unwrap_or(0)).map(move |index| start.wrapping_add(index))
}

/// Returns the result for the only group, topic or resource of a request.
///
/// # Safety
/// `result` must be null or live, and `results` must return null or an array of the length that it stores.
pub(super) unsafe fn first<R, T>(
    result: *const R,
    results: unsafe extern "C" fn(*const R, *mut usize) -> *mut *const T,
) -> Result<*const T, ErrorCode> {
    if result.is_null() {
        return Err(ErrorCode::FAIL);
    }
    // SAFETY: by contract.
    unsafe { array(|count| results(result, count).cast_const()) }.first().copied().ok_or(ErrorCode::FAIL)
}
