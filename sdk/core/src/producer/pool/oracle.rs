//! Tests each rule of the accounting, and compares random histories with a naive implementation.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failure in a helper fails the test")]

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::metadata::name::ClusterName;

fn percent(value: u8) -> Percent {
    Percent::new(value).unwrap()
}

fn name(number: usize) -> ClusterName {
    ClusterName::new(format!("c{number}")).unwrap()
}

fn shares(topic_cap: u8, cluster_floor: u8, cluster_ceiling: u8) -> Shares {
    Shares {
        topic_cap: percent(topic_cap),
        cluster_floor: percent(cluster_floor),
        cluster_ceiling: percent(cluster_ceiling),
    }
}

/// Returns a pool with one topic that may use all of it.
fn undivided(total: usize) -> (PoolAccounting<&'static str>, TopicKey) {
    let mut pool = PoolAccounting::new(total, 10, shares(100, 0, 100));
    let topic = pool.open_topic();
    (pool, topic)
}

fn names<W>(grants: Vec<Grant<W>>) -> Vec<W> {
    grants.into_iter().map(|grant| grant.reach).collect()
}

fn open_on(pool: &mut PoolAccounting<&'static str>, cluster: usize) -> TopicKey {
    let topic = pool.open_topic();
    let _nobody_waits = pool.assign_cluster(topic, &name(cluster));
    topic
}

#[test]
fn a_withdrawn_waiter_blocks_no_other() {
    let (mut pool, topic) = undivided(100);
    let all = pool.acquire(topic, 100).unwrap();
    let a = pool.enqueue(topic, 60, "a");
    pool.enqueue(topic, 50, "b");
    assert_eq!(pool.withdraw(a), Some(vec![]));
    assert_eq!(pool.withdraw(a), None, "it has left");
    assert_eq!(names(pool.release(all)), ["b"]);
    assert_eq!((pool.free(), pool.waiting()), (50, 0));
}

#[test]
fn giving_up_at_the_head_lets_smaller_ones_through_at_once() {
    let (mut pool, topic) = undivided(100);
    let _some = pool.acquire(topic, 60).unwrap();
    let big = pool.enqueue(topic, 60, "big");
    pool.enqueue(topic, 40, "small");
    assert_eq!(pool.withdraw(big).map(names), Some(vec!["small"]));
}

#[test]
fn a_large_request_at_the_head_is_not_overtaken() {
    let (mut pool, topic) = undivided(100);
    let [a, b] = [50, 50].map(|bytes| pool.acquire(topic, bytes).unwrap());
    pool.enqueue(topic, 90, "large");
    assert!(pool.release(a).is_empty());
    assert_eq!(pool.acquire(topic, 10), Err(TryAcquireError::Wait));
    assert_eq!(names(pool.release(b)), ["large"]);
}

#[test]
fn one_return_serves_several_in_order() {
    let (mut pool, topic) = undivided(100);
    let all = pool.acquire(topic, 100).unwrap();
    for waiter in ["a", "b", "c"] {
        pool.enqueue(topic, 40, waiter);
    }
    assert_eq!(names(pool.release(all)), ["a", "b"]);
    assert_eq!(pool.waiting(), 1);
}

#[test]
fn split_charges_are_released_separately() {
    let (mut pool, topic) = undivided(100);
    let mut rest = pool.acquire(topic, 100).unwrap();
    pool.enqueue(topic, 40, "a");
    pool.enqueue(topic, 40, "b");
    let parts = [30, 20, 0].map(|bytes| rest.split(bytes));
    let served = parts.map(|part| names(pool.release(part)));
    assert_eq!(served, [vec![], vec!["a"], vec![]]);
    let all_that_is_left = rest.split(1_000);
    assert!(pool.release(rest).is_empty(), "nothing is left of it");
    assert_eq!(names(pool.release(all_that_is_left)), ["b"]);
    assert_eq!((pool.free(), pool.waiting()), (20, 0));
}

#[test]
fn an_oversized_request_fails_at_once_and_names_the_limit() {
    let mut pool = PoolAccounting::<()>::new(1_000, 10, shares(50, 0, 75));
    let topic = pool.open_topic();
    assert_eq!(pool.acquire(topic, 501), Err(TryAcquireError::TooLarge { limit: 500, bound: Bound::Topic }));
    let mut pool = PoolAccounting::<()>::new(1_000, 10, shares(80, 0, 75));
    let topic = pool.open_topic();
    assert_eq!(
        pool.acquire(topic, 751),
        Err(TryAcquireError::TooLarge { limit: 750, bound: Bound::Cluster })
    );
    let mut pool = PoolAccounting::<()>::new(1_000, 10, shares(100, 20, 100));
    let [here, there] = [pool.open_topic(), pool.open_topic()];
    let _ = (pool.assign_cluster(here, &name(1)), pool.assign_cluster(there, &name(2)));
    assert_eq!(pool.acquire(here, 801), Err(TryAcquireError::TooLarge { limit: 800, bound: Bound::Pool }));
    assert_eq!(pool.free(), 1_000);
}

#[test]
fn a_topic_at_its_cap_blocks_only_its_own_sends() {
    let mut pool = PoolAccounting::new(100, 10, shares(50, 0, 100));
    let [flood, other] = [1, 1].map(|cluster| open_on(&mut pool, cluster));
    let flooding = pool.acquire(flood, 50).unwrap();
    assert_eq!(pool.acquire(flood, 1), Err(TryAcquireError::Wait));
    pool.enqueue(flood, 1, "flood");
    assert_eq!(pool.wait_cause(flood, 1), Cause::Topic { used: 50, cap: 50 });
    let _fits = pool.acquire(other, 50).unwrap();
    assert_eq!(names(pool.release(flooding)), ["flood"]);
}

#[test]
fn a_cluster_within_its_floor_never_waits_for_the_messages_of_another() {
    let mut pool = PoolAccounting::new(100, 10, shares(100, 20, 100));
    let [dead, healthy] = [1, 2].map(|cluster| open_on(&mut pool, cluster));
    let _stuck = pool.acquire(dead, 80).unwrap();
    assert_eq!(pool.acquire(dead, 1), Err(TryAcquireError::Wait), "the rest is the other cluster's floor");
    pool.enqueue(dead, 1, "dead");
    for _ in 0..1_000 {
        let charge = pool.acquire(healthy, 20).unwrap();
        assert_eq!(pool.acquire(healthy, 1), Err(TryAcquireError::Wait), "above its floor it would borrow");
        assert!(pool.release(charge).is_empty(), "no other cluster can use this floor");
    }
    let mostly = Some(name(1));
    assert_eq!(pool.wait_cause(healthy, 21), Cause::Pool { used: 80, total: 100, mostly, holds: 80 });
}

#[test]
fn a_cluster_at_its_ceiling_leaves_the_rest_to_others() {
    let mut pool = PoolAccounting::new(100, 10, shares(100, 0, 75));
    let [full, a, a_too, b] = [1, 1, 1, 2].map(|cluster| open_on(&mut pool, cluster));
    let stuck = pool.acquire(full, 70).unwrap();
    assert_eq!(pool.acquire(a, 10), Err(TryAcquireError::Wait));
    pool.enqueue(a, 10, "a");
    assert_eq!(
        pool.acquire(a_too, 5),
        Err(TryAcquireError::Wait),
        "no request of the cluster overtakes the waiter"
    );
    assert_eq!(pool.wait_cause(a, 10), Cause::Cluster { cluster: Some(name(1)), used: 70, ceiling: 75 });
    let _borrowed = pool.acquire(b, 30).unwrap();
    assert_eq!(names(pool.release(stuck)), ["a"]);
}

#[test]
fn stuck_topics_leave_memory_for_another_topic_of_their_cluster() {
    for (count, message) in [(2, 200_000), (10, 200_000), (500, 1_000)] {
        let mut pool = PoolAccounting::new(32 << 20, 10, shares(50, 10, 75));
        let mut stuck: Vec<_> = (0..count).map(|_| open_on(&mut pool, 1)).collect();
        while !stuck.is_empty() {
            let blocked: Vec<_> = stuck.extract_if(.., |it| pool.acquire(*it, message).is_err()).collect();
            for topic in blocked {
                pool.enqueue(topic, message, "stuck");
            }
        }
        let healthy = open_on(&mut pool, 1);
        for _ in 0..100 {
            for charge in [(); 4].map(|()| pool.acquire(healthy, message).unwrap()) {
                assert!(pool.release(charge).is_empty());
            }
        }
    }
}

#[test]
fn no_request_takes_shared_memory_ahead_of_a_pool_waiter() {
    let mut pool = PoolAccounting::new(100, 10, shares(100, 10, 100));
    let [a, b] = [1, 2].map(|cluster| open_on(&mut pool, cluster));
    let first = pool.acquire(a, 50).unwrap();
    let _second = pool.acquire(b, 30).unwrap();
    pool.enqueue(a, 40, "large");
    assert_eq!(pool.acquire(b, 1), Err(TryAcquireError::Wait), "it would fit, and starve the large one");
    assert_eq!(names(pool.release(first)), ["large"]);
    let _now = pool.acquire(b, 1).unwrap();
}

#[test]
fn shrinking_is_gradual_and_rejects_oversized_waiters_at_once() {
    let (mut pool, topic) = undivided(100);
    let [a, b] = [60, 40].map(|bytes| pool.acquire(topic, bytes).unwrap());
    pool.enqueue(topic, 80, "too large");
    pool.enqueue(topic, 50, "fitting");
    let outcome = pool.resize(50);
    assert!(outcome.grants.is_empty());
    assert_eq!(outcome.refused, [Rejection { reach: "too large", limit: 50, bound: Bound::Topic }]);
    assert_eq!(pool.free(), 0);
    assert!(pool.release(a).is_empty());
    assert_eq!(pool.free(), 10);
    assert_eq!(names(pool.release(b)), ["fitting"]);
}

#[test]
fn growing_serves_waiters_at_once() {
    let (mut pool, topic) = undivided(100);
    let _all = pool.acquire(topic, 100).unwrap();
    pool.enqueue(topic, 50, "a");
    assert_eq!(names(pool.resize(150).grants), ["a"]);
}

#[test]
fn waiters_follow_their_topic_to_a_new_cluster() {
    let mut pool = PoolAccounting::new(100, 10, shares(100, 0, 50));
    let [topic, other] = [1, 1].map(|cluster| open_on(&mut pool, cluster));
    let stuck = pool.acquire(other, 50).unwrap();
    pool.enqueue(topic, 10, "waits for the dead cluster");
    assert_eq!(names(pool.assign_cluster(topic, &name(2)).grants), ["waits for the dead cluster"]);
    assert!(pool.release(stuck).is_empty());
    assert_eq!(pool.usage().clusters.iter().map(|cluster| cluster.used).sum::<usize>(), 10);
}

#[test]
fn charges_from_before_a_reset_do_not_count_against_the_cap() {
    let mut pool = PoolAccounting::new(100, 10, shares(50, 0, 100));
    let topic = open_on(&mut pool, 1);
    let left_behind = pool.acquire(topic, 50).unwrap();
    pool.enqueue(topic, 40, "next");
    assert_eq!(names(pool.reset_topic(topic)), ["next"]);
    assert!(pool.release(left_behind).is_empty());
    assert_eq!(
        pool.acquire(topic, 11),
        Err(TryAcquireError::Wait),
        "releasing old charges does not raise the cap"
    );
}

#[test]
fn closing_removes_waiters_and_still_accepts_releases() {
    let (mut pool, topic) = undivided(100);
    let all = pool.acquire(topic, 100).unwrap();
    let a = pool.enqueue(topic, 10, "a");
    assert_eq!(pool.close(), ["a"]);
    assert_eq!(pool.withdraw(a), None);
    assert_eq!(pool.acquire(topic, 1), Err(TryAcquireError::Closed));
    assert!(pool.release(all).is_empty());
    assert_eq!(pool.free(), 100);
}

#[test]
fn idle_blocks_and_what_is_taken_never_exceed_the_total() {
    let (mut pool, topic) = undivided(30);
    assert!(!pool.reuse_block(), "there is none yet");
    let blocks = [(); 3].map(|()| pool.acquire(topic, 10).unwrap());
    for block in blocks {
        assert!(pool.release(block).is_empty());
        assert!(pool.keep_block());
    }
    assert!(!pool.keep_block(), "the free bytes cover only three blocks");
    let _bytes = pool.acquire(topic, 15).unwrap();
    assert_eq!(pool.shed_blocks(), 2);
    assert_eq!(pool.usage().idle_blocks, 1);
    let _block = pool.acquire(topic, 10).unwrap();
    assert!(pool.reuse_block());
    assert!(!pool.reuse_block());
}

#[derive(Debug, Clone)]
enum Op {
    Ask(usize, usize),
    Release(prop::sample::Index),
    Withdraw(prop::sample::Index),
    AssignCluster(usize, usize),
    ResetTopic(usize),
    Reopen(usize),
    Resize(usize),
}

const TOPICS: usize = 4;
const TOTAL: usize = 100;

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        12 => (0..TOPICS, 0..70_usize).prop_map(|(topic, bytes)| Op::Ask(topic, bytes)),
        9 => any::<prop::sample::Index>().prop_map(Op::Release),
        4 => any::<prop::sample::Index>().prop_map(Op::Withdraw),
        2 => (0..TOPICS, 1..4_usize).prop_map(|(topic, cluster)| Op::AssignCluster(topic, cluster)),
        1 => (0..TOPICS).prop_map(Op::ResetTopic),
        1 => (0..TOPICS).prop_map(Op::Reopen),
        1 => (20..150_usize).prop_map(Op::Resize),
    ]
}

/// An outstanding charge: (id, bytes, cluster, the topic that it still counts against).
type Has = (usize, usize, usize, Option<usize>);

/// A naive implementation of the rules, which recomputes everything for each query.
struct Naive {
    shares: Shares,
    total: usize,
    /// The cluster of each topic; 0 is none.
    homes: [usize; TOPICS],
    has: Vec<Has>,
    /// The wait queue of (id, topic, bytes), oldest first.
    queue: Vec<(usize, usize, usize)>,
}

impl Naive {
    fn clusters_in_use(&self) -> BTreeSet<usize> {
        self.homes.iter().copied().filter(|cluster| *cluster != 0).collect()
    }

    fn floor(&self, cluster: usize) -> usize {
        let in_use = self.clusters_in_use();
        if !in_use.contains(&cluster) {
            return 0;
        }
        let fair = self.total / 2 / in_use.len();
        self.shares.cluster_floor.of(self.total).min(fair).min(self.ceiling())
    }

    fn ceiling(&self) -> usize {
        self.shares.cluster_ceiling.of(self.total)
    }

    fn on(&self, cluster: usize) -> usize {
        self.has.iter().filter(|has| has.2 == cluster).map(|has| has.1).sum()
    }

    fn of(&self, topic: usize) -> usize {
        self.has.iter().filter(|has| has.3 == Some(topic)).map(|has| has.1).sum()
    }

    /// Returns the committed bytes if `cluster` took `bytes` more.
    fn committed_with(&self, cluster: usize, bytes: usize) -> usize {
        let more = |it| if it == cluster { bytes } else { 0 };
        (0..4).map(|it| (self.on(it) + more(it)).max(self.floor(it))).sum()
    }

    fn largest(&self, topic: usize) -> usize {
        let others = self.clusters_in_use().into_iter().filter(|it| *it != self.homes[topic]);
        let kept: usize = others.map(|it| self.floor(it)).sum();
        self.shares.topic_cap.of(self.total).min(self.ceiling()).min(self.total - kept)
    }

    fn crowds_out(&self, topic: usize, bytes: usize) -> bool {
        let cluster = self.homes[topic];
        let is_shared = cluster != 0 && self.homes.iter().filter(|it| **it == cluster).count() > 1;
        let floors: usize = (0..4).filter(|it| *it != cluster).map(|it| self.floor(it)).sum();
        let limit = self.ceiling().min(self.total - floors);
        let leaves = |wanted| self.on(cluster) + bytes + wanted <= limit;
        is_shared && self.of(topic) > 0 && !leaves(limit / 8) && !leaves(self.of(topic) + bytes)
    }

    fn next(&self) -> Option<usize> {
        let (mut topics, mut clusters, mut pool) = (BTreeSet::new(), BTreeSet::new(), false);
        for (place, (_, topic, bytes)) in self.queue.iter().enumerate() {
            let cluster = self.homes[*topic];
            if topics.contains(topic) {
                continue;
            }
            if self.of(*topic) + bytes > self.shares.topic_cap.of(self.total)
                || self.crowds_out(*topic, *bytes)
            {
                topics.insert(*topic);
                continue;
            }
            if clusters.contains(&cluster) {
                continue;
            }
            if self.on(cluster) + bytes > self.ceiling() {
                clusters.insert(cluster);
                continue;
            }
            let with = self.committed_with(cluster, *bytes);
            let takes_nothing_from_others = with == self.committed_with(cluster, 0);
            if takes_nothing_from_others || (!pool && with <= self.total) {
                return Some(place);
            }
            pool = true;
            clusters.insert(cluster);
        }
        None
    }

    fn serve(&mut self) -> Vec<usize> {
        let mut served = Vec::new();
        while let Some(place) = self.next() {
            let (name, topic, bytes) = self.queue.remove(place);
            self.has.push((name, bytes, self.homes[topic], Some(topic)));
            served.push(name);
        }
        served
    }

    fn refuse(&mut self) -> BTreeSet<usize> {
        let hopeless = |it: &(usize, usize, usize)| it.2 > self.largest(it.1);
        let refused: BTreeSet<_> = self.queue.iter().filter(|it| hopeless(it)).map(|it| it.0).collect();
        self.queue.retain(|it| !refused.contains(&it.0));
        refused
    }
}

/// Runs the real and the naive implementation side by side.
struct Pair {
    pool: PoolAccounting<usize>,
    keys: [TopicKey; TOPICS],
    naive: Naive,
    charges: BTreeMap<usize, Charge>,
    ids: BTreeMap<usize, WaiterId>,
}

impl Pair {
    fn new(shares: Shares) -> Self {
        let mut pool = PoolAccounting::new(TOTAL, 10, shares);
        let keys = [(); TOPICS].map(|()| pool.open_topic());
        let naive = Naive { shares, total: TOTAL, homes: [0; TOPICS], has: Vec::new(), queue: Vec::new() };
        Self { pool, keys, naive, charges: BTreeMap::new(), ids: BTreeMap::new() }
    }

    fn granted(&mut self, grants: Vec<Grant<usize>>) -> Vec<usize> {
        let mut served = Vec::new();
        for Grant { reach: waiter, charge } in grants {
            served.push(waiter);
            self.ids.remove(&waiter);
            self.charges.insert(waiter, charge);
        }
        served
    }

    fn settled(&mut self, outcome: Rebalanced<usize>) -> (Vec<usize>, BTreeSet<usize>) {
        let refused: BTreeSet<_> = outcome.refused.iter().map(|it| it.reach).collect();
        self.ids.retain(|name, _| !refused.contains(name));
        (self.granted(outcome.grants), refused)
    }

    fn ask(&mut self, name: usize, topic: usize, bytes: usize) {
        let hopeless = bytes > self.naive.largest(topic);
        self.naive.queue.push((name, topic, bytes));
        let served = if hopeless { Vec::new() } else { self.naive.serve() };
        match self.pool.acquire(self.keys[topic], bytes) {
            Ok(charge) => {
                assert_eq!(served, [name]);
                self.charges.insert(name, charge);
            }
            Err(TryAcquireError::Wait) => {
                assert!(served.is_empty() && !hopeless);
                self.ids.insert(name, self.pool.enqueue(self.keys[topic], bytes, name));
            }
            Err(TryAcquireError::TooLarge { limit, .. }) => {
                assert!(hopeless && limit == self.naive.largest(topic));
                self.naive.queue.pop();
            }
            Err(TryAcquireError::Closed) => panic!("nobody closed it"),
        }
    }

    fn release(&mut self, name: usize) {
        let charge = self.charges.remove(&name).unwrap();
        self.naive.has.retain(|has| has.0 != name);
        let grants = self.pool.release(charge);
        assert_eq!(self.granted(grants), self.naive.serve());
    }

    fn withdraw(&mut self, name: usize) {
        let id = self.ids.remove(&name).unwrap();
        self.naive.queue.retain(|waiter| waiter.0 != name);
        let grants = self.pool.withdraw(id).expect("it waits");
        assert_eq!(self.granted(grants), self.naive.serve());
        assert!(self.pool.withdraw(id).is_none());
    }

    fn assign_cluster(&mut self, topic: usize, cluster: usize) {
        let outcome = self.pool.assign_cluster(self.keys[topic], &name(cluster));
        self.naive.homes[topic] = cluster;
        self.check(outcome);
    }

    fn reset_topic(&mut self, topic: usize) {
        for has in self.naive.has.iter_mut().filter(|has| has.3 == Some(topic)) {
            has.3 = None;
        }
        let grants = self.pool.reset_topic(self.keys[topic]);
        assert_eq!(self.granted(grants), self.naive.serve());
    }

    /// Closes a topic's account while it has outstanding charges, and opens another.
    fn reopen(&mut self, topic: usize) {
        let (sent_away, outcome) = self.pool.close_topic(self.keys[topic]);
        let waited: Vec<_> = self.naive.queue.iter().filter(|it| it.1 == topic).map(|it| it.0).collect();
        assert_eq!(sent_away, waited);
        self.ids.retain(|name, _| !sent_away.contains(name));
        self.naive.queue.retain(|it| it.1 != topic);
        for has in self.naive.has.iter_mut().filter(|has| has.3 == Some(topic)) {
            has.3 = None;
        }
        self.naive.homes[topic] = 0;
        self.check(outcome);
        self.keys[topic] = self.pool.open_topic();
    }

    fn resize(&mut self, total: usize) {
        let outcome = self.pool.resize(total);
        self.naive.total = total;
        self.check(outcome);
    }

    fn check(&mut self, outcome: Rebalanced<usize>) {
        let refused = self.naive.refuse();
        assert_eq!(self.settled(outcome), (self.naive.serve(), refused));
    }

    fn compare(&self) {
        let naive = &self.naive;
        let used: usize = naive.has.iter().map(|has| has.1).sum();
        assert_eq!(self.pool.free(), naive.total.saturating_sub(used));
        assert_eq!(self.pool.waiting(), naive.queue.len());
        assert_eq!(self.ids.len(), naive.queue.len());
        assert_eq!(self.charges.len(), naive.has.len());
        for cluster in self.pool.usage().clusters {
            let number = cluster.cluster.map_or(0, |it| it.as_str()[1..].parse().unwrap());
            assert_eq!((cluster.used, cluster.floor), (naive.on(number), naive.floor(number)));
        }
    }
}

fn run(shares: Shares, ops: Vec<Op>) {
    let mut pair = Pair::new(shares);
    for (name, op) in ops.into_iter().enumerate() {
        match op {
            Op::Ask(topic, bytes) => pair.ask(name, topic, bytes),
            Op::Release(index) if !pair.charges.is_empty() => {
                pair.release(*pair.charges.keys().nth(index.index(pair.charges.len())).unwrap());
            }
            Op::Withdraw(index) if !pair.ids.is_empty() => {
                pair.withdraw(*pair.ids.keys().nth(index.index(pair.ids.len())).unwrap());
            }
            Op::AssignCluster(topic, cluster) => pair.assign_cluster(topic, cluster),
            Op::ResetTopic(topic) => pair.reset_topic(topic),
            Op::Reopen(topic) => pair.reopen(topic),
            Op::Resize(total) => pair.resize(total),
            Op::Release(_) | Op::Withdraw(_) => {}
        }
        pair.compare();
    }
    while let Some(name) = pair.charges.keys().next().copied() {
        pair.release(name);
    }
    pair.compare();
    assert_eq!((pair.pool.free(), pair.pool.waiting()), (pair.naive.total, 0), "all is returned");
}

fn any_shares() -> impl Strategy<Value = Shares> {
    let part = || prop::sample::select(vec![0_u8, 10, 20, 33, 50, 75, 100]);
    (part(), part(), part()).prop_map(|(cap, floor, ceiling)| shares(cap.max(10), floor, ceiling.max(10)))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]
    #[test]
    fn any_history_matches_the_naive_rules_and_returns_everything(
        shares in any_shares(),
        ops in prop::collection::vec(op(), 0..150),
    ) {
        run(shares, ops);
    }
}
