//! One process of a fleet.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use super::role::READY;
use crate::wait::{TIMEOUT, await_that, eventually};

/// A program that does its part until its standard input ends, or it is killed. It ends with this process, however that
/// ends, and with this handle.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    leash: Option<ChildStdin>,
}

impl Process {
    /// Starts the program and waits until it says that it is at work.
    ///
    /// # Panics
    /// When it does not get there.
    pub(crate) fn start(name: &str, program: &mut Command) -> Self {
        let mut child =
            program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program is there");
        let leash = child.stdin.take();
        let lines = BufReader::new(child.stdout.take().expect("it was asked for"));
        let (ready, is_ready) = sync_channel(1);
        let speaker = name.to_owned();
        thread::spawn(move || listen(&speaker, lines, &ready));
        let process = Self { name: name.to_owned(), child, leash };
        process.wait_for(&is_ready);
        process
    }

    fn wait_for(&self, ready: &Receiver<()>) {
        let outcome = ready.recv_timeout(TIMEOUT);
        assert!(outcome.is_ok(), "{} does not get to work", self.name);
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// SIGKILL. Nothing happens if it has ended.
    ///
    /// # Panics
    /// When the signal cannot be sent.
    pub fn kill(&mut self) {
        self.child.kill().expect("it is our child");
        self.child.wait().expect("it is our child");
    }

    /// Has it end in an orderly way.
    ///
    /// # Panics
    /// When it does not, or fails.
    pub async fn finish(mut self) {
        drop(self.leash.take());
        eventually(&format!("{} ends", self.name), || self.has_ended()).await;
    }

    /// The blocking form of [`finish`](Self::finish).
    pub(crate) fn stop(&mut self) {
        drop(self.leash.take());
        await_that(&format!("{} exits", self.name), || self.has_ended());
    }

    /// Whether it has ended by itself.
    ///
    /// # Panics
    /// When it failed.
    pub fn has_ended(&mut self) -> bool {
        let Some(status) = self.child.try_wait().expect("it is our child") else { return false };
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

/// Passes on what it prints.
fn listen(name: &str, lines: BufReader<ChildStdout>, ready: &SyncSender<()>) {
    for line in lines.lines().map_while(Result::ok) {
        if line == READY {
            let _ = ready.try_send(());
        } else {
            println!("{name}: {line}");
        }
    }
}
