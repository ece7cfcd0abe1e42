//! The exit code when stdout cannot be written.
#![cfg(target_os = "linux")]

use std::{
    fs::File,
    process::{Command, Stdio},
};

use zms_integration_tests::{
    child::{Background, Exited},
    programs::zmsctl,
};

fn completions(stdout: Stdio) -> Exited {
    let mut command = Command::new(zmsctl());
    command.args(["completions", "bash"]).stdout(stdout).stderr(Stdio::piped());
    Background::start(&mut command).wait()
}

#[test]
fn a_full_disk_is_a_failure() {
    let full = File::options().write(true).open("/dev/full").expect("the device is there");
    let ended = completions(full.into()).expect(1);
    assert!(ended.stderr.contains("cannot write"), "{ended:?}");
}

#[test]
fn a_closed_pipe_is_not_a_failure() {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let ended = completions(writer.into());
    assert_eq!(ended.code, 0, "{ended:?}");
}
