//! Drains, histories and partition increases report what has happened.

use serde_json::json;
use zms_integration_tests::{
    cli::{QUICK, assert_found, check},
    deployment::Deployment,
    kafka::client_with,
    services::{KafkaCluster, Shared},
    wait::await_that,
};

#[test]
fn a_drain_moves_a_statistics_topic_in_fast_mode_and_the_others_in_order() {
    // The topic's name is fixed, so the clusters cannot be shared.
    let clusters = [(); 2].map(|()| KafkaCluster::start(1).unwrap());
    let fixture = Deployment::new(&clusters[0], &clusters[1], "");
    fixture.done("topic create statistic_topic_producerinfo --cluster a --partitions 1 --register");
    let plans = fixture.run("cluster drain a --to b --plan -o json").expect(0).json();
    assert_eq!([&plans[0]["mode"], &plans[1]["mode"]], ["ordered", "fast"]);
    let drained = fixture.run(&format!("cluster drain a --to b --copy-history {QUICK}")).expect(0);
    assert!(drained.stdout.contains("2 of 2 topics") && !drained.stderr.contains(": idle"), "{drained:?}");
}

#[test]
fn the_history_has_modes_initiators_and_partition_increases() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.migrate("--mode strict").expect(0);
    fixture.done(&format!("topic migrate $T --to a {QUICK}"));
    fixture.done("topic grow $T --partitions 3");
    let history = fixture.run("migrate history $T -o json").expect(0).json();
    let rows = history.as_array().unwrap().iter().map(|row| json!([row["mode"], row["begunBy"].is_string()]));
    assert_eq!(json!(rows.collect::<Vec<_>>()), json!([["strict", true], ["ordered", true]]));
    assert!(fixture.done("migrate history $T").lines().last().unwrap().contains("grown"));
}

#[test]
fn partitions_that_a_member_with_old_metadata_leaves_unread_are_reported() {
    use rdkafka::{
        Message as _,
        consumer::{BaseConsumer, Consumer as _},
    };

    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T --topic $T");
    // Like a Java consumer, it registers without data and keeps its metadata for five minutes.
    fixture
        .register("/zms/consumergroup/$T/127.0.0.1||DEFAULT_CONSUMER||1.0||2026-01-01T00:00:00.000||1", "");
    let join = |partitions| {
        let properties = [("group.id", fixture.topic.as_str()), ("auto.offset.reset", "earliest")];
        let member: BaseConsumer = client_with(fixture.source(), &properties).create().unwrap();
        member.subscribe(&[&fixture.topic]).unwrap();
        await_that("the member has every partition", || {
            member.poll(std::time::Duration::from_millis(50));
            member.assignment().unwrap().count() == partitions
        });
        member
    };
    let member = join(2);
    let grow = "topic grow $T --partitions 4 --accept-unordered-clients";
    check(&fixture.run(&format!("{grow} --plan -o json")).json(), "warn", "new partitions stay unread");
    assert!(fixture.run(grow).expect(0).stderr.contains("new partitions stay unread"));
    let report = fixture.run("doctor --wait 5s -o json").json();
    assert_found(&report, "warning", &fixture.expand("group $T"), "has no owner for partitions 2, 3");

    drop(member);
    let restarted = join(4);
    assert!(!fixture.run("doctor --wait 5s").stdout.contains("has no owner"));
    for partition in [2, 3] {
        fixture.done(&format!("produce $T new --partition {partition} --count 5"));
    }
    let mut received = Vec::new();
    await_that("the member receives the messages of the new partitions", || {
        let message = restarted.poll(std::time::Duration::from_millis(50)).and_then(Result::ok);
        received.extend(message.map(|it| it.partition()));
        received.len() == 10
    });
    received.sort_unstable();
    assert_eq!(received, [[2; 5], [3; 5]].concat());
}
