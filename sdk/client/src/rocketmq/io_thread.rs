//! A thread with a runtime of its own, so that blocking calls and background requests work whatever the service's runtime does.

use std::{
    io,
    pin::pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
    task::JoinHandle,
};

use super::error::failure;
use crate::{
    engine::{EngineError, FailureKind},
    util::thread::spawn_detached,
};

/// The thread ends, and cancels its tasks, when this is dropped.
#[derive(Debug)]
pub(super) struct IoThread {
    runtime: Handle,
    thread: Thread,
    _stop: oneshot::Sender<()>,
}

impl IoThread {
    pub(super) fn start(name: &str) -> io::Result<Arc<Self>> {
        let (stop, stopped) = oneshot::channel();
        let (started, handle) = crossbeam_channel::bounded(1);
        // The runtime is built on the thread, because dropping it in an async context would panic.
        let thread = spawn_detached(name, move || {
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    let _ = started.send(Ok(runtime.handle().clone()));
                    let _ = runtime.block_on(stopped);
                    // A name lookup cannot be cancelled.
                    runtime.shutdown_background();
                }
                Err(error) => drop(started.send(Err(error))),
            }
        })?;
        let runtime = handle.recv().map_err(io::Error::other)??;
        Ok(Arc::new(Self { runtime, thread, _stop: stop }))
    }

    /// Returns the thread of all consumers and admin clients. Producers have their own, because they run callbacks on it.
    pub(super) fn shared() -> io::Result<Arc<Self>> {
        static SHARED: Mutex<Weak<IoThread>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock();
        if let Some(running) = shared.upgrade() {
            return Ok(running);
        }
        Self::start("zms-rocketmq").inspect(|started| *shared = Arc::downgrade(started))
    }

    pub(super) fn is_current(&self) -> bool {
        thread::current().id() == self.thread.id()
    }

    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.runtime.spawn(task)
    }

    /// Runs `requests` on the calling thread, and blocks it for at most `timeout`.
    pub(super) fn wait<T>(
        &self,
        timeout: Duration,
        requests: impl Future<Output = Result<T, EngineError>>,
    ) -> Result<T, EngineError> {
        let _runtime = self.runtime.enter();
        let mut future = pin!(tokio::task::unconstrained(tokio::time::timeout(timeout, requests)));
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        loop {
            match future.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(Ok(result)) => return result,
                Poll::Ready(Err(_)) => {
                    let reason = format!("no response from RocketMQ within {timeout:.1?}");
                    return Err(failure(FailureKind::Unreachable, reason));
                }
                Poll::Pending => thread::park(),
            }
        }
    }
}

/// Unlike `Handle::block_on`, parking does not panic inside another runtime.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
