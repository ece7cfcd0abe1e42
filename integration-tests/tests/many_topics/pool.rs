//! Three clusters, of which one starts with every topic.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use zms_integration_tests::{
    cli::{Pool, REQUEST_TIMEOUT, admin},
    deployment::{Pace, Workload},
    guarantees::Check,
    services::KafkaCluster,
    wait::{TIMEOUT, await_that, block_on},
};
use zms_sdk::{Message, Zms};

const TOPICS: usize = 300;
const BUSY: usize = 20;
const PARTITIONS: usize = 3;
/// The senders of each busy topic, and their pause on the busiest. Together they send about 50 messages a
/// second. Ten times as many leave a debug build of the rebalance too little of two cores.
const SENDERS: u16 = 3;
const SHORTEST_PAUSE: Duration = Duration::from_millis(200);

#[test]
fn one_rebalance_levels_the_pool_under_load_and_frees_the_first_cluster() {
    let pool = Pool::start([(); 3].map(|()| KafkaCluster::builder()), "--max-replicas 1200");
    let topics: Vec<_> = (0..TOPICS).map(|number| format!("orders-{number}")).collect();
    pool.create_on_a(&topics, &format!("partitions = {PARTITIONS}"));
    let groups: String =
        topics[..BUSY].iter().map(|it| ["[groups.", it, "]\ntopics = ['", it, "']\n"].concat()).collect();
    pool.fixture.operator.feed(&["apply", "-"], &groups).expect(0);

    let connect = |instance: &str| {
        let builder = Zms::builder().zookeeper(&pool.fixture.operator.registry).instance(instance);
        block_on(builder.without_snapshot().without_statistics().connect()).unwrap()
    };
    let (producer, consumer) = (connect("producer"), connect("consumer"));
    let workloads: Vec<_> =
        topics[..BUSY].iter().map(|it| Workload::named(&[it], it, Check::CLEAN)).collect();
    let members: Vec<_> = workloads
        .iter()
        .map(|it| block_on(it.attach_blocking(consumer.subscribe(it.group().as_str()))))
        .collect();
    await_that("the members are ready", || members.iter().all(|member| member.health().is_ready()));
    // The busiest topic has about ten times the rate of the quietest.
    let loads = (1..).zip(&workloads).map(|(rank, workload)| {
        let pace = Pace::Sequential { pause: SHORTEST_PAUSE * rank };
        block_on(workload.load("load").keys(SENDERS).pace(pace).start(&[&producer]))
    });
    let loads: Vec<_> = loads.collect();
    // The rate is that of the last minute, so it is steady once the load is as old.
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(60) {
        block_on(loads[BUSY - 1].until_progress(5));
    }
    let limit = (pool.column("peakRate")[0] / 0.75).ceil();
    for cluster in ["a", "b", "c"] {
        pool.fixture.done(&format!("cluster set {cluster} --max-rate {limit}"));
    }

    let started = Instant::now();
    let rebalance = pool.fixture.background("pool rebalance main --retire --yes -o json");
    let report = rebalance.wait_within(Duration::from_secs(600)).expect(0).json();
    let took = started.elapsed();
    for load in loads {
        block_on(load.until_progress(5));
        block_on(load.finish_without_failures());
    }
    for workload in &workloads {
        block_on(workload.assert_handled_once());
    }
    // Their threads must not run while the process exits.
    for zms in [producer, consumer] {
        block_on(zms.close(TIMEOUT)).unwrap();
    }

    let column =
        |table: &str, key: &str| [0, 1, 2].map(|cluster| report[table][cluster][key].as_f64().unwrap());
    let metadata = admin(&pool.clusters[0]).inner().fetch_metadata(None, REQUEST_TIMEOUT).unwrap();
    let own = metadata.topics().iter().filter(|topic| topic.name().starts_with("orders-"));
    let partitions: usize = own.map(|topic| topic.partitions().len()).sum();
    println!(
        "{} moves in {took:.0?}; loads {:?} before, {:?} planned, {:?} after; {partitions} partitions on a",
        report["moves"].as_array().unwrap().len(),
        column("before", "load"),
        column("afterRetiring", "load"),
        column("now", "load"),
    );
    let loads = column("now", "load");
    let mean = loads.iter().sum::<f64>() / 3.0;
    assert!(loads.iter().all(|load| (load - mean).abs() <= 10.0), "{loads:?}");
    assert!(partitions.abs_diff(TOPICS * PARTITIONS / 3) <= TOPICS * PARTITIONS / 20, "{partitions}");
}

/// Every topic has a record, and only every tenth has a group that has passed it.
#[test]
fn a_plan_examines_a_thousand_topics() {
    let pool = Pool::start([(); 3].map(|()| KafkaCluster::builder()), "--max-replicas 2000");
    let fixture = &pool.fixture;
    let topics: Vec<_> = (0..1000).map(|number| format!("orders-{number}")).collect();
    pool.create_on_a(&topics, "partitions = 1");
    let groups: String =
        topics.iter().step_by(10).map(|it| ["[groups.", it, "]\ntopics = ['", it, "']\n"].concat()).collect();
    fixture.operator.feed(&["apply", "-"], &groups).expect(0);
    let builder =
        Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot().without_statistics();
    let zms = block_on(builder.connect()).unwrap();
    for topic in &topics {
        block_on(zms.send(topic, Message::new("paid"))).unwrap();
    }
    block_on(zms.close(TIMEOUT)).unwrap();
    // A group on which the SDK has never run counts as plain, and a rebalance leaves its topic in place.
    let consumers: Vec<_> = topics.iter().step_by(10).map(|it| format!("consume {it} --max 1")).collect();
    for commands in consumers.chunks(10) {
        let running: Vec<_> = commands.iter().map(|command| fixture.background(command)).collect();
        for consumer in running {
            consumer.wait().expect(0);
        }
    }

    let plan = |label: &str| {
        let started = Instant::now();
        let command = fixture.background("pool rebalance main --retire --plan -o json");
        let plan = command.wait_within(Duration::from_secs(600)).expect(0).json();
        let deleted = plan["toRetire"]["a"].as_array().unwrap().iter().map(|topic| (topic.to_string(), true));
        let kept = plan["kept"].as_array().unwrap().iter().map(|row| (row["topic"].to_string(), false));
        let is_deleted: BTreeMap<_, _> = deleted.chain(kept).collect();
        println!("{label}: {} copies examined in {:.1?}", is_deleted.len(), started.elapsed());
        is_deleted
    };
    let predicted = plan("before the moves");
    fixture.background("pool rebalance main").wait_within(Duration::from_mins(20)).expect(0);
    let mut found = plan("after the moves");
    // The run makes a plan of its own, which differs by a few moves once the brokers have internal topics.
    found.retain(|topic, _| predicted.contains_key(topic));
    assert!(found.len() > 600 && found.values().any(|is_deleted| *is_deleted), "{found:?}");
    for (topic, is_deleted) in found {
        assert_eq!(is_deleted, predicted[&topic], "{topic}");
    }
}
