//! Rebalances and drains in a pool of its own.

use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{Pool, QUICK, assert_contains},
    services::{KafkaCluster, KafkaVersion},
    wait::await_that,
};

pub(crate) fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}-{number}")).collect()
}

pub(crate) fn moved_topics(plan: &Value) -> Vec<&str> {
    let topics = plan["moves"].as_array().unwrap().iter().flat_map(|it| it["topics"].as_array().unwrap());
    topics.map(|topic| topic.as_str().unwrap()).collect()
}

#[test]
fn a_rebalance_respects_groups_standbys_and_checks_and_resumes() {
    let pool = Pool::start([(); 3].map(|()| KafkaCluster::builder()), "--max-replicas 200");
    let fixture = &pool.fixture;
    pool.create_on_a(&names("small", 12), "partitions = 4");
    pool.create_on_a(&["left", "right", "guarded", "kept"].map(String::from), "partitions = 10");
    pool.create_on_a(&["state".to_owned()], "partitions = 12\nconfig.cleanup.policy = 'compact'");
    fixture.done("produce state value --key k");
    fixture.done("group add both --topic left,right");
    fixture.done("topic set guarded --standby b");

    let rebalance = format!("pool rebalance main --exclude kep* {QUICK} -o json");
    let plan = fixture.run(&format!("{rebalance} --plan")).expect(0).json();
    assert_eq!(
        json!([plan["level"], plan["blocked"]["state"][0]["status"]]),
        json!([true, "block"]),
        "{plan:#}"
    );
    assert!(!moved_topics(&plan).contains(&"kept") && !moved_topics(&plan).contains(&"state"), "{plan:#}");
    assert_contains(&fixture.run(&format!("{rebalance} --retire")).expect(5).stderr, "add --yes");
    assert_eq!(pool.column("topics").map(f64::to_bits), [17.0, 0.0, 0.0].map(f64::to_bits));

    let silent = "/zms/topic/left/10.0.0.1||silent||1||now||1";
    fixture.register(silent, r#"{"proto":5,"role":"producer"}"#);
    let killed = fixture.background(&format!("{rebalance} --max-moves 1"));
    await_that("the linked topics have started", || {
        ["left", "right"]
            .iter()
            .all(|it| fixture.run(&format!("migrate status {it} -o json")).stdout.contains("\"to\""))
    });
    drop(killed);
    fixture.unregister(silent);

    let ended = fixture.run(&rebalance).expect(0).json();
    assert_eq!(ended["moves"][0]["resumed"], true, "{ended:#}");
    assert_eq!(pool.cluster_of("left"), pool.cluster_of("right"));
    assert_ne!(pool.cluster_of("guarded"), "b");
    assert_eq!([pool.cluster_of("kept"), pool.cluster_of("state")], ["a", "a"]);
    assert!(pool.column("former")[0] > 0.0, "nothing is deleted unasked");

    let misspelt = fixture.run(&format!("{rebalance} --retire --yes --exclude smal-1")).expect(5);
    assert_contains(&misspelt.stderr, "matches no topic");
    let retired = fixture.run(&format!("{rebalance} --retire --yes")).expect(0).json();
    assert_eq!(moved_topics(&retired), [""; 0], "a second plan is empty");
    assert!(pool.column("former").iter().all(|former| *former == 0.0), "{retired:#}");

    fixture.done("cluster set b --max-replicas 1");
    assert_contains(&fixture.run(&rebalance).expect(32).stderr, "b stays above its limit");
}

#[test]
fn a_drain_names_the_stopped_group_that_it_waits_for() {
    let pool = Pool::start([(); 3].map(|()| KafkaCluster::builder()), "");
    let fixture = &pool.fixture;
    pool.create_on_a(&["orders".to_owned()], "partitions = 1");
    fixture.done("group add billing --topic orders");
    fixture.done("produce orders x");
    let mut drain = fixture.background("cluster drain a --to-pool main");
    let mut log = drain.stderr_lines();
    log.await_containing("waiting: orders: group billing has up to 1 unread message");
    fixture.done("consume billing --max 1");
    drain.wait().expect(0);
}

#[test]
fn a_drain_spreads_replicated_topics_within_the_limits_of_healthy_clusters() {
    let old = KafkaCluster::builder().version(KafkaVersion::V2_8);
    let builders = [old, KafkaCluster::builder(), KafkaCluster::builder()].map(|builder| builder.brokers(2));
    let pool = Pool::start(builders, "");
    let fixture = &pool.fixture;
    pool.create_on_a(&names("orders", 6), "partitions = 3\nreplication = 2");
    fixture.done("produce orders-0 x --count 600");
    let peak = pool.column("peakRate")[0];
    assert!(peak > 0.0 && peak <= 20.0, "600 messages in a minute, on two replicas: {peak}");
    fixture.done("cluster set b --max-replicas 12");
    fixture.done("cluster set c --max-replicas 18");

    // Without its timers, this ends only if the leaders confirm that their followers have every record.
    let drain = "cluster drain a --to-pool main --replica-lag 1h --linger 1h";
    assert_contains(&fixture.run(&format!("{drain} --plan")).expect(5).stdout, "would exceed its limit");
    assert_contains(
        &fixture.run(drain).expect(32).stdout,
        "5 of 6 topics are on other clusters of pool main",
    );
    assert_eq!(pool.column("replicas")[1..].iter().sum::<f64>().to_bits(), 30_f64.to_bits());

    fixture.done("cluster set b --max-replicas 100");
    fixture.done("cluster set c --max-replicas 1000");
    pool.clusters[2].broker(1).stop().unwrap();
    await_that("the broker is missed", || {
        fixture.run("pool show main").stdout.contains("brokers are down: 2")
    });
    let created = fixture.run("topic create refunds --pool main --partitions 1").expect(0);
    assert_contains(&created.stderr, "c: excluded: brokers are down");
    pool.clusters[2].broker(1).restart().unwrap();
    await_that("the drain ends", || fixture.run(drain).code == 0);
    fixture.done(&format!("topic retire {} --cluster a --yes --accept-loss", names("orders", 6).join(" ")));
    assert!(pool.column("topics")[0] == 0.0 && pool.clusters[0].partitions("orders-0").is_err());
}
