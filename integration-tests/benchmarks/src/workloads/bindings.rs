//! The Go and Python bindings, beside those languages' usual clients. The programs in `go/` and `python/` run
//! every side, and print one sample as JSON.

use std::{
    path::PathBuf,
    process::{Command, Stdio},
    sync::OnceLock,
};

use zms_integration_tests::documents::project;

use super::{Incumbent, Preparation, Workload, consume, produce, service};
use crate::{Failure, child, job::Job, runner, shape::Flag, statistics::Goal, stopwatch::Sample};

/// The programs' producers and handlers have fixed settings.
const FIXED: &[Flag] = &[Flag::Compression, Flag::HandlerTime];

const CONFLUENT_GO: Incumbent = Incumbent {
    name: "confluent",
    what: "confluent-kafka-go",
    goal: Goal::AtLeast(1.0),
    cpu_goal: None,
    prepare: Some(prepare_go),
    measure: go,
};
const FRANZ: Incumbent =
    Incumbent { name: "franz", what: "franz-go", goal: Goal::AtLeast(0.6), ..CONFLUENT_GO };
const CONFLUENT_PYTHON: Incumbent = Incumbent {
    name: "confluent",
    what: "confluent-kafka, with delivery callbacks and `poll`",
    goal: Goal::AtLeast(0.0),
    cpu_goal: Some(Goal::AtMost(1.0)),
    prepare: Some(prepare_python),
    measure: python,
};
const AIOKAFKA: Incumbent = Incumbent {
    name: "aiokafka",
    what: "aiokafka, with futures and `getmany`",
    cpu_goal: Some(Goal::AtMost(0.5)),
    ..CONFLUENT_PYTHON
};

pub(super) const GO_SERVICE: Workload = Workload {
    name: "go-service",
    what: "service-1k in Go",
    ours: go,
    incumbents: &[
        Incumbent { goal: Goal::AtLeast(0.0), ..CONFLUENT_GO },
        Incumbent { goal: Goal::AtLeast(0.0), ..FRANZ },
    ],
    unsupported: FIXED,
    ..service::AT_1K
};
pub(super) const GO_PRODUCE: Workload = Workload {
    name: "go-produce",
    what: "100-byte messages with one of 10,000 keys, each with a callback or a report, in Go",
    messages: 1_000_000,
    ours: go,
    standards: &[],
    incumbents: &[CONFLUENT_GO, FRANZ],
    unsupported: FIXED,
    ..produce::SMALL
};
pub(super) const GO_CONSUME: Workload = Workload {
    name: "go-consume",
    what: "100-byte messages of 8 partitions, passed to a handler one by one, in Go",
    messages: 1_000_000,
    ours: go,
    incumbents: &[CONFLUENT_GO, FRANZ],
    ..consume::BY_PARTITION
};
pub(super) const GO_CONSUME_BATCHES: Workload = Workload {
    name: "go-consume-batches",
    what: "go-consume, but the SDK passes up to 500 messages to Go in each call",
    ..GO_CONSUME
};
pub(super) const GO_CALLER: Workload = Workload {
    name: "go-callers-1",
    what: "one goroutine that waits for each send of 600 bytes before the next; the peers do not linger",
    messages: 10_000,
    ours: go,
    incumbents: &[CONFLUENT_GO, FRANZ],
    unsupported: FIXED,
    ..service::ONE_CALLER
};
pub(super) const ASYNCIO_CALLER: Workload = Workload {
    name: "asyncio-callers-1",
    what: "go-callers-1 with asyncio",
    ours: python,
    incumbents: &[Incumbent { goal: Goal::AtLeast(1.0), cpu_goal: None, ..AIOKAFKA }],
    ..GO_CALLER
};
pub(super) const PYTHON_SERVICE: Workload = Workload {
    name: "python-service",
    what: "service-1k in Python, with callbacks instead of awaited sends",
    ours: python,
    incumbents: &[Incumbent { cpu_goal: Some(Goal::AtMost(1.1)), ..CONFLUENT_PYTHON }],
    ..GO_SERVICE
};
pub(super) const PYTHON_PRODUCE: Workload = Workload {
    name: "python-produce",
    what: "100-byte messages with one of 10,000 keys, each with a callback, in Python",
    messages: 400_000,
    ours: python,
    incumbents: &[CONFLUENT_PYTHON],
    ..GO_PRODUCE
};
pub(super) const PYTHON_CONSUME: Workload = Workload {
    name: "python-consume",
    what: "100-byte messages of 8 partitions, passed to a handler one by one, in Python",
    ours: python,
    incumbents: &[CONFLUENT_PYTHON],
    ..GO_CONSUME
};
pub(super) const ASYNCIO_SERVICE: Workload = Workload {
    name: "asyncio-service",
    what: "service-1k with asyncio",
    incumbents: &[AIOKAFKA],
    ..PYTHON_SERVICE
};
pub(super) const ASYNCIO_PRODUCE: Workload = Workload {
    name: "asyncio-produce",
    what: "python-produce with asyncio",
    messages: 200_000,
    incumbents: &[AIOKAFKA],
    ..PYTHON_PRODUCE
};
pub(super) const ASYNCIO_CONSUME: Workload = Workload {
    name: "asyncio-consume",
    what: "python-consume with asyncio",
    incumbents: &[AIOKAFKA],
    ..PYTHON_CONSUME
};

fn directory() -> PathBuf {
    project().join("target/benchmarks")
}

fn prepare_go(_: &Preparation) -> Result<(), Failure> {
    static BUILT: OnceLock<bool> = OnceLock::new();
    let script = r#"flags=$(sdk/go/build-archive); eval "$flags"; go -C integration-tests/benchmarks/go build -o "$1/go" ."#;
    build_once(&BUILT, script)
}

fn prepare_python(_: &Preparation) -> Result<(), Failure> {
    static BUILT: OnceLock<bool> = OnceLock::new();
    let script = r#"python3 -m venv "$1/python"
        "$1/python/bin/pip" install --quiet --force-reinstall ./sdk/python -r integration-tests/benchmarks/python/peers.txt"#;
    build_once(&BUILT, script)
}

fn build_once(built: &OnceLock<bool>, script: &str) -> Result<(), Failure> {
    let mut shell = Command::new("sh");
    shell.args(["-e", "-c", script, "sh"]).arg(directory()).current_dir(project()).stdout(std::io::stderr());
    let succeeded = *built.get_or_init(|| shell.status().is_ok_and(|status| status.success()));
    if succeeded { Ok(()) } else { Err("the program could not be built".into()) }
}

fn go(job: &Job) -> Result<Sample, Failure> {
    run(&mut Command::new(directory().join("go")), job)
}

fn python(job: &Job) -> Result<Sample, Failure> {
    let script = project().join("integration-tests/benchmarks/python/measure.py");
    run(Command::new(directory().join("python/bin/python")).arg(script), job)
}

fn run(program: &mut Command, job: &Job) -> Result<Sample, Failure> {
    program.arg(job.to_json().to_string()).env("ZMS_STATE_DIR", directory().join("state"));
    let process = program.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
    Sample::from_json(&child::output_within(process, runner::TIMEOUT)?)
}
