//! Members that lose their coordinator for longer than a session.

use std::time::Duration;

use zms_integration_tests::{
    kafka::{PlainRecord, write_records},
    proxy::RewritingProxy,
    recorder::Recorder,
    services::Shared,
    wait::{TIMEOUT, await_that, block_on, eventually_within},
};
use zms_sdk::Zms;

/// The brokers' session for the group protocol `consumer`, and librdkafka's default for the classic one.
const SESSION: Duration = Duration::from_secs(45);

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
