//! Rates of clients that report none, and warnings about settings that Java ignores.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use rdkafka::{
    consumer::{BaseConsumer, Consumer},
    mocking::MockCluster,
    producer::{BaseRecord, DefaultProducerContext, ThreadedProducer},
};
use serde_json::{Value, json};
use zms_integration_tests::{
    child::Lines,
    cli::{Background, Operator, QUICK, Repeating, add_statistics_topics, assert_found, client, row},
    java::ZmsService,
    services::{KafkaCluster, Shared},
    wait::await_that,
};

const TICK: Duration = Duration::from_millis(20);

/// Registers the clusters a and b, and a topic and group of one name on a, in the format that Java reads.
fn deployment(a: &KafkaCluster) -> (Operator, String) {
    let (operator, name) = (Operator::new(), Shared::unique("orders"));
    a.create_topic(&name, 2).unwrap();
    for command in [
        ["cluster", "add", "a", "--bootstrap", &a.bootstrap()],
        ["cluster", "add", "b", "--bootstrap", &Shared::get().b().bootstrap()],
        ["topic", "add", &name, "--cluster", "a"],
        ["group", "add", &name, "--topic", &name],
    ] {
        operator.done(&[&command[..], &["--format", "properties"]].concat());
    }
    (operator, name)
}

fn plain_producer(cluster: &KafkaCluster, topic: &str, sent: &Arc<AtomicUsize>) -> Repeating {
    let producer: ThreadedProducer<DefaultProducerContext> = client(cluster).create().unwrap();
    let (topic, sent) = (topic.to_owned(), Arc::clone(sent));
    Repeating::every(TICK, move || {
        let key = sent.fetch_add(1, Ordering::Relaxed).to_string();
        producer.send(BaseRecord::to(&topic).key(&key).payload("value")).unwrap();
    })
}

/// Repeats `top --once` until the topic's and the group's rates are within a quarter of those at which `counts` grew
/// meanwhile. One run can miss that on a busy machine, because it samples only a part of its own duration.
#[track_caller]
fn await_rates(operator: &Operator, arguments: &[&str], counts: impl Fn() -> [usize; 2]) -> [Value; 2] {
    let mut rows = [Value::Null, Value::Null];
    await_that("top shows the measured rates", || {
        let (start, before) = (Instant::now(), counts());
        let top = operator.json(&[&["top", "--once", "-o", "json"], arguments].concat());
        let (seconds, after) = (start.elapsed().as_secs_f64(), counts());
        rows = ["topics", "groups"].map(|table| top[table][0].clone());
        (0..2).all(|index| {
            let measured = f64::from(u32::try_from(after[index] - before[index]).unwrap()) / seconds;
            eprintln!("measured {measured:.1}: {}", rows[index]);
            rows[index]["rate"].as_f64().is_some_and(|rate| (rate - measured).abs() < measured / 4.0)
        })
    });
    rows
}

fn watch(operator: &Operator, rule: &str, arguments: &[&str]) -> Background {
    operator.background(&[&["watch", "--once", "--every", "500ms", "--rule", rule], arguments].concat())
}

#[test]
fn java_clients_have_their_whole_rate_and_no_invented_failure_rate() {
    let (operator, name) = deployment(Shared::oldest());
    add_statistics_topics(&operator);
    let consumer = ZmsService::consumer(&operator.registry, &name).start();
    let producers =
        ["one", "two"].map(|it| ZmsService::producer(&operator.registry, &name).name(it).rate(50).start());
    let stopped = format!("rate({name}) < 1");
    await_that("the consumer works", || !consumer.handled().is_empty());
    let working = watch(&operator, &stopped, &[]);
    await_that("both producers have reported", || {
        operator.json(&["top", "--once", "-o", "json", "--window", "1s", &name])["topics"][0]["failures"]
            == 0.0
    });
    let failures = watch(&operator, &format!("failures({name}) > 0"), &["--wait", "5s"]);

    let counts = || [producers.iter().map(|it| it.acknowledged().len()).sum(), consumer.handled().len()];
    let [topic, group] = await_rates(&operator, &[&name, "--window", "3s"], counts);
    assert_eq!(topic["instances"], 2);
    assert_eq!(json!([group["instances"], group["source"], group["failures"]]), json!([1, "offsets", null]));
    working.wait().expect(0);
    failures.wait().expect(8);

    consumer.stop();
    let fired = watch(&operator, &stopped, &["--window", "1s"]).wait().expect(22);
    assert!(fired.stdout.contains("(now 0, source: offsets)"), "{fired:?}");
}

#[test]
fn plain_clients_are_measured_without_statistics_topics_and_across_a_gate() {
    let (a, b) = (Shared::get().a(), Shared::get().b());
    let (operator, name) = deployment(a);
    b.create_topic(&name, 1).unwrap();
    operator.done(&["topic", "set", &name, "--gate-addresses", "10.0.0.1", "--gate-cluster", "b", "--force"]);
    let counts: [Arc<AtomicUsize>; 2] = Default::default();
    let _producers = [a, b].map(|cluster| plain_producer(cluster, &name, &counts[0]));
    // It commits every 5 s by default.
    let consumer: BaseConsumer = client(a).set("group.id", &name).create().unwrap();
    consumer.subscribe(&[&name]).unwrap();
    let handled = Arc::clone(&counts[1]);
    let consumer = Repeating::every(TICK, move || {
        let records = std::iter::from_fn(|| consumer.poll(Duration::ZERO)).flatten();
        handled.fetch_add(records.count(), Ordering::Relaxed);
    });
    let counts = || counts.each_ref().map(|count| count.load(Ordering::Relaxed));
    await_that("the consumer works", || counts()[1] > 0);

    let stopped = format!("rate({name}) < 1");
    let working = watch(&operator, &stopped, &[]);
    let [topic, group] = await_rates(&operator, &[], counts);
    assert_eq!(json!([topic["source"], topic["failures"], group["instances"]]), json!(["offsets", null, 1]));
    working.wait().expect(0);
    drop(consumer);
    watch(&operator, &stopped, &["--window", "1s"]).wait().expect(22);
}

/// Reads the stream of `top` until the group has this cluster and lag and both rates are known. No rate may be positive.
#[track_caller]
fn await_idle(lines: &mut Lines, cluster: &str, lag: i64) {
    await_that("top shows the change", || {
        let top: Value = serde_json::from_str(&lines.await_next()).unwrap();
        let rows = [&top["topics"][0], &top["groups"][0]];
        assert!(rows.iter().all(|row| row["rate"].is_null() || row["rate"] == 0.0), "{top}");
        rows.iter().all(|row| row["rate"] == 0.0 && row["cluster"] == cluster) && rows[1]["lag"] == lag
    });
}

#[test]
fn offset_resets_and_copied_history_are_not_traffic() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("2");
    operator.feed(&["produce", &name], &"record\n".repeat(500)).expect(0);
    let mut top = operator.background(&["top", "-o", "json", "--every", "300ms", "--window", "1s"]);
    let mut lines = top.stdout_lines();
    await_idle(&mut lines, "a", 500);
    for (to, lag) in [("latest", 0), ("earliest", 500), ("latest", 0)] {
        operator.done(&["group", "reset-offsets", &name, "--to", to]);
        await_idle(&mut lines, "a", lag);
    }
    operator.run_line(&format!("topic migrate {name} --to b --copy-history {QUICK}")).expect(0);
    await_idle(&mut lines, "b", 0);
}

#[test]
fn unreadable_offsets_are_unknown_and_leave_other_topics_measured() {
    let (operator, cluster, user) = (Operator::new(), Shared::authorized(), Shared::unique_user());
    operator.add_cluster_as(&user, "a", cluster);
    let [busy, idle, denied] = ["busy", "idle", "denied"].map(Shared::unique);
    for topic in [&busy, &idle, &denied] {
        cluster.create_topic(topic, 2).unwrap();
        operator.done(&["topic", "add", topic, "--cluster", "a"]);
    }
    for topic in [&busy, &idle] {
        cluster.acls().add(&format!("allow {user} Describe topic {topic}"));
    }
    operator.done(&["group", "add", &denied, "--topic", &busy]);
    let missing: Vec<_> = (0..20).map(|number| format!("/zms/topic/missing-{number}")).collect();
    operator.create_nodes(&missing.iter().map(|path| (path.as_str(), "clusterName=a")).collect::<Vec<_>>());
    let _producer = plain_producer(cluster, &busy, &Arc::default());

    await_that("the busy topic has a rate", || {
        let ended = operator.run(&["top", "--once", "-o", "json", "--window", "1s"]).expect(0);
        assert!(ended.stderr.contains("lacks Describe"), "{ended:?}");
        let top = ended.json();
        let rate = |topic: &str| row(&top["topics"], "topic", topic)["rate"].as_f64();
        assert_eq!([rate(&denied), rate("missing-7"), top["groups"][0]["rate"].as_f64()], [None; 3]);
        rate(&busy) > Some(0.0) && rate(&idle) == Some(0.0)
    });
    let rules = ["rate", "send_rate"]
        .map(|metric| watch(&operator, &format!("{metric}({denied}) < 1"), &["--wait", "5s"]));
    for rule in rules {
        assert_eq!(rule.wait().expect(5).stdout, "");
    }
}

#[test]
fn thousands_of_partitions_are_sampled_beside_a_cluster_that_is_down() {
    let operator = Operator::new();
    let (large, down) = (MockCluster::new(3).unwrap(), MockCluster::new(1).unwrap());
    down.broker_down(1).unwrap();
    for (name, cluster) in [("large", &large), ("down", &down)] {
        let bootstrap = cluster.bootstrap_servers();
        operator.done(&["cluster", "add", name, "--no-kafka-id", "--bootstrap", &bootstrap]);
    }
    operator.done(&["topic", "add", "lost", "--cluster", "down"]);
    let mut nodes = Vec::new();
    for number in 0..10 {
        large.create_topic(&format!("t{number}"), 300, 1).unwrap();
        nodes.push((format!("/zms/topic/t{number}"), "clusterName=large"));
    }
    // One timeout for each of these groups would exceed the limit of a command.
    nodes.extend(
        (0..200)
            .map(|number| (format!("/zms/consumergroup/g{number}"), "clusterName=down\nbindingTopic=lost")),
    );
    operator.create_nodes(&nodes.iter().map(|(path, data)| (path.as_str(), *data)).collect::<Vec<_>>());

    let rule = watch(&operator, "rate(g0) < 1", &["--wait", "4s"]);
    let ended = operator.run(&["top", "--once", "-o", "json", "--window", "1s", "--wait", "5s"]).expect(0);
    assert_eq!(ended.stderr.matches("cluster down: cannot read").count(), 1, "{}", ended.stderr);
    let top = ended.json();
    let rows: Vec<_> = ["topics", "groups"].iter().flat_map(|table| top[table].as_array().unwrap()).collect();
    assert_eq!(rows.len(), 211);
    for row in rows {
        assert_eq!(
            row["rate"].as_f64(),
            (row["cluster"] == "large").then_some(0.0),
            "{row}: {}",
            ended.stderr
        );
    }
    rule.wait().expect(8);
}

#[test]
fn settings_that_java_ignores_are_reported_while_it_is_registered() {
    let (operator, topic) = deployment(Shared::oldest());
    let group = Shared::unique("late");
    let stderr = |verb, arguments: &[&str]| {
        operator.run(&[&["group", verb, &group], arguments].concat()).expect(0).stderr
    };
    let added = stderr("add", &["--topic", &topic, "--consume-from", "latest", "--format", "properties"]);
    assert!(added.contains("would ignore consumeFrom=latest"), "{added}");
    assert_eq!(stderr("show", &[]), "");

    // The printed remedy keeps Java from starting at offset 0.
    let producer = ZmsService::producer(&operator.registry, &topic).start();
    await_that("both partitions have a backlog", || {
        (0..2).all(|id| producer.acknowledged().iter().any(|it| it.partition == id))
    });
    stderr("reset-offsets", &["--to", "latest"]);
    let consumer = ZmsService::consumer(&operator.registry, &group).start();

    let set = stderr("set", &["--suspend", "--consumer", "fetch.min.bytes=2"]);
    let handled = consumer.handled().len();
    await_that("Java consumes while suspended", || consumer.handled().len() > handled + 50);
    assert!(consumer.handled().iter().all(|record| record.offset > 0));
    let (shown, report) = (stderr("show", &[]), operator.run(&["doctor", "-o", "json"]).json());
    for words in ["ignore suspend", "ignore consumeFrom=latest", "ignore fetch.min.bytes"] {
        assert!(set.contains(words) && shown.contains(words), "{set}\n{shown}");
        assert_found(&report, "warning", &format!("group {group}"), words);
    }
    // Java deletes its registration while it restarts for this change.
    let set = stderr("set", &["--broadcast"]);
    assert!(set.contains("ignore broadcast"), "{set}");
}
