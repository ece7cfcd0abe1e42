//! The requests to learn when a topic's reader has caught up.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use tokio::sync::watch;

/// Requests are numbered from 1. The poll loop answers all that were made before it asked for the log's end.
#[derive(Default)]
pub(crate) struct CaughtUpRequests {
    requested: AtomicU64,
    answered: watch::Sender<u64>,
    /// The subscription is ready only once the first request is answered.
    is_required: AtomicBool,
}

impl CaughtUpRequests {
    /// Makes the first request, as a condition of readiness.
    pub(crate) fn require(&self) {
        self.is_required.store(true, Relaxed);
        self.request();
    }

    /// Returns the number of the request that readiness needs, or 0.
    pub(crate) fn required(&self) -> u64 {
        self.is_required.load(Relaxed).into()
    }

    pub(crate) fn delays_readiness(&self) -> bool {
        *self.answered.borrow() < self.required()
    }

    pub(crate) fn request(&self) -> u64 {
        self.requested.fetch_add(1, Relaxed) + 1
    }

    /// Returns the latest request, unless it has been answered.
    pub(crate) fn open(&self) -> Option<u64> {
        Some(self.requested.load(Relaxed)).filter(|latest| *latest > *self.answered.borrow())
    }

    pub(crate) fn answer(&self, request: u64) {
        self.answered.send_replace(request);
    }

    pub(crate) async fn answered(&self, request: u64) {
        // Cannot fail: `self` owns the sender.
        drop(self.answered.subscribe().wait_for(|answered| *answered >= request).await);
    }
}
