//! Writes a subscription's retries to its retry topic, and gives up on those that the topic does not take.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::warn;
use zms_core::{
    consumer::retry_topic::{Layout, PARTITIONS},
    metadata::name::TopicName,
    routing::route::GroupRoute,
};

use crate::{
    consumer::handler::{
        dead_letter::{DeadLetter, DeadLetterCallback, DeadLetterError, DeadLetterSink},
        delivery::Delivery,
        stored_retry::{self, NextAttempt},
    },
    util::clock::unix_ms,
};

/// The topic counts as unreachable while a send is older than this, which is longer than a cutover or a
/// failover takes. The producer's own timeout would keep the retries waiting for minutes.
const PATIENCE: Duration = Duration::from_secs(10);
/// How often the unacknowledged sends are searched while the topic is unreachable.
const SEARCH_INTERVAL: Duration = Duration::from_millis(100);
/// How long a failure is reported unless a later send succeeds. This exceeds the default maximum backoff.
const REPORT_FOR: Duration = Duration::from_secs(60);
/// A retry of another topic is reported when it is this late. By then it has been offered to every partition
/// about twice.
const UNCLAIMED_AFTER_MS: u64 = 60_000;

/// Shared by all poll loops and workers of a subscription.
pub(crate) struct RetryStore {
    pub(crate) topic: TopicName,
    /// Unset while the brokers have yet to say whether a topic exists that the subscription has not asked for.
    pub(crate) exists: OnceLock<bool>,
    /// The routes of the subscription's own topics.
    routes: Vec<watch::Receiver<Arc<GroupRoute>>>,
    /// The handle's sender. An application's own sink gets only dead letters.
    sender: Arc<dyn DeadLetterSink>,
    partitions: AtomicUsize,
    turn: AtomicUsize,
    // Never held while a callback runs.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The sends without a result, oldest first. The producers' buffer pool bounds them.
    sends: BTreeMap<u64, PendingSend>,
    last_id: u64,
    searched_at: Option<Instant>,
    /// The last result, if it was a failure.
    failure: Option<(DeadLetterError, Instant)>,
    /// The topic of the last late retry that this member has passed on, and the time of that.
    unclaimed: Option<(TopicName, Instant)>,
    /// The descriptions of the topic's unsuitable settings.
    setting_faults: Vec<String>,
}

struct PendingSend {
    since: Instant,
    due_ms: u64,
    /// `None` once the member has given up on the send.
    done: Option<DeadLetterCallback>,
}

impl RetryStore {
    pub(crate) fn new(
        topic: TopicName,
        routes: Vec<watch::Receiver<Arc<GroupRoute>>>,
        sender: Arc<dyn DeadLetterSink>,
    ) -> Self {
        // Members that start together must not all begin with the same partition.
        let turn = AtomicUsize::new(fastrand::usize(..PARTITIONS));
        let partitions = AtomicUsize::new(PARTITIONS);
        Self { topic, exists: OnceLock::new(), routes, sender, partitions, turn, state: Mutex::default() }
    }

    /// Returns whether the handler may get a retry from `origin`. A group's members can have different topics,
    /// as in a deploy that adds one. A record that the SDK has not written has the retry topic as its origin.
    pub(super) fn is_for_this_member(&self, origin: &TopicName) -> bool {
        *origin == self.topic || self.routes.iter().any(|route| route.borrow().topic == *origin)
    }

    pub(super) fn layout(&self) -> Layout {
        Layout { partitions: self.partitions.load(Relaxed) }
    }

    pub(crate) fn set_partitions(&self, partitions: usize) {
        self.partitions.store(partitions, Relaxed);
    }

    /// Replaces the known faults of the topic's settings, and returns whether they have changed.
    pub(crate) fn set_setting_faults(&self, faults: &[String]) -> bool {
        std::mem::replace(&mut self.state.lock().setting_faults, faults.to_vec()) != faults
    }

    /// Returns the reasons why the topic may not keep retries now.
    pub(crate) fn problems(&self) -> Vec<String> {
        let state = self.state.lock();
        let recent = state.failure.as_ref().filter(|(_, at)| at.elapsed() < REPORT_FOR);
        let failure = state.is_unreachable().then(unreachable).or_else(|| Some(recent?.0.clone()));
        let topic = &self.topic;
        let failure = failure.map(|error| format!("retries wait in memory, and not in {topic}: {error}"));
        let unclaimed = state.unclaimed.as_ref().filter(|(_, at)| at.elapsed() < REPORT_FOR);
        let unclaimed = unclaimed.map(|(origin, _)| self.describe_unclaimed(origin));
        failure.into_iter().chain(unclaimed).chain(state.setting_faults.iter().cloned()).collect()
    }

    /// Sends a retry without blocking. Calls `done` exactly once, on any thread, possibly before returning.
    pub(super) fn store(self: &Arc<Self>, delivery: &Delivery, next: NextAttempt, done: DeadLetterCallback) {
        let mut state = self.state.lock();
        if state.is_unreachable() {
            drop(state);
            return done(Err(unreachable()));
        }
        state.last_id += 1;
        let id = state.last_id;
        state.sends.insert(id, PendingSend { since: Instant::now(), due_ms: next.due_ms, done: Some(done) });
        drop(state);

        let now_ms = unix_ms();
        if now_ms.saturating_sub(next.due_ms) >= UNCLAIMED_AFTER_MS
            && !self.is_for_this_member(delivery.topic())
        {
            self.report_unclaimed(delivery);
        }
        // The due time was rounded up by a millisecond, which must not select another partition.
        let remaining_ms = next.due_ms.saturating_sub(now_ms + 1);
        let turn = self.turn.fetch_add(usize::from(remaining_ms <= Layout::HORIZON_MS), Relaxed);
        let partition = self.layout().partition_for(remaining_ms, turn);
        let message = stored_retry::record_for(delivery, next, now_ms).partition(partition);
        let store = Arc::clone(self);
        let finish = Box::new(move |result| store.finish(id, result));
        self.sender.bury(DeadLetter { topic: self.topic.clone(), message }, finish);
    }

    fn report_unclaimed(&self, retry: &Delivery) {
        let previous = self.state.lock().unclaimed.replace((retry.topic().clone(), Instant::now()));
        if previous.is_none_or(|(_, at)| at.elapsed() >= REPORT_FOR) {
            warn!(group = %retry.group(), "{}", self.describe_unclaimed(retry.topic()));
        }
    }

    fn describe_unclaimed(&self, origin: &TopicName) -> String {
        format!(
            "{} holds overdue retries of topic {origin}, which this member does not read; they stay there until a \
             member of the group reads {origin}",
            self.topic
        )
    }

    fn finish(&self, id: u64, result: Result<(), DeadLetterError>) {
        let mut state = self.state.lock();
        state.failure = result.clone().err().map(|error| (error, Instant::now()));
        let done = state.sends.remove(&id).and_then(|send| send.done);
        drop(state);
        if let Some(done) = done {
            done(result);
        }
    }

    /// Fails the sends that have waited too long and whose retries are due, so that those run from memory. If
    /// such a send succeeds after all, its retry runs twice.
    pub(crate) fn give_up_on_due_sends(&self) {
        let mut state = self.state.lock();
        if !state.is_unreachable() || state.searched_at.is_some_and(|at| at.elapsed() < SEARCH_INTERVAL) {
            return;
        }
        state.searched_at = Some(Instant::now());
        let now_ms = unix_ms();
        let late = state.sends.values_mut().take_while(|send| send.since.elapsed() >= PATIENCE);
        let callbacks: Vec<_> =
            late.filter(|send| send.due_ms <= now_ms).filter_map(|send| send.done.take()).collect();
        drop(state);
        for done in callbacks {
            done(Err(unreachable()));
        }
    }
}

impl State {
    fn is_unreachable(&self) -> bool {
        self.sends.values().next().is_some_and(|oldest| oldest.since.elapsed() >= PATIENCE)
    }
}

fn unreachable() -> DeadLetterError {
    DeadLetterError::new(format!("the brokers have not acknowledged a send within {PATIENCE:?}"))
}
