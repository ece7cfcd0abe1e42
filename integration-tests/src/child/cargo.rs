//! Cargo for crates outside the workspace.

use std::{path::Path, process::Command};

/// Returns cargo with settings that only shorten the build: no optimisation, no debug information, and the
/// one target directory `install` in `scratch`.
pub fn outside_cargo(directory: &Path, scratch: &Path) -> Command {
    let mut command = Command::new(env!("CARGO"));
    command.current_dir(directory).arg("--quiet").env("CARGO_TARGET_DIR", scratch.join("install")).envs([
        ("CFLAGS", "-O0 -g0"),
        ("CARGO_INCREMENTAL", "0"),
        ("CARGO_PROFILE_DEV_DEBUG", "0"),
        ("CARGO_PROFILE_DEV_BUILD_OVERRIDE_DEBUG", "0"),
    ]);
    command
}
