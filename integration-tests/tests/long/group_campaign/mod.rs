//! Deploys, pauses and cuts off the members of a group with default settings, while some handler calls are slow.
//!
//! No two calls for a key may overlap, and no partition may stay without an owner while all members are healthy.
//! `ZMS_SOAK_SECONDS` (60 by default) and `ZMS_CAMPAIGN_SEED` change the run.

mod ledger;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use zms_integration_tests::{
    proxy::RewritingProxy,
    services::Shared,
    wait::{TIMEOUT, eventually_drained, eventually_within, within_limit},
};
use zms_sdk::{Delivery, Message, Subscription, Zms, consumer::Ordering, status::Health};

use self::ledger::Ledger;

const PARTITIONS: i32 = 6;
const MEMBERS: usize = 3;
const WORKERS: usize = 6;
const KEYS: u64 = 24;
const SEND_INTERVAL: Duration = Duration::from_millis(20);
/// With one slow call in this many messages, about one runs at any time.
const SLOW_EVERY: u64 = 307;
/// Longer than a heartbeat and a rebalance together, so that a member that did not wait would overlap.
const SLOW_CALL: Duration = Duration::from_secs(9);
/// A partition that moves can wait for a slow call in each of two rebalances, and for their heartbeats.
const MAX_WITHOUT_OWNER: Duration = Duration::from_secs(40);
/// The limit of one step, which can include a session of 45 s.
const STEP_TIMEOUT: Duration = Duration::from_secs(150);

#[derive(Clone, Copy)]
struct Setup {
    properties: &'static [(&'static str, &'static str)],
    is_static: bool,
    ordering: Ordering,
}

const CLASSIC: Setup = Setup { properties: &[], is_static: false, ordering: Ordering::Partition };
const CONSUMER: Setup = Setup { properties: &[("group.protocol", "consumer")], ..CLASSIC };

#[tokio::test(flavor = "multi_thread")]
async fn a_classic_group_keeps_the_order() {
    run(CLASSIC).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_eager_group_keeps_the_order() {
    run(Setup {
        properties: &[("partition.assignment.strategy", "range")],
        ordering: Ordering::Key,
        ..CLASSIC
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_static_classic_group_keeps_the_order() {
    run(Setup { is_static: true, ordering: Ordering::Key, ..CLASSIC }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_with_the_consumer_protocol_keeps_the_order() {
    run(Setup { ordering: Ordering::Key, ..CONSUMER }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_static_group_with_the_consumer_protocol_keeps_the_order() {
    run(Setup { is_static: true, ..CONSUMER }).await;
}

struct Group {
    setup: Setup,
    /// The name of both the topic and the group.
    name: String,
    ledger: Ledger,
    /// By their slot in the deployment. A replacement takes the slot of its predecessor.
    members: Mutex<BTreeMap<usize, Arc<Member>>>,
    started: AtomicU64,
}

struct Member {
    zms: Zms,
    subscription: Subscription,
    proxy: RewritingProxy,
    calls: Arc<AtomicU64>,
}

async fn run(setup: Setup) {
    let variable = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seed = variable("ZMS_CAMPAIGN_SEED").unwrap_or_else(|| fastrand::u64(..));
    println!("ZMS_CAMPAIGN_SEED={seed}");
    let name = Shared::unique("campaign");
    Shared::get().a().create_topic(&name, PARTITIONS).unwrap();
    let group =
        Group { setup, name, ledger: Ledger::default(), members: Mutex::default(), started: 0.into() };
    for slot in 0..MEMBERS {
        let member = group.start(slot).await;
        group.members.lock().insert(slot, member);
    }

    let is_over = AtomicBool::new(false);
    let faults = async {
        let mut random = fastrand::Rng::with_seed(seed);
        let end = Instant::now() + Duration::from_secs(variable("ZMS_SOAK_SECONDS").unwrap_or(60));
        while Instant::now() < end {
            group.pause(random.usize(..MEMBERS), random.bool()).await;
            group.replace(random.usize(..MEMBERS)).await;
        }
        let repeats = group.ledger.repeats();
        group.cut_off(random.usize(..MEMBERS)).await;
        is_over.store(true, SeqCst);
        repeats
    };
    let (repeats, sent, ()) = tokio::join!(faults, group.send(&is_over), group.watch_owners(&is_over));
    eventually_drained("all messages are handled", || sent - group.ledger.done()).await;
    let members = std::mem::take(&mut *group.members.lock());
    for member in members.values() {
        member.close().await;
    }
    println!(
        "{sent} messages, {} members, {} repeats",
        group.started.load(SeqCst),
        group.ledger.repeats().len()
    );
    assert_eq!(group.ledger.faults(), Vec::<String>::new());
    assert_eq!(repeats, Vec::<String>::new(), "only an eviction may repeat messages");
}

impl Group {
    async fn start(&self, slot: usize) -> Arc<Member> {
        let proxy = RewritingProxy::start(&Shared::get().a().direct_bootstrap()).unwrap();
        let zms = Zms::builder().kafka(proxy.proxy().address()).connect().await.unwrap();
        let subscriber = zms.subscribe(&self.name).topics([&self.name]);
        let mut subscriber = subscriber.ordering(self.setup.ordering).workers(WORKERS);
        for (name, value) in self.setup.properties {
            subscriber = subscriber.property(*name, *value);
        }
        if self.setup.is_static {
            subscriber = subscriber.instance_id(format!("slot-{slot}"));
        }
        let label = format!("member {}", self.started.fetch_add(1, SeqCst));
        let (ledger, calls) = (self.ledger.clone(), Arc::new(AtomicU64::new(0)));
        let begun = Arc::clone(&calls);
        let handler = move |delivery: Delivery| {
            let serial: u64 = delivery.json().unwrap();
            begun.fetch_add(1, SeqCst);
            let call = ledger.begin(&label, serial % KEYS, serial / KEYS);
            async move {
                if serial.is_multiple_of(SLOW_EVERY) {
                    // This is the handler's work.
                    tokio::time::sleep(SLOW_CALL).await;
                }
                call.finish();
            }
        };
        let subscription = subscriber.handle(handler).await.unwrap();
        within_limit(STEP_TIMEOUT, "the member is ready", subscription.ready()).await.unwrap();
        Arc::new(Member { zms, subscription, proxy, calls })
    }

    fn member(&self, slot: usize) -> Arc<Member> {
        Arc::clone(&self.members.lock()[&slot])
    }

    /// Replaces a member as a stateful set does if it is static, and otherwise as a deployment does.
    async fn replace(&self, slot: usize) {
        let old = self.member(slot);
        if self.setup.is_static {
            old.close().await;
        }
        let new = self.start(slot).await;
        self.members.lock().insert(slot, new);
        if !self.setup.is_static {
            old.close().await;
        }
    }

    /// Pauses a member while the others handle some messages.
    async fn pause(&self, slot: usize, by_partition: bool) {
        let (member, all) = (self.member(slot), Vec::from_iter(0..PARTITIONS));
        if by_partition {
            member.subscription.pause_partitions(&all);
        } else {
            member.subscription.pause();
        }
        let (calls, done) = (member.calls.load(SeqCst), self.ledger.done());
        let owns_all = || member.subscription.inspect().partitions.len() == all.len();
        eventually_within(STEP_TIMEOUT, "the others continue", || {
            self.ledger.done() > done + 50 || owns_all()
        })
        .await;
        // Each worker may have been about to enter the handler.
        let late = member.calls.load(SeqCst) - calls;
        if late > WORKERS as u64 {
            self.ledger.add_fault(format!("{late} calls began in a pause"));
        }
        member.subscription.resume();
        member.subscription.resume_partitions(&all);
    }

    /// Lets a member's connections hang until the others have its partitions.
    async fn cut_off(&self, slot: usize) {
        let member = self.member(slot);
        member.proxy.proxy().hang().unwrap();
        eventually_within(STEP_TIMEOUT, "the others own all partitions", || {
            let members = self.members.lock();
            let others = members.iter().filter(|(other, _)| **other != slot);
            unowned(others.map(|(_, member)| member)).is_empty()
        })
        .await;
        member.proxy.proxy().restore().unwrap();
        let has_partitions = || !member.subscription.inspect().partitions.is_empty();
        eventually_within(STEP_TIMEOUT, "the member has rejoined", has_partitions).await;
    }

    /// Sends numbered messages until the campaign is over, and returns their count.
    async fn send(&self, is_over: &AtomicBool) -> u64 {
        let zms = Zms::builder().kafka(Shared::get().a().bootstrap()).connect().await.unwrap();
        let (mut ticks, mut serial) = (tokio::time::interval(SEND_INTERVAL), 0_u64);
        while !is_over.load(SeqCst) {
            ticks.tick().await;
            let message = Message::json(&serial).unwrap().key((serial % KEYS).to_string());
            zms.send(&self.name, message).await.unwrap();
            serial += 1;
        }
        zms.close(TIMEOUT).await.unwrap();
        serial
    }

    async fn watch_owners(&self, is_over: &AtomicBool) {
        let mut ticks = tokio::time::interval(Duration::from_millis(200));
        let mut unowned_since = BTreeMap::new();
        while !is_over.load(SeqCst) {
            ticks.tick().await;
            let members = self.members.lock();
            let is_healthy = members.values().all(|member| member.subscription.health() == Health::Healthy);
            let hidden = if is_healthy { unowned(members.values()) } else { BTreeSet::new() };
            unowned_since.retain(|partition, _| hidden.contains(partition));
            for partition in hidden {
                if unowned_since.entry(partition).or_insert_with(Instant::now).elapsed() > MAX_WITHOUT_OWNER {
                    unowned_since.remove(&partition);
                    self.ledger.add_fault(format!("partition {partition} has no owner, and all are healthy"));
                }
            }
        }
    }
}

impl Member {
    async fn close(&self) {
        self.zms.close(STEP_TIMEOUT).await.unwrap();
        assert_eq!(self.subscription.inspect().counts.order_breaks, 0);
    }
}

fn unowned<'a>(members: impl Iterator<Item = &'a Arc<Member>>) -> BTreeSet<i32> {
    let views = members.flat_map(|member| member.subscription.inspect().partitions);
    let owned: BTreeSet<i32> = views.map(|view| view.partition).collect();
    (0..PARTITIONS).filter(|partition| !owned.contains(partition)).collect()
}
