//! Ends a handle that the application has not closed.

use std::{
    ops::Deref,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    thread,
    time::Duration,
};

use tokio::runtime::Handle;
use tracing::{error, warn};
use zms_core::text::escaped;

use super::handle::Inner;

/// How long a forgotten `close` may block a thread. A healthy cluster needs milliseconds, so this is the
/// price of an outage.
const FLUSH_LIMIT: Duration = Duration::from_secs(5);
/// The timeout of the close that follows in the background, if the process lives that long.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The names of all the SDK's threads start with this.
const OWN_THREADS: &str = "zms-";

/// The application's share of a handle, which its clones and subscriptions hold. The SDK's tasks refer only
/// to the [`Inner`], so they neither keep the handle open nor delay its drop.
pub(super) struct Owner {
    pub(super) shared: Arc<Inner>,
    /// The handle's own runtime.
    runtime: Handle,
}

impl Owner {
    /// Must be called on the handle's own runtime.
    pub(super) fn new(inner: Inner) -> Self {
        Self { shared: Arc::new(inner), runtime: Handle::current() }
    }

    /// Flushes when the caller's runtime ends, as it does when `main` returns. A clone in a static, a handler
    /// or a callback is not dropped before the process exits.
    pub(super) fn flush_with_current_runtime(&self) {
        let Ok(runtime) = Handle::try_current() else { return };
        let (flush, gone) = (FlushOnDrop(Arc::downgrade(&self.shared)), self.gone.token().clone());
        runtime.spawn(async move {
            let _flush = flush;
            gone.cancelled().await;
        });
    }
}

impl Deref for Owner {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.shared
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        if self.is_settled.load(Relaxed) {
            return;
        }
        // The results need the SDK's threads, and the process never waits for one of those anyway.
        if !thread::current().name().is_some_and(|name| name.starts_with(OWN_THREADS)) {
            flush(self);
            self.is_settled.store(true, Relaxed);
        }
        for subscription in self.subscriptions.running() {
            let group = subscription.group();
            warn!(%group, "the last handle was dropped without `close`, so its subscription stops");
        }
        // The registry may be the application's, so its session ends only with its last user.
        let inner = Arc::clone(&self.shared);
        self.runtime.spawn(async move {
            if let Err(error) = inner.stop(CLOSE_TIMEOUT).await {
                error!(error = %escaped(&error), "a dropped handle was not closed cleanly");
            }
        });
    }
}

struct FlushOnDrop(Weak<Inner>);

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        if let Some(inner) = self.0.upgrade().filter(|inner| !inner.is_settled.load(Relaxed)) {
            flush(&inner);
        }
    }
}

/// Blocks, because the process may exit as soon as this returns.
fn flush(inner: &Inner) {
    let undelivered = inner.producers.flush_blocking(FLUSH_LIMIT);
    if undelivered > 0 {
        error!(
            undelivered,
            limit = ?FLUSH_LIMIT,
            "the handle was not closed, and messages have failed or are still unconfirmed; await `close` before \
             the process exits"
        );
    }
}
