//! Prepares the topics, offsets and dead letters that a test's commands work on.

use std::{sync::Arc, time::Duration};

use zms_sdk::migration::MigrationOptions;
use zms_sdk_operator::migration::{CoordinatorConfig, Migrator};

use crate::{
    deployment::Deployment,
    kafka::{PlainRecord, commit},
    services::Shared,
    wait::block_on,
};

/// Shortens a migration's waits, which is safe without lagging followers or late writers.
pub const QUICK: &str = "--replica-lag 1s --linger 1s";
/// [`QUICK`] as separate arguments.
pub const QUICK_ARGS: [&str; 4] = ["--replica-lag", "1s", "--linger", "1s"];
/// Retires the topic on `a`, although the shared brokers create missing topics.
pub const RETIRE: &str = "topic retire $T --cluster a --accept-auto-creation";

/// Creates the topic on the shared cluster `a`. `options` are those of `topic create`.
pub fn deployment(options: &str) -> Deployment {
    Deployment::new(Shared::get().a(), Shared::get().b(), options)
}

/// Puts both shared clusters into a pool. The topic is on `a`, which is full, and `b` has room.
pub fn pool_with_a_full_cluster() -> Deployment {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("cluster set a --pool main --max-replicas 1");
    fixture.done("cluster set b --pool main --max-replicas 1000000 --max-rate 2000000000");
    fixture
}

/// Migrates without the cooldown that `zmsctl` keeps between two migrations.
pub fn migrate_to(fixture: &Deployment, cluster: &str) {
    migrate_with(fixture, MigrationOptions::to(cluster.parse().unwrap()));
}

/// Like [`migrate_to`], with other options.
pub fn migrate_with(fixture: &Deployment, options: MigrationOptions) {
    let zero = Duration::ZERO;
    let settings = CoordinatorConfig { lag: zero, linger: zero, rest: zero, ..CoordinatorConfig::default() };
    let migrator = Migrator::with(Arc::new(fixture.operator.connect()), settings);
    let topic = fixture.topic.parse().unwrap();
    block_on(async { migrator.start(&topic, options).end().await }).unwrap();
}

/// Commits a group's offset for the first partition on the source.
pub fn commit_on_a(fixture: &Deployment, group: &str, offset: i64) {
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
