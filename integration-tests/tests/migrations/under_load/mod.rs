//! Migrations between real clusters under load. `./dev bench migrate`, `./dev bench drain` and `./dev chaos` run some
//! of these scenarios at a larger scale.

mod chaos;
mod coordinator_failover;
mod drain;
mod forced;
mod java;
mod modes;
mod round_trip;
mod stragglers;
pub(crate) mod support;
mod target_outage;

use std::path::Path;

/// The program for child processes.
fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_migrations"))
}
