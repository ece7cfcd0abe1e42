//! All producers of one handle.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Notify, oneshot, watch},
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::{
        PROTO,
        registration::{RegistrationData, Role},
    },
    routing::route::TopicRoute,
    stats::histogram::HistogramSnapshot,
};

use super::{
    buffer::quota::Pool,
    clients::cache::{ClientCache, OVERTIME},
    handle::Producer,
    inspection,
    options::{builder::ProducerConfig, error::ProducerConfigError, validate::check_largest},
    pipeline::{
        delivery::PooledCompletion,
        hold::HoldReason,
        topic::{ProducerShared, Topic},
    },
    status::{
        stats::{Counters, ProducerStats},
        topic_metrics::TopicMetrics,
    },
    topics::{recreation, table::TopicTable},
};
use crate::routing::sink::TopicSink;
use crate::{engine::Engine, registry::port::BoxFuture, routing::MigrationWriter};

/// The producers of one handle: topics by name, the clients that they share, the buffer in front of them.
///
/// Routes come in by [`TopicSink::adopt`]; sends go out by [`lookup`](Self::lookup). Dropped without
/// [`close`](Self::close), it closes its clients in the background.
pub(crate) struct Producers {
    pub(crate) core: Arc<ProducerShared>,
    pub(crate) topics: Arc<TopicTable>,
    closed: watch::Sender<Option<usize>>,
    closing: AtomicBool,
    /// By when a close has to end: the earliest that was asked for.
    deadline: watch::Sender<Option<Instant>>,
}

/// How often clients are looked at, and the least time between two replacements.
const CARE: Duration = Duration::from_secs(1);
/// How long after its deadline a close that gets no answer from its clients is left to the background.
const UNANSWERED: Duration = Duration::from_millis(2_500);
/// For at least this long it is known how far clusters have acknowledged: longer than a broker waits for a follower that lags
/// behind, which is what keeps acknowledged messages from readers.
const ACKED: Duration = Duration::from_secs(120);
/// How often a topic whose client cannot be opened is tried again, in rounds of [`CARE`].
const RETRY_ROUNDS: u64 = 5;

impl Producers {
    /// Starts on the current runtime, which also runs its background work.
    pub(crate) fn start(engine: Arc<dyn Engine>, config: ProducerConfig) -> Arc<Self> {
        let counters = Arc::new(Counters::default());
        let (slips, callbacks) = PooledCompletion::spares();
        let core = Arc::new(ProducerShared {
            pool: Arc::new(Pool::new(config.options.buffer, config.options.block_size, config.shares)),
            clients: ClientCache::new(
                engine,
                config.options.client_id.clone().unwrap_or_default(),
                counters.clone(),
            ),
            counters,
            slips: Arc::new(slips),
            callbacks: Arc::new(callbacks),
            attention: Arc::default(),
            released: Notify::new(),
            first_use: Arc::default(),
            runtime: tokio::runtime::Handle::current(),
            config,
        });
        let topics = Arc::new(TopicTable::new());
        core.runtime.spawn(care(core.attention.clone(), Arc::downgrade(&core), Arc::downgrade(&topics)));
        core.runtime.spawn(recreation::monitor(core.first_use.clone(), Arc::downgrade(&topics)));
        let (closed, deadline) = (watch::Sender::new(None), watch::Sender::new(None));
        Arc::new(Self { core, topics, closed, closing: false.into(), deadline })
    }

    /// The producer of a topic that has a route; takes no lock and allocates nothing.
    pub(crate) fn lookup(&self, topic: &str) -> Option<Producer> {
        self.topics.find(topic).filter(|topic| topic.has_route()).map(Producer::new)
    }

    /// Returns the topic, adding it without a route if it is new.
    pub(crate) fn topic(&self, name: &TopicName) -> Arc<Topic> {
        self.topics.find_or_add(name, || Topic::new(name.clone(), self.core.clone()))
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    /// Takes no more messages, sends held ones if their routes open in time, flushes all clients in parallel, and
    /// ends what is left. When it returns every send has its result; the number given up.
    ///
    /// Senders that wait for room end at once. A second call waits for the same end; of several limits the earliest
    /// holds. Dropping the future does not stop the closing. When the runtime that this was started on has gone, the
    /// caller's takes its place.
    pub(crate) async fn close(self: &Arc<Self>, limit: Duration) -> usize {
        let deadline = Instant::now() + limit;
        self.deadline
            .send_modify(|earliest| *earliest = Some(earliest.map_or(deadline, |it| it.min(deadline))));
        let closing = async {
            if self.closing.swap(true, Ordering::AcqRel) {
                self.core.clients.hasten(limit);
            } else if self.core.runtime.spawn(self.clone().shut_down()).await.is_err() {
                self.clone().shut_down().await;
            }
            let mut closed = self.closed.subscribe();
            closed.wait_for(Option::is_some).await.map_or(0, |given_up| given_up.unwrap_or(0))
        };
        timeout_at(deadline + UNANSWERED, closing).await.unwrap_or_else(|_| self.unfinished())
    }

    /// Counts a one-way message that never reached its topic's producer; logs the first.
    pub(crate) fn drop_oneway(&self, topic: &str, reason: &dyn std::fmt::Display) {
        Counters::count(&self.core.counters.dropped_oneway);
        self.core.counters.log_unrouted_oneway(topic, reason);
    }

    pub(crate) fn stats(&self) -> ProducerStats {
        inspection::stats(&self.core, &self.topics)
    }

    /// What the sends of each topic have come to, where there were any.
    pub(crate) fn figures(&self) -> Vec<TopicMetrics> {
        self.topics.all().iter().filter_map(|topic| topic.figures()).collect()
    }

    /// How long sends have waited, by what for.
    pub(crate) fn waited(&self) -> Vec<(&'static str, HistogramSnapshot)> {
        self.core.counters.waits.counted()
    }

    /// Describes each topic that keeps its previous client because the settings in the registry do not work.
    pub(crate) fn rejected_edits(&self) -> Vec<String> {
        let describe = |topic: &Arc<Topic>| {
            let rejected = topic.rejected();
            Some(format!(
                "topic {}: the producer keeps its previous settings: {}",
                topic.name,
                rejected.as_ref()?.reason
            ))
        };
        self.topics.all().iter().filter_map(describe).collect()
    }

    /// Topics for which no client can be opened, with their cluster and the reason.
    pub(crate) fn unusable(&self) -> Vec<(TopicName, ClusterName, String)> {
        let unusable = |topic: Arc<Topic>| match topic.why() {
            HoldReason::Unusable { cluster, reason } => Some((topic.name.clone(), cluster, reason)),
            _ => None,
        };
        self.topics.all().into_iter().filter_map(unusable).collect()
    }

    /// Changes the total of the send buffer while everything runs. Made smaller, it takes effect as reports come in;
    /// senders who wait for more than there can ever be now learn it at once.
    pub(crate) fn resize_buffer(&self, bytes: usize) -> Result<(), ProducerConfigError> {
        let options = &self.core.config.options;
        options.check_buffer(bytes)?;
        let share = options.share(bytes)?;
        for topic in self.topics.all() {
            if let Some(active) = &*topic.active.load() {
                // Registry entries may allow larger messages than this handle's own settings.
                check_largest(active.bounds.max_message, share)?;
            }
        }
        self.core.pool.resize(bytes);
        Ok(())
    }

    /// Boxes kept for the next messages.
    #[cfg(test)]
    pub(crate) fn spare_slips(&self) -> usize {
        self.core.slips.count()
    }

    async fn shut_down(self: Arc<Self>) {
        self.seal();
        self.held_sends_have_gone().await;
        let held: usize = self.topics.all().iter().map(|topic| topic.close_held()).sum();
        let given_up =
            held + self.core.clients.close(|| self.deadline.borrow().unwrap_or_else(Instant::now)).await;
        // Callbacks of held messages and of replaced clients run on other threads.
        let deadline = self.deadline.borrow().unwrap_or_else(Instant::now);
        let _late = timeout_at(deadline + OVERTIME, self.all_at_rest()).await;
        self.closed.send_replace(Some(given_up));
    }

    /// Held sends may wait for their route for most of the time; the rest is for the flush.
    async fn held_sends_have_gone(&self) {
        let began = Instant::now();
        let mut deadline = self.deadline.subscribe();
        let nothing_held = self.nothing_held();
        tokio::pin!(nothing_held);
        loop {
            let end = deadline.borrow_and_update().unwrap_or(began);
            tokio::select! {
                () = &mut nothing_held => return,
                () = sleep_until(end - end.saturating_duration_since(began) / 4) => return,
                // An earlier one; its sender lives as long as this.
                _ = deadline.changed() => {}
            }
        }
    }

    /// Ends when nothing is in flight or held any more, on any client.
    pub(crate) async fn all_at_rest(&self) {
        for topic in self.topics.all() {
            topic.idle().await;
        }
    }

    /// Messages accepted that have no result yet.
    fn unfinished(&self) -> usize {
        let in_flight: usize = self.topics.all().iter().map(|topic| topic.gate.in_flight()).sum();
        in_flight + self.core.counters.held_now.load(Ordering::Acquire)
    }

    fn seal(&self) {
        self.core.pool.close();
        self.topics.close();
    }

    async fn nothing_held(&self) {
        loop {
            let released = self.core.released.notified();
            tokio::pin!(released);
            released.as_mut().enable();
            if self.core.counters.held_now.load(Ordering::Acquire) == 0 {
                return;
            }
            released.await;
        }
    }
}

impl Producers {
    fn follow(
        &self,
        route: Arc<TopicRoute>,
        voice: Option<Arc<dyn MigrationWriter>>,
    ) -> BoxFuture<'static, ()> {
        let topic = self.topic(&route.topic);
        // On a task of its own: a change half made must be finished, also when nobody waits for it any more.
        let (waits, waiting) = oneshot::channel();
        let adopting = self.core.runtime.spawn(topic.adopt(route, voice, waits));
        Box::pin(async move {
            tokio::select! {
                biased;
                adopted = adopting => {
                    if let Err(error) = adopted {
                        tracing::error!(%error, "adopting a route failed");
                    }
                }
                _ = waiting => {}
            }
        })
    }
}

impl TopicSink for Producers {
    fn registration(&self) -> RegistrationData {
        let limit = self.core.config.settings.bounds.delivery_timeout;
        RegistrationData {
            proto: PROTO,
            delivery_timeout_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
            ..RegistrationData::new(Role::Producer)
        }
    }

    fn adopt(self: Arc<Self>, route: Arc<TopicRoute>) -> BoxFuture<'static, ()> {
        self.follow(route, None)
    }

    fn adopt_with_writer(
        self: Arc<Self>,
        route: Arc<TopicRoute>,
        voice: Arc<dyn MigrationWriter>,
    ) -> BoxFuture<'static, ()> {
        self.follow(route, Some(voice))
    }

    fn abandon(&self, topic: &TopicName) {
        if let Some(topic) = self.topics.find(topic.as_str()) {
            topic.close();
            topic.close_held();
        }
    }

    fn wait_idle(self: Arc<Self>, topic: &TopicName) -> BoxFuture<'static, ()> {
        // Without a route nothing is in flight, and held messages wait for a later registration.
        let topic = self.topics.find(topic.as_str()).filter(|topic| topic.has_route());
        Box::pin(async move {
            if let Some(topic) = topic {
                topic.idle().await;
            }
            // Kept until here: without it the clients are closed.
            drop(self);
        })
    }
}

impl Drop for Producers {
    fn drop(&mut self) {
        self.seal();
        for topic in self.topics.all() {
            topic.close_held();
        }
        self.core.clients.abandon();
    }
}

impl ProducerShared {
    /// Gives back what messages in flight were kept in, when there are none.
    fn let_go_of_spares(&self) {
        let level = self.pool.level();
        if level.free == level.total {
            self.slips.clear();
            self.callbacks.clear();
        }
    }
}

/// Replaces failed clients, tries again what could not be opened, closes idle clients, gives memory back; until the handle is
/// gone.
async fn care(attention: Arc<Notify>, core: Weak<ProducerShared>, topics: Weak<TopicTable>) {
    let mut acked_since = Instant::now();
    for round in 1_u64.. {
        let _either_way = timeout(CARE, attention.notified()).await;
        let (Some(core), Some(topics)) = (core.upgrade(), topics.upgrade()) else { return };
        core.clients.close_idle(core.config.options.idle_timeout);
        core.let_go_of_spares();
        let replaced = core.clients.replace_failed();
        let is_old = acked_since.elapsed() >= ACKED;
        if is_old {
            acked_since = Instant::now();
        }
        for topic in topics.all() {
            if is_old {
                topic.forget_acked();
            }
            if topic.needs_recovery(round % RETRY_ROUNDS == 0) {
                core.runtime.spawn(topic.recover());
            }
        }
        drop((core, topics));
        if replaced {
            sleep(CARE).await;
        }
    }
}
