//! Child processes. A [`Background`] is killed when it is dropped, and every wait for it has a timeout.

#![allow(clippy::missing_panics_doc, reason = "a failure in a helper fails the test")]

mod cargo;
mod exited;
mod lines;

use std::io::{ErrorKind, Write as _};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

pub use cargo::outside_cargo;
pub use exited::Exited;
pub use lines::Lines;

/// Longer than any command takes on a busy machine.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for the output of a process that was killed.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(5);

/// A child process that is killed when dropped. Its standard error, if piped, then goes to the test's output.
#[derive(Debug)]
pub struct Background(pub(crate) Option<Child>);

impl Background {
    /// Starts `command`, with the standard streams that it has set.
    #[track_caller]
    pub fn start(command: &mut Command) -> Self {
        match command.spawn() {
            Ok(child) => Self(Some(child)),
            Err(error) => panic!("{} does not start: {error}", command.get_program().display()),
        }
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.0.as_ref().expect("only waiting takes the child").id()
    }

    /// Returns the process, for access to its raw streams.
    pub fn child(&mut self) -> &mut Child {
        self.0.as_mut().expect("only waiting takes the child")
    }

    /// Takes the piped standard input. Dropping it ends the process's input.
    #[track_caller]
    pub fn input(&mut self) -> ChildStdin {
        self.child().stdin.take().expect("the standard input is piped")
    }

    /// Ends the process's input, unless it has been taken.
    pub fn close_input(&mut self) {
        drop(self.child().stdin.take());
    }

    /// Takes the piped standard output, which [`Exited`] then lacks.
    #[track_caller]
    pub fn stdout_lines(&mut self) -> Lines {
        Lines::of(self.child().stdout.take().expect("the standard output is piped"))
    }

    /// Takes the piped standard error, which [`Exited`] then lacks.
    #[track_caller]
    pub fn stderr_lines(&mut self) -> Lines {
        Lines::of(self.child().stderr.take().expect("the standard error is piped"))
    }

    /// Sends a signal, unless the process has exited.
    pub fn signal(&mut self, signal: Signal) {
        if self.exit_status().is_none() {
            kill_process(Pid::from_child(self.child()), signal).expect("the child can be signalled");
        }
    }

    /// Sends SIGKILL, and returns once the process has exited.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.child().wait().expect("the child can be waited for");
    }

    /// Returns the exit status, or `None` while the process runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child().try_wait().expect("the child can be waited for")
    }

    /// Sends SIGINT, as Ctrl-C does, and [waits](Self::wait).
    #[track_caller]
    pub fn stop(mut self) -> Exited {
        self.signal(Signal::INT);
        self.wait()
    }

    /// Ends the process's input and waits for it to exit. Fails the test, with the process's output, if it
    /// takes too long, panics or is ended by a signal.
    #[track_caller]
    pub fn wait(self) -> Exited {
        self.wait_within(COMMAND_TIMEOUT)
    }

    /// Like [`wait`](Self::wait), with another timeout.
    #[track_caller]
    pub fn wait_within(mut self, timeout: Duration) -> Exited {
        let is_running = self.exit_status().is_none();
        let child = self.0.take().expect("only waiting takes the child");
        let pid = Pid::from_child(&child);
        let (sender, outputs) = sync_channel(1);
        thread::spawn(move || sender.send(child.wait_with_output()));
        let Ok(output) = outputs.recv_timeout(timeout) else {
            // A process's own children can keep its output open after its id has been released.
            if is_running {
                let _ = kill_process(pid, Signal::KILL);
            }
            panic!("the command did not exit within {timeout:?}: {:?}", outputs.recv_timeout(OUTPUT_TIMEOUT));
        };
        Exited::of(output.expect("the child can be waited for"))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let Some(mut child) = self.0.take() else { return };
        let _ = child.kill();
        if let Ok(output) = child.wait_with_output() {
            eprint!("{}", String::from_utf8_lossy(&output.stderr));
        }
    }
}

/// Runs `command` with `input`, and captures its output.
#[track_caller]
pub fn feed(command: &mut Command, input: &str) -> Exited {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = Background::start(command);
    let mut stdin = process.input();
    let input = input.to_owned();
    // Another thread writes, so that neither side blocks on a full pipe.
    let writer = thread::spawn(move || stdin.write_all(input.as_bytes()));
    let exited = process.wait();
    // A command that fails may exit before it has read everything.
    if let Err(error) = writer.join().expect("writing does not panic") {
        assert_eq!(error.kind(), ErrorKind::BrokenPipe, "{error}");
    }
    exited
}

/// Runs `command` to its end, with the standard streams that it has set.
#[track_caller]
pub fn run(command: &mut Command) -> Exited {
    Background::start(command).wait()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::process_exists;

    fn shell(script: &str) -> Background {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        Background::start(&mut shell)
    }

    #[test]
    fn dropping_kills_a_paused_process() {
        let mut process = shell("read -r line");
        process.signal(Signal::STOP);
        let pid = process.pid();
        drop(process);
        assert!(!process_exists(pid));
    }

    #[test]
    #[should_panic(expected = "last words")]
    fn a_wait_that_times_out_shows_the_output() {
        let mut process = shell("echo my last words; exec sleep 600");
        // The first byte shows that the line is written.
        std::io::Read::read_exact(process.child().stdout.as_mut().unwrap(), &mut [0]).unwrap();
        process.wait_within(Duration::ZERO);
    }

    #[test]
    #[should_panic(expected = "the output ended")]
    fn a_line_that_cannot_come_fails_at_once() {
        shell("echo one").stdout_lines().await_containing("two");
    }

    #[test]
    fn input_larger_than_a_pipe_is_fed_while_the_output_is_read() {
        let input = "line\n".repeat(200_000);
        assert!(feed(&mut Command::new("cat"), &input).expect(0).stdout == input, "the output differs");
    }
}
