//! Runs a test in a process of its own, for tests that observe the state of the whole process.

use std::env;
use std::process::Command;

const ARGUMENT: &str = "ZMS_TEST_ISOLATED";

/// Returns `true` in a process that runs only `test`. In any other process, it runs `test` in a child and
/// returns `false`.
///
/// # Panics
/// Unless exactly one test passes in the child.
pub fn is_isolated(test: &str) -> bool {
    if argument().is_some() {
        return true;
    }
    let report = run_isolated(test, test);
    assert!(report.contains(" 1 passed"), "{report}");
    false
}

/// Starts the test binary again with the filter `test`, and returns its standard output. The child reads
/// `argument` with [`argument`].
///
/// # Panics
/// If the child fails.
pub fn run_isolated(test: &str, argument: &str) -> String {
    let output = command(test, argument).output().expect("the test binary starts");
    let report = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{argument}: {}\n{report}\n{errors}", output.status);
    report
}

/// Returns the command that [`run_isolated`] runs.
///
/// # Panics
/// If the test binary has no path.
pub fn command(test: &str, argument: &str) -> Command {
    let mut command = Command::new(env::current_exe().expect("the test binary has a path"));
    command.args([test, "--nocapture"]).env(ARGUMENT, argument);
    command
}

/// Returns the argument of [`run_isolated`] in its child, and `None` in any other process.
pub fn argument() -> Option<String> {
    env::var(ARGUMENT).ok()
}
