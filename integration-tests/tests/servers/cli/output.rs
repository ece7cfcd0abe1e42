//! The exit code when stdout cannot be written.
#![cfg(target_os = "linux")]

use std::{
    fs::File,
    process::{Command, Output, Stdio},
};

use zms_integration_tests::programs::zmsctl;

fn completions(stdout: Stdio) -> Output {
    let mut command = Command::new(zmsctl());
    command.args(["completions", "bash"]).stdout(stdout).stderr(Stdio::piped());
    command.spawn().expect("starts").wait_with_output().expect("ends")
}

#[test]
fn a_full_disk_is_a_failure() {
    let full = File::options().write(true).open("/dev/full").expect("the device is there");
    let ended = completions(full.into());
    assert_eq!(ended.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&ended.stderr).contains("cannot write"), "{ended:?}");
}

#[test]
fn a_closed_pipe_is_not_a_failure() {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let ended = completions(writer.into());
    assert!(ended.status.success(), "{ended:?}");
}
