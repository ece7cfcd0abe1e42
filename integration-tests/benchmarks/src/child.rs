//! Runs this program as a child process.

use std::{
    env,
    io::{BufRead, BufReader, Read, Write},
    path::Path,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use crate::Failure;

/// Starts this program with piped standard input and output.
pub(crate) fn spawn<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Result<Child, Failure> {
    spawn_of(None, arguments)
}

/// Like [`spawn`], but runs another build of this program if one is given.
pub(crate) fn spawn_of<'a>(
    program: Option<&Path>,
    arguments: impl IntoIterator<Item = &'a str>,
) -> Result<Child, Failure> {
    match program {
        Some(program) => spawn_program(program, arguments),
        None => spawn_program(&env::current_exe()?, arguments),
    }
}

fn spawn_program<'a>(program: &Path, arguments: impl IntoIterator<Item = &'a str>) -> Result<Child, Failure> {
    Ok(Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()?)
}

/// A child process that prints one line at startup and then one line per request. It exits when this value is dropped.
pub(crate) struct ChildProcess {
    child: Child,
    requests: Option<ChildStdin>,
    responses: BufReader<ChildStdout>,
}

impl ChildProcess {
    /// Starts this program, or another build of it.
    pub(crate) fn start<'a>(
        program: Option<&Path>,
        arguments: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, Failure> {
        Self::attach(spawn_of(program, arguments)?)
    }

    /// Starts another program that follows the same protocol.
    pub(crate) fn of(command: &mut Command) -> Result<Self, Failure> {
        Self::attach(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?)
    }

    fn attach(mut child: Child) -> Result<Self, Failure> {
        let requests = child.stdin.take();
        let responses = BufReader::new(child.stdout.take().ok_or("the child's output is not piped")?);
        Ok(Self { child, requests, responses })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn send(&mut self, request: &str) -> Result<(), Failure> {
        let requests = self.requests.as_mut().ok_or("the process is shutting down")?;
        Ok(writeln!(requests, "{request}")?)
    }

    /// Waits for the next response.
    pub(crate) fn read_response(&mut self) -> Result<String, Failure> {
        let mut line = String::new();
        self.responses.read_line(&mut line)?;
        if line.is_empty() {
            return Err("the process exited before it responded".into());
        }
        Ok(line.trim().to_owned())
    }

    pub(crate) fn request(&mut self, request: &str) -> Result<String, Failure> {
        self.send(request)?;
        self.read_response()
    }
}

impl Drop for ChildProcess {
    /// Closing its standard input makes the process exit.
    fn drop(&mut self) {
        drop(self.requests.take());
        if let Err(error) = self.child.wait() {
            eprintln!("bench: a process: {error}");
        }
    }
}

/// Waits for a child to exit, and returns its output, which must fit in a pipe's buffer (64 KiB). Kills the child after
/// `timeout`.
pub(crate) fn output_within(mut child: Child, timeout: Duration) -> Result<String, Failure> {
    let deadline = Instant::now() + timeout;
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if Instant::now() > deadline {
            child.kill()?;
            child.wait()?;
            return Err(format!("a measurement did not end within {timeout:?}").into());
        }
        thread::sleep(Duration::from_millis(20));
    };
    if !status.success() {
        return Err(format!("a measurement ended with {status}").into());
    }
    let mut output = String::new();
    child.stdout.take().ok_or("the child's output is not piped")?.read_to_string(&mut output)?;
    Ok(output)
}
