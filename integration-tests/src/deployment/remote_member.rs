//! A group member in a child process, which can be killed.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use zms_core::verify::Position;

use super::{Deployment, HandlerStats, Workload};
use crate::guarantees::{Guarantees, HandlerCall, Record};
use crate::wait::TIMEOUT;

/// The `member` program, joined to a workload's group. It exits when this handle is dropped or this process dies.
#[derive(Debug)]
pub struct RemoteMember {
    child: Child,
    /// The program exits when its standard input closes.
    _stdin: ChildStdin,
    listener: Option<JoinHandle<()>>,
}

impl RemoteMember {
    /// Starts `program` and waits until it has its assignment.
    ///
    /// # Panics
    /// If it gets no assignment in time.
    pub fn start(program: &Path, deployment: &Deployment, workload: &Workload) -> Self {
        Self::start_with(program, deployment, workload, &[])
    }

    /// Like [`start`](Self::start), with additional arguments for the program.
    ///
    /// # Panics
    /// If it gets no assignment in time.
    pub fn start_with(
        program: &Path,
        deployment: &Deployment,
        workload: &Workload,
        arguments: &[&str],
    ) -> Self {
        let mut child = Command::new(program)
            .args([deployment.connect_string(), workload.group().as_str()])
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the program starts");
        let stdin = child.stdin.take().expect("the stream is piped");
        let lines = BufReader::new(child.stdout.take().expect("the stream is piped"));
        let (guarantees, handled) = (workload.guarantees().clone(), workload.handled().clone());
        let (ready, is_ready) = sync_channel(1);
        let listener = thread::spawn(move || listen(lines, &guarantees, &handled, &mut Some(ready)));
        is_ready.recv_timeout(TIMEOUT).expect("the member gets its assignment");
        Self { child, _stdin: stdin, listener: Some(listener) }
    }

    /// Sends SIGKILL, and returns once everything that the program printed has reached the checkers.
    ///
    /// # Panics
    /// When the signal cannot be sent.
    pub fn kill(&mut self) {
        self.child.kill().expect("the child process can be controlled");
        self.child.wait().expect("the child process can be controlled");
        if let Some(listener) = self.listener.take() {
            listener.join().expect("listening does not panic");
        }
    }
}

impl Drop for RemoteMember {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Feeds the program's output to the checkers. Calls still running when it exits count as not done.
fn listen(
    lines: BufReader<ChildStdout>,
    guarantees: &Guarantees,
    handled: &HandlerStats,
    ready: &mut Option<SyncSender<()>>,
) {
    let mut running: HashMap<(String, i32, i64), HandlerCall> = HashMap::new();
    // The last line may be truncated.
    for line in lines.lines().map_while(Result::ok) {
        match line.split_once(' ') {
            None => drop(ready.take().map(|ready| ready.send(()))),
            Some((verb, rest)) => {
                let Some(record) = parse_record(rest) else { continue };
                let Position { cluster, partition, offset } = record.at.clone();
                let place = (cluster, partition, offset);
                if verb == "start" {
                    running.insert(place, guarantees.handling(&record));
                } else if let Some(call) = running.remove(&place) {
                    handled.record(&record.at.cluster);
                    call.done();
                }
            }
        }
    }
}

/// Parses `<cluster> <partition> <offset> <key> <payload>`.
fn parse_record(text: &str) -> Option<Record> {
    let mut parts = text.splitn(5, ' ');
    let cluster = parts.next()?.to_owned();
    let (partition, offset) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    let key = parts.next()?;
    Record::read(parts.next()?.as_bytes(), Some(key.as_bytes()), Position { cluster, partition, offset })
}
