//! Builds a dependent crate and installs `zmsctl`, in a temporary directory outside the workspace.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use zms_integration_tests::{
    child::outside_cargo,
    documents::{project, scripts},
};

use crate::service::run;

const CRATES: [&str; 5] = ["zms-core", "zms-sdk-client", "zms-sdk-operator", "zms-sdk", "zmsctl"];
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The `order_service` and `zmsctl` programs, built from one source of the SDK.
pub(crate) struct Installation {
    directory: TempDir,
}

impl Installation {
    /// Builds from the repository's `HEAD` commit, through a `file://` URL.
    pub(crate) fn from_git() -> Self {
        let installation = Self { directory: tempfile::tempdir().unwrap() };
        let url = git_url();
        // Cargo would reuse the libraries that it has built from an earlier commit.
        run(cargo(&project()).arg("clean").args(CRATES.iter().flat_map(|name| ["--package", name])));
        installation.build_service(&format!("cargo add zms-sdk --git '{url}'"));
        installation.install(&["--locked", "--git", &url, "zmsctl"]);
        installation
    }

    /// Builds from the archives that `cargo package` makes of the working tree.
    pub(crate) fn from_packages() -> Self {
        let installation = Self { directory: tempfile::tempdir().unwrap() };
        let root = installation.directory.path();
        // Building the unpacked archives below does the work of cargo's verification.
        let packages = CRATES.iter().flat_map(|name| ["--package", name]);
        run(cargo(&project()).args(["package", "--no-verify", "--allow-dirty"]).args(packages));
        for name in CRATES {
            let archive = target_directory().join(format!("package/{name}-{VERSION}.crate"));
            fs::copy(&archive, root.join(archive.file_name().unwrap())).unwrap();
            // Without -m the files have a fixed old timestamp, and cargo may reuse a stale build.
            run(Command::new("tar").arg("-xmzf").arg(archive).current_dir(root));
            let read = |file| fs::read_to_string(root.join(format!("{name}-{VERSION}/{file}"))).unwrap();
            assert!(read("LICENSE").contains("Apache License"), "{name}");
            assert!(read("README.md").contains(name), "{name}");
        }
        installation.build_service(&add_packages_script());

        // These patches are for zmsctl. The service must build with only what the manual says.
        let libraries = CRATES.iter().filter(|name| **name != "zmsctl");
        let paths: Vec<_> = libraries.map(|name| format!("{name}.path = '{name}-{VERSION}'")).collect();
        let patches = format!("[patch.crates-io]\n{}\n", paths.join("\n"));
        fs::create_dir(root.join(".cargo")).unwrap();
        fs::write(root.join(".cargo/config.toml"), patches).unwrap();
        installation.install(&["--path", &format!("zmsctl-{VERSION}")]);
        installation
    }

    /// A command for an installed program, without the caller's `ZMS_*` variables.
    pub(crate) fn program(&self, name: &str) -> Command {
        let mut command = Command::new(self.directory.path().join("bin").join(name));
        command.env_clear();
        command
    }

    /// Builds the service from the archives in a workspace, as the manual describes. Returns the workspace's
    /// members, one per line.
    pub(crate) fn build_workspace(&self) -> String {
        // This is outside the installation's directory, so the patches for zmsctl do not apply.
        let workspace = tempfile::tempdir().unwrap();
        let root = workspace.path();
        let manifest = "[workspace]\nresolver = '3'\nmembers = ['service']\nexclude = ['zms']\n";
        fs::write(root.join("Cargo.toml"), manifest).unwrap();
        write_service(&root.join("service"));
        self.run_script(root, &add_packages_script().replace("cargo add", "cargo add -p order_service"));
        run(cargo(root).arg("build"));
        run(cargo(root).args(["tree", "--workspace", "--depth", "0", "--edges", "normal"]))
    }

    /// Runs the script `add_sdk` in a new crate, and installs the crate.
    fn build_service(&self, add_sdk: &str) {
        let service = self.directory.path().join("service");
        write_service(&service);
        self.run_script(&service, add_sdk);
        self.install(&["--path", "service"]);
    }

    fn run_script(&self, directory: &Path, script: &str) {
        run(Command::new("sh")
            .args(["-ec", script])
            .env("dist", self.directory.path())
            .current_dir(directory));
    }

    fn install(&self, source: &[&str]) {
        let root = self.directory.path();
        run(cargo(root).args(["install", "--debug", "--root"]).arg(root).args(source));
    }
}

/// Writes the service's crate. It has no lock file, so cargo resolves the newest version of every dependency.
fn write_service(directory: &Path) {
    let manifest = "[package]
         name = 'order_service'
         edition = '2024'

         [dependencies]
         serde = { version = '1', features = ['derive'] }
         serde_json = '1'
         tokio = { version = '1', features = ['macros', 'rt-multi-thread', 'sync', 'time'] }";
    fs::create_dir_all(directory.join("src")).unwrap();
    fs::write(directory.join("Cargo.toml"), manifest).unwrap();
    fs::write(directory.join("src/main.rs"), include_str!("../../src/bin/order_service.rs")).unwrap();
}

fn add_packages_script() -> String {
    scripts("docs/getting-started.md").into_iter().find(|script| script.contains(".crate")).unwrap()
}

pub(crate) fn git_url() -> String {
    format!("file://{}", project().canonicalize().unwrap().display())
}

pub(crate) fn cargo(directory: &Path) -> Command {
    outside_cargo(directory, Path::new(env!("CARGO_TARGET_TMPDIR")))
}

fn target_directory() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("install")
}
