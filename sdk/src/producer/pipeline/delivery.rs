//! From the client's report back to the caller: everything that a message held is returned, then the result given.
//!
//! Reports come many at a time, and what all of them touch, the pool's lock and the counts of messages in flight, is
//! touched once for all: the sending threads use it meanwhile.

use std::{
    any::Any,
    cell::Cell,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::{sync::oneshot, time::Instant};
use zms_core::metadata::name::ClusterName;

use super::{
    first_route::RouteWait,
    topic::{ActiveRoute, ClientBinding, Topic},
};
use crate::producer::{
    buffer::quota::BufferPermit,
    cutover::rejected::refused_for_good,
    flush::CompletionGuard,
    status::{
        error::SendError,
        stats::Counters,
        topic_metrics::{Reports, SizeBucket},
        waits::{Knowledge, Reported},
    },
};
use crate::{
    engine::{Batch, Completion, DeferredWork, EngineError, FailureKind, Outcome},
    message::{Message, Receipt},
    trace,
    util::{object_pool::ObjectPool, panic::panic_message, prefetch::prefetch},
};

pub(crate) type SendResult = Result<Receipt, SendError>;

/// Who learns how a send ended.
pub(crate) enum Reply {
    Future(oneshot::Sender<SendResult>),
    Callback(Box<dyn Callback>),
    Nobody,
}

/// A callback, gone once it was called; then its box can be used for the next.
pub(crate) trait Callback: Any + Send {
    fn call(&mut self, result: SendResult);
}

struct Once<F>(Option<F>);

impl<F: FnOnce(SendResult) + Send + 'static> Callback for Once<F> {
    fn call(&mut self, result: SendResult) {
        if let Some(callback) = self.0.take() {
            callback(result);
        }
    }
}

/// Boxes kept for the next callbacks, of all topics of a handle. A service mostly sends with one kind of them.
pub(crate) type CallbackPool = ObjectPool<Box<dyn Callback>>;

impl Reply {
    /// Calls back, by a used box if there is one that fits.
    pub(crate) fn callback<F>(callback: F, spares: &CallbackPool) -> Self
    where
        F: FnOnce(SendResult) + Send + 'static,
    {
        let mut spare = spares.take(|| Box::new(Once::<F>(None)));
        let any: &mut dyn Any = &mut *spare;
        if let Some(once) = any.downcast_mut::<Once<F>>() {
            once.0 = Some(callback);
            return Self::Callback(spare);
        }
        Self::Callback(Box::new(Once(Some(callback))))
    }

    /// Counts the result and gives it to whoever waits for it.
    pub(crate) fn give(self, result: SendResult, counters: &Counters) {
        drop(self.give_and_keep(result, counters));
    }

    /// The same; the box of a callback is left.
    fn give_and_keep(self, result: SendResult, counters: &Counters) -> Option<Box<dyn Callback>> {
        Counters::count(match &result {
            Ok(_) => &counters.delivered,
            Err(SendError::Unknown { .. }) => &counters.unknown,
            Err(_) => &counters.not_sent,
        });
        match self {
            // A caller that dropped its future does not want to know.
            Self::Future(caller) => drop(caller.send(result)),
            Self::Callback(mut callback) => {
                if let Err(panic) = catch_unwind(AssertUnwindSafe(|| callback.call(result))) {
                    Counters::count(&counters.callback_panics);
                    panic_message(panic);
                }
                return Some(callback);
            }
            Self::Nobody => {
                if result.is_err() {
                    Counters::count(&counters.dropped_oneway);
                }
            }
        }
        None
    }
}

/// A message accepted and not yet handed to a client.
pub(crate) struct PendingRecord {
    pub(crate) message: Message,
    pub(crate) claim: SendContext,
    /// Set while a send by name waits for the topic's first route.
    pub(crate) route_wait: Option<Box<RouteWait>>,
}

impl PendingRecord {
    pub(crate) fn new(message: Message, claim: SendContext) -> Self {
        Self { message, claim, route_wait: None }
    }
}

/// What became of a message on a cluster that it was sent to before.
pub(crate) struct PreviousAttempt {
    pub(crate) cluster: ClusterName,
    pub(crate) error: EngineError,
    /// That cluster may have persisted it all the same.
    pub(crate) maybe_there: bool,
    /// The client's metadata was refreshed after a denial, so the next denial comes from the brokers.
    pub(crate) is_refreshed: bool,
}

impl PreviousAttempt {
    /// What became of the message altogether, when this became of it on the last cluster.
    fn whole(&self, outcome: Outcome) -> Outcome {
        match outcome {
            Outcome::NotSent(error) | Outcome::Returned(error, _) if self.maybe_there => {
                Outcome::Unknown(error)
            }
            outcome => outcome,
        }
    }
}

/// What an accepted message holds and owes, whatever becomes of it.
pub(crate) struct SendContext {
    pub(crate) room: BufferPermit,
    pub(crate) reply: Reply,
    pub(crate) accepted: Instant,
    /// How long it was held since then.
    pub(crate) held: Duration,
    /// Boxed, because hardly any message was.
    pub(crate) tried: Option<Box<PreviousAttempt>>,
    /// Of the send; one that is dropped was not sent.
    pub(crate) trace: trace::SendSpan,
}

impl SendContext {
    /// For a message accepted now.
    pub(crate) fn new(room: BufferPermit, reply: Reply, trace: trace::SendSpan) -> Self {
        Self { room, reply, accepted: Instant::now(), held: Duration::ZERO, tried: None, trace }
    }

    /// When it was handed to a client.
    pub(crate) fn handed(&self) -> Instant {
        self.accepted + self.held
    }
}

/// A message counted in its topic's gate and on the client that it goes to, until that is ended or dropped.
pub(crate) struct InFlightGuard {
    active: Arc<ActiveRoute>,
    counted: bool,
    to: Knowledge,
    weight: SizeBucket,
}

impl InFlightGuard {
    /// For a message that the gate has just counted, handed over `at` this moment: counts it on the client as well.
    pub(crate) fn on(active: Arc<ActiveRoute>, at: Instant, weight: SizeBucket) -> Self {
        if active.link.in_flight.fetch_add(1, Ordering::AcqRel) == 0 {
            active.link.pulse.begins(&active.counters.waits, at);
        }
        let to = active.link.knowledge();
        Self { active, counted: true, to, weight }
    }

    pub(crate) fn active(&self) -> &Arc<ActiveRoute> {
        &self.active
    }

    /// Ends the counts of many, those of one route at once.
    fn end_all<'a>(messages: impl IntoIterator<Item = &'a mut Self>) {
        let mut same: Option<(&Arc<ActiveRoute>, usize)> = None;
        for Self { active, counted, .. } in messages {
            let count = usize::from(mem::take(counted));
            match &mut same {
                Some((route, sum)) if Arc::ptr_eq(route, active) => *sum += count,
                _ => {
                    if let Some((route, sum)) = same.replace((active, count)) {
                        route.ended(sum);
                    }
                }
            }
        }
        if let Some((route, sum)) = same {
            route.ended(sum);
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        if self.counted {
            self.active.ended(1);
        }
    }
}

/// A message handed over, waiting for its report.
pub(crate) struct InFlightRecord {
    pub(crate) in_flight: InFlightGuard,
    pub(crate) claim: SendContext,
    pub(crate) partition: Option<i32>,
}

/// The box that a message in flight goes round in; empty between two of them. It lies in as few lines of a CPU's cache as
/// it can.
#[repr(align(64))]
pub(crate) struct PooledCompletion(Option<InFlightRecord>);

/// Slips kept for the next messages, of all topics of a handle.
pub(crate) type CompletionPool = ObjectPool<Box<PooledCompletion>>;

/// As many as may be in flight at once by a buffer of some size. They are given back when nothing is.
const SLIPS: usize = 1 << 16;

impl PooledCompletion {
    pub(crate) fn spares() -> (CompletionPool, CallbackPool) {
        (ObjectPool::new(SLIPS), ObjectPool::new(SLIPS))
    }

    #[allow(clippy::unnecessary_box_returns, reason = "the box is what is used again")]
    pub(crate) fn of(sent: InFlightRecord, spares: &CompletionPool) -> Box<Self> {
        let mut slip = spares.take(|| Box::new(Self(None)));
        slip.0 = Some(sent);
        slip
    }

    pub(crate) fn into_sent(self) -> Option<InFlightRecord> {
        self.0
    }

    /// Whether its message goes by this link.
    pub(crate) fn is_on(&self, link: &Arc<ClientBinding>) -> bool {
        self.0.as_ref().is_some_and(|sent| Arc::ptr_eq(&sent.in_flight.active.link, link))
    }
}

impl Completion for PooledCompletion {
    fn complete(self: Box<Self>, outcome: Outcome) {
        self.complete_in(outcome, &mut Batch::default());
    }

    fn complete_in(self: Box<Self>, outcome: Outcome, batch: &mut Batch) {
        prefetch(&*self);
        batch.put_off::<Ended>().slips.push((self, outcome));
    }
}

/// Messages that have their reports.
#[derive(Default)]
struct Ended {
    slips: Vec<(Box<PooledCompletion>, Outcome)>,
    #[expect(clippy::vec_box, reason = "the boxes themselves go round")]
    empty: Vec<Box<PooledCompletion>>,
    called: Vec<Box<dyn Callback>>,
}

thread_local! {
    /// Whether this thread is one that reports now.
    static REPORTING: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread tells senders their results: whoever waits on it for one waits for ever.
pub(crate) fn is_reporting() -> bool {
    REPORTING.get()
}

/// Marks the thread until it is dropped, also by a panic.
struct Reporting(bool);

impl Reporting {
    fn begin() -> Self {
        Self(REPORTING.replace(true))
    }
}

impl Drop for Reporting {
    fn drop(&mut self) {
        REPORTING.set(self.0);
    }
}

impl DeferredWork for Ended {
    fn settle(&mut self) {
        let _reporting = Reporting::begin();
        let _completing = self.guard_topics();
        self.note();
        BufferPermit::return_all(
            self.slips.iter_mut().filter_map(|(slip, _)| Some(&mut slip.0.as_mut()?.claim.room)),
        );
        InFlightGuard::end_all(
            self.slips.iter_mut().filter_map(|(slip, _)| Some(&mut slip.0.as_mut()?.in_flight)),
        );
        observe(self.slips.iter().filter_map(|(slip, outcome)| Some((slip.0.as_ref()?, outcome))));
        for (mut slip, outcome) in self.slips.drain(..) {
            // Callbacks are guarded anyway. Whatever else panics takes no other result with it.
            let given =
                catch_unwind(AssertUnwindSafe(|| slip.0.as_mut().and_then(|sent| sent.give(outcome))));
            match given {
                Ok(called) => self.called.extend(called),
                Err(panic) => drop(panic_message(panic)),
            }
            self.empty.push(slip);
        }
        let active = self.empty.iter().find_map(|slip| Some(slip.0.as_ref()?.in_flight.active.clone()));
        // One right after the other: senders count references to the same things meanwhile, and each time that one thread does
        // after another costs as much as all of these.
        self.empty.iter_mut().for_each(|slip| slip.0 = None);
        if let Some(active) = active {
            active.slips.recycle(&mut self.empty);
            active.callbacks.recycle(&mut self.called);
        }
    }
}

impl Ended {
    /// One guard for each run of messages of the same topic.
    fn guard_topics(&self) -> Vec<CompletionGuard<Arc<Topic>>> {
        let mut previous = None;
        self.slips
            .iter()
            .filter_map(|(slip, _)| Some(slip.0.as_ref()?.in_flight.active()))
            .filter(|active| previous.replace(Arc::as_ptr(active)) != Some(Arc::as_ptr(active)))
            .filter_map(|active| active.topic().map(CompletionGuard::new))
            .collect()
    }

    /// What has to be seen by whoever sees that the counts have ended: how far the cluster has acknowledged, and what it
    /// refused and has to be sent once more.
    fn note(&mut self) {
        for (slip, outcome) in &mut self.slips {
            let Some(sent) = slip.0.as_ref() else { continue };
            if let Reply::Callback(callback) = &sent.claim.reply {
                prefetch(&**callback);
            }
            match outcome {
                Outcome::Delivered { partition, offset: Some(offset), .. } => {
                    sent.in_flight.active.link.acked.note(*partition, *offset);
                }
                Outcome::Returned(error, message) => {
                    slip.0 = slip.0.take().and_then(|sent| sent.keep(error, message));
                }
                _ => {}
            }
        }
    }
}

/// Counts how long messages had to wait for the reports that they have now.
fn observe<'a>(reported: impl IntoIterator<Item = (&'a InFlightRecord, &'a Outcome)>) {
    let now = Instant::now();
    let mut same: Option<(&Arc<ActiveRoute>, Reported<'_>, Reports<'_>)> = None;
    for (InFlightRecord { in_flight, claim, .. }, outcome) in reported {
        let active = &in_flight.active;
        if same.as_ref().is_none_or(|(route, ..)| !Arc::ptr_eq(route, active)) {
            same = Some((active, active.reported(now), active.figures.reports()));
        }
        let Some((_, waits, figures)) = &mut same else { continue };
        waits.count(claim.handed(), in_flight.to);
        figures.count(now.saturating_duration_since(claim.accepted), in_flight.weight);
        if matches!(outcome, Outcome::Delivered { .. }) {
            figures.delivered();
            if in_flight.to == Knowledge::Unknown {
                active.note_metadata();
            }
        }
    }
}

impl InFlightRecord {
    /// Keeps what was refused for another try, and then ends its counts; it comes back if it has to end here.
    fn keep(self, error: &EngineError, message: &mut Message) -> Option<Self> {
        let Self { in_flight, mut claim, partition } = self;
        let active = in_flight.active();
        // One that may be on another cluster already stays so, whatever this one says.
        if claim.tried.as_ref().is_none_or(|tried| !tried.maybe_there) {
            let (cluster, error) = (active.cluster().clone(), error.clone());
            let is_refreshed =
                claim.tried.is_some_and(|tried| tried.is_refreshed && tried.cluster == cluster);
            claim.tried =
                Some(Box::new(PreviousAttempt { cluster, error, maybe_there: false, is_refreshed }));
        } else if error.kind == FailureKind::Denied {
            return Some(Self { in_flight, claim, partition });
        }
        let parcel = PendingRecord::new(mem::take(message), claim);
        let back = match active.topic() {
            Some(topic) => topic.take_back(parcel).err(),
            None => Some(parcel),
        };
        back.map(|back| {
            *message = back.message;
            Self { in_flight, claim: back.claim, partition }
        })
    }

    /// Gives the result, when all that the message held was returned. The box of a callback is left.
    fn give(&mut self, outcome: Outcome) -> Option<Box<dyn Callback>> {
        let Self { in_flight, claim, partition } = self;
        let (active, accepted, partition) = (in_flight.active(), claim.accepted, *partition);
        let outcome = match &claim.tried {
            Some(tried) => tried.whole(outcome),
            None => outcome,
        };
        let result = match outcome {
            Outcome::Delivered { partition, offset, timestamp_ms } => Ok(Receipt {
                cluster: active.cluster().clone(),
                topic: active.topic_name.clone(),
                partition,
                offset,
                timestamp_ms,
            }),
            Outcome::NotSent(error) => {
                active.note_failure(&error);
                Err(active.destination(partition).not_sent(with_age(error, accepted), None))
            }
            Outcome::Returned(error, message) => {
                let error = with_age(refused_for_good(&active.route, &error, message.size()), accepted);
                Err(active.destination(partition).not_sent(error, Some(*message)))
            }
            Outcome::Unknown(error) => {
                active.note_failure(&error);
                Err(active.destination(partition).unknown(with_age(error, accepted)))
            }
        };
        if result.is_err() {
            active.figures.fail();
        }
        claim.trace.end(&result, |error| error.outcome() == crate::producer::SendOutcome::Unknown);
        mem::replace(&mut claim.reply, Reply::Nobody).give_and_keep(result, &active.counters)
    }

    /// Takes back what was refused: its claim, which goes on.
    pub(crate) fn into_claim(self) -> SendContext {
        self.claim
    }

    /// The same of what may be on the cluster already. Its counts end with the other part.
    pub(crate) fn into_doubtful_claim(self) -> (SendContext, InFlightGuard) {
        let Self { in_flight, mut claim, .. } = self;
        let reason = "it was given up before it answered".to_owned();
        let error = EngineError { kind: FailureKind::Unreachable, reason };
        let cluster = in_flight.active().cluster().clone();
        claim.tried =
            Some(Box::new(PreviousAttempt { cluster, error, maybe_there: true, is_refreshed: false }));
        (claim, in_flight)
    }

    /// Fails a record that the client did not accept. A denied record is kept, because a write fence may be the cause.
    pub(crate) fn refused(self, error: EngineError, mut message: Message) {
        let failed =
            if error.kind == FailureKind::Denied { self.keep(&error, &mut message) } else { Some(self) };
        let Some(Self { in_flight, claim: SendContext { room, reply, .. }, partition }) = failed else {
            return;
        };
        let active = in_flight.active().clone();
        drop(room);
        drop(in_flight);
        let result = if error.kind == FailureKind::TooLarge {
            SendError::TooLarge {
                topic: active.topic_name.clone(),
                cluster: Some(active.cluster().clone()),
                size: message.size(),
                limit: active.bounds.max_message,
                limited_by: "message.max.bytes of the producer's settings; the topic on the broker has its own limit",
                message: message.into(),
            }
        } else {
            active.destination(partition).not_sent(error, Some(message))
        };
        active.figures.fail();
        reply.give(Err(result), &active.counters);
    }
}

fn with_age(mut error: EngineError, accepted: Instant) -> EngineError {
    let age = Duration::from_millis(u64::try_from(accepted.elapsed().as_millis()).unwrap_or(u64::MAX));
    error.reason = format!("{} (after {age:?})", error.reason);
    error
}
