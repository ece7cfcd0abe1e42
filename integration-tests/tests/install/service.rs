//! A small service follows a migration that `zmsctl` runs.

use std::process::{Command, Stdio};

use serde_json::Value;
use zms_integration_tests::child::Background;
use zms_integration_tests::services::{KafkaCluster, Shared};

/// The codec number of zstd in the attributes of a record batch.
const ZSTD: u8 = 4;

/// Returns the service's report. `program` returns a command for `zmsctl` or `order_service`.
pub(crate) fn service_follows_a_migration(program: impl Fn(&str) -> Command) -> Value {
    let servers = Shared::get();
    let registry = new_registry();
    let topic = Shared::unique("orders");
    let zmsctl = |line: &str| run(program("zmsctl").env("ZMS_ZK", &registry).args(line.split(' ')));
    zmsctl(&format!("cluster add a --bootstrap {}", servers.a().bootstrap()));
    zmsctl(&format!("cluster add b --bootstrap {}", servers.b().bootstrap()));
    zmsctl(&format!("topic create {topic} --cluster a --partitions 4 --register"));
    zmsctl(&format!("group add {topic} --topic {topic}"));

    let mut command = program("order_service");
    command.args([&registry, &topic, &topic]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut service = Background::start(&mut command);
    let mut lines = service.stdout_lines();

    assert_eq!(lines.await_next(), "a", "the service handles events from the source");
    zmsctl(&format!("topic migrate {topic} --to b --replica-lag 3s --linger 3s"));
    assert_eq!(lines.await_next(), "b", "the service handles events from the target");
    service.close_input();
    let report: Value = serde_json::from_str(&lines.await_next()).unwrap();
    service.wait().expect(0);

    println!("{report}");
    for count in ["lost", "duplicated", "reordered", "errors"] {
        assert_eq!(report[count], 0, "{count}: {report}");
    }
    for cluster in [servers.a(), servers.b()] {
        assert_eq!(first_batch_codec(cluster, &topic), ZSTD);
    }
    report
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.stderr(Stdio::inherit()).output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{command:?}: {}\n{stdout}", output.status);
    stdout
}

pub(crate) fn new_registry() -> String {
    format!("{}/{}", Shared::get().zookeeper().connect_string(), Shared::unique("install"))
}

/// Reads the codec from the broker's log segment, since clients decompress without reporting it.
fn first_batch_codec(cluster: &KafkaCluster, topic: &str) -> u8 {
    const ATTRIBUTES_LOW_BYTE: usize = 22;
    let segment = cluster.broker(0).log_directory().join(format!("{topic}-0/{:020}.log", 0));
    std::fs::read(segment).unwrap()[ATTRIBUTES_LOW_BYTE] & 0b111
}
