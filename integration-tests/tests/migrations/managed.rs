//! Brokers that refuse settings, throttle admin requests and lose a write fence.

use std::time::Duration;

use zms_integration_tests::{
    cli::{assert_contains, assert_found, check},
    deployment::Deployment,
    kafka::{PlainRecord, write_records},
    services::{KafkaCluster, Quota, Shared},
};

#[test]
fn a_target_keeps_its_safer_defaults_and_the_replicas_that_it_requires() {
    let builder =
        KafkaCluster::builder().brokers(2).topic_policy().property("default.replication.factor", "2");
    let target = builder.property("min.insync.replicas", "2").start().unwrap();
    let fixture = Deployment::new(Shared::get().a(), &target, "--config retention.ms=-1");
    let plan = fixture.migrate("--plan -o json").expect(0).json();
    check(&plan, "warn", "min.insync.replicas=1 is not copied");
    check(&plan, "warn", "refuses the replication factor 1, so the topic gets 2");
    fixture.migrate("").expect(0);
    assert_eq!(fixture.replicas(&target), [2, 2]);
    assert_eq!(fixture.overrides(&target), ["retention.ms=-1"]);
}

#[test]
fn the_plan_does_not_advise_a_minimum_that_the_target_has_refused() {
    let target = KafkaCluster::builder().topic_policy().property("min.insync.replicas", "2").start().unwrap();
    let fixture = Deployment::new(Shared::get().a(), &target, "");
    let plan = fixture.migrate("--plan").stdout;
    assert_contains(&plan, "b refuses a lower minimum");
    assert!(!plan.contains("--config min.insync.replicas=1"), "{plan}");
    assert!(!plan.contains("set min.insync.replicas=1"), "{plan}");
}

#[test]
fn dry_runs_and_creations_wait_out_the_quota_on_new_partitions() {
    let target = KafkaCluster::builder().property("controller.quota.window.num", "1").start().unwrap();
    target.set_quota("zms-admin", Quota::ControllerMutationRate(0.2)).unwrap();
    let fixture = Deployment::new(Shared::get().a(), &target, "");
    assert_contains(&fixture.migrate("").expect(0).stderr, "a quota of cluster b throttles zms-admin");
    fixture.done("topic grow $T --partitions 4");
    assert_eq!(fixture.replicas(&target).len(), 4);
}

#[test]
fn a_migration_waits_out_the_quota_on_request_time() {
    let source = KafkaCluster::start(1).unwrap();
    let fixture = Deployment::new(&source, Shared::get().b(), "");
    fixture.done("group add $T --topic $T");
    fixture.produce("one\n");
    fixture.done("consume $T --max 1");
    source.set_quota("zms-admin", Quota::RequestPercentage(0.1)).unwrap();
    let ended = fixture.start("").wait_within(Duration::from_secs(600)).expect(0);
    assert_contains(&ended.stderr, "a quota of cluster a throttles zms-admin");
    // A broker returns no records to a throttled fetch, so the checks that read some may stay unknown.
    for timeout in ended.stderr.lines().filter(|line| line.contains("did not respond")) {
        assert_contains(timeout, "a quota throttles this client");
    }
}

#[test]
fn verify_and_doctor_report_a_reverted_fence_and_the_records_behind_it() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T --topic $T");
    fixture.migrate("--mode strict").expect(0);
    let verify = |code| fixture.run("migrate verify $T --verify-timeout 1s -o json").expect(code).json();
    check(&verify(0), "pass", "a rejects writes");

    fixture.configure(fixture.source(), "retention.ms", "-1");
    let report = fixture.run("doctor -o json").json();
    assert_found(&report, "warning", &fixture.expand("topic $T"), "has lost its write fence");
    check(&verify(33), "block", "the write fence on a is missing");
    write_records(fixture.source(), &fixture.topic, 0, &vec![PlainRecord::text("key", "late"); 5]);
    let failed = verify(33);
    check(&failed, "block", "records have reached a");

    fixture.paste(check(&failed, "block", "write fence")["remedy"].as_str().unwrap()).expect(0);
    let report = fixture.done("doctor");
    assert!(report.contains("has 5 unread records") && !report.contains("write fence"), "{report}");
    fixture.source().delete_topic(&fixture.topic).unwrap();
    verify(0);
}

#[test]
fn verify_fails_while_the_source_cannot_be_read() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T --topic $T");
    fixture.migrate("--mode strict").expect(0);
    let _dead = fixture.disconnect("a");
    let verify = |code| fixture.run("migrate verify $T --verify-timeout 1s -o json").expect(code).json();
    let failed = verify(33);
    assert_eq!(failed["verified"], false);
    check(&failed, "block", "cannot read the write fence on a");
    check(&failed, "block", "cannot check a for late records");
    for line in ["migrate resume $T", "cluster drain a --to b --accept-unregistered-topics"] {
        let repeated = fixture.run(&format!("{line} --verify-timeout 1s")).expect(33);
        assert_contains(&(repeated.stdout + &repeated.stderr), "cannot read the write fence on a");
    }

    fixture.done("cluster remove a --force");
    check(&verify(0), "unknown", "cannot check a for late records");
}
