//! Starts threads that nobody joins.

use std::{
    io,
    sync::mpsc,
    thread::{Builder, Thread},
};

/// Runs `work` on a detached thread. If no thread can be started, `work` is dropped.
///
/// glibc's `pthread_detach` reads the thread's descriptor after it has allowed the thread to free it (glibc
/// bug 19951). The thread therefore does not exit until it has been detached.
///
/// # Errors
/// Fails if the operating system cannot start a thread.
pub fn spawn_detached(name: impl Into<String>, work: impl FnOnce() + Send + 'static) -> io::Result<Thread> {
    let (_is_detaching, detached) = mpsc::sync_channel::<()>(0);
    let handle = Builder::new().name(name.into()).spawn(move || {
        let _ = detached.recv();
        work();
    })?;
    let thread = handle.thread().clone();
    drop(handle);
    Ok(thread)
}
