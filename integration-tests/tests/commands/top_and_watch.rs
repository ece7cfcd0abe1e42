//! `top` and `watch`, with statistics as ZMS's clients send them.

use serde_json::Value;
use zms_integration_tests::{
    cli::{Operator, add_statistics_topics, row},
    services::Shared,
    wait::await_that,
};

/// Sends the reports of a Java service for `name`. They count for 45 s.
fn send_reports(operator: &Operator, name: &str) {
    let report = |kind: &str, time: &str| {
        format!(
            r#"{{"clientInfo":{{"clientName":"{name}","zmsName":"pod-1","ip":"10.0.0.1"}},"timestamp":1,"meters":[{{"type":"{kind}SuccessRate","count":9,"mean":2.0,"min1Rate":12.5,"min5Rate":1.0,"min15Rate":1.0}},{{"type":"{kind}FailureRate","count":1,"mean":0.1,"min1Rate":0.5,"min5Rate":0.1,"min15Rate":0.1}}],"timers":[{{"type":"{time}","min":1,"max":80,"mean":5.0,"median":4.0,"percent99":9.5}}]}}"#
        )
    };
    operator.done(&["produce", "statistic_topic_producerinfo", &report("message", "sendCostRate")]);
    operator.done(&["produce", "statistic_topic_consumerinfo", &report("consume", "userCostTimeMs")]);
    // Another process on the same host, which has not handled anything yet.
    let idle = format!(r#"{{"clientInfo":{{"clientName":"{name}","zmsName":"pod-1","ip":"10.0.0.1"}}}}"#);
    operator.done(&["produce", "statistic_topic_consumerinfo", "--header", "zms-client=7", &idle]);
}

#[test]
fn top_and_watch_use_client_statistics_and_lag() {
    let name = Shared::unique("orders");
    let operator = Operator::with_clusters();
    add_statistics_topics(&operator);
    operator.done(&["topic", "create", &name, "--cluster", "a", "--partitions", "2", "--register"]);
    operator.done(&["group", "add", &name, "--topic", &name]);
    operator.feed(&["produce", &name], "one\ntwo\nthree\n").expect(0);

    send_reports(&operator, &name);
    let seen = operator.json(&["top", "--once", "--window", "100ms", "-o", "json", &name]);
    let topic = row(&seen["topics"], "topic", &name);
    assert_eq!(
        (&topic["rate"], &topic["p99Ms"], &topic["cluster"]),
        (&12.5.into(), &9.5.into(), &"a".into())
    );
    let group = row(&seen["groups"], "group", &name);
    assert_eq!((&group["failures"], &group["lag"], &group["instances"]), (&0.5.into(), &3.into(), &2.into()));

    // Without a terminal, the tables are printed once.
    let table = operator.done(&["top", "--window", "100ms", &name]);
    assert!(table.starts_with("TOPIC") && table.contains("\nGROUP") && table.contains("LAG"), "{table}");

    let holds = |rule: &str| operator.run(&["watch", "--once", "--every", "100ms", "--rule", rule]).code;
    for (rule, code) in [
        (format!("lag({name}) > 2"), 22),
        (format!("lag({name}) > 3"), 0),
        (format!("lag({name}) > 2 for 300ms"), 22),
        (format!("rate({name}) < 12"), 0),
        (format!("send_failures({name}) >= 0.5"), 22),
        (format!("rate(not-{name}) < 1"), 22),
        (format!("age({name}) > 200ms"), 22),
        ("lag(nowhere) > 1".to_owned(), 3),
    ] {
        send_reports(&operator, &name);
        assert_eq!(holds(&rule), code, "{rule}");
    }

    operator.done(&["group", "set", &name, "--broadcast", "--force"]);
    let seen = operator.json(&["top", "--once", "--window", "100ms", "-o", "json", &name]);
    assert!(row(&seen["groups"], "group", &name)["lag"].is_null(), "each instance keeps its own offsets");
    let refused = operator.run(&["watch", "--rule", &format!("lag({name}) > 2")]).expect(5);
    assert!(refused.stderr.contains("is a broadcast group"), "{refused:?}");
}

#[test]
fn top_without_statistics_counts_instances_and_takes_rates_from_offsets() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    let consumer = operator.background(&["consume", &name]);
    let top = || operator.json(&["top", "--once", "--window", "100ms", "-o", "json"]);
    await_that("the consumer is counted", || top()["groups"][0]["instances"] == 1);
    let seen = top();
    for row in [row(&seen["topics"], "topic", &name), row(&seen["groups"], "group", &name)] {
        assert_eq!((&row["rate"], &row["source"]), (&0.0.into(), &"offsets".into()), "{row}");
        assert_eq!([row.get("failures"), row.get("p99Ms")], [Some(&Value::Null); 2], "{row}");
    }
    consumer.stop().expect(0);
}

#[test]
fn unreadable_statistics_leave_a_rule_undecided() {
    let operator = Operator::new();
    operator.done(&["cluster", "add", "dead", "--bootstrap", "127.0.0.1:9"]);
    operator.done(&["topic", "add", "statistic_topic_consumerinfo", "--cluster", "dead"]);
    for rule in ["failures(billing) > 0", "rate(billing) < 1"] {
        let watch = ["watch", "--once", "--every", "100ms", "--wait", "5s", "--rule", rule];
        let ended = operator.run(&watch).expect(8);
        assert!(ended.stderr.contains("value unavailable: the clients' statistics"), "{ended:?}");
        assert!(ended.stderr.contains("billing is not in the registry"), "{ended:?}");
    }
}

#[test]
fn top_shows_no_lag_during_a_registry_outage() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    operator.feed(&["produce", &name], "one\n").expect(0);
    let (behind, proxy) = operator.via_proxy();
    let mut top = behind.background(&["top", "-o", "json", "--every", "100ms", "--wait", "5s", &name]);
    let mut lines = top.stdout_lines();
    let mut wait_for = |lag: &Value| {
        let shown = |line: &str| serde_json::from_str::<Value>(line).unwrap();
        lines.await_line(&format!("the lag is {lag}"), |line| {
            row(&shown(line)["groups"], "group", &name)["lag"] == *lag
        });
    };
    wait_for(&1.into());
    proxy.cut();
    wait_for(&Value::Null);
    proxy.restore().unwrap();
    wait_for(&1.into());
    let ended = top.stop().expect(0);
    assert!(
        ended.stderr.contains("lag is unavailable: ") && ended.stderr.contains("available again"),
        "{ended:?}"
    );
}

#[test]
fn watch_runs_the_command_when_a_rule_fires_and_resolves() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    operator.feed(&["produce", &name], "one\n").expect(0);
    let logged = std::env::temp_dir().join(&name);
    let command = format!(
        "echo \"$ZMS_ALERT_STATE $ZMS_ALERT_NAME $ZMS_ALERT_VALUE\" >> '{}'; echo heard; exit 3",
        logged.display()
    );
    let rule = format!("lag({name}) > 0");
    let watch = operator
        .background(&["watch", "--rule", &rule, "--exec", &command, "--every", "100ms", "-o", "json"]);
    let read = || std::fs::read_to_string(&logged).unwrap_or_default();
    await_that("the command has run", || read().lines().count() == 1);
    operator.done(&["consume", &name, "--max", "1"]);
    await_that("the command has run again", || read().lines().count() == 2);
    assert_eq!(read(), format!("firing {name} 1\nresolved {name} 0\n"));
    let ended = watch.stop().expect(0);
    std::fs::remove_file(&logged).unwrap();
    let states: Vec<_> = ended.json_lines().iter().map(|line| line["state"].clone()).collect();
    assert_eq!(states, ["firing", "resolved"]);
    assert!(ended.stderr.contains("heard") && ended.stderr.contains("exit status: 3"), "{ended:?}");
}

#[test]
fn a_rule_syntax_error_shows_its_position() {
    let operator = Operator { registry: "127.0.0.1:9".to_owned() };
    let refused = operator.run(&["watch", "--rule", "lag(billing) > many for 2m"]).expect(2);
    assert!(refused.stderr.contains("\n                 ^ expected a number"), "{refused:?}");
}
