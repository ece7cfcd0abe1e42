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
    delivery::{PendingRecord, PreviousAttempt, Reply, SendContext},
    first_route::FailedAttempt,
    topic::{ActiveRoute, Topic},
};
use crate::producer::{
    cutover::rejected::Known,
    flush::CompletionGuard,
    status::{
        error::{Returned, SendError},
        stats::HeldTopic,
        waits::micros,
    },
};
use crate::{message::Message, util::timeout::bounded};

/// Sends held back, and why. The gate's hold bit changes under this lock only.
pub(crate) struct HoldState {
    /// Before the queue: what clusters refused or a dead one was to send. All of it was accepted earlier.
    pub(crate) returned: HoldQueue<PendingRecord>,
    pub(crate) queue: HoldQueue<PendingRecord>,
    /// The number of live [`CompletionGuard`]s.
    pub(crate) completing: usize,
    /// The latest failure to find the first route.
    pub(crate) failed_attempt: Option<Box<FailedAttempt>>,
    pub(crate) why: HoldReason,
    pub(crate) door: CloseState,
    expiring: bool,
    /// Somebody looks for where refused messages go.
    pub(crate) looking: bool,
    /// What is known of messages that are refused where they should be taken.
    pub(crate) known: Option<Known>,
    /// The cluster that has denied a send since the last release began.
    pub(crate) denied_by: Option<ClusterName>,
    /// Since when a move holds sends.
    held_since: Option<Instant>,
}

/// How far a topic is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CloseState {
    Open,
    /// It takes no new sends; those that wait are sent if they can be.
    Closed,
    /// Nothing waits any more.
    Ended,
}

/// Why a topic's sends are held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HoldReason {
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

impl HoldReason {
    /// There has not been any route.
    pub(crate) fn is_without_route(&self) -> bool {
        matches!(self, Self::NoRoute | Self::Unresolved(_))
    }
}

/// Deadlines of held sends are looked at this often at most, and this seldom at least.
const EXPIRY_PACE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));

/// Held messages that are sent together; other tasks may run between two such lots.
const TOGETHER: usize = 256;

impl HoldState {
    /// For a topic that has no route yet.
    pub(crate) fn new() -> Self {
        Self {
            returned: HoldQueue::new(),
            queue: HoldQueue::new(),
            completing: 0,
            failed_attempt: None,
            why: HoldReason::NoRoute,
            door: CloseState::Open,
            expiring: false,
            looking: false,
            known: None,
            denied_by: None,
            held_since: None,
        }
    }

    /// Notes why sends are held from now on.
    pub(crate) fn held_for(&mut self, why: HoldReason) {
        if matches!(why, HoldReason::Route(_) | HoldReason::Refused(_) | HoldReason::Switching(_)) {
            self.held_since.get_or_insert_with(Instant::now);
        }
        self.why = why;
    }

    /// The route holds sends, or there is none: what waits has to wait for another one.
    pub(crate) fn is_held_by_route(&self) -> bool {
        matches!(self.why, HoldReason::Route(_)) || self.why.is_without_route()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.returned.is_empty() && self.queue.is_empty()
    }

    /// How long a move has held this one.
    fn stall_of(&self, parcel: &PendingRecord, now: Instant) -> Option<Duration> {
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
    Opened(PendingRecord),
    /// The topic takes none; without a reason because it is closed.
    Refused(PendingRecord, Option<HoldReason>),
}

impl Topic {
    /// Queues a message, or settles it if the topic takes none. It comes back when the topic has been opened meanwhile.
    pub(crate) fn hold_back(self: &Arc<Self>, parcel: PendingRecord) -> Option<PendingRecord> {
        match self.wait(parcel, Place::Last) {
            Waiting::Queued => None,
            Waiting::Opened(parcel) => Some(parcel),
            Waiting::Refused(parcel, why) => {
                self.refuse(parcel, why);
                None
            }
        }
    }

    fn wait(self: &Arc<Self>, mut parcel: PendingRecord, place: Place) -> Waiting {
        let mut holding = self.holding();
        if self.has_route() {
            parcel.route_wait = None;
        } else if holding.failed_attempt.as_ref().is_some_and(|failure| failure.fails(&parcel)) {
            return Waiting::Refused(parcel, Some(holding.why.clone()));
        }
        let held = Held { deadline: self.deadline(&parcel), item: parcel };
        if holding.door != CloseState::Open {
            return Waiting::Refused(held.item, None);
        }
        if let HoldReason::Unusable { .. } = &holding.why {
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
    pub(crate) fn one_more_held(self: &Arc<Self>, holding: &mut HoldState) {
        self.core.counters.held_now.fetch_add(1, Ordering::Relaxed);
        if !std::mem::replace(&mut holding.expiring, true) {
            self.core.runtime.spawn(self.clone().expire());
        }
    }

    /// Holds new sends, for a reason that replaces an earlier one. The number in flight.
    pub(crate) fn hold(&self, why: HoldReason) -> usize {
        let mut holding = self.holding();
        holding.held_for(why);
        self.gate.hold()
    }

    /// Sends what is held, oldest first, and then opens the gate: held ones go before new ones.
    ///
    /// Dropping the future leaves the rest held.
    pub(crate) async fn release(self: &Arc<Self>) {
        self.release_from(Self::next_held_or_open).await;
    }

    /// The same without those that were refused: they wait on.
    pub(crate) async fn release_new(self: &Arc<Self>) {
        self.release_from(Self::next_new_or_open).await;
    }

    async fn release_from(self: &Arc<Self>, next: fn(&Self) -> Vec<PendingRecord>) {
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
    fn put_back(self: &Arc<Self>, back: Vec<PendingRecord>) {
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
    fn next_held_or_open(&self) -> Vec<PendingRecord> {
        let mut holding = self.holding();
        let returned: Vec<_> = std::iter::from_fn(|| holding.returned.pop()).take(TOGETHER).collect();
        if returned.is_empty() {
            return self.next_queued_or_open(holding);
        }
        self.leaving(holding, returned)
    }

    fn next_new_or_open(&self) -> Vec<PendingRecord> {
        self.next_queued_or_open(self.holding())
    }

    fn next_queued_or_open(&self, mut holding: MutexGuard<'_, HoldState>) -> Vec<PendingRecord> {
        let next: Vec<_> = std::iter::from_fn(|| holding.queue.pop()).take(TOGETHER).collect();
        if next.is_empty() {
            holding.why = HoldReason::Open;
            holding.held_since = None;
            if holding.door == CloseState::Open {
                self.gate.open();
            }
        }
        self.leaving(holding, next)
    }

    /// Counts what is on its way from now on, so that it is never neither held nor in flight.
    fn leaving(
        &self,
        holding: MutexGuard<'_, HoldState>,
        held: Vec<Held<PendingRecord>>,
    ) -> Vec<PendingRecord> {
        for _ in &held {
            self.gate.enter_held();
        }
        let mut parcels: Vec<_> = held.into_iter().map(|held| held.item).collect();
        self.note_stalls(&holding, &parcels);
        drop(holding);
        self.waited(&mut parcels);
        parcels
    }

    fn note_stalls(&self, holding: &HoldState, parcels: &[PendingRecord]) {
        let now = Instant::now();
        let stalls = parcels.iter().filter_map(|parcel| holding.stall_of(parcel, now));
        if let Some(longest) = stalls.max() {
            self.core.counters.note_stall(longest);
        }
    }

    /// Notes how long messages were held that are so no longer.
    fn waited(&self, parcels: &mut [PendingRecord]) {
        if parcels.is_empty() {
            return;
        }
        let (now, mut times) = (Instant::now(), self.core.counters.waits.held.run());
        for PendingRecord { claim, .. } in parcels {
            claim.held = now.saturating_duration_since(claim.accepted);
            times.count(micros(claim.held));
        }
    }

    /// What is held, if anything.
    pub(crate) fn inspect_held(&self, now: Instant) -> Option<HeldTopic> {
        let holding = self.holding();
        let oldest = holding.returned.first().or_else(|| holding.queue.first())?;
        let oldest = now.saturating_duration_since(oldest.claim.accepted);
        let messages = holding.returned.len() + holding.queue.len();
        Some(HeldTopic { topic: self.name.clone(), reason: holding.why.to_string(), messages, oldest })
    }

    /// Ends what is held as not sent, for a reason that stays until the topic is released.
    pub(crate) fn give_up(&self, cluster: &ClusterName, reason: String) {
        let why = HoldReason::Unusable { cluster: cluster.clone(), reason };
        self.hold(why.clone());
        self.refuse_held(Some(&why));
    }

    /// Takes no new sends. Held ones are sent if their route opens before [`close_held`](Self::close_held).
    pub(crate) fn close(&self) {
        let mut holding = self.holding();
        if holding.door == CloseState::Open {
            holding.door = CloseState::Closed;
        }
        self.gate.hold();
    }

    /// Ends what is still held, after [`close`](Self::close); how many messages.
    pub(crate) fn close_held(&self) -> usize {
        self.holding().door = CloseState::Ended;
        self.refuse_held(None)
    }

    pub(crate) fn why(&self) -> HoldReason {
        self.holding().why.clone()
    }

    pub(crate) fn client_failed(&self, active: &Arc<ActiveRoute>) {
        active.link.lease.fail();
        let mut holding = self.holding();
        if self.active.load().as_ref().is_some_and(|current| Arc::ptr_eq(&current.link, &active.link)) {
            if matches!(holding.why, HoldReason::Open | HoldReason::Switching(_)) {
                holding.held_for(HoldReason::ClientFailed);
            }
            self.gate.hold();
        }
        drop(holding);
        self.core.attention.notify_one();
    }

    fn refuse_held(&self, why: Option<&HoldReason>) -> usize {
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
    pub(crate) fn refuse(&self, parcel: PendingRecord, why: Option<HoldReason>) {
        let unresolved = parcel.route_wait.is_some().then(|| self.resolve_error(&parcel));
        let PendingRecord { message, claim: SendContext { room, reply, accepted, tried, .. }, route_wait } =
            parcel;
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
        why: Option<HoldReason>,
        (words, accepted): (String, Instant),
    ) -> SendError {
        let (topic, message) = (self.name.clone(), Returned::from(message));
        match why {
            None => SendError::Closed { topic, cluster: self.cluster(), message },
            Some(HoldReason::Unusable { cluster, reason }) => {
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

    pub(crate) fn no_longer_held(&self, count: usize) {
        if count > 0 && self.core.counters.held_now.fetch_sub(count, Ordering::AcqRel) == count {
            self.core.released.notify_waiters();
        }
    }

    /// When a message that waits ends as not sent.
    pub(crate) fn deadline(&self, parcel: &PendingRecord) -> std::time::Instant {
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
    pub(crate) fn holding(&self) -> MutexGuard<'_, HoldState> {
        self.holding.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Why a message was not sent, and if it was sent elsewhere before, what became of that.
fn reason(why: Option<&HoldReason>, tried: Option<&PreviousAttempt>) -> String {
    let why = why.map_or_else(|| "the handle is closed".to_owned(), ToString::to_string);
    match tried {
        Some(PreviousAttempt { cluster, error, .. }) => format!("{why}; {cluster} said: {error}"),
        None => why,
    }
}

impl fmt::Display for HoldReason {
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
