//! Preflight checks of the coordinator's and the clients' rights.

use std::{io::Write, process::Stdio};

use zms_integration_tests::{
    cli::{Background, Operator, QUICK_ARGS, assert_found, messages_of},
    services::{KafkaCluster, KafkaVersion, Shared},
    wait::await_that,
};

use super::preflight::Plan;

/// Returns an operator whose cluster b has an authorizer, and the user that connects to it.
fn with_target(target: &KafkaCluster) -> (Operator, String) {
    let (operator, user) = (Operator::new(), Shared::unique_user());
    operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
    operator.add_cluster_as(&user, "b", target);
    (operator, user)
}

#[test]
fn each_missing_right_on_the_target_is_named() {
    let oldest = KafkaCluster::builder().version(KafkaVersion::V2_2).authorizer().start().unwrap();
    for target in [Shared::authorized(), &oldest] {
        let (operator, user) = with_target(target);
        let name = operator.topic_and_group("1");
        for operation in ["Describe", "DescribeConfigs", "Create"] {
            target.acls().add(&format!("allow {user} {operation} cluster kafka-cluster"));
        }
        for (check, operation, resource) in [
            ("rights", "Describe", "topic"),
            ("rights", "DescribeConfigs", "topic"),
            ("rights", "Describe", "group"),
            ("rights", "Read", "group"),
            ("rights", "Read", "topic"),
            ("client-access", "Write", "topic"),
        ] {
            let plan = Plan::of(&operator, &name, &[]);
            plan.expect(check, "block", &format!("{operation} "));
            plan.expect(check, "block", &format!("on {resource} {name} on b"));
            target.acls().add(&format!("allow {user} {operation} {resource} {name}"));
        }
        let plan = Plan::of(&operator, &name, &[]);
        plan.expect_no_block();
        plan.expect("rights", "pass", "");
        let report = operator.json(&["doctor", "--cluster", "b", "-o", "json"]);
        assert_found(&report, "note", "cluster b", "lists only the topics");
    }
}

#[test]
fn unreadable_settings_block_and_a_filtered_group_list_is_unknown() {
    let (source, operator) = (Shared::authorized(), Operator::new());
    let (user, topic) = (Shared::unique_user(), Shared::unique("orders"));
    operator.add_cluster_as(&user, "a", source);
    operator.done(&["cluster", "add", "b", "--bootstrap", &Shared::get().b().bootstrap()]);
    source.create_topic(&topic, 1).unwrap();
    let allow = |operation| source.acls().add(&format!("allow {user} {operation} topic {topic}"));
    allow("Read");
    allow("Write");
    operator.done(&["topic", "add", &topic, "--cluster", "a"]);
    let refused = operator.run(&["topic", "migrate", &topic, "--to", "b"]).expect(5);
    assert!(refused.stderr.contains(&format!("grant DescribeConfigs on topic {topic} on a")), "{refused:?}");

    allow("DescribeConfigs");
    allow("AlterConfigs");
    Plan::of(&operator, &topic, &[]).expect("consumers", "unknown", "lists only the groups");
    let text = operator.done(&["topic", "migrate", &topic, "--to", "b", "--plan"]);
    assert!(text.contains("the unknown risks have not been ruled out.\n"), "{text}");
    source.acls().add(&format!("allow {user} Describe group *"));
    assert_eq!(Plan::of(&operator, &topic, &[]).find("consumers", "unknown", "lists only"), None);
}

#[test]
fn a_producer_without_write_on_the_target_stays_on_the_source() {
    let target = Shared::authorized();
    let ((operator, user), topic) = (with_target(target), Shared::unique("orders"));
    operator.done(&["topic", "create", &topic, "--cluster", "a", "--partitions", "1", "--register"]);
    target.create_topic(&topic, 1).unwrap();
    let allow = |operation| target.acls().add(&format!("allow {user} {operation} topic {topic}"));
    allow("Describe");
    allow("DescribeConfigs");
    let mut produce = operator.command(&["produce", &topic]);
    let mut producer = Background::start(produce.stdin(Stdio::piped()).env("RUST_LOG", "warn"));
    let mut input = producer.input();
    writeln!(input, "before").unwrap();
    await_that("the producer is running", || messages_of(&topic) == 1);
    let plan = Plan::of(&operator, &topic, &[]);
    let flag = plan.expect("client-access", "block", "need Write")["overrideFlag"].as_str().unwrap();

    let migration =
        operator.background(&[&["topic", "migrate", &topic, "--to", "b", flag], &QUICK_ARGS[..]].concat());
    producer.stderr_lines().await_containing("cannot prepare the migration's target");
    writeln!(input, "during").unwrap();
    await_that("the producer still writes to the source", || messages_of(&topic) == 2);

    allow("Write");
    migration.wait().expect(0);
    writeln!(input, "after").unwrap();
    drop(input);
    producer.wait().expect(0);
}
