//! Java clients that read their route before the cutover, and register after it.

use tempfile::NamedTempFile;
use zms_integration_tests::{
    cli::{assert_contains, assert_found, check},
    deployment::Deployment,
    java::{RunningService, ZmsService},
    services::Shared,
    wait::await_that,
};

use super::migration::{await_all_handled, await_target, deployment, producer};

/// Starts a client that registers once the file is dropped.
fn stalled(service: ZmsService) -> (RunningService, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    (service.stalls_while(file.path()).start(), file)
}

fn stalled_producer(fixture: &Deployment) -> (RunningService, NamedTempFile) {
    stalled(ZmsService::producer(&fixture.operator.registry, &fixture.topic))
}

fn await_send_to_target(producer: &RunningService) {
    await_that("the producer sends to the target", || {
        producer.acknowledged().iter().any(|event| event.cluster == "b")
    });
}

/// The linger outlasts the test, so the notice at its end cannot help.
#[test]
fn a_producer_follows_as_soon_as_it_registers() {
    for source in [Shared::get().a(), Shared::oldest()] {
        let fixture = deployment(source, "");
        let consumer = ZmsService::consumer(&fixture.operator.registry, &fixture.topic).start();
        let _running = producer(&fixture);
        let (late, stall) = stalled_producer(&fixture);
        let _migration = fixture.background("topic migrate $T --to b --legacy --replica-lag 1s --linger 30m");
        fixture.await_status(|status| status["phase"] == "closing");
        drop(stall);
        await_send_to_target(&late);
        assert_eq!(fixture.status()["phase"], "closing");
        await_all_handled(&late, &consumer);
    }
}

#[test]
fn a_topic_that_java_can_use_lingers_and_its_late_consumer_follows() {
    let fixture = deployment(Shared::get().a(), "");
    let (late, stall) = stalled(ZmsService::consumer(&fixture.operator.registry, &fixture.topic));
    let plan = fixture.run("topic migrate $T --to b --plan -o json").expect(0).json();
    check(&plan, "pass", "at least 30s (--linger), because Java clients can use the topic");
    let _migration = fixture.background("topic migrate $T --to b --linger 30m");
    fixture.await_status(|status| status["phase"] == "closing");
    drop(stall);
    fixture.produce("after\n");
    await_target(&late);
}

#[test]
fn a_producer_that_registers_after_the_end_is_named_until_it_is_notified() {
    let fixture = deployment(Shared::get().a(), "");
    let (late, stall) = stalled_producer(&fixture);
    fixture.migrate("").expect(0);
    drop(stall);
    await_that("the fence rejects its sends", || !late.failed().is_empty());

    let verified = fixture.run("migrate verify $T -o json").expect(0).json();
    assert_contains(&check(&verified, "warn", "may still use a")["detail"].to_string(), "DEFAULT_PRODUCER");
    let report = fixture.run("doctor --topic $T -o json").json();
    assert_found(&report, "warning", &fixture.expand("topic $T"), "may still use a");
    fixture.resume("").wait().expect(0);
    await_send_to_target(&late);
}
