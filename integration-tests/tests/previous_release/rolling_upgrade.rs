//! Upgrades a deployment step by step, and migrates its topic there and back while both releases run.

use std::time::Duration;

use zms_integration_tests::{cli::QUICK, deployment::Deployment, services::Shared};

use crate::{
    clients::{Group, Producers},
    release::Release::{self, Current, Previous},
};

/// A migration starts 60 s after the end of the last one.
const WITH_COOLDOWN: Duration = Duration::from_secs(240);

#[test]
fn the_previous_release_migrates_back_what_the_current_one_has_migrated() {
    upgrade(Current, Previous);
}

#[test]
fn the_current_release_migrates_back_what_the_previous_one_has_migrated() {
    upgrade(Previous, Current);
}

fn upgrade(migrates_there: Release, migrates_back: Release) {
    let deployment = deploy_previous_release();
    // A group with a single member shows the whole order of each key.
    let previous = Group::start(&deployment, "$T-previous", Previous);
    let current = Group::start(&deployment, "$T-current", Current);
    let mut upgraded = Group::start(&deployment, "$T-upgraded", Previous);
    let producers = Producers::start(&deployment);
    upgraded.await_messages_from("a");

    upgraded.add_member(&deployment, Current);
    let await_messages_from = |cluster| {
        for group in [&previous, &current, &upgraded] {
            group.await_messages_from(cluster);
        }
    };
    await_messages_from("a");
    migrates_there.done(&deployment, &format!("topic migrate $T --to b {QUICK}"));
    await_messages_from("b");
    let way_back = migrates_back.start(&deployment, &format!("topic migrate $T --to a {QUICK}"));
    way_back.wait_within(WITH_COOLDOWN).expect(0);
    await_messages_from("a");
    upgraded.stop_oldest_member(&deployment);

    let sent = producers.finish();
    for group in [previous, current, upgraded] {
        group.finish(&sent);
    }
}

/// Returns a registry whose entries were all written by the previous release.
fn deploy_previous_release() -> Deployment {
    let deployment = Deployment::empty();
    for line in [
        &format!("cluster add a --bootstrap {}", Shared::get().a().direct_bootstrap()),
        &format!("cluster add b --bootstrap {}", Shared::get().b().direct_bootstrap()),
        "topic create $T --cluster a --partitions 2 --register",
        "group add $T-previous --topic $T",
        "group add $T-current --topic $T",
        "group add $T-upgraded --topic $T",
    ] {
        Previous.done(&deployment, line);
    }
    deployment
}
