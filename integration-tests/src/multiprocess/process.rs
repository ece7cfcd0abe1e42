//! A child process of a workload.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};

use crate::services::watch;
use crate::wait::{TIMEOUT, await_that, eventually};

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
    child: Child,
    stdin: Option<ChildStdin>,
    watchdog: Option<Child>,
}

impl Process {
    /// Starts the program and waits until it prints `ready`.
    ///
    /// # Panics
    /// If it does not become ready in time.
    pub(crate) fn start(name: &str, program: &mut Command) -> Self {
        let mut child =
            program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program starts");
        let stdin = child.stdin.take();
        let lines = BufReader::new(child.stdout.take().expect("the stream is piped"));
        let (ready, is_ready) = sync_channel(1);
        let prefix = name.to_owned();
        thread::spawn(move || forward_output(&prefix, lines, &ready));
        let process = Self { name: name.to_owned(), child, stdin, watchdog: None };
        process.wait_for(&is_ready);
        process
    }

    /// Starts any program without waiting for it, and appends its output to `log`. A watchdog kills it if this process
    /// dies, so it may be paused and need not read its standard input.
    pub(crate) fn start_logged(name: &str, program: &mut Command, log: &Path) -> Self {
        let open = || File::options().create(true).append(true).open(log).expect("a log can be written");
        program.stdin(Stdio::piped()).stdout(open()).stderr(open()).env("NO_COLOR", "1");
        let mut child = program.spawn().unwrap_or_else(|error| panic!("{name} does not start: {error}"));
        let watchdog = Some(watch(child.id()).expect("a watchdog starts"));
        Self { name: name.to_owned(), stdin: child.stdin.take(), child, watchdog }
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal, unless the process has exited.
    pub(crate) fn signal(&mut self, signal: Signal) {
        if self.exit_status().is_none() {
            kill_process(Pid::from_child(&self.child), signal).expect("the child process can be controlled");
        }
    }

    /// Asks the process to exit, without waiting for it.
    pub(crate) fn close_input(&mut self) {
        drop(self.stdin.take());
    }

    /// Returns the exit status, or `None` while the process runs.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().expect("the child process can be controlled")?;
        self.stop_watchdog();
        Some(status)
    }

    /// The id of a reaped process may be reused, so the watchdog must not outlive it.
    fn stop_watchdog(&mut self) {
        if let Some(mut watchdog) = self.watchdog.take() {
            let _ = watchdog.kill();
            let _ = watchdog.wait();
        }
    }

    fn wait_for(&self, ready: &Receiver<()>) {
        let outcome = ready.recv_timeout(TIMEOUT);
        assert!(outcome.is_ok(), "{} did not become ready", self.name);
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
        self.stop_watchdog();
        self.child.kill().expect("the child process can be controlled");
        self.child.wait().expect("the child process can be controlled");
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

impl Drop for Process {
    fn drop(&mut self) {
        self.stop_watchdog();
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Forwards the process's output.
fn forward_output(name: &str, lines: BufReader<ChildStdout>, ready: &SyncSender<()>) {
    for line in lines.lines().map_while(Result::ok) {
        if line == READY {
            let _ = ready.try_send(());
        } else {
            println!("{name}: {line}");
        }
    }
}
