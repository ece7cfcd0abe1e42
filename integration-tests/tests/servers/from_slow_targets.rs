//! One scenario of each slow target that runs on Kafka.

#[path = "../install/service.rs"]
mod install;
#[path = "../long/migration/coordinator_failover.rs"]
mod long;
#[path = "../migrations/under_load/round_trip.rs"]
mod migrations;
#[path = "../migrations/restore/site.rs"]
mod site;
#[path = "../migrations/restore/volume.rs"]
mod volume;

use std::{path::Path, process::Command};

use zms_integration_tests::programs::built;
use zms_sdk::migration::Phase;

/// Producers pause in this phase. The target `long` stops a coordinator in the other phases too.
const COORDINATOR_STOPS_IN: &[Phase] = &[Phase::Fence];

/// The program for the child processes of [`migrations`].
fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_migrations"))
}

/// The slow target builds both programs outside the workspace first.
#[test]
fn a_service_follows_a_migration() {
    install::service_follows_a_migration(|name| match name {
        "order_service" => Command::new(env!("CARGO_BIN_EXE_order_service")),
        _ => Command::new(built(name)),
    });
}
