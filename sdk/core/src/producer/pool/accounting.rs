//! The pool's accounting: decides which requests are granted, and in which order.

use std::ops::Range;

use super::{
    accounts::{Charge, ClusterAccount, ClusterUse, Level, TopicAccount, TopicKey, Usage, Waiter, WaiterId},
    error::{Bound, Cause, TryAcquireError},
    shares::{Limits, Shares},
};
use crate::metadata::name::ClusterName;

/// This part of what a cluster may use is kept for its topics that use little.
const RESERVE_DIVISOR: usize = 8;

/// A state machine that applies the limits and fairness rules of the [module](super).
///
/// Call [`open_topic`](Self::open_topic) for each topic, and [`acquire`](Self::acquire) for each record. On
/// [`TryAcquireError::Wait`], call [`enqueue`](Self::enqueue) under the same lock. [`release`](Self::release),
/// [`withdraw`](Self::withdraw) and every change of a limit return the waiters that can now proceed. The bytes of
/// each [`Grant`] are already acquired, so a waiter that no longer needs them must release them. `W` is the caller's
/// handle for a waiter.
#[derive(Debug)]
pub struct PoolAccounting<W> {
    shares: Shares,
    block_size: usize,
    limits: Limits,
    used: usize,
    /// The sum of [`ClusterAccount::committed`] over all clusters.
    committed: usize,
    clusters: Vec<ClusterAccount>,
    topics: Vec<TopicAccount<W>>,
    closed_topics: Vec<usize>,
    next_ticket: u64,
    waiting: usize,
    idle_blocks: usize,
    closed: bool,
    exhaustions: u64,
    oversize: u64,
}

/// Memory that was acquired for a waiter, which has left the queue.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "the bytes are taken: hand them over or give them back"]
pub struct Grant<W> {
    /// The waiter's handle, as passed to [`PoolAccounting::enqueue`].
    pub reach: W,
    /// The memory, which the waiter now owns.
    pub charge: Charge,
}

/// A waiter that was removed because its request can no longer be granted.
#[derive(Debug, PartialEq, Eq)]
pub struct Rejection<W> {
    /// The waiter's handle, as passed to [`PoolAccounting::enqueue`].
    pub reach: W,
    /// The largest request that can be granted.
    pub limit: usize,
    /// The limit that applies.
    pub bound: Bound,
}

/// The effect of a change of limits on the waiters.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "the waiters must be woken"]
pub struct Rebalanced<W> {
    /// The waiters that can now proceed.
    pub grants: Vec<Grant<W>>,
    /// The waiters whose requests can no longer be granted.
    pub refused: Vec<Rejection<W>>,
}

impl<W> PoolAccounting<W> {
    /// Creates the accounting for `total` bytes, with blocks of `block_size` bytes.
    pub fn new(total: usize, block_size: usize, shares: Shares) -> Self {
        Self {
            shares,
            block_size: block_size.max(1),
            limits: Limits::new(shares, total, 0),
            used: 0,
            committed: 0,
            clusters: vec![ClusterAccount::new(None)],
            topics: Vec::new(),
            closed_topics: Vec::new(),
            next_ticket: 0,
            waiting: 0,
            idle_blocks: 0,
            closed: false,
            exhaustions: 0,
            oversize: 0,
        }
    }

    /// Opens an account for a topic that has no cluster yet.
    pub fn open_topic(&mut self) -> TopicKey {
        self.clusters[0].topics += 1;
        if let Some(index) = self.closed_topics.pop() {
            self.topics[index] = TopicAccount::new(0, self.topics[index].epoch);
            return TopicKey(index);
        }
        self.topics.push(TopicAccount::new(0, 0));
        TopicKey(self.topics.len() - 1)
    }

    /// Closes a topic's account and returns its waiters. Its charges can still be released, but the key must not be
    /// used again.
    pub fn close_topic(&mut self, key: TopicKey) -> (Vec<W>, Rebalanced<W>) {
        let waiters: Vec<_> = self.topics[key.0].queue.drain(..).map(|waiter| waiter.handle).collect();
        self.waiting -= waiters.len();
        self.update_ready(key.0);
        self.start_epoch(key.0);
        let cluster = self.topics[key.0].cluster;
        self.clusters[cluster].topics -= 1;
        self.closed_topics.push(key.0);
        (waiters, self.update_limits_for(key))
    }

    /// Charges a topic's waiting and future requests to `cluster`. Existing charges stay with their cluster.
    pub fn assign_cluster(&mut self, key: TopicKey, cluster: &ClusterName) -> Rebalanced<W> {
        let from = self.topics[key.0].cluster;
        if self.clusters[from].name.as_ref() == Some(cluster) {
            return Rebalanced { grants: Vec::new(), refused: Vec::new() };
        }
        if let Some(ticket) = self.topics[key.0].ready.take() {
            self.clusters[from].ready.remove(&(ticket, key.0));
        }
        let to = self.cluster(cluster);
        self.clusters[from].topics -= 1;
        self.clusters[to].topics += 1;
        self.topics[key.0].cluster = to;
        self.update_limits_for(key)
    }

    /// Gives a topic its whole cap again. The memory that it holds still counts against its cluster.
    pub fn reset_topic(&mut self, key: TopicKey) -> Vec<Grant<W>> {
        self.start_epoch(key.0);
        self.update_ready(key.0);
        self.serve()
    }

    /// Changes the total. A reduction takes effect as memory is released.
    pub fn resize(&mut self, total: usize) -> Rebalanced<W> {
        self.update_limits(total);
        self.rebalance(0..self.topics.len())
    }

    /// Acquires `bytes` for a topic, if they are available and no earlier request has priority.
    ///
    /// # Errors
    /// [`TryAcquireError`] tells whether waiting would help.
    pub fn acquire(&mut self, key: TopicKey, bytes: usize) -> Result<Charge, TryAcquireError> {
        if self.closed {
            return Err(TryAcquireError::Closed);
        }
        let topic = &self.topics[key.0];
        let (limit, bound) = self.max_request(topic.cluster);
        if bytes > limit {
            return Err(TryAcquireError::TooLarge { limit, bound });
        }
        let cluster = &self.clusters[topic.cluster];
        let growth = cluster.growth(bytes);
        let is_next = self.waiting == 0
            || (topic.queue.is_empty()
                && self.first_in_line(cluster).is_none()
                && (growth == 0 || !self.has_pool_waiter()));
        let fits = topic.used + bytes <= self.limits.cap
            && !self.exceeds_share(topic, bytes)
            && cluster.used + bytes <= self.limits.ceiling
            && (growth == 0 || self.can_commit(growth));
        if is_next && fits {
            return Ok(self.charge(key, bytes));
        }
        self.exhaustions += 1;
        Err(TryAcquireError::Wait)
    }

    /// Like [`acquire`](Self::acquire) for one block, but a failure is not counted.
    pub(super) fn acquire_block(&mut self, key: TopicKey) -> Option<Charge> {
        let exhaustions = self.exhaustions;
        let charge = self.acquire(key, self.block_size).ok();
        self.exhaustions = exhaustions;
        charge
    }

    /// Releases a charge, and returns the waiters that can now proceed.
    #[expect(clippy::needless_pass_by_value, reason = "a charge is released once")]
    pub fn release(&mut self, charge: Charge) -> Vec<Grant<W>> {
        let Charge { bytes, topic, epoch, cluster } = charge;
        self.used -= bytes;
        let account = &mut self.clusters[cluster];
        let before = account.committed();
        account.used -= bytes;
        self.committed -= before - account.committed();
        let topic_account = &mut self.topics[topic];
        if topic_account.epoch == epoch {
            topic_account.used -= bytes;
        }
        if self.waiting == 0 {
            return Vec::new();
        }
        self.update_ready(topic);
        self.serve()
    }

    /// Queues a request after [`TryAcquireError::Wait`], under the same lock.
    pub fn enqueue(&mut self, topic: TopicKey, bytes: usize, handle: W) -> WaiterId {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.topics[topic.0].queue.push_back(Waiter { ticket, bytes, handle });
        self.waiting += 1;
        self.update_ready(topic.0);
        WaiterId { topic, ticket }
    }

    /// Removes a waiter, and returns the waiters that it was blocking. Returns `None` if it has left the queue
    /// already.
    pub fn withdraw(&mut self, id: WaiterId) -> Option<Vec<Grant<W>>> {
        let queue = &mut self.topics[id.topic.0].queue;
        let position = queue.binary_search_by_key(&id.ticket, |waiter| waiter.ticket).ok()?;
        queue.remove(position);
        self.waiting -= 1;
        self.update_ready(id.topic.0);
        Some(self.serve())
    }

    /// Closes the pool and returns all waiters. Charges can still be released.
    pub fn close(&mut self) -> Vec<W> {
        self.closed = true;
        let mut waiters = Vec::with_capacity(self.waiting);
        for topic in 0..self.topics.len() {
            waiters.extend(self.topics[topic].queue.drain(..).map(|waiter| waiter.handle));
            self.update_ready(topic);
        }
        self.waiting = 0;
        waiters
    }

    /// Returns the oldest waiter.
    pub fn oldest(&self) -> Option<&W> {
        if self.waiting == 0 {
            return None;
        }
        let first = self.topics.iter().filter_map(|topic| topic.queue.front());
        first.min_by_key(|waiter| waiter.ticket).map(|waiter| &waiter.handle)
    }

    /// Claims an idle block, and returns whether there was one. The caller must have acquired the bytes for it.
    pub fn reuse_block(&mut self) -> bool {
        let reuse = self.idle_blocks > 0;
        self.idle_blocks -= usize::from(reuse);
        reuse
    }

    /// Counts a released block as idle and returns `true`, unless idle blocks would then exceed the free bytes.
    pub fn keep_block(&mut self) -> bool {
        let keep = !self.closed && (self.idle_blocks + 1).saturating_mul(self.block_size) <= self.free();
        self.idle_blocks += usize::from(keep);
        keep
    }

    /// Returns how many idle blocks the caller must free, so that idle and used memory stay within the total.
    pub fn shed_blocks(&mut self) -> usize {
        let capacity = if self.closed { 0 } else { self.free() / self.block_size };
        let surplus = self.idle_blocks.saturating_sub(capacity);
        self.idle_blocks -= surplus;
        surplus
    }

    /// Returns the limit that a topic's request for `bytes` would wait on now.
    pub fn wait_cause(&self, key: TopicKey, bytes: usize) -> Cause {
        let topic = &self.topics[key.0];
        let bytes = topic.queue.front().map_or(bytes, |first| first.bytes);
        let Limits { total, cap, ceiling, .. } = self.limits;
        if topic.used.saturating_add(bytes) > cap {
            return Cause::Topic { used: topic.used, cap };
        }
        let cluster = &self.clusters[topic.cluster];
        if self.exceeds_share(topic, bytes) {
            let ceiling = self.limit_for(topic, bytes);
            return Cause::Cluster { cluster: cluster.name.clone(), used: cluster.used, ceiling };
        }
        let first = self.first_in_line(cluster).and_then(|(_, topic)| self.topics[topic].queue.front());
        let bytes = first.map_or(bytes, |first| first.bytes);
        if cluster.used.saturating_add(bytes) > ceiling {
            return Cause::Cluster { cluster: cluster.name.clone(), used: cluster.used, ceiling };
        }
        let heaviest = self.clusters.iter().max_by_key(|cluster| cluster.used);
        let (mostly, holds) = heaviest.map_or((None, 0), |it| (it.name.clone(), it.used));
        Cause::Pool { used: self.used, total, mostly, holds }
    }

    /// Returns the largest request that can be granted on any cluster.
    pub fn max_request_size(&self) -> usize {
        self.max_request(0).0
    }

    /// Returns the free bytes.
    pub fn free(&self) -> usize {
        self.limits.total.saturating_sub(self.used)
    }

    /// Returns the total and the free memory.
    pub fn memory_level(&self) -> Level {
        Level { total: self.limits.total, free: self.free(), topic_cap: self.limits.cap }
    }

    /// Returns the number of queued requests.
    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// Returns a snapshot of the pool.
    pub fn usage(&self) -> Usage {
        let ceiling = self.limits.ceiling;
        let in_use = self.clusters.iter().filter(|cluster| !cluster.is_unused());
        let clusters =
            in_use.map(|it| ClusterUse { cluster: it.name.clone(), used: it.used, floor: it.floor, ceiling });
        Usage {
            total: self.limits.total,
            free: self.free(),
            topic_cap: self.limits.cap,
            waiting: self.waiting,
            exhaustions: self.exhaustions,
            oversize: self.oversize,
            idle_blocks: self.idle_blocks,
            clusters: clusters.collect(),
        }
    }

    /// Returns the use of its cluster up to which a topic may take `bytes`. That leaves the other topics the
    /// reserve, or as much as this one then uses.
    fn limit_for(&self, topic: &TopicAccount<W>, bytes: usize) -> usize {
        let Limits { total, ceiling, reserved, .. } = self.limits;
        let limit = ceiling.min(total - (reserved - self.clusters[topic.cluster].floor));
        limit - (limit / RESERVE_DIVISOR).min(topic.used.saturating_add(bytes))
    }

    fn exceeds_share(&self, topic: &TopicAccount<W>, bytes: usize) -> bool {
        let cluster = &self.clusters[topic.cluster];
        let is_shared = cluster.topics > 1 && cluster.name.is_some();
        is_shared && topic.used > 0 && cluster.used.saturating_add(bytes) > self.limit_for(topic, bytes)
    }

    /// Returns the ticket and the topic of the cluster's oldest waiter that its own topic does not block.
    fn first_in_line(&self, cluster: &ClusterAccount) -> Option<(u64, usize)> {
        cluster.ready.iter().copied().find(|(_, topic)| {
            let topic = &self.topics[*topic];
            topic.queue.front().is_some_and(|first| !self.exceeds_share(topic, first.bytes))
        })
    }

    fn can_commit(&self, growth: usize) -> bool {
        self.committed.saturating_add(growth) <= self.limits.total
    }

    /// Returns the largest request that can be granted on a cluster, and the limit that sets it.
    fn max_request(&self, cluster: usize) -> (usize, Bound) {
        let Limits { total, cap, ceiling, reserved, .. } = self.limits;
        let pool = total - (reserved - self.clusters[cluster].floor);
        if cap <= ceiling && cap <= pool {
            (cap, Bound::Topic)
        } else if ceiling <= pool {
            (ceiling, Bound::Cluster)
        } else {
            (pool, Bound::Pool)
        }
    }

    fn charge(&mut self, key: TopicKey, bytes: usize) -> Charge {
        let topic = &mut self.topics[key.0];
        topic.used += bytes;
        let cluster = &mut self.clusters[topic.cluster];
        self.committed += cluster.growth(bytes);
        cluster.used += bytes;
        self.used += bytes;
        self.oversize += u64::from(bytes > self.block_size);
        Charge { bytes, topic: key.0, epoch: topic.epoch, cluster: topic.cluster }
    }

    /// A cluster's first waiter that fits under the ceiling must be waiting for the pool, or it would have been
    /// served.
    fn has_pool_waiter(&self) -> bool {
        self.clusters.iter().any(|cluster| {
            let first = self.first_in_line(cluster).and_then(|(_, topic)| self.topics[topic].queue.front());
            first.is_some_and(|first| cluster.used.saturating_add(first.bytes) <= self.limits.ceiling)
        })
    }

    fn start_epoch(&mut self, topic: usize) {
        let topic = &mut self.topics[topic];
        topic.used = 0;
        topic.epoch = topic.epoch.wrapping_add(1);
    }

    /// Returns the index of a cluster's account, reusing an unused one. Index 0 is for topics without a cluster.
    fn cluster(&mut self, name: &ClusterName) -> usize {
        let known = self.clusters.iter().position(|cluster| cluster.name.as_ref() == Some(name));
        if let Some(index) = known {
            return index;
        }
        let unused =
            self.clusters.iter().skip(1).position(ClusterAccount::is_unused).map(|position| position + 1);
        let index = unused.unwrap_or(self.clusters.len());
        if unused.is_none() {
            self.clusters.push(ClusterAccount::default());
        }
        self.clusters[index] = ClusterAccount::new(Some(name.clone()));
        index
    }

    /// Updates the limits after one topic has joined or left a cluster. That concerns the waiters of other topics only if
    /// the number of clusters in use has changed, so rerouting all topics does not scan all topics for each.
    fn update_limits_for(&mut self, key: TopicKey) -> Rebalanced<W> {
        let before = self.limits;
        self.update_limits(before.total);
        self.rebalance(if self.limits == before { key.0..key.0 + 1 } else { 0..self.topics.len() })
    }

    fn update_limits(&mut self, total: usize) {
        let count = self.clusters.iter().filter(|cluster| cluster.has_floor()).count();
        self.limits = Limits::new(self.shares, total, count);
        self.committed = 0;
        for cluster in &mut self.clusters {
            cluster.floor = if cluster.has_floor() { self.limits.floor } else { 0 };
            self.committed += cluster.committed();
        }
    }

    fn update_ready(&mut self, index: usize) {
        let topic = &mut self.topics[index];
        let cap = self.limits.cap;
        let fits = |bytes: usize| topic.used.saturating_add(bytes) <= cap;
        let now = topic.queue.front().filter(|first| fits(first.bytes)).map(|first| first.ticket);
        let before = std::mem::replace(&mut topic.ready, now);
        if before != now {
            let ready = &mut self.clusters[topic.cluster].ready;
            before.map(|ticket| ready.remove(&(ticket, index)));
            now.map(|ticket| ready.insert((ticket, index)));
        }
    }

    /// Grants every waiting request that can proceed.
    fn serve(&mut self) -> Vec<Grant<W>> {
        let mut grants = Vec::new();
        while self.waiting > 0
            && let Some(topic) = self.next_topic()
            && let Some(Waiter { bytes, handle, .. }) = self.topics[topic].queue.pop_front()
        {
            self.waiting -= 1;
            let charge = self.charge(TopicKey(topic), bytes);
            self.update_ready(topic);
            grants.push(Grant { reach: handle, charge });
        }
        grants
    }

    /// Returns the topic whose first waiter is next. Only each cluster's oldest waiter is a candidate, and clusters
    /// are few.
    fn next_topic(&self) -> Option<usize> {
        let mut waits_for_pool = false;
        let mut after = None;
        loop {
            let heads =
                self.clusters.iter().filter_map(|cluster| Some((self.first_in_line(cluster)?, cluster)));
            let next = heads.filter(|(head, _)| Some(*head) > after).min_by_key(|(head, _)| *head);
            let ((ticket, topic), cluster) = next?;
            let bytes = self.topics[topic].queue.front().map_or(0, |first| first.bytes);
            if cluster.used.saturating_add(bytes) <= self.limits.ceiling {
                let growth = cluster.growth(bytes);
                if growth == 0 || (!waits_for_pool && self.can_commit(growth)) {
                    return Some(topic);
                }
                waits_for_pool = true;
            }
            after = Some((ticket, topic));
        }
    }

    /// Rejects the waiters of `topics` that no longer fit the limits, and serves all that can proceed.
    fn rebalance(&mut self, topics: Range<usize>) -> Rebalanced<W> {
        let mut refused = Vec::new();
        for index in topics {
            let (limit, bound) = self.max_request(self.topics[index].cluster);
            let queue = &mut self.topics[index].queue;
            let mut position = 0;
            while let Some(waiter) = queue.get(position) {
                if waiter.bytes <= limit {
                    position += 1;
                } else if let Some(Waiter { handle, .. }) = queue.remove(position) {
                    self.waiting -= 1;
                    refused.push(Rejection { reach: handle, limit, bound });
                }
            }
            self.update_ready(index);
        }
        Rebalanced { grants: self.serve(), refused }
    }
}
