//! Java producers, which retry a batch without end when it is rejected as too large.

use std::process::Stdio;

use zms_integration_tests::{
    child,
    java::{self, ZmsService},
    services::KafkaVersion,
};

use super::FenceSteps as _;
use super::{acl::permitted, *};

#[test]
fn the_config_fence_waits_until_a_java_producer_has_followed() {
    let fixture = deployment(Shared::get().a(), &[]);
    let producer = ZmsService::producer(&fixture.operator.registry, &fixture.topic).start();
    let sends_to = |cluster: &str| producer.acknowledged().iter().any(|event| event.cluster == cluster);
    await_that("it sends to a", || sends_to("a"));
    assert_contains(
        &fixture.check_results("java-producers", "--to b --mode strict"),
        "RecordTooLargeException",
    );

    assert_eq!(fixture.migrate_fenced("--to b --legacy"), "config");
    await_that("it sends to b", || sends_to("b"));
    producer.stop();
    assert!(!producer.failed().iter().any(|error| error.contains("RecordTooLarge")));
}

#[test]
fn a_registration_from_before_the_cutover_is_named_with_remedies() {
    for follows in [true, false] {
        let fixture = deployment(Shared::get().a(), &[]);
        fixture.register(IDLE_PRODUCER, "");
        let migration = fixture.start_migration("--to b --legacy");
        let status = fixture.await_status_text("has not left cluster a");
        assert_contains(&status, "idle-service");
        drop(migration);
        assert!(fixture.settings().is_empty());
        if follows {
            fixture.unregister(IDLE_PRODUCER);
            fixture.register(IDLE_PRODUCER, "");
            assert_eq!(fixture.migrate_fenced("--to b"), "config");
        } else {
            let report = fixture.run_remedy(&status, "migrate finish").stdout;
            assert_contains(&report, "unfenced");
            assert_contains(&report, "late messages      not checked");
        }
    }
}

#[test]
fn strict_mode_prefers_the_acl_fence_which_fails_a_java_batch_without_retries() {
    let fixture = permitted(Shared::authorized());
    fixture.register(IDLE_PRODUCER, "");
    assert_contains(
        &fixture.check_results("java-producers", "--to b --mode strict"),
        "TopicAuthorizationException",
    );
    assert_eq!(fixture.migrate_fenced("--to b --mode strict"), "acl");
    let arguments = [&*fixture.source().bootstrap(), fixture.user(), KafkaCluster::PASSWORD, &fixture.topic];
    for version in [KafkaVersion::V2_2, KafkaVersion::Current] {
        let mut producer = java::command(version, "BatchProducer");
        let outcomes = child::run(producer.args(arguments).stdout(Stdio::piped())).expect(0).stdout;
        assert_eq!(outcomes.lines().collect::<Vec<_>>(), ["TopicAuthorizationException"; 20]);
    }
}
