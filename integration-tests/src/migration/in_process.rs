//! Runs a coordinator inside the test's process.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a failure in a helper fails the test")]

use std::time::Duration;

use zms_sdk::ClusterName;
use zms_sdk::migration::{MigrationHandle, MigrationReport};
use zms_sdk_operator::migration::{CoordinatorConfig, Migrator};

use crate::deployment::Deployment;

/// Parses a cluster's name.
pub fn cluster(name: &str) -> ClusterName {
    ClusterName::new(name).unwrap()
}

/// Returns a migrator with short waits. A single-broker cluster has no replica lag.
pub fn migrator(deployment: &Deployment) -> Migrator {
    let settings = CoordinatorConfig {
        name: "operator".to_owned(),
        lag: Duration::from_secs(2),
        linger: Duration::from_secs(2),
        rest: Duration::ZERO,
        ..CoordinatorConfig::default()
    };
    Migrator::with(deployment.registry().clone(), settings)
}

/// Runs a migration to its end, and prints its progress.
pub async fn run_to_end(mut run: MigrationHandle) -> MigrationReport {
    let begun = std::time::Instant::now();
    while let Some(progress) = run.changed().await {
        let waits: Vec<String> = progress.waits_for.iter().map(ToString::to_string).collect();
        println!(
            "{:6.2} s  {} {}  {}",
            begun.elapsed().as_secs_f32(),
            progress.phase,
            progress.round,
            waits.join("; ")
        );
    }
    let report = run.end().await.unwrap();
    println!("{report}");
    report
}
