//! Manual switches, for groups that are stopped or cannot reach the old cluster.

use zms_integration_tests::{
    cli::assert_contains,
    kafka::{PlainRecord, write_records},
    wait::await_that,
};
use zms_sdk::Zms;

use super::topic::Topic;

/// The group is stopped, and has ten messages on `a` and five on `b`.
fn switched() -> Topic {
    let topic = Topic::new("");
    topic.fixture.create(topic.fixture.target(), "--cluster b");
    topic.fixture.done("group add $T --topic $T");
    topic.send(10);
    topic.switch("b");
    topic.send(5);
    topic
}

#[test]
fn a_stopped_group_finishes_the_old_cluster_when_it_starts() {
    let topic = switched();
    assert_contains(&topic.fixture.run("group set $T --cluster b").expect(0).stderr, "start its consumers");
    assert_contains(&topic.lag(), "total lag 15");
    assert_contains(&topic.fixture.run("cluster remove a").expect(5).stderr, "10 unread records");
    topic.switch("a");
    topic.fixture.done("group set $T --cluster a");
    topic.send(5);
    topic.read(Zms::subscribe).expect(0..20);
    assert_contains(&topic.lag(), "total lag 0");
}

#[test]
fn a_group_waits_for_a_dead_cluster_until_an_operator_accepts_the_loss() {
    let topic = switched();
    topic.fixture.done("group set $T --cluster b");
    topic.way_to_a().cut();
    let reader = topic.read(Zms::subscribe);
    await_that("the health names the cluster", || reader.waits_for("a"));
    topic.fixture.done("group set $T --cluster b --accept-loss");
    await_that("the new messages are handled", || reader.calls.finished().len() == 5);
    reader.stop().assert_once(10..15);
}

#[test]
fn a_switch_that_would_strand_the_backlog_of_a_java_consumer_is_refused() {
    let topic = switched();
    topic.fixture.register("/zms/consumergroup/$T/127.0.0.1||java||1.0.0||2026-01-01T00:00:00.000||1", "");
    let refusal = topic.fixture.run("group set $T --cluster b").expect(5).stderr;
    assert_contains(&refusal, "10 unread records");
    assert_contains(&refusal, "--accept-loss");
    topic.fixture.done("group set $T --cluster b --accept-loss");
}

#[test]
fn a_stopped_group_is_switched_with_its_backlog_only_if_its_commits_are_those_of_this_release() {
    let topic = Topic::new("");
    topic.fixture.create(topic.fixture.target(), "--cluster b");
    topic.fixture.done("group add $T --topic $T");
    topic.send(4);
    topic.read(Zms::subscribe).expect(0..4);
    topic.send(6);
    topic.fixture.done("group add $T-java --topic $T");
    // Like ZMS's consumers, this command commits without metadata.
    topic.fixture.done("group reset-offsets $T-java --to earliest");
    topic.switch("b");

    assert_contains(
        &topic.fixture.run("group set $T-java --cluster b").expect(5).stderr,
        "10 unread records",
    );
    topic.fixture.done("group set $T --cluster b");
    topic.read(Zms::subscribe).expect(4..10);
}

#[test]
fn the_end_of_a_gray_release_that_would_strand_records_is_refused() {
    let topic = Topic::new("");
    topic.fixture.create(topic.fixture.target(), "--cluster b");
    topic.fixture.done("group add $T --topic $T");
    topic.fixture.done("group reset-offsets $T --to earliest");
    topic.fixture.done("topic set $T --gate-addresses 192.0.2.1 --gate-cluster b");
    write_records(topic.fixture.target(), &topic.fixture.topic, 0, &[PlainRecord::text("key", "gray")]);
    assert_contains(&topic.fixture.run("topic set $T --no-gate").expect(5).stderr, "1 unread record");
    topic.fixture.done("topic set $T --no-gate --force");
}
