//! Runs librdkafka's mock cluster in a separate process, so that its CPU time is not counted.

use std::io::{self, BufRead};

use rdkafka::mocking::MockCluster;

use crate::{Failure, child::ChildProcess};

/// The mock cluster's process, which exits when this value is dropped.
pub(super) struct MockProcess {
    process: ChildProcess,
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
    println!("{}", cluster.bootstrap_servers());
    for line in io::stdin().lock().lines() {
        let response = match create_topic(&cluster, &line?) {
            Ok(()) => "ok".to_owned(),
            Err(failure) => failure.to_string(),
        };
        println!("{response}");
    }
    Ok(())
}

fn create_topic(cluster: &MockCluster<'_, impl rdkafka::ClientContext>, line: &str) -> Result<(), Failure> {
    let (topic, partitions) = line.split_once(' ').ok_or("expected a name and a number of partitions")?;
    Ok(cluster.create_topic(topic, partitions.parse()?, 1)?)
}
