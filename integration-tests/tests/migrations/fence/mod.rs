//! The write fences, against real brokers and real transactional and Java producers.

mod acl;
mod config;
mod java;
mod released;
mod unfenced;

use rdkafka::{
    ClientConfig,
    error::RDKafkaErrorCode,
    producer::{FutureProducer, FutureRecord},
};
use serde_json::Value;
use zms_integration_tests::{
    cli::{Background, Exited, Operator, QUICK, assert_contains, block_on, client, messages_of},
    deployment::Deployment,
    services::{KafkaCluster, Shared},
    wait::{TIMEOUT, await_that},
};

const IDLE_PRODUCER: &str = "/zms/topic/$T/127.0.0.1||idle-service||2.0.0||2020-01-01T00:00||1";

/// Creates a topic with one partition and these settings on `source`.
fn deployment(source: &KafkaCluster, settings: &[(&str, &str)]) -> Deployment {
    let fixture = without_source(source, settings);
    fixture.done(&format!("cluster add a --bootstrap {} --format properties", source.direct_bootstrap()));
    fixture.done("topic add $T --cluster a --format properties");
    fixture
}

/// Like [`deployment`], but the operator is a user without ACLs instead of a super user.
fn as_user(source: &KafkaCluster) -> Deployment {
    let fixture = without_source(source, &[]);
    fixture.operator.add_cluster_as(fixture.user(), "a", source);
    fixture.done("topic add $T --cluster a --format properties");
    fixture
}

fn without_source(source: &KafkaCluster, settings: &[(&str, &str)]) -> Deployment {
    let fixture = Deployment::between(Operator::new(), source, Shared::get().b());
    source.create_topic_with(&fixture.topic, 1, settings).unwrap();
    fixture.done(&format!("cluster add b --bootstrap {} --format properties", fixture.target().bootstrap()));
    fixture
}

/// Steps that the tests of the write fence share.
trait FenceSteps {
    fn start_migration(&self, flags: &str) -> Background;
    /// Returns the fence that the report names, and waives the pause before the next migration.
    fn migrate_fenced(&self, flags: &str) -> Value;
    fn waive_pause(&self);
    /// Returns the results of one preflight check, a line each.
    fn check_results(&self, name: &str, flags: &str) -> String;
    /// Waits until the migration's status contains `text`, and returns the status.
    fn await_status_text(&self, text: &str) -> String;
    /// Runs the `zmsctl` command in `output` that starts with `start`.
    fn run_remedy(&self, output: &str, start: &str) -> Exited;
    fn record(&self) -> String;
    fn set_record(&self, record: &Value);
    fn client(&self) -> ClientConfig;
    fn write_directly(&self) -> Result<(), RDKafkaErrorCode>;
    /// The topic's own settings on the source, as `name=value` in order.
    fn settings(&self) -> Vec<String>;
}

impl FenceSteps for Deployment {
    fn start_migration(&self, flags: &str) -> Background {
        self.background(&format!("topic migrate $T {QUICK} -o json {flags}"))
    }

    #[track_caller]
    fn migrate_fenced(&self, flags: &str) -> Value {
        let report = self.start_migration(flags).wait().expect(0).json();
        self.waive_pause();
        report["fence"].clone()
    }

    fn waive_pause(&self) {
        let mut record: Value = self.record().parse().unwrap();
        for past in record["history"].as_array_mut().unwrap() {
            past["at"] = 0.into();
        }
        self.set_record(&record);
    }

    #[track_caller]
    fn check_results(&self, name: &str, flags: &str) -> String {
        let plan = self.run(&format!("topic migrate $T --plan -o json {flags}")).json();
        let checks = plan["checks"].as_array().unwrap().iter().filter(|check| check["name"] == name);
        let line = |check: &Value| {
            ["status", "detail", "remedy"].map(|key| check[key].as_str().unwrap_or("")).join(": ")
        };
        checks.map(line).collect::<Vec<_>>().join("\n")
    }

    #[track_caller]
    fn await_status_text(&self, text: &str) -> String {
        let mut status = String::new();
        await_that(text, || {
            status = self.run("migrate status $T").stdout;
            status.contains(text)
        });
        status
    }

    #[track_caller]
    fn run_remedy(&self, output: &str, start: &str) -> Exited {
        assert_contains(output, &format!("zmsctl {start}"));
        self.run(output[output.find(start).unwrap()..].split(['`', '\n']).next().unwrap()).expect(0)
    }

    fn record(&self) -> String {
        self.node("/zms/migration/$T").unwrap()
    }

    fn set_record(&self, record: &Value) {
        let path = format!("/zms/migration/{}", self.topic);
        let data = record.to_string().into();
        match block_on(self.registry().read(&path)).unwrap() {
            Some(node) => drop(block_on(self.registry().set(&path, data, node.version)).unwrap()),
            None => block_on(self.registry().create(&path, data)).unwrap(),
        }
    }

    fn client(&self) -> ClientConfig {
        client(self.source())
    }

    fn write_directly(&self) -> Result<(), RDKafkaErrorCode> {
        send(&self.client().create().unwrap(), &self.topic, Some("direct"))
    }

    fn settings(&self) -> Vec<String> {
        self.overrides(self.source())
    }
}

const FENCE_SETTINGS: [&str; 2] = ["compression.type=gzip", "max.message.bytes=78"];

fn send(producer: &FutureProducer, topic: &str, payload: Option<&str>) -> Result<(), RDKafkaErrorCode> {
    let record = FutureRecord { payload, ..FutureRecord::<(), str>::to(topic) };
    block_on(producer.send(record, TIMEOUT))
        .map(drop)
        .map_err(|(error, _)| error.rdkafka_error_code().unwrap())
}
