//! A drain that is continued, shared or overtaken still does what its flags and its report say.

use zms_integration_tests::{
    cli::{Background, QUICK, assert_contains, deployment},
    deployment::Deployment,
};

/// Starts a drain that waits for the backlog of the group `$T`.
fn waiting_drain(fixture: &Deployment, flags: &str) -> Background {
    fixture.done("produce $T old --partition 0");
    fixture.done("group add $T --topic $T");
    let drain =
        fixture.background(&format!("cluster drain a --to b --accept-unregistered-topics {QUICK} {flags}"));
    fixture.await_status(|status| status["phase"] == "drain");
    drain
}

#[test]
fn added_flags_apply_to_a_running_migration_or_are_refused() {
    let fixture = deployment("");
    waiting_drain(&fixture, "").kill();
    assert_contains(
        &fixture.run("cluster drain a --copy-history-of $T").expect(5).stderr,
        "too late to copy",
    );

    let drain = fixture.background("cluster drain a --await-producers 10m");
    fixture.done("consume $T --max 1");
    fixture.await_status(|status| status["waitsFor"].to_string().contains("stays open"));
    fixture.produce("late\n");
    fixture.done("migrate finish $T --accept-stragglers");
    assert_contains(&drain.wait().expect(0).stdout, "1 of 1 topic is on b");
}

#[test]
fn a_topic_that_is_registered_during_a_drain_keeps_it_unfinished() {
    let fixture = deployment("");
    let drain = waiting_drain(&fixture, "");
    fixture.done("topic create $T-new --cluster a --partitions 1 --register");
    fixture.done("consume $T --max 1");
    assert_contains(&drain.wait().expect(32).stdout, "it came to a while the drain ran");
    assert_contains(&fixture.done("cluster drain a"), "2 of 2 topics are on b");
}

#[test]
fn two_coordinators_share_a_drain() {
    let fixture = deployment("");
    for name in ["$T-1", "$T-2", "$T-3"] {
        fixture.done(&format!("topic create {name} --cluster a --partitions 1 --register"));
    }
    let drain = format!("cluster drain a --to b --accept-unregistered-topics --concurrency 1 {QUICK}");
    for coordinator in [&drain; 2].map(|drain| fixture.background(drain)) {
        assert_contains(&coordinator.wait().expect(0).stdout, "4 of 4 topics are on b");
    }
}

#[test]
fn a_migration_that_a_colleague_ends_early_does_not_report_the_absence_of_late_messages() {
    let fixture = deployment("");
    let migration = fixture.start("--await-producers 10m");
    fixture.await_status(|status| status["waitsFor"].to_string().contains("stays open"));
    fixture.produce("late\n");
    fixture.done("migrate finish $T --accept-stragglers");
    assert_contains(&migration.wait().stdout, "late messages      not checked");
}
