//! The command, and the data that it serves.

use std::{net::TcpListener, time::Duration};

use rustix::process::Signal;
use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{Operator, Repeating, Server, add_statistics_topics, assert_contains, assert_found},
    services::{KafkaCluster, Shared},
    wait::await_that,
};

#[test]
fn a_signal_ends_the_command_and_a_bad_address_is_an_error() {
    let operator = Operator::with_clusters();
    for signal in [Signal::INT, Signal::TERM] {
        let mut server = Server::start(&operator);
        assert_contains(&server.get("/").body, "<title>zmsctl</title>");
        server.process.signal(signal);
        server.process.wait().expect(0);
    }
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let refused = operator.run(&["serve", "--listen", &address]).expect(1);
    assert_contains(&refused.stderr, &format!("cannot listen on {address}"));
    assert_contains(&operator.run(&["serve", "--listen", "80"]).expect(2).stderr, "an IP address and a port");
}

#[test]
fn json_and_metrics_follow_the_traffic() {
    let operator = Operator::with_clusters();
    let server = Server::start(&operator);
    server.await_current();
    let name = operator.topic_and_group("2");
    operator.feed(&["produce", &name], "one\ntwo\nthree\n").expect(0);

    let groups = server.await_json(&format!("/api/groups?topics={name}"), |page| page["rows"][0]["lag"] == 3);
    assert_eq!((&groups["rows"][0]["group"], &groups["rows"][0]["cluster"]), (&json!(name), &json!("a")));
    server.await_json(&format!("/api/history?group={name}"), |history| {
        history["series"][0]["lag"].as_array().is_some_and(|lags| lags.contains(&json!(3.0)))
    });
    let lag = format!("\nzmsctl_group_lag{{group=\"{name}\",cluster=\"a\"}} 3\n");
    await_that("the metrics have the lag", || {
        let metrics = server.get("/metrics").body;
        metrics.contains(&lag) && metrics.contains("\nzmsctl_registry_connected 1\n")
    });

    let (producer, topic) = (Operator { registry: operator.registry.clone() }, name.clone());
    let traffic =
        Repeating::every(Duration::from_millis(200), move || drop(producer.done(&["produce", &topic, "x"])));
    server.await_json("/api/topics", |page| page["rows"][0]["rate"].as_f64() > Some(0.0));
    drop(traffic);

    // The statistics topics are added while the server runs.
    add_statistics_topics(&operator);
    let report = json!({
        "clientInfo": { "clientName": name },
        "meters": [{ "type": "messageSuccessRate", "min1Rate": 1.0 }],
        "timers": [{ "type": "sendCostRate", "percent99": 9.5 }],
    });
    let reporter = Operator { registry: operator.registry.clone() };
    let reports = Repeating::every(Duration::from_secs(2), move || {
        reporter.done(&["produce", "statistic_topic_producerinfo", &report.to_string()]);
    });
    server.await_json(&format!("/api/topics?topic={name}"), |page| page["rows"][0]["p99Ms"] == 9.5);
    drop(reports);

    let missing = Shared::unique("missing");
    operator.done(&["topic", "add", &missing, "--cluster", "a"]);
    let findings =
        server.await_json(&format!("/api/findings?severity=error&q={missing}"), |page| page["matched"] == 1);
    assert_found(&json!({ "findings": findings["rows"] }), "error", &format!("topic {missing}"), "cluster a");

    let refused = server.request("GET /api/topics?sort=size", "localhost");
    assert_eq!(refused.status, 400);
    assert_contains(refused.json()["error"].as_str().unwrap(), "sort: expected one of topic, cluster");
    assert_eq!(server.request("GET /api/nothing", "localhost").status, 404);
}

#[test]
fn an_outage_leaves_values_unknown_or_stale_until_it_ends() {
    let failing = KafkaCluster::builder().proxied().start().unwrap();
    let operator = Operator::with_clusters();
    operator.done(&["cluster", "add", "c", "--bootstrap", &failing.bootstrap()]);
    let healthy = operator.topic_and_group("1");
    operator.done(&["topic", "create", "a-first", "--cluster", "c", "--partitions", "1", "--register"]);
    let (via_proxy, zookeeper) = operator.via_proxy();
    let server = Server::spawn(Server::command(&via_proxy).args(["--wait", "5s"]));
    let await_rates = |expected: Value| {
        server.await_json("/api/topics?sort=topic", |page| {
            json!([page["rows"][0]["rate"], page["rows"][1]["rate"]]) == expected
                && page["freshness"]["stale"] == false
        });
    };
    let await_state =
        |state: &str| server.await_json("/api/status", |status| status["clusters"][2]["state"] == state);
    await_rates(json!([0.0, 0.0]));

    let broker = failing.broker(0).proxy().unwrap();
    broker.cut();
    await_state("down");
    await_rates(json!([null, 0.0]));
    assert_contains(&server.get("/metrics").body, "\nzmsctl_cluster_up{cluster=\"c\"} 0\n");

    zookeeper.cut();
    let status = server.await_json("/api/status", |status| status["registry"]["connected"] == false);
    assert_eq!(status["freshness"]["traffic"]["stale"], true);
    let topics = server.await_json("/api/topics?sort=topic", |page| page["freshness"]["error"].is_string());
    assert_eq!((&topics["rows"][1]["topic"], &topics["freshness"]["stale"]), (&json!(healthy), &json!(true)));
    let metrics = server.get("/metrics").body;
    assert_contains(&metrics, "\nzmsctl_source_stale{source=\"traffic\"} 1\n");
    assert!(!metrics.contains("zmsctl_topic_messages_per_second"), "{metrics}");

    // Probes do not need the registry.
    broker.restore().unwrap();
    await_state("up");
    zookeeper.restore().unwrap();
    await_rates(json!([0.0, 0.0]));
    server.await_current();
    server.process.stop().expect(0);
}

#[cfg(target_os = "linux")]
#[test]
fn collection_leaks_neither_threads_nor_descriptors() {
    use std::fs::{read_dir, read_to_string};

    let operator = Operator::with_clusters();
    operator.topic_and_group("1");
    let arguments = ["serve", "-o", "json", "--listen", "127.0.0.1:0", "--every", "50ms"];
    let server = Server::spawn(&mut operator.command(&arguments));
    let pid = server.process.pid();
    let list = |kind| read_dir(format!("/proc/{pid}/{kind}")).unwrap().map_while(Result::ok);
    // The size of tokio's blocking pool depends on timing, so only librdkafka's threads are counted.
    let is_kafka = |task: &std::fs::DirEntry| {
        read_to_string(task.path().join("comm")).is_ok_and(|it| it.starts_with("rdk:"))
    };
    let counts = || [list("task").filter(is_kafka).count(), list("fd").count()];
    // Each round of `doctor` opens and closes several Kafka clients.
    let await_rounds = |rounds| {
        for _ in 0..rounds {
            let updated = |status: &Value| status["freshness"]["findings"]["updatedAtMs"].clone();
            let before = updated(&server.get("/api/status").json());
            server.await_json("/api/status", |status| updated(status) != before);
        }
    };
    await_rounds(3);
    let [threads, descriptors] = counts();
    assert!(threads > 0);
    await_rounds(5);
    await_that(&format!("back to {threads} threads and {descriptors} descriptors"), || {
        let now = counts();
        now[0] <= threads + 2 && now[1] <= descriptors + 4
    });
}
