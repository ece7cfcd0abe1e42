//! The sends of a topic that wait: why, in which order, and until when.

use std::{
    fmt,
    sync::{Arc, MutexGuard, PoisonError, atomic::Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep_until};
use zms_core::{
    metadata::name::ClusterName,
    producer::hold::{Held, HoldQueue},
};

use super::{
    error::{Returned, SendError},
    first_route::FailedAttempt,
    flush::CompletionGuard,
    report::{Claim, Parcel, Reply, Tried},
    returned::Known,
    stats::HeldTopic,
    topic::{Active, Topic},
    waits::micros,
};
use crate::{message::Message, util::timeout::bounded};

/// Sends held back, and why. The gate's hold bit changes under this lock only.
pub(super) struct Holding {
    /// Before the queue: what clusters refused or a dead one was to send. All of it was accepted earlier.
    pub(super) returned: HoldQueue<Parcel>,
    pub(super) queue: HoldQueue<Parcel>,
    /// The number of live [`CompletionGuard`]s.
    pub(super) completing: usize,
    /// The latest failure to find the first route.
    pub(super) failed_attempt: Option<Box<FailedAttempt>>,
    pub(super) why: Why,
    pub(super) door: Door,
    expiring: bool,
    /// Somebody looks for where refused messages go.
    pub(super) looking: bool,
    /// What is known of messages that are refused where they should be taken.
    pub(super) known: Option<Known>,
    /// The cluster that has denied a send since the last release began.
    pub(super) denied_by: Option<ClusterName>,
    /// Since when a move holds sends.
    held_since: Option<Instant>,
}

/// How far a topic is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Door {
    Open,
    /// It takes no new sends; those that wait are sent if they can be.
    Closed,
    /// Nothing waits any more.
    Ended,
}

/// Why a topic's sends are held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Why {
    /// Not held, or only just released.
    Open,
    /// It has not been resolved yet.
    NoRoute,
    /// It could not be resolved yet, for this reason.
    Unresolved(String),
    /// Its route says so.
    Route(String),
    /// It is changing to this cluster.
    Switching(ClusterName),
    /// Its client failed and is being replaced.
    ClientFailed,
    /// This cluster refused a message for good, and it is being looked up whether the topic lives elsewhere.
    Refused(ClusterName),
    /// No client can be opened for this cluster: nothing waits, sends fail.
    Unusable { cluster: ClusterName, reason: String },
}

impl Why {
    /// There has not been any route.
    pub(super) fn is_without_route(&self) -> bool {
        matches!(self, Self::NoRoute | Self::Unresolved(_))
    }
}

/// Deadlines of held sends are looked at this often at most, and this seldom at least.
const EXPIRY_PACE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));

/// Held messages that are sent together; other tasks may run between two such lots.
const TOGETHER: usize = 256;

impl Holding {
    /// For a topic that has no route yet.
    pub(super) fn new() -> Self {
        Self {
            returned: HoldQueue::new(),
            queue: HoldQueue::new(),
            completing: 0,
            failed_attempt: None,
            why: Why::NoRoute,
            door: Door::Open,
            expiring: false,
            looking: false,
            known: None,
            denied_by: None,
            held_since: None,
        }
    }

    /// Notes why sends are held from now on.
    pub(super) fn held_for(&mut self, why: Why) {
        if matches!(why, Why::Route(_) | Why::Refused(_) | Why::Switching(_)) {
            self.held_since.get_or_insert_with(Instant::now);
        }
        self.why = why;
    }

    /// The route holds sends, or there is none: what waits has to wait for another one.
    pub(super) fn is_held_by_route(&self) -> bool {
        matches!(self.why, Why::Route(_)) || self.why.is_without_route()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.returned.is_empty() && self.queue.is_empty()
    }

    /// How long a move has held this one.
    fn stall_of(&self, parcel: &Parcel, now: Instant) -> Option<Duration> {
        Some(now.saturating_duration_since(self.held_since?.max(parcel.claim.accepted)))
    }
}

/// Where in the queue a send waits.
#[derive(Clone, Copy)]
enum Place {
    /// Behind all others.
    Last,
    /// Before all others: it was taken out to be sent, and could not be.
    First,
}

/// What became of a send that was to wait.
enum Waiting {
    Queued,
    /// The topic has been opened meanwhile.
    Opened(Parcel),
    /// The topic takes none; without a reason because it is closed.
    Refused(Parcel, Option<Why>),
}

impl Topic {
    /// Queues a message, or settles it if the topic takes none. It comes back when the topic has been opened meanwhile.
    pub(super) fn hold_back(self: &Arc<Self>, parcel: Parcel) -> Option<Parcel> {
        match self.wait(parcel, Place::Last) {
            Waiting::Queued => None,
            Waiting::Opened(parcel) => Some(parcel),
            Waiting::Refused(parcel, why) => {
                self.refuse(parcel, why);
                None
            }
        }
    }

    fn wait(self: &Arc<Self>, mut parcel: Parcel, place: Place) -> Waiting {
        let mut holding = self.holding();
        if self.has_route() {
            parcel.route_wait = None;
        } else if holding.failed_attempt.as_ref().is_some_and(|failure| failure.fails(&parcel)) {
            return Waiting::Refused(parcel, Some(holding.why.clone()));
        }
        let held = Held { deadline: self.deadline(&parcel), item: parcel };
        if holding.door != Door::Open {
            return Waiting::Refused(held.item, None);
        }
        if let Why::Unusable { .. } = &holding.why {
            return Waiting::Refused(held.item, Some(holding.why.clone()));
        }
        if !self.gate.is_held() {
            return Waiting::Opened(held.item);
        }
        match place {
            Place::Last => holding.queue.push(held.item, held.deadline),
            Place::First => holding.queue.put_back(held),
        }
        self.one_more_held(&mut holding);
        Waiting::Queued
    }

    /// A message was queued.
    pub(super) fn one_more_held(self: &Arc<Self>, holding: &mut Holding) {
        self.core.counters.held_now.fetch_add(1, Ordering::Relaxed);
        if !std::mem::replace(&mut holding.expiring, true) {
            self.core.runtime.spawn(self.clone().expire());
        }
    }

    /// Holds new sends, for a reason that replaces an earlier one. The number in flight.
    pub(super) fn hold(&self, why: Why) -> usize {
        let mut holding = self.holding();
        holding.held_for(why);
        self.gate.hold()
    }

    /// Sends what is held, oldest first, and then opens the gate: held ones go before new ones.
    ///
    /// Dropping the future leaves the rest held.
    pub(super) async fn release(self: &Arc<Self>) {
        self.release_from(Self::next_held_or_open).await;
    }

    /// The same without those that were refused: they wait on.
    pub(super) async fn release_new(self: &Arc<Self>) {
        self.release_from(Self::next_new_or_open).await;
    }

    async fn release_from(self: &Arc<Self>, next: fn(&Self) -> Vec<Parcel>) {
        let _completing = CompletionGuard::new(&**self);
        self.holding().begin_release();
        while !self.hold_if_denied() {
            let held = next(self);
            if held.is_empty() {
                return;
            }
            let count = held.len();
            let back = self.hand_over_all(held);
            let has_failed = !back.is_empty();
            // The client failed: the gate holds, and the rest waits for another one.
            self.put_back(back);
            // Not before: whoever closes waits for what is held, and then closes the clients.
            self.no_longer_held(count);
            if has_failed {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Lets messages wait that were taken out to be sent, before all others.
    fn put_back(self: &Arc<Self>, back: Vec<Parcel>) {
        let mut opened = Vec::new();
        // The last one first, so that the first one is before it in the end.
        for parcel in back.into_iter().rev() {
            match self.wait(parcel, Place::First) {
                Waiting::Queued => {}
                Waiting::Opened(parcel) => opened.push(parcel),
                Waiting::Refused(parcel, why) => self.refuse(parcel, why),
            }
        }
        opened.into_iter().rev().for_each(|parcel| self.submit(parcel));
    }

    /// The next ones to be sent; without any the gate is open.
    fn next_held_or_open(&self) -> Vec<Parcel> {
        let mut holding = self.holding();
        let returned: Vec<_> = std::iter::from_fn(|| holding.returned.pop()).take(TOGETHER).collect();
        if returned.is_empty() {
            return self.next_queued_or_open(holding);
        }
        self.leaving(holding, returned)
    }

    fn next_new_or_open(&self) -> Vec<Parcel> {
        self.next_queued_or_open(self.holding())
    }

    fn next_queued_or_open(&self, mut holding: MutexGuard<'_, Holding>) -> Vec<Parcel> {
        let next: Vec<_> = std::iter::from_fn(|| holding.queue.pop()).take(TOGETHER).collect();
        if next.is_empty() {
            holding.why = Why::Open;
            holding.held_since = None;
            if holding.door == Door::Open {
                self.gate.open();
            }
        }
        self.leaving(holding, next)
    }

    /// Counts what is on its way from now on, so that it is never neither held nor in flight.
    fn leaving(&self, holding: MutexGuard<'_, Holding>, held: Vec<Held<Parcel>>) -> Vec<Parcel> {
        for _ in &held {
            self.gate.enter_held();
        }
        let mut parcels: Vec<_> = held.into_iter().map(|held| held.item).collect();
        self.note_stalls(&holding, &parcels);
        drop(holding);
        self.waited(&mut parcels);
        parcels
    }

    fn note_stalls(&self, holding: &Holding, parcels: &[Parcel]) {
        let now = Instant::now();
        let stalls = parcels.iter().filter_map(|parcel| holding.stall_of(parcel, now));
        if let Some(longest) = stalls.max() {
            self.core.counters.note_stall(longest);
        }
    }

    /// Notes how long messages were held that are so no longer.
    fn waited(&self, parcels: &mut [Parcel]) {
        if parcels.is_empty() {
            return;
        }
        let (now, mut times) = (Instant::now(), self.core.counters.waits.held.run());
        for Parcel { claim, .. } in parcels {
            claim.held = now.saturating_duration_since(claim.accepted);
            times.count(micros(claim.held));
        }
    }

    /// What is held, if anything.
    pub(super) fn inspect_held(&self, now: Instant) -> Option<HeldTopic> {
        let holding = self.holding();
        let oldest = holding.returned.first().or_else(|| holding.queue.first())?;
        let oldest = now.saturating_duration_since(oldest.claim.accepted);
        let messages = holding.returned.len() + holding.queue.len();
        Some(HeldTopic { topic: self.name.clone(), reason: holding.why.to_string(), messages, oldest })
    }

    /// Ends what is held as not sent, for a reason that stays until the topic is released.
    pub(super) fn give_up(&self, cluster: &ClusterName, reason: String) {
        let why = Why::Unusable { cluster: cluster.clone(), reason };
        self.hold(why.clone());
        self.refuse_held(Some(&why));
    }

    /// Takes no new sends. Held ones are sent if their route opens before [`close_held`](Self::close_held).
    pub(super) fn close(&self) {
        let mut holding = self.holding();
        if holding.door == Door::Open {
            holding.door = Door::Closed;
        }
        self.gate.hold();
    }

    /// Ends what is still held, after [`close`](Self::close); how many messages.
    pub(super) fn close_held(&self) -> usize {
        self.holding().door = Door::Ended;
        self.refuse_held(None)
    }

    pub(super) fn why(&self) -> Why {
        self.holding().why.clone()
    }

    pub(super) fn client_failed(&self, active: &Arc<Active>) {
        active.link.lease.fail();
        let mut holding = self.holding();
        if self.active.load().as_ref().is_some_and(|current| Arc::ptr_eq(&current.link, &active.link)) {
            if matches!(holding.why, Why::Open | Why::Switching(_)) {
                holding.held_for(Why::ClientFailed);
            }
            self.gate.hold();
        }
        drop(holding);
        self.core.attention.notify_one();
    }

    fn refuse_held(&self, why: Option<&Why>) -> usize {
        let _completing = CompletionGuard::new(self);
        let mut held = {
            let mut holding = self.holding();
            let mut held = holding.returned.drain();
            held.extend(holding.queue.drain());
            held
        };
        let count = held.len();
        self.no_longer_held(count);
        self.waited(&mut held);
        for parcel in held {
            self.refuse(parcel, why.cloned());
        }
        count
    }

    /// Settles a message that was not sent; without a reason because the topic is closed.
    pub(super) fn refuse(&self, parcel: Parcel, why: Option<Why>) {
        let unresolved = parcel.route_wait.is_some().then(|| self.resolve_error(&parcel));
        let Parcel { message, claim: Claim { room, reply, accepted, tried, .. }, route_wait } = parcel;
        let words = reason(why.as_ref(), tried.as_deref());
        let error = match (unresolved, tried) {
            (Some(source), _) => {
                if matches!(reply, Reply::Nobody) {
                    self.core.counters.log_unrouted_oneway(self.name.as_str(), &source);
                }
                SendError::unresolved(self.name.as_str(), source, message)
            }
            (None, Some(tried)) if tried.maybe_there => SendError::Unknown {
                topic: self.name.clone(),
                cluster: tried.cluster,
                partition: message.partition,
                kind: tried.error.kind,
                reason: words,
            },
            _ => self.not_sent(message, why, (words, accepted)),
        };
        drop((room, route_wait));
        self.figures.fail();
        reply.give(Err(error), &self.core.counters);
    }

    fn not_sent(
        &self,
        message: Message,
        why: Option<Why>,
        (words, accepted): (String, Instant),
    ) -> SendError {
        let (topic, message) = (self.name.clone(), Returned::from(message));
        match why {
            None => SendError::Closed { topic, cluster: self.cluster(), message },
            Some(Why::Unusable { cluster, reason }) => {
                SendError::Unusable { topic, cluster, reason, message }
            }
            Some(_) => SendError::Held {
                topic,
                cluster: self.cluster(),
                reason: words,
                waited: accepted.elapsed(),
                message,
            },
        }
    }

    /// Ends held sends at their deadlines, as long as there are any.
    async fn expire(self: Arc<Self>) {
        let (least, most) = EXPIRY_PACE;
        loop {
            let next = {
                let mut holding = self.holding();
                let deadlines = [holding.returned.next_deadline(), holding.queue.next_deadline()];
                let next = deadlines.into_iter().flatten().min();
                holding.expiring = next.is_some();
                next
            };
            let Some(next) = next else { return };
            let now = Instant::now();
            sleep_until(Instant::from_std(next).clamp(now + least, now + most)).await;
            let _completing = CompletionGuard::new(&*self);
            let (mut due, why) = {
                let mut holding = self.holding();
                let now = Instant::now().into_std();
                let mut due = holding.returned.expire(now);
                due.extend(holding.queue.expire(now));
                self.note_stalls(&holding, &due);
                (due, holding.why.clone())
            };
            self.no_longer_held(due.len());
            self.waited(&mut due);
            for parcel in due {
                self.refuse(parcel, Some(why.clone()));
            }
        }
    }

    pub(super) fn no_longer_held(&self, count: usize) {
        if count > 0 && self.core.counters.held_now.fetch_sub(count, Ordering::AcqRel) == count {
            self.core.released.notify_waiters();
        }
    }

    /// When a message that waits ends as not sent.
    pub(super) fn deadline(&self, parcel: &Parcel) -> std::time::Instant {
        // The resolver ends the wait for a first route.
        let timeout =
            if parcel.route_wait.is_some() { bounded(Duration::MAX) } else { self.delivery_timeout() };
        (parcel.claim.accepted + timeout).into_std()
    }

    fn delivery_timeout(&self) -> Duration {
        let active = self.active.load();
        active
            .as_ref()
            .map_or(self.core.config.settings.bounds.delivery_timeout, |a| a.bounds.delivery_timeout)
    }

    /// Never held across an await or a call of a client.
    pub(super) fn holding(&self) -> MutexGuard<'_, Holding> {
        self.holding.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Why a message was not sent, and if it was sent elsewhere before, what became of that.
fn reason(why: Option<&Why>, tried: Option<&Tried>) -> String {
    let why = why.map_or_else(|| "the handle is closed".to_owned(), ToString::to_string);
    match tried {
        Some(Tried { cluster, error, .. }) => format!("{why}; {cluster} said: {error}"),
        None => why,
    }
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open => f.write_str("it is being opened"),
            Self::NoRoute => f.write_str("it has no route yet"),
            Self::Route(reason) | Self::Unresolved(reason) | Self::Unusable { reason, .. } => {
                f.write_str(reason)
            }
            Self::Switching(cluster) => write!(f, "it is changing to cluster {cluster}"),
            Self::ClientFailed => f.write_str("its client failed and is being replaced"),
            Self::Refused(cluster) => write!(
                f,
                "cluster {cluster} refused a message for good, and where the topic lives now is not known yet"
            ),
        }
    }
}
