//! Asks the leaders for the log end offsets of a consumer's partitions.
//!
//! librdkafka learns an end offset only from a fetch response. It has none for a parked partition, and keeps
//! the last one when a leader disappears or falls silent. Such a partition would seem to have no lag.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use super::member_fetcher::Member;
use crate::{
    engine::FetchObstacle,
    kafka::{
        ffi::{self, BackgroundCalls, ErrorCode, ListEntry, PartitionMetadata},
        offsets::partition_list,
    },
};

/// The interval while a partition is parked or a leader is missing. It keeps the lag under ten seconds old.
const SHORT_INTERVAL: Duration = Duration::from_secs(3);
/// Otherwise the fetches tell the end offsets, and the requests only have to find a leader that is gone.
const LONG_INTERVAL: Duration = Duration::from_secs(20);
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
/// A request that times out closes its connection. This one waits behind fetches, and must not end a fetch
/// that the consumer's `socket.timeout.ms` would have let finish.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(60);
/// A request can wait behind a long poll, which takes several seconds with tiered storage.
const SILENCE: Duration = Duration::from_secs(10);

/// Sends its requests in the background, and separately to each leader, so that a dead one delays no other.
pub(super) struct LogMonitor {
    /// The leader of each partition in the last response, if it has one.
    leaders: BTreeMap<i32, Option<i32>>,
    metadata: Inquiry<Vec<PartitionMetadata>>,
    /// The requests for end offsets, by broker id.
    offsets: BTreeMap<i32, Inquiry<Vec<ListEntry>>>,
    asked_at: Instant,
    /// Delays the long interval, so that the subscriptions of a process do not start their threads together.
    jitter: Duration,
}

impl LogMonitor {
    pub(super) fn new() -> Self {
        Self {
            leaders: BTreeMap::new(),
            metadata: Inquiry::default(),
            offsets: BTreeMap::new(),
            asked_at: Instant::now(),
            jitter: LONG_INTERVAL.mul_f64(fastrand::f64() / 2.0),
        }
    }

    /// Sends the requests that are due, and returns the end offsets that have arrived. Like a fetch, they stop
    /// before an open transaction.
    pub(super) fn poll(&mut self, member: &Member, assigned: &[i32], is_any_parked: bool) -> Vec<ListEntry> {
        let mut ends: Vec<ListEntry> =
            self.offsets.values_mut().filter_map(Inquiry::take).flatten().collect();
        ends.retain(|end| end.error == ErrorCode::NO_ERROR && end.offset >= 0);
        if let Some(partitions) = self.metadata.take() {
            self.leaders =
                partitions.iter().map(|it| (it.id, (it.leader >= 0).then_some(it.leader))).collect();
            self.ask_leaders(member, assigned);
        }
        let is_urgent = is_any_parked || assigned.iter().any(|partition| self.obstacle(*partition).is_some());
        let interval = if is_urgent { SHORT_INTERVAL } else { LONG_INTERVAL + self.jitter };
        if !assigned.is_empty() && self.asked_at.elapsed() >= interval {
            self.asked_at = Instant::now();
            let topic = member.context().topic.clone();
            self.metadata
                .start(member, move |client| ffi::topic_partitions(client, &topic, METADATA_TIMEOUT));
        }
        ends
    }

    /// Returns why the end offset of a partition is not known.
    pub(super) fn obstacle(&self, partition: i32) -> Option<FetchObstacle> {
        if self.metadata.is_unanswered() {
            return Some(FetchObstacle::NoResponse);
        }
        match self.leaders.get(&partition)? {
            None => Some(FetchObstacle::NoLeader),
            Some(leader) => self.offsets.get(leader)?.is_unanswered().then_some(FetchObstacle::NoResponse),
        }
    }

    fn ask_leaders(&mut self, member: &Member, assigned: &[i32]) {
        let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for partition in assigned {
            if let Some(Some(leader)) = self.leaders.get(partition) {
                by_leader.entry(*leader).or_default().push(*partition);
            }
        }
        self.offsets.retain(|leader, _| by_leader.contains_key(leader));
        for (leader, partitions) in by_leader {
            let list = partition_list(&member.context().topic, &partitions);
            let inquiry = self.offsets.entry(leader).or_default();
            inquiry.start(member, move |client| ffi::fetchable_ends(client, list, OFFSETS_TIMEOUT));
        }
    }
}

/// A repeated request, of which at most one is in flight.
struct Inquiry<T> {
    call: Option<BackgroundCalls<T>>,
    /// When the first request since the last successful one was sent.
    unanswered_since: Option<Instant>,
}

impl<T> Default for Inquiry<T> {
    fn default() -> Self {
        Self { call: None, unanswered_since: None }
    }
}

impl<T: Send + 'static> Inquiry<T> {
    fn start(
        &mut self,
        member: &Member,
        request: impl FnOnce(&ffi::Client) -> Result<T, ErrorCode> + Send + 'static,
    ) {
        if self.call.is_none() {
            let call = self.call.insert(BackgroundCalls::new(member.context().poll_waker.waker()));
            call.start(member.client(), request);
            self.unanswered_since.get_or_insert_with(Instant::now);
        }
    }

    /// Returns a successful response once.
    fn take(&mut self) -> Option<T> {
        let result = self.call.as_ref()?.result(Duration::ZERO)?;
        self.call = None;
        result.ok().inspect(|_| self.unanswered_since = None)
    }

    fn is_unanswered(&self) -> bool {
        self.unanswered_since.is_some_and(|since| since.elapsed() >= SILENCE)
    }
}
