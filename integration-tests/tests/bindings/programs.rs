//! Builds Go and Python programs outside the checkout.

use std::{env, fs, process::Command};

use tempfile::TempDir;
use zms_integration_tests::{
    child::run,
    documents::project,
    services::{RocketMqVersion, confine_to_loopback},
};

/// Moves this process into a network namespace, which `RocketMQ` needs. Every test calls this first.
pub(crate) fn prepare() {
    confine_to_loopback(&[RocketMqVersion::V5_3]);
}

/// A program in a temporary directory.
pub(crate) struct Program {
    directory: TempDir,
    is_go: bool,
}

impl Program {
    /// Builds a module as the manual says.
    pub(crate) fn go(source: &str) -> Self {
        let program = Self { directory: tempfile::tempdir().unwrap(), is_go: true };
        fs::write(program.directory.path().join("main.go"), source).unwrap();
        let module = format!("-replace=zms={}", project().join("sdk/go").canonicalize().unwrap().display());
        program.run_go(&["mod", "init", "service"]);
        program.run_go(&["mod", "edit", "-require=zms@v0.0.0", &module]);
        program.run_go(&["build"]);
        program
    }

    pub(crate) fn python(source: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("service.py"), source).unwrap();
        Self { directory, is_go: false }
    }

    /// Adds a test file to a Go module, and runs it.
    pub(crate) fn test_go(&self, source: &str) {
        fs::write(self.directory.path().join("main_test.go"), source).unwrap();
        self.run_go(&["test"]);
    }

    /// Returns a command that starts the program with this registry.
    pub(crate) fn command(&self, registry: &str) -> Command {
        let directory = self.directory.path();
        let mut command = if self.is_go {
            Command::new(directory.join("service"))
        } else {
            Command::new(env::var_os("ZMS_PYTHON").expect("`./dev test bindings` sets ZMS_PYTHON"))
        };
        command.args((!self.is_go).then_some(["-u", "service.py"]).into_iter().flatten());
        command.current_dir(directory).env_clear().env("ZMS_ZK", registry).env("ZMS_STATE_DIR", directory);
        command
    }

    fn run_go(&self, arguments: &[&str]) {
        run(Command::new("go").args(arguments).current_dir(self.directory.path())).expect(0);
    }
}
