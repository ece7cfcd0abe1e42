//! Topics move between real clusters while services in processes of their own send and read. Here small, and large by
//! `./dev bench migrate`, `./dev bench drain` and `./dev chaos`.

mod chaos;
mod coordinator_failover;
mod drain;
mod forced;
mod java;
mod modes;
mod round_trip;
mod stragglers;
mod support;
mod target_outage;

use std::path::Path;

/// The program that plays services.
fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_migrations"))
}
