//! A child process of a workload.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use crate::wait::{TIMEOUT, await_that, eventually};

/// The line that a child process prints when it is ready.
pub(super) const READY: &str = "ready";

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
        let process = Self { name: name.to_owned(), child, stdin };
        process.wait_for(&is_ready);
        process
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
        self.child.kill().expect("the child process can be controlled");
        self.child.wait().expect("the child process can be controlled");
    }

    /// Closes the process's standard input and waits for it to exit.
    ///
    /// # Panics
    /// If it does not exit in time, or fails.
    pub async fn finish(mut self) {
        drop(self.stdin.take());
        eventually(&format!("{} exits", self.name), || self.has_exited()).await;
    }

    /// The blocking form of [`finish`](Self::finish).
    pub(crate) fn stop(&mut self) {
        drop(self.stdin.take());
        await_that(&format!("{} exits", self.name), || self.has_exited());
    }

    /// Returns `true` if the process has exited.
    ///
    /// # Panics
    /// If it exited with an error.
    pub fn has_exited(&mut self) -> bool {
        let Some(status) = self.child.try_wait().expect("the child process can be controlled") else {
            return false;
        };
        assert!(status.success(), "{}: {status}", self.name);
        true
    }
}

impl Drop for Process {
    fn drop(&mut self) {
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
