//! Lanes: queues of messages that are handled one at a time, in order.

use std::{
    collections::{HashMap, VecDeque},
    hash::{BuildHasherDefault, Hasher},
    num::NonZeroUsize,
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};

use super::{
    batch_slice::{BatchSlice, Entry, Lane},
    slice_queues::{Ends, SliceQueues},
};
use crate::engine::Records;

/// The most messages in a partition's turn, however many fetches have brought them. It is the size of a full
/// slice, so a backlog's slices are seldom split.
const TURN_MESSAGES: usize = Records::FULL.messages;

/// The lanes of one topic on one cluster. A lane exists only while it has a message that is queued, running or waiting
/// for a retry.
///
/// A lane that is not running has an entry in the run queue, either ready or parked until a retry is due. The entry
/// carries a ticket. A lane gets a new ticket each time it is queued, and entries with an older ticket are ignored.
pub(super) struct Lanes {
    kind: fn(u64) -> Lane,
    shards: Box<[Mutex<Shard>]>,
}

/// How many messages a handler takes at once.
#[derive(Debug, Clone, Copy)]
pub(crate) enum BatchSize {
    /// A run passes its messages to the handler one by one.
    One,
    /// Up to this many messages of one assignment. A lane does not mix retries with first attempts.
    UpTo(NonZeroUsize),
}

#[derive(Default)]
struct Shard {
    lanes: HashMap<u64, Queue, BuildHasherDefault<IdentityHasher>>,
    queues: SliceQueues,
    tickets: u32,
}

#[derive(Default)]
struct Queue {
    slices: Ends,
    state: State,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum State {
    #[default]
    Running,
    Ready(u32),
    Parked(u32),
}

/// Lane ids are either hashes already or small in number, so they are not hashed again.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        // Unused, because ids are `u64`.
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, id: u64) {
        self.0 = id;
    }
}

impl Lanes {
    /// Creates lanes of one kind, spread over at least `shards` locks.
    pub(super) fn new(kind: fn(u64) -> Lane, shards: usize) -> Self {
        Self { kind, shards: (0..shards.next_power_of_two()).map(|_| Mutex::default()).collect() }
    }

    fn shard(&self, id: u64) -> MutexGuard<'_, Shard> {
        // `HashMap` uses the highest and lowest bits of the id, so shard by the middle ones.
        let middle = usize::try_from((id >> 32) & 0xffff).unwrap_or(0);
        self.shards[middle & (self.shards.len() - 1)].lock()
    }

    /// Appends to a lane. Returns an entry for the run queue if the lane is new.
    pub(super) fn append(&self, id: u64, slice: BatchSlice) -> Option<Entry> {
        let shard = &mut *self.shard(id);
        let mut is_new = false;
        let lane = shard.lanes.entry(id).or_insert_with(|| {
            is_new = true;
            Queue::default()
        });
        shard.queues.push_back(&mut lane.slices, slice);
        if !is_new {
            return None;
        }
        shard.tickets = shard.tickets.wrapping_add(1);
        lane.state = State::Ready(shard.tickets);
        Some(Entry::Lane((self.kind)(id), shard.tickets))
    }

    /// Marks a lane as running and takes its first slices. Takes nothing if the ticket is stale.
    pub(super) fn take(
        &self,
        lane: Lane,
        ticket: u32,
        batch_size: BatchSize,
        into: &mut VecDeque<BatchSlice>,
    ) {
        let shard = &mut *self.shard(lane.id());
        let mut left = match (batch_size, lane) {
            (BatchSize::UpTo(limit), _) => limit.get(),
            (BatchSize::One, Lane::Key(_)) => 1,
            (BatchSize::One, Lane::Partition(_) | Lane::StealablePartition(_)) => TURN_MESSAGES,
        };
        let Some(lane) = shard.lanes.get_mut(&lane.id()).filter(|lane| lane.has_ticket(ticket)) else {
            return;
        };
        lane.state = State::Running;
        while let Some(slice) = shard.queues.front_mut(lane.slices).filter(|_| left > 0) {
            if into.back().is_some_and(|last| !can_batch(last, slice)) {
                return;
            }
            if let Some(part) = slice.split(left) {
                into.push_back(part);
                return;
            }
            left -= slice.len();
            into.extend(shard.queues.pop_front(&mut lane.slices));
        }
    }

    /// Returns a copy of a lane's first slice, or `None` if the ticket is stale.
    pub(super) fn first(&self, lane: Lane, ticket: u32) -> Option<BatchSlice> {
        let shard = &mut *self.shard(lane.id());
        let lane = shard.lanes.get(&lane.id()).filter(|lane| lane.has_ticket(ticket))?;
        shard.queues.front_mut(lane.slices).cloned()
    }

    /// Takes the first message of a lane without marking the lane as running. Also returns whether the lane has more
    /// messages, in which case the ticket stays valid. Returns `None` if the ticket is stale.
    pub(super) fn take_first(&self, lane: Lane, ticket: u32) -> Option<(BatchSlice, bool)> {
        let id = lane.id();
        let shard = &mut *self.shard(id);
        let lane = shard.lanes.get_mut(&id).filter(|lane| lane.has_ticket(ticket))?;
        lane.state = State::Ready(ticket);
        let part = shard.queues.front_mut(lane.slices)?.split(1);
        let first = part.or_else(|| shard.queues.pop_front(&mut lane.slices))?;
        let has_more = lane.slices.is_some();
        if !has_more {
            shard.lanes.remove(&id);
        }
        Some((first, has_more))
    }

    /// Returns a message from [`take_first`](Self::take_first) to its place in offset order, and parks the lane. Returns
    /// the new ticket.
    pub(super) fn park_with(&self, lane: Lane, message: &BatchSlice) -> u32 {
        let shard = &mut *self.shard(lane.id());
        let lane = shard.lanes.entry(lane.id()).or_default();
        let is_earlier = |other: &BatchSlice| {
            Arc::ptr_eq(other.assignment(), message.assignment())
                && other.first().offset() < message.first().offset()
        };
        shard.queues.insert(&mut lane.slices, is_earlier, message.clone());
        shard.tickets = shard.tickets.wrapping_add(1);
        lane.state = State::Parked(shard.tickets);
        shard.tickets
    }

    /// Returns slices to the front of a lane, which stays running.
    pub(super) fn put_back(&self, lane: Lane, rest: &mut VecDeque<BatchSlice>) {
        let shard = &mut *self.shard(lane.id());
        if let Some(lane) = shard.lanes.get_mut(&lane.id()) {
            while let Some(slice) = rest.pop_back() {
                shard.queues.push_front(&mut lane.slices, slice);
            }
        }
    }

    /// Ends a lane's run and returns the unfinished slices to its front. Returns a new ticket unless the lane is empty.
    pub(super) fn give_back(&self, lane: Lane, rest: &mut VecDeque<BatchSlice>, parked: bool) -> Option<u32> {
        let id = lane.id();
        let shard = &mut *self.shard(id);
        let lane = shard.lanes.get_mut(&id)?;
        while let Some(slice) = rest.pop_back() {
            shard.queues.push_front(&mut lane.slices, slice);
        }
        if lane.slices.is_none() {
            shard.lanes.remove(&id);
            return None;
        }
        shard.tickets = shard.tickets.wrapping_add(1);
        lane.state = if parked { State::Parked(shard.tickets) } else { State::Ready(shard.tickets) };
        Some(shard.tickets)
    }

    /// Drops the queued messages of stopped assignments and returns their number. A lane that was parked for the retry
    /// of such a message is added to `ready` if it has others.
    pub(super) fn purge(&self, ready: &mut Vec<Entry>) -> usize {
        let mut add = |id, ticket| ready.push(Entry::Lane((self.kind)(id), ticket));
        self.shards.iter().map(|shard| shard.lock().purge(&mut add)).sum()
    }

    /// Returns `true` if `ticket` is the lane's current ticket.
    pub(super) fn is_waiting(&self, lane: Lane, ticket: u32) -> bool {
        self.shard(lane.id()).lanes.get(&lane.id()).is_some_and(|lane| lane.has_ticket(ticket))
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().lanes.len()).sum()
    }
}

/// Returns `true` if two slices may go into one run, which for a batch handler is one call.
fn can_batch(one: &BatchSlice, next: &BatchSlice) -> bool {
    let is_separate = |slice: &BatchSlice| slice.has_dead_letter() || slice.is_isolated();
    Arc::ptr_eq(one.assignment(), next.assignment())
        && one.is_retry() == next.is_retry()
        && !is_separate(one)
        && !is_separate(next)
}

impl Queue {
    fn has_ticket(&self, ticket: u32) -> bool {
        self.state == State::Ready(ticket) || self.state == State::Parked(ticket)
    }
}

impl Shard {
    fn purge(&mut self, ready: &mut impl FnMut(u64, u32)) -> usize {
        let Self { lanes, queues, tickets } = self;
        let mut purged = 0;
        lanes.retain(|id, lane| {
            let mut kept = None;
            let head_is_stopped = queues.front_mut(lane.slices).is_some_and(|p| p.assignment().is_stopped());
            while let Some(slice) = queues.pop_front(&mut lane.slices) {
                if slice.assignment().is_stopped() {
                    purged += slice.len();
                } else {
                    queues.push_back(&mut kept, slice);
                }
            }
            lane.slices = kept;
            if kept.is_none() {
                return lane.state == State::Running;
            }
            if head_is_stopped && matches!(lane.state, State::Parked(_)) {
                *tickets = tickets.wrapping_add(1);
                lane.state = State::Ready(*tickets);
                ready(*id, *tickets);
            }
            true
        });
        purged
    }
}
