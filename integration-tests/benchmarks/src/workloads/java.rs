//! Peers that are Java programs: `java/`, run against the same cluster.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use zms_integration_tests::services;

use super::{Preparation, waits::WORKERS};
use crate::{Failure, child, job::Job, runner, settings::Settings, stopwatch::Sample};

/// Silences parallel-consumer, which logs its own shutdown as an error.
const QUIET: &str = "-Dorg.slf4j.simpleLogger.log.io.confluent.parallelconsumer.internal.AbstractParallelEoSStreamProcessor=off";

/// Fetches its jars and compiles its program.
pub(super) fn prepare_parallel_consumer(preparation: &Preparation) -> Result<(), Failure> {
    prepare(preparation, "ParallelConsumerPeer", &parallel_consumer_class_path()?)
}

/// Compiles its program; its jars are those of parallel-consumer.
pub(super) fn prepare_producer(preparation: &Preparation) -> Result<(), Failure> {
    prepare(preparation, "ProducerPeer", &parallel_consumer_class_path()?)
}

pub(super) fn producer(job: &Job, size: usize, settings: Settings) -> Result<Sample, Failure> {
    let settings = settings.iter().map(|(name, value)| format!("{name}={value}"));
    let compression = job.compression.iter().map(|codec| format!("compression.type={codec}"));
    let arguments = [size.to_string()].into_iter().chain(settings).chain(compression);
    run(job, "ProducerPeer", &parallel_consumer_class_path()?, arguments)
}

pub(super) fn parallel_consumer(job: &Job) -> Result<Sample, Failure> {
    run(job, "ParallelConsumerPeer", &parallel_consumer_class_path()?, [WORKERS.to_string()])
}

fn parallel_consumer_class_path() -> Result<String, Failure> {
    Ok(services::jars(&sources().join("pom.xml"), "peers")?)
}

fn prepare(preparation: &Preparation, program: &str, class_path: &str) -> Result<(), Failure> {
    if preparation.mock {
        return Err("Java's client is measured against a real Kafka only".into());
    }
    compile_peer(program, class_path).map(drop)
}

/// Compiles a program against `class_path`, and returns the class path that runs it.
pub(crate) fn compile_peer(program: &str, class_path: &str) -> Result<String, Failure> {
    let output = Command::new("javac")
        .args(["-proc:none", "-cp", class_path, "-d"])
        .arg(classes(program))
        .args(["Account", program].map(|name| sources().join(name).with_extension("java")))
        .output()
        .map_err(|error| format!("javac: {error}"))?;
    if output.status.success() {
        return Ok(format!("{}:{class_path}", classes(program).display()));
    }
    Err(format!("javac: {}", String::from_utf8_lossy(&output.stderr)).into())
}

/// Runs the program, which prints one sample as JSON.
fn run(
    job: &Job,
    program: &str,
    class_path: &str,
    arguments: impl IntoIterator<Item = String>,
) -> Result<Sample, Failure> {
    let mut arguments: Vec<_> = arguments.into_iter().collect();
    arguments.insert(1, job.messages.to_string());
    let process = Command::new("java")
        .args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", QUIET, "-cp"])
        .arg(format!("{}:{class_path}", classes(program).display()))
        .args([program, &job.bootstrap, &job.topic, &job.group])
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()
        .map_err(|error| format!("java: {error}"))?;
    Sample::from_json(&child::output_within(process, runner::TIMEOUT)?)
}

fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("java")
}

/// Returns the directory for a program's classes, next to the servers' jars.
fn classes(program: &str) -> PathBuf {
    services::jar_directory(&format!("peers-{program}"))
}
