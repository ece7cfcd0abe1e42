//! The producer side of a handle: receives routes, reports status, and shuts down.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock, atomic::Ordering},
    time::Duration,
};

use tokio::{
    sync::{oneshot, watch},
    time::{Instant, timeout_at},
};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::registration::{RegistrationData, Role},
    routing::route::TopicRoute,
    stats::histogram::HistogramSnapshot,
    text::escaped,
};

use super::{
    clients::CLOSE_GRACE,
    handle::Producer,
    options::{ProducerConfig, ProducerConfigError, check_max_message},
    pipeline::{HoldReason, ProducerShared, TopicPipeline, in_delivery_report},
    status::{PoolStats, ProducerStats, TopicMetrics},
    topics::{Resolver, TopicRef, TopicTable, detect_recreation, maintain, report_reachability},
};
use crate::{
    engine::{Engine, EngineError, trial::unusable},
    registry::port::BoxFuture,
    routing::{MigrationWriter, Router, sink::TopicSink},
};

/// How long after its deadline `close` returns, even if a client is still closing in the background.
const CLOSE_OVERRUN: Duration = Duration::from_millis(2_500);
/// The most time that a close leaves to the clients' own flush.
const LAST_FLUSH: Duration = Duration::from_millis(500);
/// The timeout of each request that checks a topic. The first includes connecting with TLS and SASL.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(50);
const BLOCKING_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Owns the topics of one handle, and the clients and send buffer that they share.
///
/// Routes arrive through [`TopicSink`]. If this is dropped without [`close`](Self::close), the clients are closed in the
/// background.
pub(crate) struct Producers {
    pub(super) shared: Arc<ProducerShared>,
    topics: Arc<TopicTable>,
    /// The earliest deadline that a call of `close` has asked for.
    close_deadline: watch::Sender<Option<Instant>>,
    /// Set to the number of failed records when closing has finished.
    closed: watch::Sender<Option<usize>>,
    /// The number of sends that had failed when closing began.
    failed_before_close: OnceLock<u64>,
}

impl Producers {
    /// Starts the background tasks on the current runtime.
    pub(crate) fn start(engine: Arc<dyn Engine>, config: ProducerConfig) -> Arc<Self> {
        let shared = Arc::new(ProducerShared::new(engine, config));
        let topics = Arc::new(TopicTable::new(shared.clone()));
        shared.runtime.spawn(maintain(shared.client_failed.clone(), Arc::downgrade(&topics)));
        shared.runtime.spawn(detect_recreation(shared.metadata_fetched.clone(), Arc::downgrade(&topics)));
        shared.runtime.spawn(report_reachability(Arc::downgrade(&topics)));
        Arc::new(Self {
            shared,
            topics,
            close_deadline: watch::Sender::new(None),
            closed: watch::Sender::new(None),
            failed_before_close: OnceLock::new(),
        })
    }

    /// Creates a resolver that has `router` deliver its routes here.
    pub(crate) fn resolver(self: &Arc<Self>, router: Arc<Router>) -> Arc<Resolver> {
        Resolver::new(router, self.clone(), self.topics.clone())
    }

    /// Returns the producer of a topic that has a route. Takes no lock and does not allocate.
    pub(crate) fn lookup(&self, topic: &str) -> Option<Producer> {
        self.topics.get_routed(topic).map(TopicRef::Resolved).map(Producer::new)
    }

    /// Counts and logs a one-way message that never reached its topic's producer.
    pub(crate) fn drop_oneway(&self, topic: &str, reason: &dyn std::fmt::Display) {
        self.shared.counters.dropped_oneway.increment();
        self.log_failure(topic, reason);
    }

    /// Logs a failure that never reached its topic's producer, and that no caller may be waiting for.
    pub(crate) fn log_failure(&self, topic: &str, error: &dyn std::fmt::Display) {
        self.shared.counters.log_failure(topic, error);
    }

    /// Takes a snapshot without stopping any send, so the counts may be from slightly different moments.
    pub(crate) fn stats(&self) -> ProducerStats {
        let (shared, pipelines, now) = (&self.shared, self.topics.pipelines(), Instant::now());
        let (usage, oldest_waiter) = shared.pool.usage();
        let pool = PoolStats::new(usage, oldest_waiter);
        let counts = shared.counters.snapshot();
        let in_flight: usize = pipelines.iter().map(|pipeline| pipeline.in_flight()).sum();
        let mut awaiting_metadata = 0;
        let mut longest_silence: HashMap<_, Duration> = HashMap::new();
        for binding in pipelines.iter().filter_map(|pipeline| pipeline.binding()) {
            if !binding.has_metadata() {
                awaiting_metadata += binding.in_flight();
            }
            let longest = longest_silence.entry(binding.lease.id()).or_default();
            *longest = binding.silent_for(&shared.counters, now).max(*longest);
        }
        let awaiting_broker = in_flight.saturating_sub(awaiting_metadata);
        ProducerStats {
            waiting: pool.waiting,
            free_bytes: pool.free,
            pool,
            waits: shared.counters.waits.snapshot(counts.held, awaiting_metadata, awaiting_broker),
            held_topics: pipelines.iter().filter_map(|pipeline| pipeline.held_stats(now)).collect(),
            open_clients: shared.clients.stats(&longest_silence),
            ..counts
        }
    }

    /// Returns the metrics of each topic that has a route and at least one completed send.
    pub(crate) fn topic_metrics(&self) -> Vec<TopicMetrics> {
        let metrics =
            |pipeline: &Arc<TopicPipeline>| pipeline.meter.snapshot(&pipeline.active().as_ref()?.route);
        self.topics.pipelines().iter().filter_map(metrics).collect()
    }

    /// Returns a histogram for each kind of wait.
    pub(crate) fn wait_histograms(&self) -> Vec<(&'static str, HistogramSnapshot)> {
        self.shared.counters.waits.histograms()
    }

    /// Describes each topic that keeps its previous client because the settings in the registry do not work.
    pub(crate) fn rejected_edits(&self) -> Vec<String> {
        let edits = self.topics.cutovers().into_iter().filter_map(|cutover| {
            let reason = cutover.connector.rejection_reason()?;
            Some(format!(
                "topic {}: the producer keeps its previous settings: {reason}",
                cutover.pipeline.name
            ))
        });
        edits.collect()
    }

    /// Returns the topics for which no client can be opened, with their cluster and the reason.
    pub(crate) fn unusable(&self) -> Vec<(TopicName, ClusterName, String)> {
        let unusable = |pipeline: &Arc<TopicPipeline>| match pipeline.hold_reason() {
            HoldReason::Unusable { cluster, reason } => Some((pipeline.name.clone(), cluster, reason)),
            _ => None,
        };
        self.topics.pipelines().iter().filter_map(unusable).collect()
    }

    /// Checks that the client of a resolved topic reaches it and may write to it, without sending a record.
    pub(crate) async fn check_send(&self, topic: &TopicName) -> Result<(), EngineError> {
        let pipeline = self.topics.get(topic.as_str());
        if let Some(HoldReason::Unusable { reason, .. }) = pipeline.as_ref().map(|it| it.hold_reason()) {
            return Err(unusable(reason));
        }
        let binding = pipeline.and_then(|it| it.binding()).ok_or_else(|| unusable("it has no client yet"))?;
        let runtime = &self.shared.runtime;
        binding.lease.fetch_metadata(topic, CHECK_TIMEOUT, runtime).await?;
        let (client, topic) = (Arc::clone(binding.lease.client()), topic.clone());
        runtime
            .spawn_blocking(move || client.check_write_access(&topic, CHECK_TIMEOUT))
            .await
            .map_err(unusable)?
    }

    /// Returns the topics whose cluster does not answer, with that cluster and the length of the silence.
    pub(crate) fn unanswered(&self) -> Vec<(TopicName, ClusterName, Duration)> {
        let now = Instant::now();
        let unanswered = |pipeline: &Arc<TopicPipeline>| {
            let active = pipeline.active_owned()?;
            Some((pipeline.name.clone(), active.cluster().clone(), active.silence(now)?))
        };
        self.topics.pipelines().iter().filter_map(unanswered).collect()
    }

    /// Resizes the send buffer. A reduction takes effect as delivery reports release memory. Waiting sends that can no
    /// longer fit fail at once.
    pub(crate) fn resize_buffer(&self, bytes: usize) -> Result<(), ProducerConfigError> {
        let options = &self.shared.config.options;
        options.check_buffer(bytes)?;
        let share = options.topic_share(bytes)?;
        for active in self.topics.pipelines().iter().filter_map(|pipeline| pipeline.active_owned()) {
            // Registry entries may allow larger messages than this handle's own settings.
            check_max_message(active.limits.max_message, share)?;
        }
        self.shared.pool.resize(bytes);
        Ok(())
    }

    /// Waits until no topic has a record in flight or held.
    pub(crate) async fn flush(&self) {
        for pipeline in self.topics.pipelines() {
            pipeline.flush().await;
        }
    }

    /// Like [`flush`](Self::flush), for up to `limit` and without a runtime. Returns the number of messages that
    /// have failed meanwhile or still have no result.
    pub(crate) fn flush_blocking(&self, limit: Duration) -> usize {
        let is_flushed = || self.topics.pipelines().iter().all(|pipeline| pipeline.is_flushed());
        // A callback would wait for itself.
        if in_delivery_report() || is_flushed() {
            return 0;
        }
        let failed_before = self.shared.counters.undelivered.value();
        // The application may have paused tokio's clock.
        let began = std::time::Instant::now();
        let _flushing = self.shared.clients.flush_early(None);
        while !is_flushed() && began.elapsed() < limit {
            std::thread::sleep(BLOCKING_POLL_INTERVAL);
        }
        self.undelivered_since(failed_before)
    }

    /// Makes [`close`](Self::close) report the sends that fail from now on.
    pub(crate) fn begin_close(&self) {
        self.failed_before_close.get_or_init(|| self.shared.counters.undelivered.value());
    }

    /// Stops accepting messages, follows the routes until every send has ended, and closes the clients. Sends
    /// fail at the deadline. Returns the number of messages that have failed meanwhile, or that have no result
    /// because a client overruns the deadline.
    ///
    /// Sends that wait for buffer memory fail at once. A second call waits for the same shutdown, and the earliest
    /// deadline applies. Dropping the future does not stop the shutdown.
    pub(crate) async fn close(self: &Arc<Self>, timeout: Duration) -> usize {
        let deadline = Instant::now() + timeout;
        self.begin_close();
        self.close_deadline
            .send_modify(|earliest| *earliest = Some(earliest.map_or(deadline, |it| it.min(deadline))));
        let closing = async {
            if self.shared.is_closing.swap(true, Ordering::AcqRel) {
                self.shared.clients.shorten_close(timeout);
            } else {
                self.shared.runtime.spawn(self.clone().shut_down());
            }
            let mut closed = self.closed.subscribe();
            closed.wait_for(Option::is_some).await.map_or(0, |failed| failed.unwrap_or(0))
        };
        timeout_at(deadline + CLOSE_OVERRUN, closing).await.unwrap_or_else(|_| self.undelivered())
    }

    async fn shut_down(self: Arc<Self>) {
        let deadline = || self.close_deadline.borrow().unwrap_or_else(Instant::now);
        self.stop_accepting();
        self.await_results().await;
        self.abort_held();
        self.shared.clients.close(deadline).await;
        // Callbacks of held messages and of replaced clients run on other threads.
        let _late = timeout_at(deadline() + CLOSE_GRACE, self.flush()).await;
        self.closed.send_replace(Some(self.undelivered()));
    }

    /// Waits until every send has ended, or until shortly before the deadline. No record lingers meanwhile.
    async fn await_results(&self) {
        let start = Instant::now();
        let mut _flushing = Vec::new();
        loop {
            // A change of route may have opened further clients, and another call may have moved the deadline.
            _flushing = self.shared.clients.flush_early(None);
            let deadline = self.close_deadline.borrow().unwrap_or(start);
            let end = deadline - (deadline.saturating_duration_since(start) / 4).min(LAST_FLUSH);
            let next = end.min(Instant::now() + CLOSE_POLL_INTERVAL);
            if timeout_at(next, self.flush()).await.is_ok() || next == end {
                return;
            }
        }
    }

    fn stop_accepting(&self) {
        self.shared.pool.close();
        self.topics.close();
    }

    fn abort_held(&self) {
        self.topics.pipelines().iter().for_each(TopicPipeline::abort);
    }

    /// Returns the number of records that have no result yet or have failed since closing began. A record that
    /// fails during the call may count twice.
    fn undelivered(&self) -> usize {
        self.undelivered_since(self.failed_before_close.get().copied().unwrap_or(0))
    }

    fn undelivered_since(&self, failed_before: u64) -> usize {
        let counters = &self.shared.counters;
        let in_flight: usize = self.topics.pipelines().iter().map(|pipeline| pipeline.in_flight()).sum();
        let incomplete = in_flight + counters.held_now.load(Ordering::Acquire);
        let failed = counters.undelivered.value().saturating_sub(failed_before);
        incomplete.saturating_add(usize::try_from(failed).unwrap_or(usize::MAX))
    }

    /// Adopts a route on a task of its own, so that a change that has started is finished even if the router stops waiting.
    fn spawn_adoption(
        &self,
        route: Arc<TopicRoute>,
        writer: Option<Arc<dyn MigrationWriter>>,
    ) -> BoxFuture<'static, ()> {
        let (busy, ready_for_next) = oneshot::channel();
        let adoption =
            self.shared.runtime.spawn(self.topics.get_or_insert(&route.topic).adopt(route, writer, busy));
        Box::pin(async move {
            tokio::select! {
                biased;
                adopted = adoption => {
                    if let Err(error) = adopted {
                        tracing::error!(error = %escaped(&error), "adopting a route failed");
                    }
                }
                _ = ready_for_next => {}
            }
        })
    }
}

impl TopicSink for Producers {
    fn registration(&self) -> RegistrationData {
        let timeout = self.shared.config.delivery_timeout();
        RegistrationData {
            delivery_timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
            ..RegistrationData::new(Role::Producer)
        }
    }

    fn adopt(self: Arc<Self>, route: Arc<TopicRoute>) -> BoxFuture<'static, ()> {
        self.spawn_adoption(route, None)
    }

    fn adopt_with_writer(
        self: Arc<Self>,
        route: Arc<TopicRoute>,
        writer: Arc<dyn MigrationWriter>,
    ) -> BoxFuture<'static, ()> {
        self.spawn_adoption(route, Some(writer))
    }

    fn abandon(&self, topic: &TopicName) {
        if let Some(pipeline) = self.topics.get(topic.as_str()) {
            pipeline.abort();
        }
    }

    fn wait_idle(self: Arc<Self>, topic: &TopicName) -> BoxFuture<'static, ()> {
        // Without a route nothing is in flight, and held messages wait for a later registration.
        let pipeline = self.topics.get_routed(topic.as_str());
        Box::pin(async move {
            if let Some(pipeline) = pipeline {
                pipeline.flush().await;
            }
            // Dropping the last reference earlier would close the clients.
            drop(self);
        })
    }
}

impl Drop for Producers {
    fn drop(&mut self) {
        self.stop_accepting();
        self.abort_held();
        self.shared.clients.close_in_background();
    }
}
