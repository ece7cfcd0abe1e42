//! `doctor`.

use zms_integration_tests::{
    cli::{Operator, assert_found},
    services::Shared,
};

#[test]
fn misspelled_keys_and_encodings_are_named() {
    let operator = Operator::new();
    let misspelled = r#"{"schema":1,"topic":"t","cluster":"a","suspended":true,"consume_from":"latest"}"#;
    operator.create_nodes(&[
        ("/zms/consumergroup/g", misspelled),
        ("/zms/topic/t", "\u{feff}clusterName=a"),
        ("/zms/cluster/a", "{\0}\0"),
    ]);
    let report = operator.run(&["doctor", "-o", "json"]).expect(20).json();
    assert_found(&report, "warning", "group g", r#""suspended"; did you mean "suspend"?"#);
    assert_found(&report, "warning", "group g", r#""consume_from"; did you mean "consumeFrom"?"#);
    assert_found(&report, "warning", "topic t", "byte order mark");
    assert_found(&report, "error", "cluster a", "UTF-16");
}

#[test]
fn a_healthy_deployment_has_no_errors_or_warnings() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("2");
    operator.done(&["cluster", "set", "a", "--kafka-id", Shared::get().a().id()]);
    let report = operator.json(&["doctor", "--output", "json"]);
    assert_eq!((&report["errors"], &report["warnings"]), (&0.into(), &0.into()), "{report:#}");
    assert_eq!(report["checked"], serde_json::json!({ "clusters": 2, "topics": 1, "groups": 1 }));
    assert_found(&report, "note", &format!("topic {name}"), "single replica");
    // The topics of other tests are unregistered here, and would each be a note.
    assert!(operator.done(&["doctor", "--topic", &name]).contains("0 errors, 0 warnings, 1 note"));
}

#[test]
fn a_topic_whose_history_cannot_be_read_is_not_cleared_of_a_restore() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    operator.create_nodes(&[(&format!("/zms/migration/{name}/history"), "{")]);
    let report = operator.run(&["doctor", "--topic", &name, "-o", "json"]).expect(20).json();
    assert_found(&report, "error", "registry", "history: not readable");
    assert_found(&report, "warning", &format!("topic {name}"), "was not checked for signs of a restore");
}

#[test]
fn invalid_client_settings_are_errors() {
    let operator = Operator::with_clusters();
    operator.create_nodes(&[
        (
            "/zms/cluster/small",
            r#"{"schema":1,"bootstrap":"127.0.0.1:9","properties":{"message.max.bytes":"200000"}}"#,
        ),
        (
            "/zms/cluster/large",
            r#"{"schema":1,"bootstrap":"127.0.0.1:9","properties":{"message.max.bytes":"99000000"}}"#,
        ),
        ("/zms/topic/slow", r#"{"schema":1,"cluster":"a","producer":{"linger":"40s"}}"#),
        ("/zms/topic/batches", r#"{"schema":1,"cluster":"small","producer":{"batchSize":"500000"}}"#),
        (
            "/zms/consumergroup/soon",
            r#"{"schema":1,"cluster":"a","topic":"slow","consumer":{"sessionTimeout":"soon"}}"#,
        ),
    ]);
    let report = operator.run(&["doctor", "--wait", "15s", "-o", "json"]).expect(20).json();
    for (severity, subject, words) in [
        ("error", "topic slow", "linger.ms is 40000 ms"),
        ("error", "topic batches", "on cluster small: a full batch could not be sent"),
        ("warning", "cluster large", "message.max.bytes is 99000000"),
        ("error", "group soon", "sessionTimeout=soon"),
    ] {
        assert_found(&report, severity, subject, words);
    }
}

#[test]
fn broker_limits_are_compared_with_producer_settings() {
    let operator = Operator::with_clusters();
    let topic = Shared::unique("large");
    let create = ["topic", "create", &topic, "--cluster", "a", "--partitions", "1", "--register"];
    operator.done(
        &[&create[..], &["--config", "max.message.bytes=9000000", "--config", "compression.type=lz4"]]
            .concat(),
    );
    let report = operator.json(&["doctor", "--topic", &topic, "-o", "json"]);
    let subject = format!("topic {topic}");
    assert_found(&report, "note", &subject, "above replica.fetch.max.bytes of broker");
    assert_found(&report, "note", &subject, "compression.type is lz4, the producers' is none");
    assert_eq!(report["warnings"], 0, "{report:#}");

    operator.done(&["topic", "set", &topic, "--producer", "compression=lz4", "--force"]);
    operator.done(&["cluster", "set", "a", "--property", "message.max.bytes=5000000"]);
    let report = operator.json(&["doctor", "--topic", &topic, "-o", "json"]);
    assert_found(&report, "warning", "cluster a", "below the clients' limit of 5000000");
    assert!(!report.to_string().contains("compression.type is"), "{report:#}");
}

#[test]
fn a_cluster_id_mismatch_suppresses_topic_findings() {
    let operator = Operator::new();
    let bootstrap = Shared::get().a().bootstrap();
    operator.done(&["cluster", "add", "other", "--bootstrap", &bootstrap, "--kafka-id", "other"]);
    operator.done(&["topic", "add", "missing", "--cluster", "other"]);
    let report = operator.run(&["doctor", "-o", "json"]).expect(20).json();
    assert_eq!(report["findings"][0]["subject"], "cluster other", "{report:#}");
    assert_found(&report, "error", "cluster other", "the registry has clusterId other");
    assert_eq!(report["errors"], 1, "the topics of the wrong cluster are not reported: {report:#}");

    operator.done(&["cluster", "set", "other", "--kafka-id", ""]);
    let report = operator.run(&["doctor", "-o", "json"]).expect(20).json();
    assert_found(&report, "note", "cluster other", "has no Kafka cluster id");
    let note =
        report["findings"].as_array().unwrap().iter().find(|finding| finding["severity"] == "note").unwrap();
    let command = format!("`zmsctl cluster set other --kafka-id {}`", Shared::get().a().id());
    assert!(note["action"].as_str().unwrap().starts_with(&command), "{note}");
    assert_found(&report, "error", "topic missing", "does not exist on cluster other");
}

#[test]
fn all_problems_are_reported_in_one_run() {
    let operator = Operator::with_clusters();
    let create = |name: &str, more: &[&str]| {
        let topic = Shared::unique(name);
        operator.done(
            &[&["topic", "create", &topic, "--cluster", "a", "--partitions", "1", "--register"], more]
                .concat(),
        );
        topic
    };
    let small = create("small", &["--config", "max.message.bytes=5000"]);
    let strict = create("strict", &["--config", "min.insync.replicas=2"]);
    let closed = create("closed", &["--config", "max.message.bytes=0"]);
    let busy = create("busy", &[]);
    operator.done(&["cluster", "add", "dead1", "--bootstrap", "127.0.0.1:9"]);
    operator.done(&["cluster", "add", "dead2", "--bootstrap", "127.0.0.1:9"]);
    let twin = Shared::get().b().bootstrap();
    operator.done(&["cluster", "add", "twin", "--bootstrap", &twin, "--kafka-id", "other"]);
    let java = format!("/zms/topic/{busy}/10.0.0.1||java-pod||2.1||2024-05-01T10:00:00||7");
    operator.create_nodes(&[
            (
                "/zms/cluster/plain",
                r#"{"schema":1,"bootstrap":"127.0.0.1:9","properties":{"sasl.password":"hunter2","client.id":"x"}}"#,
            ),
            ("/zms/cluster/empty", ""),
            ("/zms/cluster/servers", "brokerType=kafka"),
            ("/zms/topic/odd", r#"{"schema":1,"cluster":7}"#),
            ("/zms/topic/lost", r#"{"schema":1,"cluster":"gone"}"#),
            ("/zms/topic/ghost", "clusterName=a\ngatedIps=10.0.0.1\ngatedCluster=nowhere"),
            ("/zms/consumergroup/stray", "clusterName=b\nbindingTopic=ghost"),
            ("/zms/consumergroup/unbound", "clusterName=a\nbindingTopic=none\nconsumer.workers=4"),
            (&java, ""),
        ],
    );
    let ended = operator.run(&["doctor", "--wait", "15s", "-o", "json"]).expect(20);
    let report = ended.json();
    for (severity, subject, words) in [
        ("error", "cluster dead1", "did not respond within 15 s"),
        ("error", "cluster dead2", "did not respond within 15 s"),
        ("error", "cluster twin", "the registry has clusterId other"),
        ("warning", "clusters b and twin", "are the same cluster"),
        ("warning", "cluster plain", "sasl.password is stored in the registry in plain text"),
        ("warning", "cluster plain", "client.id is not used"),
        ("warning", "cluster empty", "the node is empty"),
        ("error", "cluster servers", "has no bootstrap servers"),
        ("error", "topic odd", "/zms/topic/odd: field cluster"),
        ("error", "topic lost", "cluster gone, which is not in the registry"),
        ("error", "topic ghost", "gray release uses cluster nowhere"),
        ("error", "topic ghost", "does not exist on cluster a"),
        ("error", "group stray", "reads topic ghost on cluster b, but the topic is on a"),
        ("error", "group unbound", "reads topic none, which is not in the registry"),
        ("warning", "group unbound", "workers is not used"),
        ("warning", &format!("topic {small}"), "max.message.bytes is 5000"),
        ("error", &format!("topic {strict}"), "min.insync.replicas is 2, with 1 replica"),
        ("error", &format!("topic {closed}"), "is closed on cluster a"),
    ] {
        assert_found(&report, severity, subject, words);
    }
    assert!(!format!("{ended:?}").contains("hunter2"), "a secret is never shown");
    assert!(!ended.stdout.contains("java-pod"), "a Java registration is not a problem");

    let one = operator.json(&["doctor", "--topic", &small, "-o", "json"]);
    assert_eq!(one["checked"], serde_json::json!({ "clusters": 1, "topics": 1, "groups": 0 }));
    assert_eq!(one["errors"], 0, "problems of other topics are out of scope");
    let cluster = operator.run(&["doctor", "--cluster", "b", "-o", "json"]).expect(20).json();
    assert_found(&cluster, "error", "group stray", "but the topic is on a");
}

#[test]
fn an_empty_or_unreachable_registry_is_a_finding() {
    let operator = Operator::new();
    let empty = operator.json(&["doctor", "-o", "json"]);
    assert_found(&empty, "warning", "registry", "holds no cluster, no topic and no group");
    operator.run(&["doctor", "--topic", "nowhere"]).expect(3);
    operator.run(&["doctor", "--cluster", "nowhere"]).expect(3);
    let silent = Operator { registry: "127.0.0.1:9".to_owned() };
    let report = silent.run(&["doctor", "--wait", "1s", "-o", "json"]).expect(6).json();
    assert_found(&report, "error", "registry", "unavailable");
}

#[test]
fn a_client_before_version_0_1_5_is_named() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    let registration = format!("/zms/topic/{name}/10.0.0.7||pod||0.1.4||now||1");
    operator.create_nodes(&[(&registration, r#"{"proto":4,"role":"producer"}"#)]);
    let report = operator.json(&["doctor", "--topic", &name, "-o", "json"]);
    assert_found(&report, "warning", &format!("topic {name}"), "older than 0.1.5: pod at 10.0.0.7");
}

#[test]
fn a_damaged_migration_record_is_not_shown_as_idle() {
    let operator = Operator::with_clusters();
    let record = r#"{"schema":1,"phase":"idle","barriers":[5]}"#;
    operator.create_nodes(&[("/zms/topic/t", "clusterName=a"), ("/zms/migration/t", record)]);
    let error = operator.run(&["migrate", "status", "t"]).expect(7).stderr;
    let error = error.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(error.contains("barriers is damaged") && error.contains("ZooKeeper's own client"), "{error}");
}
