//! Runs librdkafka's mock cluster in a separate process, so that its CPU time is not counted.

use std::{
    io::{self, BufRead},
    net::TcpStream,
    sync::mpsc::{Receiver, RecvTimeoutError, sync_channel},
    thread,
    time::Duration,
};

use rdkafka::mocking::MockCluster;

use crate::{Failure, child::ChildProcess};

/// The mock cluster's process, which exits when this value is dropped.
pub(super) struct MockProcess {
    pub(super) process: ChildProcess,
    pub(super) bootstrap: String,
}

impl MockProcess {
    pub(super) fn start() -> Result<Self, Failure> {
        let mut process = ChildProcess::start(None, ["mock-cluster"])?;
        let bootstrap = process.read_response()?;
        Ok(Self { process, bootstrap })
    }

    pub(super) fn create_topic(&mut self, topic: &str, partitions: i32) -> Result<(), Failure> {
        match self.process.request(&format!("{topic} {partitions}"))?.as_str() {
            "ok" => Ok(()),
            other => Err(format!("the mock cluster did not create {topic}: {other:?}").into()),
        }
    }
}

/// Runs the mock cluster. Prints its address, then creates a topic for each line of input.
pub(crate) fn serve() -> Result<(), Failure> {
    let cluster = MockCluster::new(1)?;
    let address = cluster.bootstrap_servers();
    println!("{address}");
    let (progress, commands) = sync_channel(2);
    thread::spawn(move || wake_during_commands(&commands, &address));
    for line in io::stdin().lock().lines() {
        progress.send(())?;
        let response = match create_topic(&cluster, &line?) {
            Ok(()) => "ok".to_owned(),
            Err(failure) => failure.to_string(),
        };
        progress.send(())?;
        println!("{response}");
    }
    Ok(())
}

/// Connects to the mock while a command is overdue. `commands` receives the start and the end of each.
///
/// The mock's thread serves its commands before it clears their wake-up signal. It can therefore miss the next command and
/// sleep for a second, which adds minutes to the creation of thousands of topics.
fn wake_during_commands(commands: &Receiver<()>, address: &str) {
    const OVERDUE: Duration = Duration::from_millis(2);
    while commands.recv().is_ok() {
        while commands.recv_timeout(OVERDUE) == Err(RecvTimeoutError::Timeout) {
            // If this fails, the command only takes longer.
            drop(TcpStream::connect(address));
        }
    }
}

fn create_topic(cluster: &MockCluster<'_, impl rdkafka::ClientContext>, line: &str) -> Result<(), Failure> {
    let (topic, partitions) = line.split_once(' ').ok_or("expected a name and a number of partitions")?;
    Ok(cluster.create_topic(topic, partitions.parse()?, 1)?)
}
