//! Entries and migrations for ZMS's Java clients. `RocketMQ`'s own client stands in for them.

use serde_json::json;
use zms_integration_tests::{
    cli::{Operator, assert_contains, assert_found, check},
    services::{RocketMqCluster, RocketMqVersion, Shared},
    wait::await_that,
};

use crate::{
    java::JavaConsumer,
    site::{Site, add_rocketmq, migrate, on_each_version, prepare, send_with_properties, shared},
};

const ALL_GROUPS: i32 = 201;
const DELETE_GROUP: i32 = 207;

fn register_java_consumer(operator: &Operator, group: &str) {
    operator.create_nodes(&[(
        &format!("/zms/consumergroup/{group}/127.0.0.1||app||1.0||2024-05-01 12:00:00||1"),
        "",
    )]);
}

/// Returns a registry in ZMS's format with these clusters, and a topic and a group on the first.
fn java_registry(clusters: &[(&str, &RocketMqCluster)]) -> (Operator, String) {
    let operator = Operator::new();
    let name = Shared::unique("orders");
    for (entry, cluster) in clusters {
        let line = format!(
            "cluster add {entry} --broker rocketmq --format properties --bootstrap {}",
            cluster.bootstrap()
        );
        operator.run_line(&line).expect(0);
    }
    operator
        .run_line(&format!("topic create {name} --cluster r --partitions 2 --register --wait 60s"))
        .expect(0);
    operator.done(&["group", "add", &name, "--topic", &name]);
    (operator, name)
}

#[test]
fn a_registered_group_exists_on_every_master_and_doctor_finds_a_missing_one() {
    on_each_version(|version| {
        let cluster = shared(version);
        let (operator, name) = java_registry(&[("r", cluster)]);
        let exists = |group: &str| {
            let has = |groups: String| groups.contains(&format!("\"{group}\""));
            cluster.brokers().iter().all(|it| has(it.request(ALL_GROUPS, &json!({}), &[]).unwrap().1))
        };
        assert!(exists(&name));
        let applied = format!("{name}-applied");
        let file = format!("[groups.{applied}]\ntopics = [\"{name}\"]\n");
        operator.feed(&["apply", "-"], &file).expect(0);
        assert!(exists(&applied));

        let deleted = cluster.brokers()[0].request(DELETE_GROUP, &json!({ "groupName": name }), &[]);
        assert_eq!(deleted.unwrap().0["code"], 0);
        let report = operator.run(&["doctor", "--topic", &name, "-o", "json"]).json();
        assert_found(&report, "warning", &format!("group {name}"), "does not exist on broker-a");
        operator.done(&["group", "set", &name, "--cluster", "r"]);
        assert!(exists(&name));
    });
}

#[test]
fn a_suspended_group_with_java_consumers_gets_a_warning_and_keeps_its_route() {
    prepare();
    let version = RocketMqVersion::tested()[0];
    let target = RocketMqCluster::builder(version).start().unwrap();
    let (operator, name) = java_registry(&[("r", shared(version)), ("s", &target)]);
    register_java_consumer(&operator, &name);
    assert_contains(
        &operator.run(&["group", "set", &name, "--suspend", "true"]).expect(0).stderr,
        "cannot start",
    );
    let plan = operator.run_line(&format!("topic migrate {name} --to s --legacy --plan -o json"));
    check(&plan.json(), "block", "is suspended");
    let refused = operator.run(&["group", "set", &name, "--consume-from", "latest"]).expect(5);
    assert_contains(&refused.stderr, "--suspend false");
    operator.done(&["group", "set", &name, "--consume-from", "latest", "--suspend", "false"]);
}

#[test]
fn a_name_with_a_dot_gets_a_warning_in_the_format_of_zms() {
    prepare();
    let (operator, name) = java_registry(&[("r", shared(RocketMqVersion::tested()[0]))]);
    let create = |topic: &str| {
        operator
            .run_line(&format!("topic create {topic} --cluster r --partitions 1 --register --wait 60s"))
            .expect(0)
            .stderr
    };
    assert_contains(&create(&format!("eu.{name}")), "RocketMQ forbids the dot");
    assert_eq!(create(&format!("dlq.{name}")), "");
    assert_contains(
        &operator.run(&["group", "add", "eu.billing", "--topic", &name]).stderr,
        "RocketMQ forbids the dot",
    );
}

#[test]
fn a_java_group_returns_to_the_source_for_its_retries() {
    prepare();
    let versions = RocketMqVersion::tested();
    let [first, .., last] = versions[..] else { return };
    let site = Site::on(shared(last));
    let operator = &site.operator;
    let name = &site.name;
    add_rocketmq(operator, "s", shared(first));
    let java = JavaConsumer::start(shared(last), &site, "concurrent");
    register_java_consumer(operator, name);
    let line = format!(
        "topic migrate {name} --to s --legacy --replica-lag 1s --linger 1s --accept-smaller-message-limit"
    );
    check(&operator.run_line(&format!("{line} --plan -o json")).json(), "warn", "for its retries");

    // The consumer stops first, or it would handle the retry before its group leaves the source.
    java.stop();
    let properties = format!("RETRY_TOPIC\u{1}{name}\u{2}");
    assert_eq!(send_with_properties(shared(last), &format!("%RETRY%{name}"), 7, &properties)["code"], 0);

    let migration = operator.background(&line.split(' ').collect::<Vec<_>>());
    let is_on = |cluster: &str| operator.json(&["group", "show", name, "-o", "json"])["cluster"] == cluster;
    // The consumer restarts on the cluster in its group's entry, as ZMS's does.
    await_that("the group switches", || is_on("s"));
    let java = JavaConsumer::spawn(shared(first), &site, "concurrent");

    await_that("the group returns", || is_on("r"));
    java.stop();
    operator.done(&["group", "set", name, "--suspend", "true", "--force"]);
    let java = JavaConsumer::spawn(shared(last), &site, "concurrent");
    await_that("a suspended group does not switch", || {
        operator.run(&["migrate", "status", name]).stdout.contains("could not restart")
    });
    operator.done(&["group", "set", name, "--suspend", "false", "--force"]);

    await_that("the group switches again", || is_on("s"));
    assert_eq!(java.numbers(), [7]);
    java.stop();
    let java = JavaConsumer::spawn(shared(first), &site, "concurrent");
    migration.wait().expect(0);
    java.stop();
}

#[test]
fn a_migration_creates_a_broadcast_group_on_its_target() {
    prepare();
    let [first, .., last] = RocketMqVersion::tested()[..] else { return };
    let (operator, name) = java_registry(&[("r", shared(first)), ("s", shared(last))]);
    operator.done(&["group", "set", &name, "--broadcast", "true"]);
    migrate(&operator, &name.parse().unwrap(), "s");
    let groups = shared(last).brokers()[0].request(ALL_GROUPS, &json!({}), &[]).unwrap().1;
    assert!(groups.contains(&format!("\"{name}\"")));
}
