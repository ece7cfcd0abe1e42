//! Resources that all topics of a handle share.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::{runtime::Handle, sync::Notify, time::Instant};

use super::{heap_trim::HeapTrim, recalled::ResendReserve, record::PendingRecord};
use crate::{
    engine::Engine,
    producer::{
        buffer::BufferPool,
        clients::ClientCache,
        options::ProducerConfig,
        status::{Counters, micros},
    },
};

/// The configuration, send buffer, clients and counters of one handle.
pub(crate) struct ProducerShared {
    pub(crate) config: ProducerConfig,
    pub(crate) pool: Arc<BufferPool>,
    pub(super) reserve: ResendReserve,
    pub(super) heap_trim: HeapTrim,
    pub(crate) clients: ClientCache,
    pub(crate) counters: Arc<Counters>,
    /// Notified when a client has had a fatal error.
    pub(crate) client_failed: Arc<Notify>,
    /// Notified when a client has fetched a topic's metadata for the first time.
    pub(crate) metadata_fetched: Arc<Notify>,
    pub(crate) is_closing: AtomicBool,
    pub(crate) runtime: Handle,
}

impl ProducerShared {
    /// Background work runs on the current runtime.
    pub(crate) fn new(engine: Arc<dyn Engine>, config: ProducerConfig) -> Self {
        let (options, counters) = (&config.options, Arc::new(Counters::default()));
        Self {
            pool: Arc::new(BufferPool::new(options.buffer, options.block_size, config.shares)),
            reserve: ResendReserve::new(options.buffer),
            heap_trim: HeapTrim::default(),
            clients: ClientCache::new(engine, options, counters.clone()),
            counters,
            client_failed: Arc::default(),
            metadata_fetched: Arc::default(),
            is_closing: AtomicBool::new(false),
            runtime: Handle::current(),
            config,
        }
    }

    pub(super) fn record_hold_times(&self, records: &mut [PendingRecord]) {
        if records.is_empty() {
            return;
        }
        let (now, mut times) = (Instant::now(), self.counters.waits.held.run());
        for attempt in records.iter_mut().map(|record| &mut record.context.attempt) {
            attempt.held_for = now.saturating_duration_since(attempt.accepted_at);
            times.count(micros(attempt.held_for));
        }
    }

    /// Records that `count` records have left a hold queue.
    pub(super) fn uncount_held(&self, count: usize) {
        self.counters.held_now.fetch_sub(count, Ordering::AcqRel);
    }
}
