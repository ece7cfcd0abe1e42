//! Members whose group gives them the wrong partitions, none, or another member's retries.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use zms_integration_tests::{
    cli::assert_contains,
    kafka::{PlainRecord, write_records},
    proxy::RewritingProxy,
    recorder::Recorder,
    services::Shared,
    wait::{TIMEOUT, await_some, await_that, block_on},
};
use zms_sdk::{
    Delivery, Outcome, RetryPolicy, Subscriber, Subscription, Zms,
    consumer::Exhausted,
    status::{Cause, Health},
};

const METADATA: u8 = 3;
const JOIN_GROUP: u8 = 11;
const SYNC_GROUP: u8 = 14;

fn connect(address: &str) -> Zms {
    block_on(Zms::builder().kafka(address).connect()).unwrap()
}

fn connect_directly() -> Zms {
    connect(&Shared::get().a().bootstrap())
}

fn start_proxy() -> RewritingProxy {
    RewritingProxy::start(&Shared::get().a().direct_bootstrap()).unwrap()
}

/// Creates a topic with `records` records in each partition.
fn topic(partitions: i32, records: usize) -> String {
    let (cluster, name) = (Shared::get().a(), Shared::unique("orders"));
    cluster.create_topic(&name, partitions).unwrap();
    for partition in 0..partitions {
        write_records(cluster, &name, partition, &vec![PlainRecord::text("k", &name); records]);
    }
    name
}

fn classic(zms: &Zms, group: &str, topic: &str) -> Subscriber {
    zms.subscribe(group).topics([topic]).property("heartbeat.interval.ms", "200")
}

fn with_consumer_protocol(zms: &Zms, topic: &str) -> Subscriber {
    zms.subscribe(topic).topics([topic]).property("group.protocol", "consumer")
}

fn close<const N: usize>(handles: [Zms; N]) {
    for zms in handles {
        block_on(zms.close(TIMEOUT)).unwrap();
    }
}

fn restart_static_member_with_another_topic(assignor: &str) {
    let (old, new) = (topic(2, 0), topic(2, 5));
    let start = |topic: &str| {
        let (zms, calls) = (connect_directly(), Recorder::new());
        let subscriber =
            classic(&zms, &old, topic).instance_id("one").property("partition.assignment.strategy", assignor);
        (block_on(calls.join(subscriber)), zms, calls)
    };
    let (_member, zms, _) = start(&old);
    close([zms]);
    write_records(Shared::get().a(), &old, 0, &[PlainRecord::text("k", &old)]);
    let (_member, zms, calls) = start(&new);
    await_that("the new topic is read", || calls.count() >= 10);
    close([zms]);
    assert_eq!((calls.count(), calls.count_where(|it| it.payload() == Some(new.as_bytes()))), (10, 10));
}

#[test]
fn a_cooperative_static_member_that_restarts_with_another_topic_reads_only_that() {
    restart_static_member_with_another_topic("cooperative-sticky");
}

#[test]
fn an_eager_static_member_that_restarts_with_another_topic_reads_only_that() {
    restart_static_member_with_another_topic("range");
}

#[test]
fn partitions_that_the_leader_has_missed_are_reported_and_then_assigned() {
    let (name, proxy, calls) = (topic(3, 1), start_proxy(), Recorder::new());
    let (hidden, step) = (name.clone().into_bytes(), Arc::new(AtomicUsize::new(0)));
    // The leader requests the metadata for its first assignment between these two requests.
    proxy.proxy().before_requests(move |request| match request.get(5).copied() {
        Some(JOIN_GROUP) => _ = step.fetch_max(1, SeqCst),
        Some(SYNC_GROUP) => step.store(2, SeqCst),
        Some(METADATA) if step.load(SeqCst) == 1 => {
            if let Some(start) = request.windows(hidden.len()).rposition(|window| window == hidden) {
                request[start] = b'_';
            }
        }
        _ => {}
    });
    let zms = connect(&proxy.proxy().address());
    let member = block_on(calls.join(classic(&zms, &name, &name)));
    await_that("the health names the partitions", || {
        let is_it =
            |cause: &Cause| matches!(cause, Cause::NoProgress { partitions, .. } if *partitions == [0, 1, 2]);
        matches!(member.health(), Health::Degraded { causes } if causes.iter().any(is_it))
    });
    await_that("the group has recovered", || calls.count() == 3 && member.health() == Health::Healthy);
    close([zms]);
}

#[test]
fn a_member_without_partitions_is_ready_with_the_consumer_protocol() {
    let (name, handles) = (topic(1, 0), [connect_directly(), connect_directly()]);
    let members =
        handles.each_ref().map(|zms| block_on(Recorder::new().join(with_consumer_protocol(zms, &name))));
    assert_eq!(members.each_ref().map(|member| member.inspect().partitions.len()), [1, 0]);
    assert_eq!(members[1].health(), Health::Healthy);
    close(handles);
}

#[test]
fn a_member_that_cannot_switch_its_group_to_the_consumer_protocol_names_the_remedy() {
    let (name, [old, leaving, new]) = (topic(2, 0), [(); 3].map(|()| connect_directly()));
    // The assignor has user data from the second rebalance on.
    let members = [&old, &leaving].map(|zms| block_on(Recorder::new().join(classic(zms, &name, &name))));
    await_that("both have a partition", || members.iter().all(|it| it.inspect().partitions.len() == 1));
    close([leaving]);
    await_that("one has both", || members[0].inspect().partitions.len() == 2);
    let member = block_on(Recorder::new().attach(with_consumer_protocol(&new, &name)));
    let reason = await_some("the member fails", || match member.health() {
        Health::Failed { failure } => Some(failure.reason),
        _ => None,
    });
    assert_contains(&reason, "stop all of those members");
    close([old]);
    await_that("the remedy works", || member.inspect().partitions.len() == 2);
    close([new]);
}

fn create_failure_topics(group: &str) {
    Shared::get().a().create_topic(&format!("retry.{group}"), 18).unwrap();
    Shared::get().a().create_topic(&format!("dlq.{group}"), 1).unwrap();
}

/// Starts a member that stores a retry for every first attempt.
fn fail_once(subscriber: Subscriber, calls: &Recorder, delay: Duration) -> Subscription {
    let (calls, policy) = (calls.clone(), RetryPolicy::new().via_retry_topic().then(Exhausted::DeadLetter));
    let handler = move |delivery: Delivery| {
        calls.record(&delivery);
        if delivery.attempt() == 1 { Outcome::RetryAfter(delay) } else { Outcome::Done }
    };
    block_on(subscriber.retry(policy).handle_blocking(handler)).unwrap()
}

#[test]
fn a_retry_waits_for_a_member_that_reads_its_topic() {
    let (orders, refunds) = (topic(1, 0), topic(1, 0));
    create_failure_topics(&orders);
    let (handles, calls) = ([connect_directly(), connect_directly()], [Recorder::new(), Recorder::new()]);
    let members = [(0, &orders), (1, &refunds)].map(|(index, topic)| {
        fail_once(classic(&handles[index], &orders, topic), &calls[index], Duration::ZERO)
    });
    await_that("they share the retry topic", || members.iter().all(|it| it.inspect().partitions.len() == 10));
    write_records(Shared::get().a(), &orders, 0, &vec![PlainRecord::text("k", "order"); 14]);
    await_that("every retry has run", || calls[0].count_where(|it| it.attempt() == 2) == 14);
    close(handles);
    assert_eq!(calls.each_ref().map(Recorder::count), [28, 0]);
}

#[test]
fn a_member_that_starts_in_an_outage_finds_out_whether_it_has_a_retry_topic() {
    let (with_retries, without, proxy) = (topic(1, 1), topic(1, 0), start_proxy());
    create_failure_topics(&with_retries);
    let (zms, calls) = (connect_directly(), Recorder::new());
    let member =
        fail_once(classic(&zms, &with_retries, &with_retries), &Recorder::new(), Duration::from_secs(5));
    await_that("the retry is stored", || member.inspect().counts.stored_retries == 1);
    close([zms]);

    proxy.proxy().cut();
    let zms = connect(&proxy.proxy().address());
    let members = [&with_retries, &without].map(|name| block_on(calls.attach(classic(&zms, name, name))));
    proxy.proxy().restore().unwrap();
    await_that("the retry runs", || calls.count_where(|it| it.attempt() == 2) == 1);
    await_that("both are healthy", || members.iter().all(|member| member.health() == Health::Healthy));
    assert_eq!(members.each_ref().map(|member| member.inspect().partitions.len()), [19, 1]);
    close([zms]);
}
