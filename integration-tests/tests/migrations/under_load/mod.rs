//! Migrations between real clusters under load. `./dev bench migrate` and `./dev bench drain` run some of
//! these scenarios at a larger scale.

mod drain;
mod modes;
mod round_trip;
mod stragglers;

use std::path::Path;

/// The program for child processes.
fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_migrations"))
}
