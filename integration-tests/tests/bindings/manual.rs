//! The manual's first programs, on each kind of cluster.

use std::{fs, process::Stdio};

use rustix::process::Signal;
use zms_integration_tests::{
    child::{Background, run},
    cli::Operator,
    documents::project,
    secrets,
    services::{
        KafkaCluster, RocketMqCluster, RocketMqVersion, ZooKeeperServer,
        certificates::{Authority, PASSWORD},
    },
};

use crate::programs::{Program, prepare};

fn examples(language: &str) -> Vec<String> {
    let page = fs::read_to_string(project().join(format!("docs/{language}.md"))).unwrap();
    let start = format!("```{language}\n");
    page.split(&start).skip(1).map(|rest| rest.split("```").next().unwrap().to_owned()).collect()
}

/// `cluster` has the options of `cluster add`. All programs get the `environment`.
fn send_and_handle_on(cluster: &str, operator: &Operator, environment: &[(&str, &str)]) {
    let zmsctl = |line: &str| {
        let mut command = operator.command(&line.split(' ').collect::<Vec<_>>());
        run(command.envs(environment.iter().copied())).expect(0).stdout
    };
    for line in [
        &format!("cluster add a {cluster}"),
        "topic create orders --cluster a --partitions 2 --register --wait 60s",
        "topic create dlq.billing --cluster a --partitions 1 --register --wait 60s",
        "group add billing --topic orders",
    ] {
        zmsctl(line);
    }
    let programs =
        [("go", Program::go(&examples("go")[0])), ("python", Program::python(&examples("python")[0]))];
    for (language, program) in programs {
        let mut command = program.command(&operator.registry);
        command.envs(environment.iter().copied()).envs(secrets::environment()).stdout(Stdio::piped());
        let mut service = Background::start(&mut command);
        let mut lines = service.stdout_lines();
        lines.await_containing("billed");
        let clients = zmsctl("clients");
        assert!(clients.contains(&format!("{}+{language}", env!("CARGO_PKG_VERSION"))), "{clients}");
        service.signal(Signal::TERM);
        service.wait().expect(0);
        assert_eq!(lines.read(), None, "{language} has handled only its own message");
    }
}

#[test]
fn on_kafka_and_zookeeper_with_tls_and_sasl() {
    prepare();
    let authority = Authority::new();
    let builder = KafkaCluster::builder().sasl_ssl(&authority).scram_user("svc", KafkaCluster::PASSWORD);
    let kafka = builder.start().unwrap();
    let builder =
        ZooKeeperServer::builder().tls(&authority.key_store("zookeeper"), &authority.trust_store(), PASSWORD);
    let zookeeper = builder.sasl("svc", "secret").start().unwrap();
    let [ca, identity] =
        [authority.pem(), authority.key_pem("client")].map(|path| path.display().to_string());
    let cluster = format!(
        "--bootstrap {} --property security.protocol=SASL_SSL --property ssl.ca.location={ca} \
         --property sasl.mechanism=SCRAM-SHA-256 --property sasl.username=svc \
         --property sasl.password=${{env:KAFKA_PASSWORD}}",
        kafka.bootstrap(),
    );
    let environment = [
        ("KAFKA_PASSWORD", KafkaCluster::PASSWORD),
        ("ZMS_ZK_SASL", "svc:secret"),
        ("ZMS_ZK_CA", &ca),
        ("ZMS_ZK_CERTIFICATE", &identity),
        ("ZMS_ZK_KEY", &identity),
        ("ZMS_ZOOKEEPER_CONNECT_TIMEOUT", "60s"),
    ];
    send_and_handle_on(
        &cluster,
        &Operator { registry: zookeeper.secure_connect_string().unwrap() },
        &environment,
    );
}

#[test]
fn on_rocketmq() {
    prepare();
    let cluster = RocketMqCluster::builder(RocketMqVersion::Current).start().unwrap();
    send_and_handle_on(
        &format!("--broker rocketmq --bootstrap {}", cluster.bootstrap()),
        &Operator::new(),
        &[],
    );
}

#[test]
fn the_go_test_passes() {
    prepare();
    let [program, test] = examples("go").try_into().unwrap();
    Program::go(&program).test_go(&test);
}
