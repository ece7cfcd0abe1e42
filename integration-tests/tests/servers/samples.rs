//! One scenario of each slow target that runs on Kafka, so that every change meets such a deployment.

#[path = "../install/service.rs"]
mod install;
#[path = "../long/cluster_outage.rs"]
mod long;
#[path = "../migrations/replicas.rs"]
mod migrations;

use std::process::Command;

use zms_integration_tests::programs::built;

/// The slow target builds both programs outside the workspace first.
#[test]
fn a_service_follows_a_migration() {
    install::service_follows_a_migration(|name| match name {
        "order_service" => Command::new(env!("CARGO_BIN_EXE_order_service")),
        _ => Command::new(built(name)),
    });
}
