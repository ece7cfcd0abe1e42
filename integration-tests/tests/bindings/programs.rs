//! Builds Go, Python and Rust programs from the files of `./dev dist`, and runs them on the [`Host`].

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use parking_lot::Mutex;
use tempfile::TempDir;
use zms_integration_tests::{
    child::{Exited, outside_cargo, run},
    documents::project,
    services::{RocketMqVersion, confine_to_loopback},
};

use crate::host::{Host, dist};

/// The path of the released module, as in the manual.
pub(crate) const GO_MODULE: &str = "zms.invalid/zms-go";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Moves this process into a network namespace, which `RocketMQ` needs. Every test calls this first.
pub(crate) fn prepare() {
    confine_to_loopback(&[RocketMqVersion::Current]);
}

/// A program in a temporary directory.
pub(crate) struct Program {
    directory: TempDir,
    language: Language,
}

enum Language {
    Go,
    Python,
    Rust,
}

impl Program {
    /// Builds a program in a copy of the module that the manual has made.
    pub(crate) fn go(source: &str) -> Self {
        let program = Self { directory: tempfile::tempdir().unwrap(), language: Language::Go };
        let source = source.replace("\t\"zms\"\n", &format!("\t\"{GO_MODULE}\"\n"));
        fs::write(program.directory.path().join("main.go"), source).unwrap();
        program.shell("cp ~/billing/go.{mod,sum} . && go build -o service").expect(0);
        program
    }

    pub(crate) fn python(source: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("service.py"), source).unwrap();
        Self { directory, language: Language::Python }
    }

    /// Installs a crate that depends on the packaged SDK. The namespace has no network, so the crate takes
    /// the versions of the workspace's lock file, which cargo has downloaded.
    pub(crate) fn rust(source: &str) -> Self {
        // Each installation writes a program of the same name to the shared build directory.
        static INSTALLING: Mutex<()> = Mutex::new(());
        static CRATES: LazyLock<PathBuf> = LazyLock::new(unpack_crates);
        let _installing = INSTALLING.lock();
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let manifest = format!(
            "[package]
             name = 'service'
             edition = '2024'

             [dependencies]
             zms-sdk = '={VERSION}'
             rustix = {{ version = '1', features = ['time'] }}
             tokio = {{ version = '1', features = ['macros', 'rt-multi-thread', 'sync', 'time'] }}

             [patch.crates-io]
             zms-core.path = '{crates}/zms-core-{VERSION}'
             zms-sdk-client.path = '{crates}/zms-sdk-client-{VERSION}'
             zms-sdk-operator.path = '{crates}/zms-sdk-operator-{VERSION}'
             zms-sdk.path = '{crates}/zms-sdk-{VERSION}'",
            crates = CRATES.display()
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
        Self { directory, language: Language::Rust }
    }

    /// Adds a test file to a Go module, and runs it.
    pub(crate) fn test_go(&self, source: &str) {
        fs::write(self.directory.path().join("main_test.go"), source).unwrap();
        self.shell("go test").expect(0);
    }

    /// Returns a command that starts the program with this registry. A Rust program runs where it was built.
    pub(crate) fn command(&self, registry: &str) -> Command {
        let directory = self.directory.path();
        let mut command = match self.language {
            Language::Go => Host::get().command(directory, "./service"),
            Language::Python => {
                let mut python = Host::get().command(directory, "python");
                python.args(["-u", "service.py"]);
                python
            }
            Language::Rust => {
                let mut service = Command::new(directory.join("service"));
                service.current_dir(directory).env_clear();
                service
            }
        };
        command.env("ZMS_ZK", registry).env("ZMS_STATE_DIR", directory);
        command
    }

    /// Runs a script in the program's directory.
    pub(crate) fn shell(&self, script: &str) -> Exited {
        Host::get().shell(self.directory.path(), script)
    }
}

fn unpack_crates() -> PathBuf {
    let directory = Host::get().service_directory();
    for name in ["zms-core", "zms-sdk-client", "zms-sdk-operator", "zms-sdk"] {
        // Without -m the files have a fixed old timestamp, and cargo may reuse a stale build.
        let archive = dist().join(format!("{name}-{VERSION}.crate"));
        run(Command::new("tar").arg("-xmzf").arg(archive).current_dir(&directory)).expect(0);
    }
    directory
}
