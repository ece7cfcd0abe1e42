//! Migrations while clients, coordinators or servers fail. `./dev chaos` repeats some of them many times.

mod chaos;
mod coordinator_failover;
mod forced;
mod java;
mod late_broadcast;
mod target_outage;

use std::path::Path;

use zms_sdk::migration::Phase;

/// [`coordinator_failover`] migrates its topic once for each of these phases.
const COORDINATOR_STOPS_IN: &[Phase] = &[Phase::Prepare, Phase::Fence, Phase::Drain, Phase::Closing];

/// The program for child processes.
fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_migrations"))
}
