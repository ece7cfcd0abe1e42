//! Controllers of both releases in one election.

use zms_integration_tests::{deployment::Deployment, services::Shared};

use crate::release::Release::{self, Current, Previous};

#[test]
fn the_current_release_takes_over_from_a_controller_of_the_previous_one() {
    take_over(Previous, Current);
}

#[test]
fn the_previous_release_takes_over_from_a_controller_of_the_current_one() {
    take_over(Current, Previous);
}

/// Both controllers must name the first as the leader, and the second must lead once the first has stopped.
fn take_over(first: Release, second: Release) {
    const SERVE: &str = "serve --listen 127.0.0.1:0";
    let deployment = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let mut leader = first.start(&deployment, SERVE);
    let elected = leader.stderr_lines().await_containing("is the leader");
    let name = elected.split_once("this controller, ").unwrap().1.split_once(',').unwrap().0;

    let mut follower = second.start(&deployment, SERVE);
    let mut follower_log = follower.stderr_lines();
    let seen = follower_log.await_containing("is the leader");
    assert!(seen.contains(&format!("controller {name} is the leader")), "{seen}");

    leader.stop().expect(0);
    follower_log.await_containing("this controller, ");
    follower.stop().expect(0);
}
