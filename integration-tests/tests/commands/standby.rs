//! `topic set --standby`, and what other commands do with a standby.

use serde_json::Value;
use zms_integration_tests::{
    cli::assert_contains,
    deployment::Deployment,
    services::Shared,
    wait::{await_some, await_that},
};

const REPORTING: &str = r#"{"proto":5,"role":"producer","probe":{"cluster":"a","reachable":true},"sends":"idle",
    "standby":{"cluster":"b","result":"usable"}}"#;

/// Returns the reason why `topic show` does not call the topic protected.
fn obstacle(deployment: &Deployment) -> Option<String> {
    // A topic is `waiting` after a single probe that a busy broker has not answered in time.
    let shown = await_some("the topic's cluster answers its probes", || {
        let shown = deployment.run("topic show $T -o json --wait 60s").expect(0).json();
        (shown["failover"] != "waiting").then_some(shown)
    });
    let reason = shown["failoverReason"].as_str().map(str::to_owned);
    assert_eq!(shown["failover"], if reason.is_some() { "unprotected" } else { "protected" });
    reason
}

/// Returns `doctor`'s errors and warnings as `severity: found`.
fn problems(deployment: &Deployment) -> String {
    let report = deployment.run("doctor --topic $T -o json").json();
    let findings = report["findings"].as_array().unwrap().iter().filter(|it| it["severity"] != "note");
    findings
        .map(|it| format!("{}: {}", it["severity"].as_str().unwrap(), it["found"]))
        .collect::<Vec<_>>()
        .join("\n")
}

#[test]
fn a_standby_is_created_checked_exported_and_removed() {
    let shared = Shared::get();
    let deployment = Deployment::new(shared.a(), shared.b(), "--config retention.ms=86400000");
    let standby = || deployment.run("topic show $T -o json").expect(0).json()["standby"].clone();
    deployment.run("topic set $T --standby nowhere").expect(3);
    deployment.run("topic set missing --standby b").expect(3);
    deployment.run("topic set $T --standby b --cluster b").expect(2);
    assert!(deployment.run("topic set $T --standby a").stderr.contains("would not work"));
    assert_eq!(standby(), Value::Null);

    deployment.produce("retained\n");
    let warnings = deployment.run("topic set $T --standby b").expect(0).stderr;
    assert!(!warnings.contains("fence") && !warnings.contains("history"), "{warnings}");
    assert_eq!(standby(), "b");
    assert_eq!(deployment.replicas(shared.b()).len(), 2);
    assert!(deployment.overrides(shared.b()).contains(&"retention.ms=86400000".to_owned()));
    assert!(deployment.done("export").contains("standby = \"b\""));
    assert!(deployment.run("cluster remove b").stderr.contains(&deployment.topic));
    assert!(problems(&deployment).contains("no controller runs"));

    deployment.done("topic grow $T --partitions 3");
    assert_eq!(deployment.replicas(shared.b()).len(), 3);

    let controller = deployment.background("serve --listen 127.0.0.1:0");
    await_that("doctor sees the controller", || {
        problems(&deployment).contains("is not protected: no producer is running")
    });
    deployment.register("/zms/topic/$T/current", REPORTING);
    await_that("the controller is elected", || problems(&deployment).is_empty());
    deployment.configure(shared.b(), "max.message.bytes", "2000");
    await_that("doctor finds the smaller limit", || problems(&deployment).contains("error: \"standby b: "));
    let refused = deployment.run("topic set $T --standby b");
    assert!(refused.code != 0 && refused.stderr.contains("max.message.bytes"), "{refused:?}");
    assert!(controller.stop().expect(0).stderr.contains("is the leader"));
    await_that("the controller has left", || problems(&deployment).contains("no controller runs"));

    assert!(!deployment.run("doctor").stdout.contains("zms-probe"));

    deployment.done("topic set $T --no-standby");
    assert_eq!((standby(), problems(&deployment)), (Value::Null, String::new()));
}

#[test]
fn a_topic_is_protected_only_while_everything_that_a_failover_needs_is_there() {
    let shared = Shared::get();
    let deployment = Deployment::new(shared.a(), shared.b(), "");
    let await_obstacle = |words: &str| {
        await_that(words, || obstacle(&deployment).is_some_and(|reason| reason.contains(words)));
    };
    let file = deployment.expand("[topics.\"$T\"]\ncluster = \"a\"\nstandby = \"b\"\n");
    let applied = deployment.operator.feed(&["apply", "-", "--wait", "60s"], &file).expect(0);
    assert!(applied.stdout.contains("is not protected"), "{applied:?}");
    assert_eq!(deployment.replicas(shared.b()).len(), 2);

    await_obstacle("no producer is running");
    deployment.register("/zms/topic/$T/java", "");
    await_obstacle("0 of 1 producer");
    let warnings = deployment.run("topic set $T --standby b").expect(0).stderr;
    assert_contains(&warnings, "their sends fail from the start of an outage");
    deployment.unregister("/zms/topic/$T/java");
    deployment.register("/zms/topic/$T/current", REPORTING);
    await_obstacle("no controller runs");
    let _controller = deployment.background("serve --listen 127.0.0.1:0");
    await_that("the topic is protected", || obstacle(&deployment).is_none());

    let too_old = "the client library of producer old is too old to try the standby";
    deployment.register("/zms/topic/$T/old", "");
    await_obstacle("1 of 2 producers");
    deployment.register("/zms/topic/$T/second", REPORTING);
    let shown = deployment.run("topic show $T -o json --wait 60s").expect(0).json();
    assert_eq!([&shown["failover"], &shown["failoverReason"]], ["protected", too_old]);
    assert_contains(&deployment.run("doctor --topic $T -o json --wait 60s").stdout, too_old);
    deployment.unregister("/zms/topic/$T/old");

    deployment.done("group add $T --topic $T");
    let created = deployment.run("topic create dlq.$T --cluster a --partitions 1 --register --wait 60s");
    assert_contains(&created.expect(0).stderr, "has no standby");
    await_obstacle("has no standby");
    deployment.done("topic set $T --standby b");
    await_that("the dead letters are protected", || obstacle(&deployment).is_none());

    shared.b().delete_topic(&deployment.topic).unwrap();
    await_obstacle("the topic does not exist on b");
}

#[test]
fn a_dead_letter_topic_must_follow_or_accept_writes_on_another_cluster() {
    let shared = Shared::get();
    let deployment = Deployment::new(shared.a(), shared.b(), "");
    let dead_letters = deployment.expand("dlq.$T");
    deployment.done("group add $T --topic $T");
    deployment.done("topic set $T --standby b");
    deployment.register("/zms/topic/$T/current", REPORTING);
    let _controller = deployment.background("serve --listen 127.0.0.1:0");
    await_that("the topic is protected", || obstacle(&deployment).is_none());

    let file = format!("[topics.\"{dead_letters}\"]\ncluster = \"a\"\npartitions = 1\n");
    let applied = deployment.operator.feed(&["apply", "-", "--wait", "60s"], &file).expect(0);
    assert_contains(&applied.stdout, &format!("{dead_letters} has no standby"));

    deployment.done("topic set dlq.$T --cluster b --force");
    let reason = obstacle(&deployment).expect("the brokers of b lack the dead-letter topic");
    assert_contains(&reason, &dead_letters);
    deployment.done("topic create dlq.$T --cluster b --partitions 1");
    await_that("the dead letters have somewhere to go", || obstacle(&deployment).is_none());
}

#[test]
fn apply_takes_back_a_standby_that_would_not_work() {
    let shared = Shared::get();
    let deployment = Deployment::new(shared.a(), shared.b(), "");
    deployment.create(shared.b(), "--cluster b --config max.message.bytes=2000");
    let file = deployment.expand("[topics.\"$T\"]\ncluster = \"a\"\nstandby = \"b\"\n");
    for arguments in [&["apply", "-", "--plan"][..], &["apply", "-"]] {
        let refused = deployment.operator.feed(arguments, &file).expect(5);
        assert!(refused.stdout.contains("max.message.bytes"), "{refused:?}");
        assert!(!deployment.node("/zms/topic/$T").unwrap().contains("standby"));
    }
}
