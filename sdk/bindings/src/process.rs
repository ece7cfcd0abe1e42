//! The process's runtime, and the guard against its use after a fork.
//!
//! A child has none of its parent's threads, and may have inherited a held lock. The SDK and its `ZooKeeper`
//! client have process-wide threads, so not even a new client works in the child of a process that has had
//! one. The Python package loads another copy of the library there.

use std::{
    io,
    mem::MaybeUninit,
    ptr,
    sync::{
        LazyLock, Once,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use tokio::{
    runtime::{Builder, Runtime},
    task::AbortHandle,
};

use crate::failure::{Failure, FailureKind};

/// Set in the children of a process that has used the SDK. A system call for the process's id would take a
/// tenth of a send's time.
static IS_FORKED: AtomicBool = AtomicBool::new(false);
static WATCH_FORKS: Once = Once::new();

/// The SDK recognizes this runtime by the name of its threads, and starts no other.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name("zms-runtime")
        .on_thread_start(block_sigpipe)
        .enable_all()
        .build()
});

/// A Rust program ignores SIGPIPE, but Go ends the process if a thread that is not its own gets it. The
/// threads that this one starts inherit its mask.
#[allow(unsafe_code, reason = "the standard library has no signal masks")]
fn block_sigpipe() {
    let mut signals = MaybeUninit::uninit();
    // SAFETY: the first call initialises the set, which outlives the others.
    unsafe {
        libc::sigemptyset(signals.as_mut_ptr());
        libc::sigaddset(signals.as_mut_ptr(), libc::SIGPIPE);
        libc::pthread_sigmask(libc::SIG_BLOCK, signals.as_ptr(), ptr::null_mut());
    }
}

/// Records that this process uses the SDK.
///
/// # Errors
/// Fails if it is a fork of a process that had done so.
#[allow(unsafe_code, reason = "the standard library has no fork handlers")]
pub fn check_process() -> Result<(), Failure> {
    extern "C" fn mark_forked() {
        IS_FORKED.store(true, Relaxed);
    }
    if IS_FORKED.load(Relaxed) {
        let message = "this process is a fork, and cannot use its parent's clients; it can connect only if the \
                       parent had no open client at the fork";
        return Err(Failure::new(FailureKind::Forked, message));
    }
    // SAFETY: the handler only sets a flag, and neither binding is ever unloaded.
    WATCH_FORKS.call_once(|| unsafe { _ = libc::pthread_atfork(None, None, Some(mark_forked)) });
    Ok(())
}

pub(crate) fn runtime() -> Result<&'static Runtime, Failure> {
    let failure =
        |error| Failure::new(FailureKind::Other, format!("cannot start the SDK's threads: {error}"));
    RUNTIME.as_ref().map_err(failure)
}

/// Runs an operation, and calls `done` exactly once, also if the operation is aborted or panics.
pub fn spawn<T: Send + 'static>(
    operation: impl Future<Output = Result<T, Failure>> + Send + 'static,
    done: impl FnOnce(Result<T, Failure>) + Send + 'static,
) -> Option<AbortHandle> {
    let runtime = match check_process().and_then(|()| runtime()) {
        Ok(runtime) => runtime,
        Err(failure) => {
            done(Err(failure));
            return None;
        }
    };
    let task = runtime.spawn(operation);
    let abort = task.abort_handle();
    runtime.spawn(async move {
        done(task.await.unwrap_or_else(|error| Err(Failure::new(FailureKind::Other, error.to_string()))));
    });
    Some(abort)
}

/// A value that a forked child can neither use nor drop.
#[derive(Debug)]
pub struct ProcessLocal<T>(Option<T>);

impl<T> ProcessLocal<T> {
    /// Wraps a value of this process.
    pub fn new(value: T) -> Self {
        Self(Some(value))
    }

    /// Returns the value.
    ///
    /// # Errors
    /// Fails in a forked child.
    pub fn get(&self) -> Result<&T, Failure> {
        check_process()?;
        self.0.as_ref().ok_or_else(|| Failure::new(FailureKind::Other, "the value was dropped"))
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        if check_process().is_err() {
            std::mem::forget(self.0.take());
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::{fs, thread};

    use super::*;

    fn blocked_signals() -> u64 {
        let status = fs::read_to_string("/proc/thread-self/status").expect("the status is readable");
        let mask = status.lines().find_map(|line| line.strip_prefix("SigBlk:")).expect("it has a mask");
        u64::from_str_radix(mask.trim(), 16).expect("the mask is hexadecimal")
    }

    #[test]
    fn threads_that_the_runtime_starts_block_sigpipe() {
        let inherited = blocked_signals();
        let runtime = runtime().unwrap();
        let thread = runtime.block_on(runtime.spawn(async { thread::spawn(blocked_signals) })).unwrap();
        assert_eq!(thread.join().unwrap(), inherited | (1 << (libc::SIGPIPE - 1)));
    }
}
