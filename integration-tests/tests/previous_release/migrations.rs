//! Migrations that either release coordinates, while clients of both produce and consume.

use std::time::Duration;

use zms_integration_tests::{cli::QUICK, deployment::Deployment, services::Shared, wait::await_that};

use crate::{
    clients::{Group, Producers},
    release::Release::{self, Current, Previous},
};

/// A migration starts 60 s after the end of the last one.
const WITH_COOLDOWN: Duration = Duration::from_secs(240);

#[test]
fn the_previous_release_migrates_back_what_the_current_one_has_migrated() {
    let deployment = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let groups = start_groups(&deployment);
    let producers = Producers::start(&deployment);
    await_messages_from(&groups, "a");

    Current.done(&deployment, &format!("topic migrate $T --to b {QUICK}"));
    await_messages_from(&groups, "b");
    let back = Previous.start(&deployment, &format!("topic migrate $T --to a {QUICK}"));
    back.wait_within(WITH_COOLDOWN).expect(0);
    await_messages_from(&groups, "a");

    let sent = producers.finish();
    for group in groups {
        group.finish(&sent);
    }
}

#[test]
fn a_plain_group_follows_a_way_back_by_the_previous_release() {
    let deployment = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    deployment.run_job(deployment.source(), "$T-job", "$T");
    Current.done(&deployment, &format!("topic migrate $T --to b {QUICK}"));
    deployment.produce("away\n");
    assert_eq!(deployment.run_job(deployment.target(), "$T-job", "$T"), ["away"]);

    let back = Previous.start(&deployment, &format!("topic migrate $T --to a {QUICK}"));
    back.wait_within(WITH_COOLDOWN).expect(0);
    deployment.produce("back\n");
    Current.done(&deployment, "migrate resume $T");
    Current.done(&deployment, "migrate wait $T --timeout 30s");
    assert_eq!(deployment.run_job(deployment.source(), "$T-job", "$T"), ["back"]);
    deployment.expect_state("$T-job", "moved");
}

#[test]
fn the_previous_release_does_not_take_the_new_start_tag_for_a_run_of_the_group() {
    let deployment = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    deployment.run_job(deployment.source(), "$T-job", "$T");
    Current.done(&deployment, &format!("topic migrate $T --to b {QUICK}"));
    deployment.produce("away\n");
    let state =
        || Previous.done(&deployment, "migrate wait $T --timeout 30s -o json").json()[0]["state"].take();
    assert_eq!(state(), "ready");
    deployment.expect_state("$T-job", "ready");

    assert_eq!(deployment.run_job(deployment.target(), "$T-job", "$T"), ["away"]);
    assert_eq!(state(), "moved");
}

#[test]
fn the_previous_release_resumes_a_migration_of_the_current_one() {
    hand_over(Current, Previous);
}

#[test]
fn the_current_release_resumes_a_migration_of_the_previous_one() {
    hand_over(Previous, Current);
}

/// Interrupts the migration of `first` after the cutover, and lets `second` end it.
fn hand_over(first: Release, second: Release) {
    let deployment = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let mut groups = start_groups(&deployment);
    // The migration cannot end before this group has a member.
    first.done(&deployment, "group add $T-late --topic $T");
    let producers = Producers::start(&deployment);
    await_messages_from(&groups, "a");

    let begun = first.start(&deployment, &format!("topic migrate $T --to b {QUICK} --mode strict"));
    await_that("the groups drain the source", || {
        second.done(&deployment, "migrate status $T -o json").json()["phase"] == "drain"
    });
    begun.stop().expect(30);
    let resumed = second.start(&deployment, &format!("migrate resume $T {QUICK} -o json"));
    groups.push(Group::start(&deployment, "$T-late", &[second]));
    assert_eq!(resumed.wait().expect(0).json()["ending"]["moved"], "b");
    await_messages_from(&groups, "b");
    first.done(&deployment, "migrate verify $T");

    let sent = producers.finish();
    for group in groups {
        group.finish(&sent);
    }
}

/// Starts a group of each release, whose single member shows the whole order, and a group of both.
fn start_groups(deployment: &Deployment) -> Vec<Group> {
    let start = |name: &str, releases: &[Release]| {
        releases[0].done(deployment, &format!("group add {name} --topic $T"));
        Group::start(deployment, name, releases)
    };
    let groups = vec![
        start("$T-previous", &[Previous]),
        start("$T-current", &[Current]),
        start("$T-both", &Release::BOTH),
    ];
    for group in &groups {
        group.await_members(deployment);
    }
    groups
}

fn await_messages_from(groups: &[Group], cluster: &str) {
    for group in groups {
        group.await_messages_from(cluster);
    }
}
