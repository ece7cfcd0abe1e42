//! The SDK and `zmsctl` as users get them, on real servers: `./dev test install`.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod installation;

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::mpsc::sync_channel;

use serde_json::Value;
use zms_integration_tests::services::certificates::Authority;
use zms_integration_tests::services::{KafkaCluster, Shared};
use zms_integration_tests::wait::TIMEOUT;

use installation::{Installation, run};

/// The codec number of zstd in the attributes of a record batch.
const ZSTD: u8 = 4;

#[test]
fn installed_from_git() {
    let installation = Installation::from_git();
    service_follows_a_migration(&installation);
    zmsctl_speaks_tls_and_scram(&installation);
    tls_to_zookeeper_names_the_feature_that_it_needs(&installation);
}

#[test]
fn installed_from_packages() {
    service_follows_a_migration(&Installation::from_packages());
}

fn service_follows_a_migration(installation: &Installation) {
    let (servers, registry, topic) = (Shared::get(), new_registry(), Shared::unique("orders"));
    let zmsctl =
        |line: &str| run(installation.program("zmsctl").env("ZMS_ZK", &registry).args(line.split(' ')));
    zmsctl(&format!("cluster add a --bootstrap {}", servers.a().bootstrap()));
    zmsctl(&format!("cluster add b --bootstrap {}", servers.b().bootstrap()));
    zmsctl(&format!("topic create {topic} --cluster a --partitions 4 --register"));
    zmsctl(&format!("group add {topic} --topic {topic}"));

    let mut command = installation.program("order_service");
    command.args([&registry, &topic, &topic]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut service = command.spawn().unwrap();
    let stdout = BufReader::new(service.stdout.take().unwrap());
    let (sender, lines) = sync_channel(1);
    std::thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
    let next_line = || lines.recv_timeout(2 * TIMEOUT).unwrap();

    assert_eq!(next_line(), "a", "the service handles events from the source");
    zmsctl(&format!("topic migrate {topic} --to b --replica-lag 3s --linger 3s"));
    assert_eq!(next_line(), "b", "the service handles events from the target");
    drop(service.stdin.take());
    let report: Value = serde_json::from_str(&next_line()).unwrap();
    assert!(service.wait().unwrap().success());

    println!("{report}");
    for count in ["lost", "duplicated", "reordered", "errors"] {
        assert_eq!(report[count], 0, "{count}: {report}");
    }
    for cluster in [servers.a(), servers.b()] {
        assert_eq!(first_batch_codec(cluster, &topic), ZSTD);
    }
}

fn zmsctl_speaks_tls_and_scram(installation: &Installation) {
    let (authority, password) = (Authority::new(), "scram-password");
    let kafka = KafkaCluster::builder().sasl_ssl(&authority).scram_user("ops", password).start().unwrap();
    let registry = new_registry();
    let zmsctl = |line: &str| {
        let environment = [("ZMS_ZK", &*registry), ("KAFKA_PASSWORD", password)];
        run(installation.program("zmsctl").envs(environment).args(line.split(' ')))
    };
    zmsctl(&format!(
        "cluster add secured --bootstrap {} --property security.protocol=SASL_SSL --property ssl.ca.location={} \
         --property sasl.mechanism=SCRAM-SHA-256 --property sasl.username=ops \
         --property sasl.password=${{env:KAFKA_PASSWORD}}",
        kafka.bootstrap(),
        authority.pem().display(),
    ));
    zmsctl("topic create probes --cluster secured --partitions 1 --register");
    zmsctl("group add probes --topic probes");
    let report = zmsctl("verify --topic probes --group probes --count 100 -o json");
    assert_eq!(serde_json::from_str::<Value>(&report).unwrap()["verdict"], "clean", "{report}");
}

/// The workspace's own `zmsctl` is built with this feature.
fn tls_to_zookeeper_names_the_feature_that_it_needs(installation: &Installation) {
    for (option, expected) in [("--zk-ca", "without the feature zookeeper-tls"), ("--zk-key", "--zk-ca")] {
        let mut zmsctl = installation.program("zmsctl");
        zmsctl.env("ZMS_ZK", new_registry()).args(["cluster", "list", option, "/etc/ssl/ops.pem"]);
        let refused = zmsctl.output().unwrap();
        assert_eq!(refused.status.code(), Some(2), "{refused:?}");
        assert!(String::from_utf8_lossy(&refused.stderr).contains(expected), "{refused:?}");
    }
}

fn new_registry() -> String {
    format!("{}/{}", Shared::get().zookeeper().connect_string(), Shared::unique("install"))
}

/// Reads the codec from the broker's log segment, since clients decompress without reporting it.
fn first_batch_codec(cluster: &KafkaCluster, topic: &str) -> u8 {
    const ATTRIBUTES_LOW_BYTE: usize = 22;
    let segment = cluster.broker(0).log_directory().join(format!("{topic}-0/{:020}.log", 0));
    std::fs::read(segment).unwrap()[ATTRIBUTES_LOW_BYTE] & 0b111
}
