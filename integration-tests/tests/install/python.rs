//! The Python package, compiled by pip as on a platform that has no wheel.

use std::process::Command;

use tempfile::TempDir;
use zms_integration_tests::documents::project;

use crate::{
    installation::{cargo, git_url},
    service::run,
};

const MIGRATION: &str = "
from zms.testing import Sandbox

sandbox = Sandbox('a', 'b')
sandbox.add_topic('orders', 1, 'a')
with sandbox.connect() as client:
    print(client.send('orders', 'first').result().cluster)
    sandbox.migrate('orders', 'b')
    print(client.send('orders', 'second').result().cluster)
";

#[test]
fn installed_from_git() {
    Environment::new().installs(&format!("git+{}#subdirectory=sdk/python", git_url()));
}

#[test]
fn installed_from_an_sdist() {
    let environment = Environment::new();
    let directory = environment.0.path();
    let mut pip = environment.program("pip");
    run(pip.args(["install", "--requirement"]).arg(project().join("release/requirements.txt")));
    let mut maturin = environment.program("maturin");
    run(maturin.args(["sdist", "--out=.", "--manifest-path"]).arg(project().join("sdk/python/Cargo.toml")));
    let sdist = directory.join(concat!("zms_sdk-", env!("CARGO_PKG_VERSION"), ".tar.gz"));
    environment.installs(sdist.to_str().unwrap());
}

/// A virtual environment.
struct Environment(TempDir);

impl Environment {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        run(Command::new("python3").args(["-m", "venv"]).arg(directory.path()));
        Self(directory)
    }

    fn program(&self, name: &str) -> Command {
        let mut command = Command::new(self.0.path().join("bin").join(name));
        command.current_dir(&self.0);
        command
    }

    /// Checks that pip installs a package that works.
    fn installs(&self, source: &str) {
        // Cargo would reuse the libraries that it has built from other sources.
        let mut cargo = cargo(&project());
        let crates =
            ["zms-core", "zms-sdk-client", "zms-sdk-operator", "zms-sdk", "zms-bindings", "zms-python"];
        run(cargo.arg("clean").args(crates.iter().flat_map(|name| ["--package", name])));

        let mut pip = self.program("pip");
        pip.envs(cargo.get_envs().filter_map(|(name, value)| Some((name, value?))));
        pip.env("MATURIN_PEP517_ARGS", "--profile=dev");
        run(pip.args(["install", "--no-cache-dir", source]));
        assert_eq!(run(self.program("python").args(["-c", MIGRATION])), "a\nb\n");
    }
}
