//! Tracks the id of a consumer's topic.
//!
//! When a topic is deleted and created again, librdkafka adopts the new id and keeps fetching at the old offset. It
//! reports neither, and records do not carry the id. The consumer therefore requests the id periodically, and before
//! it delivers the first records after an interruption of fetching.
//!
//! <https://github.com/confluentinc/librdkafka/issues/3255> reports the records that are missed otherwise.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use zms_core::consumer::commit_metadata::TopicId;

use super::{context::ConsumerContext, member_fetcher::Member};
use crate::kafka::ffi::{self, BackgroundCalls};

const REQUEST_INTERVAL: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest that records wait for the id. A broker that does not respond must not stop the consumer.
const MAX_HOLD: Duration = Duration::from_secs(1);
/// A failed fetch clears the partition's cached watermarks until the retry, `fetch.error.backoff.ms` (500 ms) later.
const SCAN_INTERVAL: Duration = Duration::from_millis(50);
/// After this long without a scan, a failed fetch may have gone unnoticed.
const MAX_SCAN_GAP: Duration = Duration::from_millis(400);

/// Keeps the topic id current without blocking the poll loop.
#[derive(Default)]
pub(super) struct TopicIdMonitor {
    id: Option<TopicId>,
    /// The broker has no topic ids.
    is_disabled: bool,
    request: Option<BackgroundCalls<Option<TopicId>>>,
    requested_at: Option<Instant>,
    scanned_at: Option<Instant>,
    /// The assigned partitions that have been fetched at least once.
    partitions: BTreeMap<i32, FetchState>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FetchState {
    Continuous,
    /// The next records may belong to a new topic.
    Interrupted,
    /// Records have waited since this time for the response to a later request.
    Held(Instant),
}

impl TopicIdMonitor {
    pub(super) fn id(&self) -> Option<TopicId> {
        self.id
    }

    /// Returns whether the brokers have responded without an id, as those before Kafka 2.8 do.
    pub(super) fn is_unsupported(&self) -> bool {
        self.is_disabled
    }

    /// Looks for interruptions, handles a response, and sends a request if one is due. `fetch_states` returns
    /// each assigned partition, and whether its fetches succeed.
    pub(super) fn update(&mut self, member: &Member, fetch_states: impl FnOnce() -> Vec<(i32, bool)>) {
        let ConsumerContext { topic, poll_waker, .. } = &**member.context();
        if self.is_disabled {
            return;
        }
        let now = Instant::now();
        if self.scanned_at.is_none_or(|at| now >= at + SCAN_INTERVAL) {
            if self.scanned_at.replace(now).is_some_and(|at| now >= at + MAX_SCAN_GAP) {
                self.interrupt_all();
            }
            self.scan(fetch_states());
        }
        match self.request.as_ref().map(|request| request.result(Duration::ZERO)) {
            Some(None) => return,
            Some(Some(Ok(id))) => {
                (self.id, self.is_disabled) = (id, id.is_none());
                self.release();
            }
            Some(Some(Err(_))) => self.release(),
            None => {}
        }
        let is_due = match self.requested_at {
            Some(at) => now >= at + REQUEST_INTERVAL || self.is_holding(),
            None => !self.partitions.is_empty(),
        };
        if is_due {
            let topic = topic.clone();
            let request = self.request.insert(BackgroundCalls::new(poll_waker.waker()));
            request.start(member.client(), move |client| {
                Ok(ffi::topic_metadata(client, &topic, REQUEST_TIMEOUT)?.id)
            });
            self.requested_at = Some(now);
        }
    }

    /// Requires a new response before any further record is delivered.
    pub(super) fn interrupt_all(&mut self) {
        for state in self.partitions.values_mut().filter(|state| **state == FetchState::Continuous) {
            *state = FetchState::Interrupted;
        }
    }

    /// Requires a new response before any further record of one partition is delivered.
    pub(super) fn interrupt(&mut self, partition: i32) {
        if let Some(state) = self.partitions.get_mut(&partition) {
            *state = FetchState::Interrupted;
        }
    }

    /// Whether the records that wait in a partition's queue may be delivered.
    pub(super) fn admit(&mut self, partition: i32) -> bool {
        if self.is_disabled {
            return true;
        }
        let state = self.partitions.entry(partition).or_insert(FetchState::Continuous);
        match *state {
            FetchState::Interrupted => *state = FetchState::Held(Instant::now()),
            FetchState::Held(since) if since.elapsed() >= MAX_HOLD => *state = FetchState::Continuous,
            FetchState::Held(_) | FetchState::Continuous => {}
        }
        *state == FetchState::Continuous
    }

    /// Whether records wait for a request that the next [`update`](Self::update) will send.
    pub(super) fn is_request_due(&self) -> bool {
        let is_new =
            |state: &FetchState| matches!(*state, FetchState::Held(since) if Some(since) > self.requested_at);
        !self.is_disabled && self.request.is_none() && self.partitions.values().any(is_new)
    }

    fn scan(&mut self, fetch_states: Vec<(i32, bool)>) {
        let state = |(partition, is_fetching): (i32, bool)| {
            let state = match self.partitions.get(&partition) {
                None => is_fetching.then_some(FetchState::Continuous)?,
                Some(FetchState::Continuous) if !is_fetching => FetchState::Interrupted,
                Some(state) => *state,
            };
            Some((partition, state))
        };
        self.partitions = fetch_states.into_iter().filter_map(state).collect();
    }

    /// Ends the request and releases the records that were fetched before it was sent.
    fn release(&mut self) {
        self.request = None;
        for state in self.partitions.values_mut() {
            if matches!(*state, FetchState::Held(since) if Some(since) <= self.requested_at) {
                *state = FetchState::Continuous;
            }
        }
    }

    fn is_holding(&self) -> bool {
        !self.is_disabled && self.partitions.values().any(|state| matches!(state, FetchState::Held(_)))
    }
}
