//! The images with the settings of the Kubernetes manifests, and the brokers of the compose file:
//! `./dev test containers`. It builds the images, and passes an interpreter with `PyYAML` in `ZMS_PYTHON`.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod compose;
mod manifests;
mod pod;
mod zookeeper;

use std::{
    env,
    process::{Command, Stdio},
};

use serde_json::Value;
use zms_integration_tests::{
    child::{Exited, run},
    documents::project,
};

/// Returns the first document of a YAML file.
fn yaml(path: &str) -> Value {
    let script = "import json, sys, yaml; json.dump(next(yaml.safe_load_all(open(sys.argv[1]))), sys.stdout)";
    let mut python = Command::new(env::var_os("ZMS_PYTHON").expect("`./dev test containers` sets it"));
    succeed(python.args(["-c", script]).arg(project().join(path))).json()
}

#[track_caller]
fn succeed(command: &mut Command) -> Exited {
    run(command.stdout(Stdio::piped()).stderr(Stdio::piped())).expect(0)
}

/// Returns the items of a list, which may be absent.
fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not text"))
}
