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
    clients::{Clients, Lease},
    error::Destination,
    figures::{Figures, Weight},
    holding::{Holding, Why},
    options::ProducerConfig,
    replacement::RejectedClient,
    report::{Callbacks, InFlight, Parcel, Sent, Slip, Slips},
    room::{Account, NoRoom, Pool, Room},
    stats::Counters,
    switch::Turn,
    waits::{Knowledge, Pulse, Reported},
    wish::Bounds,
};
use crate::engine::{EngineError, FailureKind, Refused, Ticket};

/// What all topics share.
pub(super) struct Core {
    pub(super) config: ProducerConfig,
    pub(super) pool: Arc<Pool>,
    pub(super) clients: Clients,
    pub(super) counters: Arc<Counters>,
    /// What messages in flight are kept in.
    pub(super) slips: Arc<Slips>,
    pub(super) callbacks: Arc<Callbacks>,
    /// Wakes whoever replaces failed clients.
    pub(super) attention: Arc<Notify>,
    /// Wakes whoever waits until no send is held.
    pub(super) released: Notify,
    /// Wakes the [monitor](super::recreation::monitor) of recreated topics.
    pub(super) first_use: Arc<Notify>,
    pub(super) runtime: Handle,
}

/// A topic of this handle.
pub(super) struct Topic {
    pub(super) name: TopicName,
    pub(super) core: Arc<Core>,
    pub(super) gate: TopicGate,
    /// The first route has arrived. Set under the `holding` lock.
    pub(super) is_resolved: AtomicBool,
    /// Where sends go. Read only by sends that the gate has counted.
    pub(super) active: ArcSwapOption<Active>,
    /// Wakes, while the gate holds, whoever waits for reports.
    pub(super) reports: Notify,
    /// Routes whose turn it is next.
    pub(super) newer: AtomicUsize,
    pub(super) account: Account,
    /// Whether a one-way message was dropped and that was logged.
    pub(super) drop_logged: AtomicBool,
    /// Held by the one that changes the route.
    pub(super) turn: tokio::sync::Mutex<Turn>,
    pub(super) holding: Mutex<Holding>,
    pub(super) figures: Arc<Figures>,
    /// How often the topic was found deleted and created again.
    pub(super) generation: AtomicUsize,
    pub(super) rejected: Mutex<Option<RejectedClient>>,
    /// How far each cluster has acknowledged. Short: looked up when a client is taken.
    acked: Mutex<Vec<(ClusterName, Arc<Acked>)>>,
}

/// A route and the client that serves it.
///
/// Messages in flight keep it, and by it all that they need at their end: so a send counts one reference. What is
/// read of it lies apart from that count, which senders and reports change all the time.
#[repr(align(128))]
pub(super) struct Active {
    pub(super) topic_name: TopicName,
    pub(super) counters: Arc<Counters>,
    pub(super) figures: Arc<Figures>,
    pub(super) slips: Arc<Slips>,
    pub(super) callbacks: Arc<Callbacks>,
    pub(super) route: Arc<TopicRoute>,
    pub(super) bounds: Bounds,
    pub(super) link: Arc<Link>,
    /// Gone when the last handle of it is, while messages are still in flight: then nobody looks at its counts.
    topic: Weak<Topic>,
}

/// A topic's use of one client, with its messages in flight there.
pub(super) struct Link {
    pub(super) cluster: ClusterName,
    pub(super) lease: Lease,
    pub(super) in_flight: AtomicUsize,
    /// Of the cluster, whatever clients it was reached by.
    pub(super) acked: Arc<Acked>,
    pub(super) pulse: Pulse,
    /// Whether the client has its metadata, as far as is known here.
    known: AtomicBool,
    /// Whether the client has recorded the topic's id.
    pub(super) is_identified: AtomicBool,
}

impl Link {
    pub(super) fn new(lease: Lease, acked: Arc<Acked>) -> Self {
        Self {
            cluster: lease.cluster().clone(),
            lease,
            in_flight: AtomicUsize::new(0),
            acked,
            pulse: Pulse::default(),
            known: AtomicBool::new(false),
            is_identified: AtomicBool::new(false),
        }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Acquire)
    }

    /// Nothing of the topic is in flight by it.
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight() == 0
    }

    pub(super) fn knowledge(&self) -> Knowledge {
        if self.known.load(Ordering::Relaxed) { Knowledge::Known } else { Knowledge::Unknown }
    }
}

/// No room for a message, after a wait.
#[derive(Debug)]
pub(super) struct Denied {
    pub(super) no_room: NoRoom,
    pub(super) waited: Duration,
}

impl Topic {
    pub(super) fn new(name: TopicName, core: Arc<Core>) -> Self {
        let part = ProducerParticipant::new(name.clone(), core.config.settings.bounds.delivery_timeout);
        Self {
            name,
            account: Account::open(&core.pool),
            core,
            gate: TopicGate::held(),
            is_resolved: AtomicBool::new(false),
            active: ArcSwapOption::empty(),
            reports: Notify::new(),
            newer: AtomicUsize::new(0),
            drop_logged: AtomicBool::new(false),
            turn: tokio::sync::Mutex::new(Turn::new(part)),
            holding: Mutex::new(Holding::new()),
            figures: Arc::new(Figures::new()),
            generation: AtomicUsize::new(0),
            rejected: Mutex::default(),
            acked: Mutex::default(),
        }
    }

    /// How far a cluster has acknowledged the topic's messages.
    pub(super) fn acked(&self, cluster: &ClusterName) -> Arc<Acked> {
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
    pub(super) fn acked_anew(&self, cluster: &ClusterName) -> Arc<Acked> {
        let is_in_use =
            |(name, acked): &(ClusterName, Arc<Acked>)| name != cluster || Arc::strong_count(acked) > 1;
        self.acked.lock().unwrap_or_else(PoisonError::into_inner).retain(is_in_use);
        self.acked(cluster)
    }

    /// Time has passed: forgets what clusters acknowledged long ago.
    pub(super) fn forget_acked(&self) {
        for (_, acked) in &*self.acked.lock().unwrap_or_else(PoisonError::into_inner) {
            acked.turn();
        }
    }

    /// Waits for room in the pool, until `max_block` has passed.
    ///
    /// Dropping the future gives back what it had.
    pub(super) async fn admit(&self, bytes: usize) -> Result<Room, Denied> {
        // Most sends do not wait, and need no clock.
        let mut began = None;
        let patience = self.core.config.options.max_block;
        let room = self.account.take_by(bytes, || *began.insert(Instant::now()) + patience).await;
        room.map_err(|no_room| Denied { no_room, waited: began.map_or(Duration::ZERO, |it| it.elapsed()) })
    }

    /// Sends an accepted message, or holds it if the topic is held. Its claim is settled exactly once.
    pub(super) fn submit(self: &Arc<Self>, mut parcel: Parcel) {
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
    pub(super) fn hand_over(self: &Arc<Self>, parcel: Parcel) -> Result<(), Parcel> {
        let active = self.active.load();
        let Some(active) = &*active else {
            // An open gate has a route; without one there is only waiting.
            self.hold(Why::NoRoute);
            self.left(1);
            return Err(parcel);
        };
        let Parcel { message, claim, .. } = parcel;
        let in_flight = InFlight::on(active.clone(), claim.handed(), Weight::of(&message));
        let sent = Sent { partition: message.partition, in_flight, claim };
        let ticket = Ticket::new(Slip::of(sent, &self.core.slips));
        let refused = active.link.lease.client().produce(&self.name, message, ticket);
        let Err(Refused { error, message, ticket }) = refused else { return Ok(()) };
        let Some(sent) = own_completion(ticket) else { return Ok(()) };
        if matches!(error.kind, FailureKind::Fatal | FailureKind::Purged) {
            self.client_failed(active);
            return Err(Parcel::new(message, sent.into_claim()));
        }
        sent.refused(error, message);
        Ok(())
    }

    /// Sends accepted messages in order, as [`submit`](Self::submit) does each.
    pub(super) fn submit_all(self: &Arc<Self>, parcels: Vec<Parcel>) {
        let rest = if self.gate.enter_all(parcels.len()) { self.hand_over_all(parcels) } else { parcels };
        for parcel in rest {
            self.submit(parcel);
        }
    }

    /// Hands messages that the gate has counted to the client of the route, as [`hand_over`](Self::hand_over) does each.
    /// Those that come back are the last ones, in order.
    pub(super) fn hand_over_all(self: &Arc<Self>, parcels: Vec<Parcel>) -> Vec<Parcel> {
        let active = self.active.load();
        let Some(active) = &*active else {
            self.hold(Why::NoRoute);
            self.left(parcels.len());
            return parcels;
        };
        let ticketed = |Parcel { message, claim, .. }| {
            let in_flight = InFlight::on(active.clone(), claim.handed(), Weight::of(&message));
            let sent = Sent { partition: message.partition, in_flight, claim };
            (message, Ticket::new(Slip::of(sent, &self.core.slips)))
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
                back.push(Parcel::new(message, sent.into_claim()));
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

    pub(super) fn cluster(&self) -> Option<ClusterName> {
        self.active.load().as_ref().map(|active| active.cluster().clone())
    }
}

impl Active {
    pub(super) fn new(topic: &Arc<Topic>, route: Arc<TopicRoute>, bounds: Bounds, link: Arc<Link>) -> Self {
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

    pub(super) fn cluster(&self) -> &ClusterName {
        &self.route.cluster.name
    }

    pub(super) fn topic(&self) -> Option<Arc<Topic>> {
        self.topic.upgrade()
    }

    pub(super) fn destination(&self, partition: Option<i32>) -> Destination {
        Destination { topic: self.topic_name.clone(), cluster: self.cluster().clone(), partition }
    }

    /// Notes that the client has the topic's metadata.
    pub(super) fn note_metadata(&self) {
        if !self.link.known.swap(true, Ordering::Relaxed)
            && let Some(topic) = self.topic()
        {
            topic.core.first_use.notify_one();
        }
    }

    /// To count messages with that have their reports.
    pub(super) fn reported(&self, now: Instant) -> Reported<'_> {
        Reported::at(now, &self.counters.waits, self.link.lease.meter(), &self.link.pulse)
    }

    /// Ends the counts of messages. The link's falls before the gate's: a message that still shows on the link shows in
    /// the gate too, so the gate's count less the old links' counts is never too small.
    pub(super) fn ended(&self, count: usize) {
        if count == 0 {
            return;
        }
        self.link.in_flight.fetch_sub(count, Ordering::AcqRel);
        if let Some(topic) = self.topic.upgrade() {
            topic.left(count);
        }
    }

    /// Notes that the client cannot go on, and has it replaced.
    pub(super) fn note_failure(self: &Arc<Self>, error: &EngineError) {
        if error.kind == FailureKind::Fatal {
            match self.topic.upgrade() {
                Some(topic) => topic.client_failed(self),
                None => self.link.lease.fail(),
            }
        }
    }
}

/// The completion inside a ticket made here.
pub(super) fn own_completion(ticket: Ticket) -> Option<Sent> {
    let completion: Box<dyn Any> = ticket.into_completion()?;
    completion.downcast::<Slip>().ok()?.into_sent()
}
