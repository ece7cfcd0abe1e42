//! Child processes and background threads.

use std::{
    process::{Child, Output},
    sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel},
    thread::{self, JoinHandle},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// Longer than any command takes on a busy machine.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// The exit code and the output of a command.
#[derive(Debug)]
pub struct Exited {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Exited {
    #[track_caller]
    pub fn expect(self, code: i32) -> Self {
        assert_eq!(self.code, code, "{self:?}");
        self
    }

    /// Parses stdout as one JSON value.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Parses each line of stdout as JSON.
    #[track_caller]
    pub fn json_lines(&self) -> Vec<Value> {
        self.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// Waits for the process to exit, and fails the test on a timeout or a panic.
#[track_caller]
pub fn end(child: Child) -> Exited {
    end_within(child, COMMAND_TIMEOUT)
}

/// Like [`end`], for a command that may take longer.
#[track_caller]
pub fn end_within(child: Child, timeout: Duration) -> Exited {
    let pid = Pid::from_child(&child);
    let (sender, receiver) = sync_channel(1);
    thread::spawn(move || sender.send(child.wait_with_output()));
    let Ok(output) = receiver.recv_timeout(timeout) else {
        let _ = kill_process(pid, Signal::KILL);
        panic!(
            "the command did not exit within {timeout:?}: {:?}",
            receiver.recv_timeout(Duration::from_secs(5))
        );
    };
    let Output { status, stdout, stderr } = output.unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    let code =
        status.code().unwrap_or_else(|| panic!("ended by {status}: {}", String::from_utf8_lossy(&stderr)));
    let ended = Exited { code, stdout: text(stdout), stderr: text(stderr) };
    assert!(!ended.stderr.contains("panicked"), "{ended:?}");
    ended
}

/// Sends SIGINT, as Ctrl-C does.
pub fn interrupt(child: &Child) {
    kill_process(Pid::from_child(child), Signal::INT).unwrap();
}

/// A process that is killed when dropped.
pub struct Background(pub Option<Child>);

impl Background {
    pub fn child(&mut self) -> &mut Child {
        self.0.as_mut().unwrap()
    }

    /// Interrupts the process, and waits for it to exit.
    pub fn stop(mut self) -> Exited {
        interrupt(self.child());
        self.wait()
    }

    pub fn signal(&mut self, signal: Signal) {
        kill_process(Pid::from_child(self.child()), signal).unwrap();
    }

    #[track_caller]
    pub fn wait(mut self) -> Exited {
        end(self.0.take().unwrap())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            let _ = child.kill();
            eprintln!("{}", String::from_utf8_lossy(&child.wait_with_output().unwrap().stderr));
        }
    }
}

/// Repeats an action until dropped.
pub struct Repeating(SyncSender<()>, Option<JoinHandle<()>>);

impl Repeating {
    pub fn every(interval: Duration, mut action: impl FnMut() + Send + 'static) -> Self {
        let (stop, stopped) = sync_channel(1);
        action();
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                action();
            }
        });
        Self(stop, Some(thread))
    }
}

impl Drop for Repeating {
    fn drop(&mut self) {
        let _ = self.0.send(());
        let _ = self.1.take().unwrap().join();
    }
}
