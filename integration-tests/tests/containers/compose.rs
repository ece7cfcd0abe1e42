//! Starts the compose file's brokers as Kafka's image does, from their environment alone.

use std::{net::TcpStream, process::Command};

use zms_integration_tests::{
    child::Background,
    cli::Operator,
    services::{confine_to_loopback, java_class_path},
    wait::await_that,
};

use crate::{succeed, text, yaml};

/// Each container has a network of its own. Here the brokers share their internal ports, so they take turns.
#[test]
fn each_broker_serves_a_group_on_its_published_port() {
    confine_to_loopback(&[]);
    let class_path = java_class_path().unwrap();
    let compose = yaml("docker-compose.yml");
    for name in ["kafka-a", "kafka-b"] {
        let service = &compose["services"][name];
        let version = text(&service["image"]).strip_prefix("apache/kafka:").unwrap();
        let jars = class_path.trim_end_matches('*');
        assert!(std::fs::exists(format!("{jars}kafka_2.13-{version}.jar")).unwrap(), "another version");

        let directory = tempfile::tempdir().unwrap();
        let environment = service["environment"].as_object().unwrap();
        let java = |arguments: &str| {
            let mut java = Command::new("java");
            java.current_dir(&directory).envs(environment.iter().map(|(name, value)| (name, text(value))));
            java.env("KAFKA_LOG_DIRS", directory.path().join("data"));
            java.args(text(&environment["KAFKA_HEAP_OPTS"]).split(' '));
            java.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
            java.args(["-cp", &class_path]).args(arguments.split(' '));
            java
        };
        let directories = "--default-configs-dir none --mounted-configs-dir none --final-configs-dir .";
        succeed(&mut java(&format!("kafka.docker.KafkaDockerWrapper setup {directories}")));
        let _broker = Background::start(&mut java("kafka.Kafka server.properties"));

        let (published, port) = text(&service["ports"][0]).rsplit_once(':').unwrap();
        assert!(published.ends_with(port), "without a container, no port is translated");
        let health_check = service["healthcheck"]["test"].as_array().unwrap();
        for address in [published, text(health_check.last().unwrap())] {
            await_that("the broker listens", || TcpStream::connect(address).is_ok());
        }
        let operator = Operator::new();
        operator.run_line(&format!("cluster add a --bootstrap {published} --wait 60s")).expect(0);
        let topic = operator.topic_and_group("2");
        let report =
            operator.run_line(&format!("verify --topic {topic} --group {topic} --count 100 -o json"));
        let report = report.expect(0).json();
        assert_eq!(report["verdict"], "clean", "{report}");
    }
}
