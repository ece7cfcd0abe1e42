//! A rebalance that runs without an operator, on clusters that other teams use too.

use std::process::Stdio;

use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{Background, Pool, QUICK, assert_contains, assert_found, check},
    java,
    kafka::{PlainRecord, write_records},
    resources::HEAVY,
    services::{KafkaBuilder, KafkaCluster, KafkaVersion},
    wait::await_that,
};

use crate::pools::moved_topics;

/// Only `a` and `b` are in the pool, and `b` has room for everything.
fn pool_of(a: KafkaBuilder, b: KafkaBuilder) -> Pool {
    let pool = Pool::start([a, b, KafkaCluster::builder()], "--max-replicas 100000");
    pool.fixture.done("cluster remove c");
    pool.fixture.done("cluster set a --max-replicas 200");
    pool
}

fn create(pool: &Pool, topics: &[&str]) {
    pool.create_on_a(
        &topics.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>(),
        "partitions = 20\nreplication = 1",
    );
}

fn kept(report: &Value) -> Value {
    report["kept"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| json!([it["topic"], it["checks"][0]["name"]]))
        .collect()
}

#[test]
fn it_moves_what_our_clients_use_and_retires_what_nobody_needs() {
    let _turn = HEAVY.blocking_lock();
    let pool = pool_of(KafkaCluster::builder(), KafkaCluster::builder());
    let fixture = &pool.fixture;
    let a = &pool.clusters[0];
    for topic in ["connect-offsets", "dlq.theirs", "theirs"] {
        a.create_topic(topic, 25).unwrap();
        write_records(a, topic, 0, &[PlainRecord::text("k", "state")]);
    }
    assert_contains(&fixture.done("cluster import a"), "an internal topic");
    create(&pool, &["handled", "stopped", "unread"]);
    for topic in ["handled", "stopped", "unread"] {
        fixture.done(&format!("produce {topic} x --count 4"));
    }
    for group in ["handled", "stopped"] {
        fixture.done(&format!("group add {group} --topic {group}"));
    }
    fixture.done("consume handled --max 4");

    let rebalance = format!("pool rebalance main --retire --yes {QUICK} -o json");
    let plan = fixture.run(&format!("{rebalance} --plan")).expect(5).json();
    let report = fixture.run(&rebalance).expect(32).json();
    for report in [&plan, &report] {
        assert_eq!(moved_topics(report), ["handled", "unread"], "{report:#}");
        assert_eq!(report["unused"], json!(["dlq.theirs", "theirs"]));
        assert_eq!(report["blocked"]["stopped"][0]["name"], "backlog");
        assert_eq!(report["toRetire"], json!({ "a": ["handled"] }));
        assert_eq!(report["kept"][0]["losses"], json!([{ "kind": "neverRead", "group": null, "count": 4 }]));
    }
    assert_eq!(plan["afterRetiring"][0]["replicas"], report["now"][0]["replicas"]);
    assert_eq!(["handled", "unread", "theirs"].map(|it| a.partitions(it).is_ok()), [false, true, true]);

    // A later run takes what has become safe.
    fixture.done("consume stopped --max 4");
    fixture.done("topic set theirs --adopt a");
    let report = fixture.run(&format!("{rebalance} --copy-history")).expect(0).json();
    assert_eq!(report["toRetire"], json!({ "a": ["stopped", "theirs"] }), "{report:#}");
    assert_eq!(kept(&report), json!([["unread", "consumed"]]));
    assert_contains(&fixture.done("topic tail theirs --from earliest --max 1"), "state");
}

#[test]
fn it_does_not_wait_for_a_migration_that_cannot_end() {
    let _turn = HEAVY.blocking_lock();
    let pool = pool_of(KafkaCluster::builder(), KafkaCluster::builder());
    let fixture = &pool.fixture;
    create(&pool, &["orders"]);
    fixture.done("group add billing --topic orders");
    fixture.done("produce orders x");
    let migration = fixture.background(&format!("topic migrate orders --to b {QUICK}"));
    await_that("it drains", || fixture.run("migrate status orders -o json").stdout.contains(r#""drain""#));
    drop(migration);
    let ended = fixture.run(&format!("pool rebalance main --retire --yes {QUICK}")).expect(32);
    assert_contains(&ended.stderr, "orders stays: its migration waits for 1 unread record of group billing");
}

#[test]
fn it_promises_no_retirement_on_brokers_without_a_fence() {
    let _turn = HEAVY.blocking_lock();
    let old = || KafkaCluster::builder().version(KafkaVersion::V2_2);
    let pool = pool_of(old(), old());
    create(&pool, &["first", "second"]);
    let report =
        pool.fixture.run(&format!("pool rebalance main --retire --yes {QUICK} -o json")).expect(0).json();
    assert_eq!(kept(&report), json!([["first", "write-fence"], ["second", "write-fence"]]), "{report:#}");
    assert_eq!(report["afterRetiring"], report["afterMoves"]);
}

#[test]
fn the_differences_between_its_clusters_are_reported_and_respected() {
    let _turn = HEAVY.blocking_lock();
    let a = KafkaCluster::builder().property("delete.topic.enable", "false");
    let pool = pool_of(a, KafkaCluster::builder().property("log.retention.hours", "1"));
    let fixture = &pool.fixture;
    assert_found(
        &fixture.run("doctor -o json").json(),
        "warning",
        "pool main",
        "retention.ms differs: 7d on a, 1h on b",
    );
    pool.clusters[1].create_topic("c.y", 1).unwrap();
    let created = fixture.run("topic create c_y --pool main --partitions 1").expect(0);
    assert_contains(&created.stderr, "b: excluded: its brokers reject the topic");

    fixture.done("topic create orders --cluster b --partitions 1 --register");
    fixture.done("topic set orders --standby a");
    check(
        &fixture.run("topic delete orders --yes -o json").expect(5).json(),
        "block",
        "of a delete no topics",
    );
    assert!(pool.clusters[1].partitions("orders").is_ok());
}

#[test]
fn a_share_group_that_appears_later_keeps_the_records_that_it_may_not_have_read() {
    let _turn = HEAVY.blocking_lock();
    let pool = pool_of(KafkaCluster::builder(), KafkaCluster::builder());
    let fixture = &pool.fixture;
    create(&pool, &["orders"]);
    fixture.done("group add billing --topic orders");
    fixture.done("produce orders x");
    fixture.done("consume billing --max 1");
    fixture.done(&format!("topic migrate orders --to b {QUICK}"));
    let retire = || fixture.run("topic retire orders --cluster a --plan -o json");
    retire().expect(0);
    let mut java = java::command(KafkaVersion::Current, "plain.ShareReader");
    java.args([&pool.clusters[0].direct_bootstrap(), "/dev/null", "queue"]);
    let _member = Background::start(java.stdin(Stdio::piped()));
    await_that("the share group is noticed", || retire().code == 5);
    assert_eq!(
        retire().json()[0]["losses"],
        json!([{ "kind": "unlistedGroups", "group": "queue", "count": 1 }])
    );
}

#[test]
fn a_skipped_group_keeps_its_backlog_through_a_second_migration() {
    let _turn = HEAVY.blocking_lock();
    let pool = Pool::start([(); 3].map(|()| KafkaCluster::builder()), "");
    let fixture = &pool.fixture;
    create(&pool, &["orders"]);
    fixture.done("produce orders x --count 2");
    for group in ["audit", "billing"] {
        fixture.done(&format!("group add {group} --topic orders"));
    }
    fixture.done("group reset-offsets audit --to latest");
    let migration = fixture.background(&format!("topic migrate orders --to b {QUICK}"));
    await_that("it drains", || fixture.run("migrate status orders -o json").stdout.contains(r#""drain""#));
    drop(migration);
    fixture.done(&format!("migrate skip-group orders billing {QUICK}"));
    fixture.done(&format!("topic migrate orders --to c {QUICK}"));
    let refused = fixture.run("topic retire orders --cluster a --yes -o json").expect(5).json();
    assert_eq!(refused[0]["losses"], json!([{ "kind": "unread", "group": "billing", "count": 2 }]));
}
