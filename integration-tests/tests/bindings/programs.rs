//! Builds Go, Python and Rust programs outside the checkout.

use std::{env, fs, path::Path, process::Command};

use parking_lot::Mutex;
use tempfile::TempDir;
use zms_integration_tests::{
    child::{outside_cargo, run},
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
    is_python: bool,
}

impl Program {
    /// Builds a module as the manual says.
    pub(crate) fn go(source: &str) -> Self {
        let program = Self { directory: tempfile::tempdir().unwrap(), is_python: false };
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
        Self { directory, is_python: true }
    }

    /// Installs a crate that depends on the SDK. The namespace has no network, so the crate takes the
    /// versions of the workspace's lock file, which cargo has downloaded.
    pub(crate) fn rust(source: &str) -> Self {
        // Each installation writes a program of the same name to the shared build directory.
        static INSTALLING: Mutex<()> = Mutex::new(());
        let _installing = INSTALLING.lock();
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let manifest = format!(
            "[package]
             name = 'service'
             edition = '2024'

             [dependencies]
             zms-sdk.path = '{}'
             rustix = {{ version = '1', features = ['time'] }}
             tokio = {{ version = '1', features = ['macros', 'rt-multi-thread', 'sync', 'time'] }}",
            project().join("sdk").canonicalize().unwrap().display()
        );
        fs::create_dir(root.join("src")).unwrap();
        fs::write(root.join("src/main.rs"), source).unwrap();
        fs::write(root.join("Cargo.toml"), manifest).unwrap();
        fs::copy(project().join("Cargo.lock"), root.join("Cargo.lock")).unwrap();
        for line in ["update --workspace", "install --locked --debug --path . --root ."] {
            let mut cargo = outside_cargo(root, Path::new(env!("CARGO_TARGET_TMPDIR")));
            let status = cargo.arg("--offline").args(line.split(' ')).status().unwrap();
            assert!(status.success(), "cargo {line}: {status}");
        }
        let dependencies = fs::read_to_string(root.join("Cargo.lock")).unwrap();
        for binding in ["zms-bindings", "zms-c", "zms-python", "pyo3"] {
            assert!(!dependencies.contains(&format!("\"{binding}\"")), "a Rust service compiles {binding}");
        }
        fs::rename(root.join("bin/service"), root.join("service")).unwrap();
        Self { directory, is_python: false }
    }

    /// Adds a test file to a Go module, and runs it.
    pub(crate) fn test_go(&self, source: &str) {
        fs::write(self.directory.path().join("main_test.go"), source).unwrap();
        self.run_go(&["test"]);
    }

    /// Returns a command that starts the program with this registry.
    pub(crate) fn command(&self, registry: &str) -> Command {
        let directory = self.directory.path();
        let mut command = if self.is_python {
            Command::new(env::var_os("ZMS_PYTHON").expect("`./dev test bindings` sets ZMS_PYTHON"))
        } else {
            Command::new(directory.join("service"))
        };
        command.args(self.is_python.then_some(["-u", "service.py"]).into_iter().flatten());
        command.current_dir(directory).env_clear().env("ZMS_ZK", registry).env("ZMS_STATE_DIR", directory);
        command
    }

    fn run_go(&self, arguments: &[&str]) {
        run(Command::new("go").args(arguments).current_dir(self.directory.path())).expect(0);
    }
}
