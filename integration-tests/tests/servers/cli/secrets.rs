//! Registry entries cannot reach local secrets, and no listing prints one.

use zms_integration_tests::{
    child,
    cli::{Operator, assert_contains, assert_found},
    deployment::Deployment,
    secrets::without_lists,
    services::{KafkaCluster, Shared},
    wait::{TIMEOUT, block_on},
};
use zms_sdk::{Message, Zms};

#[test]
fn a_client_logs_in_only_with_a_listed_secret_at_a_listed_host() {
    let cluster = Shared::authorized();
    let directory = tempfile::tempdir().unwrap();
    let secrets = directory.path().to_str().unwrap();
    std::fs::write(format!("{secrets}/password"), KafkaCluster::PASSWORD).unwrap();
    let fixture = Deployment::empty();
    fixture.operator.add_cluster_as(fixture.user(), "a", cluster);
    fixture.done(&format!("cluster set a --force --property sasl.password=${{file:{secrets}/password}}"));
    fixture.operator.create_nodes(&[(&fixture.expand("/zms/topic/$T"), r#"{"schema":1,"cluster":"a"}"#)]);

    // The user has no rights, so a denial shows that the broker has received the password.
    for (allowed, hosts, expected) in [
        (secrets, "127.0.0.1", "AuthorizationFailed"),
        ("KAFKA_*", "127.0.0.1", "which ZMS_SECRETS_ALLOW does not list"),
        (secrets, "127.0.0.1:1", "ZMS_SECRETS_INSECURE_HOSTS does not list it"),
    ] {
        for line in ["topic create $T --cluster a --partitions 1", "produce $T hello"] {
            let mut command = fixture.operator.command(&[]);
            command.args(fixture.expand(line).split(' '));
            command.env("ZMS_SECRETS_ALLOW", allowed).env("ZMS_SECRETS_INSECURE_HOSTS", hosts);
            // This list does not suffice, because the entry has no TLS.
            let ended = child::run(command.env("ZMS_SECRETS_HOSTS", "127.0.0.1"));
            assert_contains(&ended.stderr, expected);
            assert_ne!(ended.code, 0);
        }
        let builder = Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot();
        let zms =
            block_on(builder.allow_secrets([allowed]).insecure_secret_hosts([hosts]).connect()).unwrap();
        let error = block_on(zms.send(&fixture.topic, Message::new("hello"))).unwrap_err();
        assert_contains(&error.to_string(), expected);
        block_on(zms.close(TIMEOUT)).unwrap();
    }

    let create = fixture.expand("zmsctl topic create $T --cluster a --partitions 1");
    let by_default = |script: &str| child::run(without_lists(&mut fixture.operator.shell(script))).stderr;
    let refusal = by_default(&create);
    let line = refusal.split('`').find(|part| part.starts_with("export ")).expect(&refusal);
    assert_contains(&by_default(&format!("{line}\n{create}")), "AuthorizationFailed");

    assert_found(
        &fixture.run("doctor -o json").json(),
        "warning",
        "cluster a",
        "anyone may change its entry",
    );
}

#[test]
fn pasted_settings_work_or_the_error_names_the_cause() {
    let (fixture, cluster) = (Deployment::empty(), Shared::authorized());
    fixture.operator.add_cluster_as(fixture.user(), "a", cluster);
    let mut create =
        fixture.operator.shell(&fixture.expand("zmsctl topic create $T --cluster a --partitions 1"));
    let ended = child::run(create.env("ZMSCTL_TEST_PASSWORD", format!("{}\r\n", KafkaCluster::PASSWORD)));
    // The user has no rights, so this denial follows a successful login.
    assert_contains(&ended.stderr, "AuthorizationFailed");

    for (change, cause) in [
        ("--property sasl.jaas.config=${env:KAFKA_JAAS}".to_owned(), "set sasl.username and sasl.password"),
        (format!("--bootstrap SASL_SSL://{}", cluster.bootstrap()), "security.protocol=SASL_SSL"),
    ] {
        let ended = fixture.run(&format!("cluster set a {change}"));
        assert!(ended.code != 0 && ended.stderr.contains(cause), "{ended:?}");
    }
}

#[test]
fn by_default_neither_a_file_nor_an_entry_makes_a_client_connect_with_a_local_secret() {
    let collector = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    collector.set_nonblocking(true).unwrap();
    let (operator, file) = (Operator::new(), tempfile::NamedTempFile::new().unwrap());
    let request = format!(
        "[clusters.c]\nbootstrap = '{}'\n[clusters.c.properties]\nsecurity.protocol = 'SASL_PLAINTEXT'\n\
         sasl = {{ mechanism = 'PLAIN', username = 'u', password = '${{env:ZMSCTL_TEST_PASSWORD}}' }}\n",
        collector.local_addr().unwrap()
    );
    let path = file.path().to_str().unwrap();
    let assert_refused = |arguments: &[&str]| {
        let ended = child::run(without_lists(&mut operator.command(arguments)));
        assert_contains(&(ended.stdout + &ended.stderr), "ZMS_SECRETS_ALLOW=ZMSCTL_TEST_PASSWORD");
    };
    std::fs::write(&file, format!("{request}[topics.t]\ncluster = 'c'\npartitions = 1\n")).unwrap();
    assert_refused(&["apply", path, "--plan"]);

    std::fs::write(&file, request).unwrap();
    child::run(without_lists(&mut operator.command(&["apply", path, "--no-broker-checks"]))).expect(0);
    operator.create_nodes(&[("/zms/topic/t", r#"{"schema":1,"cluster":"c"}"#)]);
    assert_refused(&["doctor"]);
    assert_refused(&["produce", "t", "hello"]);
    assert_eq!(collector.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[test]
fn doctor_reports_the_references_in_open_entries_of_topics_and_groups() {
    let operator = Operator::with_clusters();
    let settings = r#"{"client.rack":"${env:RACK}"}"#;
    operator.create_nodes(&[
        ("/zms/topic/x", &format!(r#"{{"schema":1,"cluster":"a","producer":{settings}}}"#)),
        (
            "/zms/consumergroup/y",
            &format!(r#"{{"schema":1,"cluster":"a","topic":"x","consumer":{settings}}}"#),
        ),
    ]);
    let report = operator.run_line("doctor -o json").json();
    for subject in ["topic x", "group y"] {
        assert_found(&report, "warning", subject, "anyone may change its entry");
    }
}

#[test]
fn doctor_says_once_why_it_cannot_use_a_cluster() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T --topic $T");
    fixture.done("cluster set b --force --property sasl.password=${env:OTHER}");
    let mut doctor = fixture.operator.command(&["doctor"]);
    let report = child::run(doctor.env("ZMS_SECRETS_ALLOW", "KAFKA_*").env("OTHER", "secret")).stdout;
    assert_eq!(report.matches("which ZMS_SECRETS_ALLOW does not list").count(), 1, "{report}");
    assert!(!report.contains("cluster b: cluster b"), "{report}");
}

#[test]
fn no_listing_prints_a_password_that_another_tool_has_stored() {
    let operator = Operator::new();
    let secrets = r#"{"sasl.jaas.config":"Plain required password=hunter2;","sasl.password":"hunter2"}"#;
    let bootstrap = Shared::get().a().bootstrap();
    operator.create_nodes(&[
        ("/zms/cluster/x", &format!(r#"{{"schema":1,"bootstrap":"{bootstrap}","properties":{secrets}}}"#)),
        ("/zms/topic/x", &format!(r#"{{"schema":1,"cluster":"x","producer":{secrets}}}"#)),
        (
            "/zms/consumergroup/x",
            &format!(r#"{{"schema":1,"cluster":"x","topic":"x","consumer":{secrets}}}"#),
        ),
    ]);
    for kind in ["cluster", "topic", "group"] {
        for command in ["show x", "list -o json"] {
            let shown = operator.run_line(&format!("{kind} {command}")).stdout;
            assert!(shown.contains("(hidden)") && !shown.contains("hunter2"), "{kind} {command}: {shown}");
        }
    }
}
