//! Prepares the topics, offsets and dead letters that a test's commands work on.

use std::{sync::Arc, time::Duration};

use zms_sdk::migration::{CoordinatorConfig, MigrationOptions, Migrator};

use super::Deployment;
use crate::{
    kafka::{PlainRecord, commit},
    services::Shared,
    wait::block_on,
};

/// Retires the topic on `a`, although the shared brokers create missing topics.
pub const RETIRE: &str = "topic retire $T --cluster a --accept-auto-creation";

/// Creates the topic on the shared cluster `a`. `options` are those of `topic create`.
pub fn deployment(options: &str) -> Deployment<'static> {
    Deployment::new(Shared::get().a(), Shared::get().b(), options)
}

/// Puts both shared clusters into a pool. The topic is on `a`, which is full, and `b` has room.
pub fn pool_with_a_full_cluster() -> Deployment<'static> {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("cluster set a --pool main --max-replicas 1");
    fixture.done("cluster set b --pool main --max-replicas 1000000 --max-rate 2000000000");
    fixture
}

/// Migrates without the cooldown that `zmsctl` keeps between two migrations.
pub fn migrate_to(fixture: &Deployment<'_>, cluster: &str) {
    migrate_with(fixture, MigrationOptions::to(cluster.parse().unwrap()));
}

/// Like [`migrate_to`], with other options.
pub fn migrate_with(fixture: &Deployment<'_>, options: MigrationOptions) {
    let zero = Duration::ZERO;
    let settings = CoordinatorConfig { lag: zero, linger: zero, rest: zero, ..CoordinatorConfig::default() };
    let migrator = Migrator::with(Arc::new(fixture.operator.connect()), settings);
    let topic = fixture.topic.parse().unwrap();
    block_on(async { migrator.start(&topic, options).end().await }).unwrap();
}

/// Commits a group's offset for the first partition on the source.
pub fn commit_on_a(fixture: &Deployment<'_>, group: &str, offset: i64) {
    commit(fixture.source(), &fixture.expand(group), &fixture.topic, offset);
}

/// Returns a dead letter with the headers that version 0.1.0 wrote.
pub fn letter(topic: &str, group: &str, key: &str, payload: &str) -> PlainRecord {
    let released = include_str!("../../tests/fixtures/0.1.0/dead-letter-headers.json");
    let headers = released.replace("compat-orders", topic).replace("compat-billing", group);
    let headers: Vec<(String, String)> = serde_json::from_str(&headers).unwrap();
    let headers = headers.into_iter().map(|(name, value)| (name, Some(value.into_bytes()))).collect();
    PlainRecord { headers, ..PlainRecord::text(key, payload) }
}
