//! Members that lose their coordinator for longer than a session.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use zms_integration_tests::{
    kafka::{PlainRecord, write_records},
    proxy::RewritingProxy,
    recorder::Recorder,
    services::Shared,
    wait::{TIMEOUT, await_that, block_on, eventually_within},
};
use zms_sdk::{Subscription, Zms};

/// The brokers' session for the group protocol `consumer`, and librdkafka's default for the classic one.
const SESSION: Duration = Duration::from_secs(45);

const NOT_COORDINATOR: i64 = 16;

/// Returns a member behind a proxy, whose calls for both partitions of a new topic have begun and do not end.
fn busy_member(properties: &[(&str, &str)]) -> (String, RewritingProxy, Subscription) {
    let (cluster, name, calls) = (Shared::get().a(), Shared::unique("orders"), Recorder::new());
    cluster.create_topic(&name, 2).unwrap();
    (0..2).for_each(|partition| write_records(cluster, &name, partition, &[PlainRecord::text("k", "order")]));
    let proxy = RewritingProxy::start(&cluster.direct_bootstrap()).unwrap();
    calls.hold_all();
    let member = subscribe(&proxy.proxy().address(), &name, properties, &calls);
    block_on(calls.at_least(2));
    (name, proxy, member)
}

fn subscribe(address: &str, name: &str, properties: &[(&str, &str)], calls: &Recorder) -> Subscription {
    let zms = block_on(Zms::builder().kafka(address).connect()).unwrap();
    let subscriber = zms.subscribe(name).topics([name]).workers(2);
    block_on(calls.attach(properties.iter().fold(subscriber, |it, (name, value)| it.property(*name, *value))))
}

fn await_loss(member: &Subscription) {
    block_on(eventually_within(SESSION, "the partitions are lost", || member.inspect().counts.losses > 0));
}

#[test]
fn heartbeats_with_an_error_do_not_keep_a_member_with_the_consumer_protocol_working() {
    let (_, proxy, member) = busy_member(&[("group.protocol", "consumer")]);
    let fields = ["ConsumerGroupHeartbeat.ErrorCode", "OffsetCommit.Topics.Partitions.ErrorCode"];
    let _errors = fields.map(|field| proxy.set(field, NOT_COORDINATOR));
    await_loss(&member);
}

#[test]
fn a_member_without_partitions_reports_a_silent_coordinator() {
    let (cluster, name) = (Shared::get().a(), Shared::unique("orders"));
    cluster.create_topic(&name, 1).unwrap();
    let proxy = RewritingProxy::start(&cluster.direct_bootstrap()).unwrap();
    let [_owner, spare] = [cluster.bootstrap(), proxy.proxy().address()].map(|address| {
        let member = subscribe(&address, &name, &[("group.protocol", "consumer")], &Recorder::new());
        await_that("the member is ready", || member.health().is_ready());
        member
    });
    assert_eq!(spare.inspect().partitions.len(), 0);
    proxy.proxy().hang().unwrap();
    await_that("it is degraded", || format!("{:?}", spare.health()).contains("coordinator does not respond"));
}

#[test]
fn a_member_that_is_cut_off_in_a_rebalance_gives_up_its_partitions() {
    let (name, proxy, member) = busy_member(&[]);
    let is_joining = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&is_joining);
    // The API key of `JoinGroup` follows the length of its frame.
    proxy
        .proxy()
        .before_requests(move |request| _ = seen.fetch_or(request.get(4..6) == Some(&[0, 11]), SeqCst));
    // The responses say that the join must be repeated, so the member never leaves the rebalance.
    let _errors = proxy.set("JoinGroup.ErrorCode", NOT_COORDINATOR);
    let _second = subscribe(&Shared::get().a().bootstrap(), &name, &[], &Recorder::new());
    await_that("the member joins", || is_joining.load(SeqCst));
    proxy.proxy().hang().unwrap();
    await_loss(&member);
}

fn gives_up_its_partition_within_the_session(properties: &[(&str, &str)]) {
    let (cluster, name, calls) = (Shared::get().a(), Shared::unique("orders"), Recorder::new());
    cluster.create_topic(&name, 1).unwrap();
    write_records(cluster, &name, 0, &vec![PlainRecord::text("k", "order"); 3]);
    let proxy = RewritingProxy::start(&cluster.direct_bootstrap()).unwrap();
    let zms = block_on(Zms::builder().kafka(proxy.proxy().address()).connect()).unwrap();
    let subscriber = zms.subscribe(&name).topics([&name]);
    calls.hold(0, 0);
    let member = block_on(
        calls.join(properties.iter().fold(subscriber, |it, (name, value)| it.property(*name, *value))),
    );
    block_on(calls.at_least(1));

    proxy.proxy().hang().unwrap();
    // A heartbeat may have been due already.
    let limit = SESSION.saturating_sub(Duration::from_secs(5));
    block_on(eventually_within(limit, "the partition is lost", || member.inspect().partitions.is_empty()));
    calls.release_all();
    proxy.proxy().restore().unwrap();
    await_that("the member has it again", || calls.started(0).contains(&2));
    block_on(zms.close(TIMEOUT)).unwrap();
    assert_eq!(calls.started(0), [0, 0, 1, 2], "the buffered messages have waited for the next assignment");
}

#[test]
fn a_member_with_the_consumer_protocol_stops_before_it_is_evicted() {
    gives_up_its_partition_within_the_session(&[("group.protocol", "consumer")]);
}

#[test]
fn a_static_member_stops_before_it_is_evicted() {
    gives_up_its_partition_within_the_session(&[("group.instance.id", "one")]);
}

#[test]
fn a_static_member_with_the_consumer_protocol_stops_before_it_is_evicted() {
    gives_up_its_partition_within_the_session(&[
        ("group.protocol", "consumer"),
        ("group.instance.id", "one"),
    ]);
}
