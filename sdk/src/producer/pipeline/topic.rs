//! One topic: its gate and its route, and the way of a message through them.

use std::{
    any::Any,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use tokio::{runtime::Handle, sync::Notify, time::Instant};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::ProducerParticipant,
    producer::gate::TopicGate,
    routing::route::TopicRoute,
};

use super::{
    acked::Acked,
    delivery::{
        CallbackPool, CompletionPool, InFlightGuard, InFlightRecord, PendingRecord, PooledCompletion,
    },
    hold::{HoldReason, HoldState},
};
use crate::engine::{EngineError, FailureKind, Refused, Ticket};
use crate::producer::{
    buffer::quota::{AcquireError, BufferPermit, Pool, TopicQuota},
    clients::cache::{ClientCache, ClientLease},
    cutover::{connector::RejectedClient, route_swap::CutoverState},
    options::{builder::ProducerConfig, client_config::ClientLimits},
    status::{
        error::Destination,
        stats::Counters,
        topic_metrics::{SizeBucket, TopicMeter},
        waits::{Knowledge, LastActivity, Reported},
    },
};

/// What all topics share.
pub(crate) struct ProducerShared {
    pub(crate) config: ProducerConfig,
    pub(crate) pool: Arc<Pool>,
    pub(crate) clients: ClientCache,
    pub(crate) counters: Arc<Counters>,
    /// What messages in flight are kept in.
    pub(crate) slips: Arc<CompletionPool>,
    pub(crate) callbacks: Arc<CallbackPool>,
    /// Wakes whoever replaces failed clients.
    pub(crate) attention: Arc<Notify>,
    /// Wakes whoever waits until no send is held.
    pub(crate) released: Notify,
    /// Wakes the [monitor](super::recreation::monitor) of recreated topics.
    pub(crate) first_use: Arc<Notify>,
    pub(crate) runtime: Handle,
}

/// A topic of this handle.
pub(crate) struct Topic {
    pub(crate) name: TopicName,
    pub(crate) core: Arc<ProducerShared>,
    pub(crate) gate: TopicGate,
    /// The first route has arrived. Set under the `holding` lock.
    pub(crate) is_resolved: AtomicBool,
    /// Where sends go. Read only by sends that the gate has counted.
    pub(crate) active: ArcSwapOption<ActiveRoute>,
    /// Wakes, while the gate holds, whoever waits for reports.
    pub(crate) reports: Notify,
    /// Routes whose turn it is next.
    pub(crate) newer: AtomicUsize,
    pub(crate) account: TopicQuota,
    /// Whether a one-way message was dropped and that was logged.
    pub(crate) drop_logged: AtomicBool,
    /// Held by the one that changes the route.
    pub(crate) turn: tokio::sync::Mutex<CutoverState>,
    pub(crate) holding: Mutex<HoldState>,
    pub(crate) figures: Arc<TopicMeter>,
    /// How often the topic was found deleted and created again.
    pub(crate) generation: AtomicUsize,
    pub(crate) rejected: Mutex<Option<RejectedClient>>,
    /// How far each cluster has acknowledged. Short: looked up when a client is taken.
    acked: Mutex<Vec<(ClusterName, Arc<Acked>)>>,
}

/// A route and the client that serves it.
///
/// Messages in flight keep it, and by it all that they need at their end: so a send counts one reference. What is
/// read of it lies apart from that count, which senders and reports change all the time.
#[repr(align(128))]
pub(crate) struct ActiveRoute {
    pub(crate) topic_name: TopicName,
    pub(crate) counters: Arc<Counters>,
    pub(crate) figures: Arc<TopicMeter>,
    pub(crate) slips: Arc<CompletionPool>,
    pub(crate) callbacks: Arc<CallbackPool>,
    pub(crate) route: Arc<TopicRoute>,
    pub(crate) bounds: ClientLimits,
    pub(crate) link: Arc<ClientBinding>,
    /// Gone when the last handle of it is, while messages are still in flight: then nobody looks at its counts.
    topic: Weak<Topic>,
}

/// A topic's use of one client, with its messages in flight there.
pub(crate) struct ClientBinding {
    pub(crate) cluster: ClusterName,
    pub(crate) lease: ClientLease,
    pub(crate) in_flight: AtomicUsize,
    /// Of the cluster, whatever clients it was reached by.
    pub(crate) acked: Arc<Acked>,
    pub(crate) pulse: LastActivity,
    /// Whether the client has its metadata, as far as is known here.
    known: AtomicBool,
    /// Whether the client has recorded the topic's id.
    pub(crate) is_identified: AtomicBool,
}

impl ClientBinding {
    pub(crate) fn new(lease: ClientLease, acked: Arc<Acked>) -> Self {
        Self {
            cluster: lease.cluster().clone(),
            lease,
            in_flight: AtomicUsize::new(0),
            acked,
            pulse: LastActivity::default(),
            known: AtomicBool::new(false),
            is_identified: AtomicBool::new(false),
        }
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Acquire)
    }

    /// Nothing of the topic is in flight by it.
    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight() == 0
    }

    pub(crate) fn knowledge(&self) -> Knowledge {
        if self.known.load(Ordering::Relaxed) { Knowledge::Known } else { Knowledge::Unknown }
    }
}

/// No room for a message, after a wait.
#[derive(Debug)]
pub(crate) struct Denied {
    pub(crate) no_room: AcquireError,
    pub(crate) waited: Duration,
}

impl Topic {
    pub(crate) fn new(name: TopicName, core: Arc<ProducerShared>) -> Self {
        let part = ProducerParticipant::new(name.clone(), core.config.settings.bounds.delivery_timeout);
        Self {
            name,
            account: TopicQuota::open(&core.pool),
            core,
            gate: TopicGate::held(),
            is_resolved: AtomicBool::new(false),
            active: ArcSwapOption::empty(),
            reports: Notify::new(),
            newer: AtomicUsize::new(0),
            drop_logged: AtomicBool::new(false),
            turn: tokio::sync::Mutex::new(CutoverState::new(part)),
            holding: Mutex::new(HoldState::new()),
            figures: Arc::new(TopicMeter::new()),
            generation: AtomicUsize::new(0),
            rejected: Mutex::default(),
            acked: Mutex::default(),
        }
    }

    /// How far a cluster has acknowledged the topic's messages.
    pub(crate) fn acked(&self, cluster: &ClusterName) -> Arc<Acked> {
        let mut all = self.acked.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, acked)) = all.iter().find(|(name, _)| name == cluster) {
            return acked.clone();
        }
        let acked = Arc::new(Acked::default());
        all.push((cluster.clone(), acked.clone()));
        acked
    }

    /// The same for a new client: nobody has any use for what was acknowledged in an earlier stay on the cluster, after which the
    /// topic may have been made anew there.
    pub(crate) fn acked_anew(&self, cluster: &ClusterName) -> Arc<Acked> {
        let is_in_use =
            |(name, acked): &(ClusterName, Arc<Acked>)| name != cluster || Arc::strong_count(acked) > 1;
        self.acked.lock().unwrap_or_else(PoisonError::into_inner).retain(is_in_use);
        self.acked(cluster)
    }

    /// Time has passed: forgets what clusters acknowledged long ago.
    pub(crate) fn forget_acked(&self) {
        for (_, acked) in &*self.acked.lock().unwrap_or_else(PoisonError::into_inner) {
            acked.turn();
        }
    }

    /// Waits for room in the pool, until `max_block` has passed.
    ///
    /// Dropping the future gives back what it had.
    pub(crate) async fn admit(&self, bytes: usize) -> Result<BufferPermit, Denied> {
        // Most sends do not wait, and need no clock.
        let mut began = None;
        let patience = self.core.config.options.max_block;
        let room = self.account.take_by(bytes, || *began.insert(Instant::now()) + patience).await;
        room.map_err(|no_room| Denied { no_room, waited: began.map_or(Duration::ZERO, |it| it.elapsed()) })
    }

    /// Sends an accepted message, or holds it if the topic is held. Its claim is settled exactly once.
    pub(crate) fn submit(self: &Arc<Self>, mut parcel: PendingRecord) {
        loop {
            if self.gate.enter() {
                match self.hand_over(parcel) {
                    Ok(()) => return,
                    Err(back) => parcel = back,
                }
            }
            match self.hold_back(parcel) {
                None => return,
                Some(back) => parcel = back,
            }
        }
    }

    /// Hands a message that the gate has counted to the client of the route. It comes back, counted no more, when that
    /// client cannot be used any more; the topic is held then.
    #[expect(
        clippy::result_large_err,
        reason = "the message goes on to wait; boxing it would cost every send"
    )]
    pub(crate) fn hand_over(self: &Arc<Self>, parcel: PendingRecord) -> Result<(), PendingRecord> {
        let active = self.active.load();
        let Some(active) = &*active else {
            // An open gate has a route; without one there is only waiting.
            self.hold(HoldReason::NoRoute);
            self.left(1);
            return Err(parcel);
        };
        let PendingRecord { message, claim, .. } = parcel;
        let in_flight = InFlightGuard::on(active.clone(), claim.handed(), SizeBucket::of(&message));
        let sent = InFlightRecord { partition: message.partition, in_flight, claim };
        let ticket = Ticket::new(PooledCompletion::of(sent, &self.core.slips));
        let refused = active.link.lease.client().produce(&self.name, message, ticket);
        let Err(Refused { error, message, ticket }) = refused else { return Ok(()) };
        let Some(sent) = own_completion(ticket) else { return Ok(()) };
        if matches!(error.kind, FailureKind::Fatal | FailureKind::Purged) {
            self.client_failed(active);
            return Err(PendingRecord::new(message, sent.into_claim()));
        }
        sent.refused(error, message);
        Ok(())
    }

    /// Sends accepted messages in order, as [`submit`](Self::submit) does each.
    pub(crate) fn submit_all(self: &Arc<Self>, parcels: Vec<PendingRecord>) {
        let rest = if self.gate.enter_all(parcels.len()) { self.hand_over_all(parcels) } else { parcels };
        for parcel in rest {
            self.submit(parcel);
        }
    }

    /// Hands messages that the gate has counted to the client of the route, as [`hand_over`](Self::hand_over) does each.
    /// Those that come back are the last ones, in order.
    pub(crate) fn hand_over_all(self: &Arc<Self>, parcels: Vec<PendingRecord>) -> Vec<PendingRecord> {
        let active = self.active.load();
        let Some(active) = &*active else {
            self.hold(HoldReason::NoRoute);
            self.left(parcels.len());
            return parcels;
        };
        let ticketed = |PendingRecord { message, claim, .. }| {
            let in_flight = InFlightGuard::on(active.clone(), claim.handed(), SizeBucket::of(&message));
            let sent = InFlightRecord { partition: message.partition, in_flight, claim };
            (message, Ticket::new(PooledCompletion::of(sent, &self.core.slips)))
        };
        let records = parcels.into_iter().map(ticketed).collect();
        let mut back = Vec::new();
        for Refused { error, message, ticket } in active.link.lease.client().produce_all(&self.name, records)
        {
            let Some(sent) = own_completion(ticket) else { continue };
            if matches!(error.kind, FailureKind::Fatal | FailureKind::Purged) {
                if back.is_empty() {
                    self.client_failed(active);
                }
                back.push(PendingRecord::new(message, sent.into_claim()));
            } else {
                sent.refused(error, message);
            }
        }
        back
    }

    /// Ends the count of messages in the gate.
    fn left(&self, count: usize) {
        if self.gate.leave_all(count) {
            self.reports.notify_waiters();
        }
    }

    pub(crate) fn cluster(&self) -> Option<ClusterName> {
        self.active.load().as_ref().map(|active| active.cluster().clone())
    }
}

impl ActiveRoute {
    pub(crate) fn new(
        topic: &Arc<Topic>,
        route: Arc<TopicRoute>,
        bounds: ClientLimits,
        link: Arc<ClientBinding>,
    ) -> Self {
        Self {
            topic_name: topic.name.clone(),
            counters: topic.core.counters.clone(),
            figures: topic.figures.clone(),
            slips: topic.core.slips.clone(),
            callbacks: topic.core.callbacks.clone(),
            route,
            bounds,
            link,
            topic: Arc::downgrade(topic),
        }
    }

    pub(crate) fn cluster(&self) -> &ClusterName {
        &self.route.cluster.name
    }

    pub(crate) fn topic(&self) -> Option<Arc<Topic>> {
        self.topic.upgrade()
    }

    pub(crate) fn destination(&self, partition: Option<i32>) -> Destination {
        Destination { topic: self.topic_name.clone(), cluster: self.cluster().clone(), partition }
    }

    /// Notes that the client has the topic's metadata.
    pub(crate) fn note_metadata(&self) {
        if !self.link.known.swap(true, Ordering::Relaxed)
            && let Some(topic) = self.topic()
        {
            topic.core.first_use.notify_one();
        }
    }

    /// To count messages with that have their reports.
    pub(crate) fn reported(&self, now: Instant) -> Reported<'_> {
        Reported::at(now, &self.counters.waits, self.link.lease.meter(), &self.link.pulse)
    }

    /// Ends the counts of messages. The link's falls before the gate's: a message that still shows on the link shows in
    /// the gate too, so the gate's count less the old links' counts is never too small.
    pub(crate) fn ended(&self, count: usize) {
        if count == 0 {
            return;
        }
        self.link.in_flight.fetch_sub(count, Ordering::AcqRel);
        if let Some(topic) = self.topic.upgrade() {
            topic.left(count);
        }
    }

    /// Notes that the client cannot go on, and has it replaced.
    pub(crate) fn note_failure(self: &Arc<Self>, error: &EngineError) {
        if error.kind == FailureKind::Fatal {
            match self.topic.upgrade() {
                Some(topic) => topic.client_failed(self),
                None => self.link.lease.fail(),
            }
        }
    }
}

/// The completion inside a ticket made here.
pub(crate) fn own_completion(ticket: Ticket) -> Option<InFlightRecord> {
    let completion: Box<dyn Any> = ticket.into_completion()?;
    completion.downcast::<PooledCompletion>().ok()?.into_sent()
}
