//! Errors of Kafka clients name their cause.

use rdkafka::{
    mocking::MockCluster,
    types::{RDKafkaApiKey, RDKafkaRespErr},
};
use zms_integration_tests::{
    child::feed,
    cli::{Operator, assert_found},
    services::Shared,
};

#[test]
fn a_wrong_password_is_a_failed_authentication_in_every_command() {
    let (operator, cluster) = (Operator::new(), Shared::authorized());
    operator.add_cluster_as("ops", "a", cluster);
    // These timeouts and `--wait` exceed the time that a test gives a command.
    operator.done(&["topic", "add", "orders", "--cluster", "a", "--producer", "deliveryTimeout=10m"]);
    operator.done(&["group", "add", "billing", "--topic", "orders"]);
    for (line, code, password) in [
        ("doctor", 20, "hunter2"),
        ("doctor", 20, "hunter2 "),
        ("topic create orders --partitions 1", 5, "hunter2"),
        ("produce orders", 9, "hunter2 "),
        ("consume billing", 5, " hunter2"),
    ] {
        let mut command = operator.command(&line.split(' ').chain(["--wait", "10m"]).collect::<Vec<_>>());
        command.env("ZMSCTL_TEST_PASSWORD", password).env("RUST_LOG", "off");
        let ended = feed(&mut command, "message\n").expect(code);
        let output = ended.stdout + &ended.stderr;
        assert!(output.contains("authentication failed") && !output.contains("hunter2"), "{line}: {output}");
        assert_eq!(output.contains("whitespace"), password.contains(' '), "{line}: {output}");
    }
}

#[test]
fn invalid_librdkafka_settings_are_refused_and_reported() {
    let operator = Operator::with_clusters();
    operator.done(&["topic", "add", "orders", "--cluster", "a"]);
    operator.done(&["group", "add", "billing", "--topic", "orders"]);
    for (line, expected) in [
        ("group set billing --consumer fetch.max.bytes=500000", "message.max.bytes"),
        ("group set billing --consumer partition.assignment.strategy=range,cooperative-sticky", "alone"),
        ("topic set orders --producer partitioner=Murmur2", "murmur2"),
        ("cluster set a --property reconnect.backoff.ms=20000", "reconnect.backoff.max.ms"),
    ] {
        let ended = operator.run_line(line).expect(2);
        assert!(ended.stderr.contains(expected), "{ended:?}");
    }

    let group = "clusterName=a\nbindingTopic=orders\nconsumer.fetch.max.bytes=500000";
    let bootstrap = Shared::get().a().bootstrap();
    let cluster = format!(
        "brokerType=KAFKA\nbootAddr={bootstrap}\nproperties.security.protocol=TLS\nproperties.socket.timeout.ms=1"
    );
    operator.create_nodes(&[("/zms/consumergroup/small", group), ("/zms/cluster/c", &cluster)]);
    let report = operator.run(&["doctor", "-o", "json"]).expect(20).json();
    assert_found(&report, "error", "group small", "fetch.max.bytes");
    assert_found(&report, "error", "cluster c", "security.protocol");
    assert_found(&report, "warning", "cluster c", "socket.timeout.ms");
}

#[test]
fn a_feature_missing_from_zmsctl_is_only_a_warning() {
    let operator = Operator::with_clusters();
    operator.done(&["cluster", "set", "a", "--force", "--property", "sasl.oauthbearer.method=oidc"]);
    assert_found(&operator.json(&["doctor", "-o", "json"]), "warning", "cluster a", "cargo feature `oidc`");

    let file = format!("{}/{}.toml", env!("CARGO_TARGET_TMPDIR"), Shared::unique("oidc"));
    std::fs::write(&file, "[consumer.properties]\n\"sasl.oauthbearer.method\" = \"oidc\"\n").unwrap();
    let output = operator.run(&["config", "check", &file]).expect(0).stderr;
    std::fs::remove_file(file).unwrap();
    assert!(output.contains("feature oidc"), "{output}");
}

#[test]
fn consume_fails_at_a_batch_that_it_cannot_decode() {
    // A real broker does not store a corrupt batch, so the mock fails every fetch as such a batch would.
    let (operator, mock) = (Operator::new(), MockCluster::new(1).unwrap());
    mock.create_topic("orders", 1, 1).unwrap();
    mock.request_errors(RDKafkaApiKey::Fetch, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR__BAD_COMPRESSION; 100]);
    operator.done(&["cluster", "add", "a", "--bootstrap", &mock.bootstrap_servers()]);
    operator.done(&["topic", "add", "orders", "--cluster", "a"]);
    operator.done(&["group", "add", "billing", "--topic", "orders"]);
    let ended = operator.run(&["consume", "billing", "--timeout", "60s"]).expect(5);
    assert!(ended.stderr.contains("cannot decode topic orders, partition 0 at offset 0"), "{ended:?}");
}
