//! A topic migrates with the retry and dead-letter topics of its groups, although no member runs.

use std::sync::Arc;

use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{QUICK, assert_contains, check},
    deployment::Deployment,
    kafka::read_payloads,
    services::Shared,
    wait::{await_that, block_on},
};
use zms_sdk::migration::MigrationOptions;
use zms_sdk_operator::migration::Migrator;

/// A producer that never acknowledges a migration, which therefore stays in `prepare`.
const SILENT: &str = r#"{"proto":5,"role":"producer"}"#;
const NODE: &str = "10.0.0.1||silent||1||now||1";
const TOPICS: [&str; 3] = ["$T", "retry.$T", "failed.$T"];

/// The group `$T` has a retry topic, and the dead-letter topic `failed.$T`.
fn linked() -> Deployment {
    let deployment = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    deployment.done("group add $T --topic $T --retries --dead-letters failed.$T --wait 60s");
    deployment
}

fn clusters(deployment: &Deployment) -> [Value; 3] {
    TOPICS.map(|topic| {
        deployment.run(&format!("topic list {topic} --no-broker-checks -o json")).expect(0).json()[0]["cluster"].clone()
    })
}

fn phase(deployment: &Deployment, topic: &str) -> Value {
    deployment.run(&format!("migrate status {topic} -o json")).expect(0).json()["phase"].clone()
}

#[test]
fn every_command_covers_them_until_the_last_has_migrated() {
    let deployment = linked();
    deployment.done("produce retry.$T waiting");
    deployment.done("produce failed.$T letter");
    let plan = deployment.run("topic migrate $T --to b --copy-history --plan -o json").expect(0).json();
    assert_eq!(json!([plan["topic"], plan["canBegin"]]), json!([deployment.topic, true]));
    check(&plan["failureTopics"][0], "pass", "will be copied");
    check(&plan["failureTopics"][1], "warn", "will not end until the group has caught up");

    // The command is killed before the others have started.
    deployment.register(&format!("/zms/topic/$T/{NODE}"), SILENT);
    let killed = deployment.start("--copy-history");
    deployment.await_status(|status| status["phase"] == "prepare");
    drop(killed);
    deployment.unregister(&format!("/zms/topic/$T/{NODE}"));
    assert_contains(&deployment.done("migrate status $T"), "its migration has not started");

    let mut resumed = deployment.resume("");
    let mut log = resumed.stderr_lines();
    log.await_containing(&deployment.expand("group $T has waiting retries"));
    deployment
        .await_status(|status| status["phase"] == "idle" && status["failureTopics"][0]["finished"] == true);
    resumed.stop().expect(30);
    assert_contains(&deployment.done("topic tail failed.$T --from earliest --max 1"), "letter");

    // Only the retry topic is left.
    let unfinished = deployment.expand("the migration of retry.$T is in phase drain");
    assert_contains(&deployment.done("migrate status $T"), &unfinished);
    assert_contains(&deployment.run("migrate verify $T").expect(33).stderr, &unfinished);
    assert_contains(&deployment.run("migrate abort $T").expect(5).stderr, &unfinished);
    let mut repeated = deployment.start("--copy-history");
    let mut log = repeated.stderr_lines();
    log.await_containing("has waiting retries");
    repeated.stop().expect(30);

    let mut skipping = deployment.background(&format!("migrate skip-group $T $T {QUICK}"));
    let mut log = skipping.stderr_lines();
    let advice = log.await_containing("are not skipped");
    log.await_containing("has waiting retries");
    let command = advice.split_once(": zmsctl ").unwrap().1;
    let report = deployment.run(&format!("{command} {QUICK} -o json")).expect(0).json();
    assert_eq!(report["topic"], deployment.topic);
    let skipped = &report["failureTopics"][1]["state"]["ended"]["skipped"];
    assert_eq!(*skipped, json!([deployment.expand("retry.$T")]), "{report:#}");
    skipping.wait().expect(0);
    assert_eq!(clusters(&deployment), ["b"; 3]);
    deployment.done("migrate verify $T");
}

#[test]
fn a_refusal_or_an_abort_leaves_them_all_on_the_source() {
    let deployment = linked();
    deployment.done("topic set failed.$T --gate-addresses 10.0.0.1 --gate-cluster b");
    let plan = deployment.run("topic migrate $T --to b --plan -o json").expect(5).json();
    let reason = deployment.expand("failed.$T must migrate with it");
    check(&plan, "block", &reason);
    assert_contains(&deployment.migrate("").expect(5).stderr, &reason);
    deployment.done("topic set failed.$T --no-gate");

    deployment.done("topic set $T --gate-addresses 10.0.0.1 --gate-cluster b");
    deployment.migrate("").expect(5);
    let drained = deployment.run(&format!("cluster drain a --to b --accept-unregistered-topics {QUICK}"));
    assert_contains(&drained.expect(32).stdout, "0 of 3 topics are on b");
    deployment.done("topic set $T --no-gate");

    // A named retry topic starts at once, as it does in a drain.
    for topic in &TOPICS[..2] {
        deployment.register(&format!("/zms/topic/{topic}/{NODE}"), SILENT);
    }
    let both = deployment.background(&format!("topic migrate $T retry.$T --to b {QUICK}"));
    await_that("both have started", || TOPICS[..2].iter().all(|it| phase(&deployment, it) == "prepare"));
    assert_contains(&both.stop().expect(30).stdout, "in phase prepare");
    deployment.done("migrate abort $T");
    assert_eq!(TOPICS.map(|topic| phase(&deployment, topic)), ["idle"; 3]);
    deployment.done("migrate resume $T");
    assert_eq!(clusters(&deployment), ["a"; 3]);
}

#[test]
fn a_shared_dead_letter_topic_moves_with_the_last_of_its_groups() {
    let deployment = linked();
    deployment.done("topic create $T-pay --cluster a --partitions 1 --register");
    deployment.done("group add $T-pay --topic $T-pay --dead-letters failed.$T --wait 60s");
    let first = deployment.migrate("").expect(0);
    assert_contains(
        &first.stderr,
        &deployment.expand("failed.$T stays on a, because group $T-pay also uses it"),
    );
    assert_eq!(clusters(&deployment), ["b", "b", "a"]);
    deployment.done("migrate verify $T");
    let both = deployment.run(&format!("topic migrate $T $T-pay --to b {QUICK} -o json")).expect(0).json();
    assert_eq!(both["alreadyThere"], json!(["$T", "retry.$T"].map(|it| deployment.expand(it))), "{both:#}");
    assert_eq!(clusters(&deployment), ["b"; 3]);
}

#[test]
fn those_that_no_entry_names_stay_and_can_migrate_afterwards() {
    let deployment = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    deployment.done("group add $T --topic $T");
    for topic in ["retry.$T", "dlq.$T"] {
        deployment.done(&format!("topic create {topic} --cluster a --partitions 1 --register"));
    }
    deployment.done("group add retry.$T --topic retry.$T");
    deployment.done("produce dlq.$T letter");
    let report = deployment.migrate("-o json").expect(0).json();
    for index in 0..2 {
        assert_contains(report["failureTopics"][index]["stays"].as_str().unwrap(), "entry does not name it");
    }
    assert_eq!(deployment.run("topic show dlq.$T -o json").expect(0).json()["cluster"], "a");

    deployment.done(&format!("topic migrate dlq.$T --to b --copy-history {QUICK}"));
    assert_eq!(read_payloads(deployment.target(), &deployment.expand("dlq.$T"), 1), ["letter"]);
}

#[test]
fn a_copy_that_is_requested_too_late_is_refused() {
    let deployment = linked();
    deployment.done("produce failed.$T letter");
    deployment.migrate("").expect(0);
    assert!(!deployment.migrate("").expect(5).stderr.contains("was stopped"));
    let again = format!("topic migrate failed.$T --to b {QUICK}");
    deployment.done(&again);
    assert_contains(
        &deployment.run(&format!("{again} --copy-history")).expect(5).stderr,
        "without its history",
    );
}

#[test]
fn a_program_copies_the_letters_only_with_the_history() {
    for copies_history in [false, true] {
        let deployment = linked();
        deployment.done("produce failed.$T letter");
        let migrator = Migrator::new(Arc::new(deployment.operator.connect()));
        let options = MigrationOptions::to("b".parse().unwrap());
        let options = if copies_history { options.copy_history() } else { options };
        let topic = deployment.topic.parse().unwrap();
        block_on(async { migrator.start(&topic, options).end().await }).unwrap();
        assert_eq!(clusters(&deployment), ["b"; 3]);
        let copy = deployment.run(&format!("topic migrate failed.$T --to b --copy-history {QUICK}"));
        if copies_history {
            copy.expect(0);
            assert_eq!(read_payloads(deployment.target(), &deployment.expand("failed.$T"), 1), ["letter"]);
        } else {
            assert_contains(&copy.expect(5).stderr, "without its history");
        }
    }
}
