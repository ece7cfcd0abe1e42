//! Checks `watch-tests`, which ends the test programs of `./dev test` if they hang.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::{
    env, fs,
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use zms_integration_tests::{
    child::{self, Exited},
    documents::project,
    services::process_exists,
    wait::await_that,
};

/// Names the test that must hang in this process.
const HANGS: &str = "ZMS_TEST_HANGS";
/// The limit in seconds. A busy machine must be able to start a test within it.
const LIMIT: &str = "5";

fn watched(limit: &str) -> Command {
    let mut command = Command::new(project().join("integration-tests/watch-tests"));
    command.arg(limit).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn watched_script(limit: &str, script: &str) -> Exited {
    child::run(watched(limit).args(["sh", "-c", script]))
}

fn hanging_tests(exited: &Exited) -> Vec<&str> {
    let lines = exited.stdout.lines();
    lines.filter_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED: it hangs")).collect()
}

/// Runs `test` in a watched process, where it calls `hang`.
fn assert_fails_by_name(test: &str, hang: impl FnOnce()) {
    if env::var(HANGS).is_ok_and(|name| name == test) {
        return hang();
    }
    let mut command = watched(LIMIT);
    command.arg(env::current_exe().unwrap()).args([test, "--exact", "--test-threads=1"]).env(HANGS, test);
    assert_eq!(hanging_tests(&child::run(&mut command).expect(101)), [test]);
}

#[test]
fn a_test_that_spins_on_a_paused_clock_fails_with_its_name() {
    assert_fails_by_name("a_test_that_spins_on_a_paused_clock_fails_with_its_name", || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
            loop {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
    });
}

#[test]
fn a_blocked_test_fails_with_its_name() {
    assert_fails_by_name("a_blocked_test_fails_with_its_name", || {
        loop {
            thread::park();
        }
    });
}

/// libtest prints these lines only after a minute, so a script stands in for it.
#[test]
fn of_concurrent_tests_only_the_unfinished_ones_are_named() {
    let script = "for name in a::slow b::spins c::blocks; do
            echo test $name has been running for over 60 seconds
        done
        echo test a::slow ... ok
        exec sleep 600";
    assert_eq!(hanging_tests(&watched_script(LIMIT, script).expect(101)), ["b::spins", "c::blocks"]);
}

#[test]
fn the_processes_of_a_hanging_test_are_ended() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let script = format!("(sleep 600 & echo $! >'{}'; wait) & wait", file.path().display());
    watched_script(LIMIT, &script).expect(101);
    let grandchild = fs::read_to_string(file.path()).unwrap().trim().parse().unwrap();
    // In a container, process 1 may never reap an orphan.
    let is_zombie =
        || fs::read_to_string(format!("/proc/{grandchild}/stat")).is_ok_and(|it| it.contains(") Z"));
    await_that("the grandchild has ended", || !process_exists(grandchild) || is_zombie());
}

#[test]
fn output_restarts_the_limit() {
    watched_script(LIMIT, "for second in 1 2 3 4 5 6 7; do echo $second; sleep 1; done").expect(0);
}

#[test]
fn the_status_and_the_output_are_kept() {
    for limit in ["0", "600"] {
        let exited = watched_script(limit, "echo result; echo warning >&2; exit 3").expect(3);
        assert_eq!((&*exited.stdout, &*exited.stderr), ("result\n", "warning\n"));
    }
}
