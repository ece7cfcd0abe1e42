//! A child process of a workload.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

use rustix::process::Signal;

use crate::child::Background;
use crate::services::watch;
use crate::wait::{await_that, eventually};

/// The line that a child process prints when it is ready.
pub(crate) const READY: &str = "ready";
/// The line that a member of several groups prints once it has partitions in all of them.
pub(crate) const ASSIGNED: &str = "assigned";

/// Prints a line from a child process in one write, so that a kill truncates at most one line.
pub(super) fn print_line(line: &str) {
    let _ = std::io::stdout().write_all(format!("{line}\n").as_bytes());
}

/// A child process that runs until its standard input closes. It is killed when this handle is dropped, and exits if
/// this process dies.
#[derive(Debug)]
pub struct Process {
    name: String,
    /// The id of a reaped process may be reused, so the watchdog is dropped before the child.
    watchdog: Option<Background>,
    child: Background,
}

impl Process {
    /// Starts the program and waits until it prints `ready`.
    ///
    /// # Panics
    /// If it does not become ready in time.
    pub(crate) fn start(name: &str, program: &mut Command) -> Self {
        let mut child = Background::start(program.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let mut lines = child.stdout_lines();
        lines.await_line(&format!("{name} is ready"), |line| line == READY);
        lines.forward(name);
        Self { name: name.to_owned(), watchdog: None, child }
    }

    /// Starts any program without waiting for it, and appends its output to `log`. A watchdog kills it if this process
    /// dies, so it may be paused and need not read its standard input.
    pub(crate) fn start_logged(name: &str, program: &mut Command, log: &Path) -> Self {
        let open = || File::options().create(true).append(true).open(log).expect("a log can be written");
        program.stdin(Stdio::piped()).stdout(open()).stderr(open()).env("NO_COLOR", "1");
        let child = Background::start(program);
        let watchdog = Background(Some(watch(child.pid()).expect("a watchdog starts")));
        Self { name: name.to_owned(), watchdog: Some(watchdog), child }
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.child.pid()
    }

    /// Sends a signal, unless the process has exited.
    pub(crate) fn signal(&mut self, signal: Signal) {
        if self.exit_status().is_none() {
            self.child.signal(signal);
        }
    }

    /// Asks the process to exit, without waiting for it.
    pub(crate) fn close_input(&mut self) {
        self.child.close_input();
    }

    /// Returns the exit status, or `None` while the process runs.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.exit_status()?;
        self.watchdog = None;
        Some(status)
    }

    /// Returns the process's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Sends SIGKILL. Does nothing if the process has exited.
    ///
    /// # Panics
    /// When the signal cannot be sent.
    pub fn kill(&mut self) {
        self.watchdog = None;
        self.child.kill();
    }

    /// Closes the process's standard input and waits for it to exit.
    ///
    /// # Panics
    /// If it does not exit in time, or fails.
    pub async fn finish(mut self) {
        self.close_input();
        eventually(&format!("{} exits", self.name), || self.has_exited()).await;
    }

    /// The blocking form of [`finish`](Self::finish).
    pub(crate) fn stop(&mut self) {
        self.close_input();
        await_that(&format!("{} exits", self.name), || self.has_exited());
    }

    /// Returns `true` if the process has exited.
    ///
    /// # Panics
    /// If it exited with an error.
    pub fn has_exited(&mut self) -> bool {
        let Some(status) = self.exit_status() else { return false };
        assert!(status.success(), "{}: {status}", self.name);
        true
    }
}
