//! Groups with slow handlers and parked partitions meet unclean leader elections.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use fastrand::Rng;
use parking_lot::Mutex;
use zms_integration_tests::{
    deployment::{CLOSE_TIMEOUT, Deployment},
    kafka::{PlainRecord, await_in_sync, leaders, read_topic, write_records},
    resources::HEAVY,
    services::{KafkaCluster, Shared},
    wait::{TIMEOUT, await_that, block_on, retry},
};
use zms_sdk::{GroupName, Outcome, Subscription, TopicName, Zms, admin::Format, consumer::Ordering};

use super::standstill::standing_still;

const PARTITIONS: i32 = 2;
const SHARED: u32 = 20;
/// Each partition's records then exceed the whole buffer, so the member parks it.
const LOST: u32 = 4000;
const BUFFER_BYTES: usize = 2 << 20;
const SLOW_CALL: Duration = Duration::from_millis(200);
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// What a group does while the leader changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Behaviour {
    Runs,
    RunsByKey,
    Pauses,
    /// It passes its position on through a commit.
    Restarts,
}

struct Group {
    behaviour: Behaviour,
    name: GroupName,
    subscription: Subscription,
    handler: Arc<Handler>,
}

#[derive(Default)]
struct Handler {
    is_slow: AtomicBool,
    /// The number of calls for each key. Every record has its own.
    calls: Mutex<BTreeMap<String, u32>>,
}

impl Group {
    fn start(zms: &Zms, name: GroupName, behaviour: Behaviour, handler: Arc<Handler>) -> Self {
        let ordering = if behaviour == Behaviour::RunsByKey { Ordering::Key } else { Ordering::Partition };
        let subscriber = zms.subscribe(name.as_str()).workers(2).ordering(ordering).stuck_after(STUCK_AFTER);
        let shared = Arc::clone(&handler);
        let subscription = subscriber.max_buffered_bytes(BUFFER_BYTES).handle_blocking(move |delivery| {
            let key = String::from_utf8(delivery.key().unwrap().to_vec()).unwrap();
            *shared.calls.lock().entry(key).or_default() += 1;
            if shared.is_slow.load(Relaxed) {
                std::thread::sleep(SLOW_CALL);
            }
            Outcome::Done
        });
        Self { behaviour, name, subscription: block_on(subscription).unwrap(), handler }
    }

    fn has_handled(&self, key: &str) -> bool {
        self.handler.calls.lock().contains_key(key)
    }
}

/// A topic whose partitions have their replicas on the brokers 2 and 3. Broker 1 coordinates the groups.
struct Site {
    cluster: KafkaCluster,
    topic: TopicName,
    zms: Zms,
    groups: Vec<Group>,
}

impl Site {
    fn new() -> Self {
        let builder = KafkaCluster::builder().brokers(3).property("unclean.leader.election.enable", "true");
        let cluster = builder.start().unwrap();
        cluster
            .create_topic_on("__consumer_offsets", &[&[1][..]; 4], &[("min.insync.replicas", "1")])
            .unwrap();
        cluster.create_topic_on("orders", &[&[2, 3], &[2, 3]], &[("min.insync.replicas", "1")]).unwrap();
        let deployment = block_on(Deployment::on(Shared::get().zookeeper(), &[("a", &cluster)]));
        let topic: TopicName = "orders".parse().unwrap();
        block_on(deployment.admin().add_topic(&topic, Format::Json, &"a".parse().unwrap(), |_| ())).unwrap();
        let zms = block_on(deployment.open("service"));
        let groups = [Behaviour::Runs, Behaviour::RunsByKey, Behaviour::Pauses, Behaviour::Restarts]
            .map(|it| Group::start(&zms, block_on(deployment.add_group(&topic)), it, Arc::default()));
        Self { cluster, topic, zms, groups: groups.into() }
    }

    /// Writes `count` records to each partition, and returns the key of each partition's first one.
    fn write(&self, label: &str, count: u32) -> Vec<String> {
        let padding = "x".repeat(1000);
        let write = |partition| {
            let key = |number| format!("{label}-{partition}-{number}");
            let records: Vec<_> = (0..count).map(|it| PlainRecord::text(&key(it), &padding)).collect();
            // The brokers serve a batch whole, so a large one would leave nothing to fetch after the election.
            for batch in records.chunks(500) {
                write_records(&self.cluster, self.topic.as_str(), partition, batch);
            }
            key(0)
        };
        (0..PARTITIONS).map(write).collect()
    }

    fn await_leader(&self, broker: i32) {
        let leads_all = || leaders(&self.cluster, self.topic.as_str()).values().all(|it| *it == broker);
        await_that("the broker leads all partitions", leads_all);
    }

    fn group(&self, behaviour: Behaviour) -> &Group {
        self.groups.iter().find(|it| it.behaviour == behaviour).unwrap()
    }

    /// Loses the leader's last records while every group is in their midst, and writes `new` in their place.
    fn elect(&mut self, round: u32, (leader, follower): (i32, i32), new: u32, outage: impl FnOnce(&Self)) {
        let cluster = self.cluster.clone();
        let broker = |id: i32| cluster.broker(usize::try_from(id - 1).unwrap());
        self.write(&format!("shared{round}"), SHARED);
        self.await_all_handled();
        broker(follower).stop().unwrap();
        self.await_leader(leader);
        self.groups.iter().for_each(|group| group.handler.is_slow.store(true, Relaxed));
        let first_lost = self.write(&format!("lost{round}"), LOST);
        for group in &self.groups {
            await_that("the group is among the lost records", || {
                first_lost.iter().any(|it| group.has_handled(it))
            });
        }
        self.group(Behaviour::Pauses).subscription.pause();
        block_on(self.group(Behaviour::Restarts).subscription.shutdown(CLOSE_TIMEOUT)).unwrap();

        broker(leader).stop().unwrap();
        outage(self);
        broker(follower).restart().unwrap();
        self.await_leader(follower);
        self.write(&format!("new{round}"), new);

        self.group(Behaviour::Pauses).subscription.resume();
        let Group { name, behaviour, handler, .. } = self.groups.pop().unwrap();
        self.groups.push(Group::start(&self.zms, name, behaviour, handler));
        self.groups.iter().for_each(|group| group.handler.is_slow.store(false, Relaxed));
        self.await_all_handled();
    }

    /// Lets the groups use up what they have fetched, and waits until they report that they cannot go on.
    fn await_standstill(&self) {
        for group in [Behaviour::Runs, Behaviour::RunsByKey].map(|it| self.group(it)) {
            group.handler.is_slow.store(false, Relaxed);
            await_that("the health names both partitions", || {
                standing_still(&group.subscription, "no leader") == [0, 1]
            });
        }
        assert_eq!(standing_still(&self.group(Behaviour::Pauses).subscription, ""), [0; 0]);
    }

    /// Waits until each group has reached the end of the log, and expects it to have handled every record.
    fn await_all_handled(&self) {
        let key = |record: &PlainRecord| String::from_utf8(record.key.clone().unwrap()).unwrap();
        for records in read_topic(&self.cluster, self.topic.as_str()).values() {
            for group in &self.groups {
                let is_at_end = || {
                    let partitions = group.subscription.inspect().partitions;
                    group.has_handled(&key(records.last().unwrap()))
                        && partitions.iter().all(|it| it.queued_messages == 0)
                };
                let ended = retry(TIMEOUT, SLOW_CALL, || is_at_end().then_some(()).ok_or(()));
                assert!(
                    ended.is_ok(),
                    "{:?} stands still: {:?}",
                    group.behaviour,
                    group.subscription.inspect()
                );
                let skipped = records.iter().filter(|it| !group.has_handled(&key(it))).count();
                assert_eq!(skipped, 0, "{:?} has skipped records", group.behaviour);
            }
        }
    }

    /// A group that starts beyond the log end reads the whole log, so only the others must repeat nothing.
    fn assert_truncations_were_exact(&self, elections: u32) {
        for group in self.groups.iter().filter(|it| it.behaviour != Behaviour::Restarts) {
            let mut calls = group.handler.calls.lock().clone();
            calls.retain(|_, count| *count > 1);
            assert_eq!(calls.len(), 0, "{:?} has repeated {:?}", group.behaviour, calls.first_key_value());
            let rewinds = group.subscription.inspect().counts.rewinds;
            assert_eq!(rewinds, u64::from(elections * PARTITIONS.unsigned_abs()), "{:?}", group.behaviour);
        }
    }
}

#[test]
fn parked_paused_and_restarted_partitions_continue_at_the_truncation_point() {
    let _heavy = HEAVY.blocking_lock();
    let mut site = Site::new();
    site.elect(0, (2, 3), LOST + 500, |_| ());
    site.assert_truncations_were_exact(1);
    block_on(site.zms.close(CLOSE_TIMEOUT)).unwrap();
}

#[test]
#[ignore = "slow: ./dev test long"]
fn a_series_of_unclean_elections_skips_no_record_of_the_final_log() {
    const ELECTIONS: u32 = 4;
    let _heavy = HEAVY.blocking_lock();
    let seed = std::env::var("ZMS_CAMPAIGN_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = Rng::with_seed(seed);
    let mut site = Site::new();
    for round in 0..ELECTIONS {
        // Each broker meets a new log that ends before the groups' positions, and one that ends behind them.
        let new = if round < 2 { random.u32(1..20) } else { random.u32(LOST / 4..2 * LOST) };
        let (leader, follower) = if round % 2 == 0 { (2, 3) } else { (3, 2) };
        site.elect(round, (leader, follower), new, |site| {
            if round % 2 == 1 {
                site.await_standstill();
            }
        });
        site.cluster.broker(usize::try_from(leader - 1).unwrap()).restart().unwrap();
        await_in_sync(&site.cluster, site.topic.as_str());
    }
    site.assert_truncations_were_exact(ELECTIONS);
    block_on(site.zms.close(CLOSE_TIMEOUT)).unwrap();
}
