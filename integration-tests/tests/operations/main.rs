//! Runs random sequences of operator commands on real servers, and checks after each that no unhandled
//! message is gone, that every good verdict is true, and that no other team's topic has changed.
//!
//! A failure prints its seed and its commands. `ZMS_CAMPAIGN_SEED` repeats one seed of a long run, and
//! `ZMS_CAMPAIGN_STEPS` changes its length.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod bystander;
mod campaign;
mod commands;
mod ledger;
mod plain_group;
mod site;
mod stream;
mod verdicts;

use std::{
    env,
    panic::{self, AssertUnwindSafe},
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use zms_integration_tests::services::{RocketMqVersion, confine_to_loopback};

use self::{
    campaign::Campaign,
    site::{Servers, Site},
    verdicts::VERDICTS,
};

/// The seeds run at once, each with a registry of its own, so each is one more team on the others' clusters.
fn long_run(default_steps: u64, servers: &Servers) {
    let number = |name| env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    let steps = number("ZMS_CAMPAIGN_STEPS").unwrap_or(default_steps);
    let has_failed = &AtomicBool::new(false);
    thread::scope(|scope| {
        for seed in number("ZMS_CAMPAIGN_SEED").map_or(1..=5, |seed| seed..=seed) {
            let run = move || {
                let run = || Campaign::run(&Site::on(servers, seed), steps, has_failed);
                let ended = panic::catch_unwind(AssertUnwindSafe(run));
                has_failed.fetch_or(ended.is_err(), Ordering::Relaxed);
            };
            thread::Builder::new().name(format!("seed {seed}")).spawn_scoped(scope, run).unwrap();
        }
    });
    assert!(!has_failed.load(Ordering::Relaxed), "a seed has failed");
    let checked = servers.verdicts.lock();
    println!("the verdicts that were checked: {checked:?}");
    if number("ZMS_CAMPAIGN_SEED").is_none() {
        let unchecked: Vec<_> = VERDICTS.iter().filter(|it| !checked.contains_key(*it)).collect();
        assert!(unchecked.is_empty(), "no command has given the verdicts {unchecked:?}");
    }
}

#[test]
fn a_short_run_on_kafka() {
    Campaign::run(&Site::on(&Servers::kafka(1), 1), 30, &AtomicBool::new(false));
}

#[test]
#[ignore = "slow: ./dev chaos operations kafka"]
fn long_runs_on_kafka() {
    long_run(500, &Servers::kafka(3));
}

#[test]
#[ignore = "slow: ./dev chaos operations rocketmq"]
fn long_runs_on_rocketmq() {
    confine_to_loopback(&[RocketMqVersion::Current]);
    long_run(200, &Servers::rocketmq(RocketMqVersion::Current));
}
