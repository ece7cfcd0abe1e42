//! Moves between clusters that check who uses a topic.

use std::{path::Path, process::Command};

use zms_integration_tests::services::{KafkaCluster, Shared, java_class_path, require_services_and_jdk};

use crate::{
    doctor::assert_found,
    operator::{Ended, Operator, end},
};

/// A broker that checks everybody but those who come by its direct listener. Whom it knows as `ops` may do what ACLs say.
pub(crate) fn guarded() -> KafkaCluster {
    let login = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let listeners = "CLIENT:SASL_PLAINTEXT,DIRECT:PLAINTEXT,CONTROLLER:PLAINTEXT";
    KafkaCluster::builder()
        .property("authorizer.class.name", authorizer)
        .property("super.users", "User:ANONYMOUS")
        .property("listener.security.protocol.map", listeners)
        .property("listener.name.client.sasl.enabled.mechanisms", "PLAIN")
        .property(
            "listener.name.client.plain.sasl.jaas.config",
            format!("{login} required user_ops=\"secret\";"),
        )
        .start()
        .unwrap()
}

/// Adds ACLs for topics: who, what, which kind of name, which name.
fn allow(cluster: &KafkaCluster, acls: &[[&str; 4]]) {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../integration-tests/java/KafkaAcls.java");
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-cp"]).arg(java_class_path().unwrap()).arg(program);
    let ended = java.arg(cluster.direct_bootstrap()).args(acls.concat()).output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
}

/// Adds a cluster of which an operator may do what `ops` may.
pub(crate) fn add_as_ops(operator: &Operator, name: &str, cluster: &KafkaCluster) {
    let properties = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", "sasl.username=ops"];
    let mut add = vec!["cluster", "add", name, "--no-kafka-id", "--bootstrap"];
    let bootstrap = cluster.bootstrap();
    add.push(&bootstrap);
    for property in properties.iter().chain(&["sasl.password=${env:ZMSCTL_TEST_PASSWORD}"]) {
        add.extend(["--property", property]);
    }
    operator.done(&add);
}

/// Runs a command with the password of `ops`.
fn as_ops(operator: &Operator, arguments: &[&str]) -> Ended {
    let mut command = operator.command(arguments);
    end(command.env("ZMSCTL_TEST_PASSWORD", "secret").spawn().unwrap())
}

#[test]
fn a_topic_that_may_not_be_described_does_not_keep_the_doctor_from_the_others() {
    if !require_services_and_jdk() {
        return;
    }
    let (operator, guarded) = (Operator::new(), guarded());
    operator.done(&["cluster", "add", "direct", "--bootstrap", &guarded.direct_bootstrap()]);
    for topic in ["1-denied", "2-untold", "3-closed"] {
        let create = ["topic", "create", topic, "--cluster", "direct", "--partitions", "1"];
        operator.done(&[&create[..], &["--config", "max.message.bytes=0"]].concat());
    }
    let ops = "User:ops";
    allow(&guarded, &[[ops, "DESCRIBE", "LITERAL", "2-untold"], [ops, "ALL", "LITERAL", "3-closed"]]);
    add_as_ops(&operator, "shy", &guarded);
    for topic in ["1-denied", "2-untold", "3-closed"] {
        operator.done(&["topic", "add", topic, "--cluster", "shy"]);
    }

    let report = as_ops(&operator, &["doctor", "-o", "json"]).expect(20).json(&["doctor"]);
    assert_found(&report, "note", "cluster shy", "its brokers' own limits could not be read");
    assert_found(&report, "warning", "topic 1-denied", "cluster shy does not describe it");
    assert_found(&report, "warning", "topic 2-untold", "cluster shy does not tell its settings");
    assert_found(&report, "error", "topic 3-closed", "is closed on cluster shy");
}

#[test]
fn who_may_use_a_topic_here_and_not_there_is_named_before_it_moves() {
    if !require_services_and_jdk() {
        return;
    }
    let operator = Operator::new();
    let (old, new) = std::thread::scope(|scope| {
        let old = scope.spawn(guarded);
        (guarded(), old.join().unwrap())
    });
    let open = Shared::get().a().bootstrap();
    for (name, bootstrap) in
        [("old", old.direct_bootstrap()), ("new", new.direct_bootstrap()), ("open", open)]
    {
        operator.done(&["cluster", "add", name, "--bootstrap", &bootstrap]);
    }
    let topic = Shared::unique("orders");
    operator.done(&["topic", "create", &topic, "--cluster", "old", "--partitions", "1", "--register"]);
    operator.done(&["topic", "create", &topic, "--cluster", "new", "--partitions", "1"]);
    allow(
        &old,
        &[
            ["User:web", "WRITE", "LITERAL", &topic],
            ["User:billing", "READ", "PREFIXED", "orders"],
            ["User:audit", "READ", "LITERAL", "*"],
            ["User:other", "READ", "LITERAL", "other"],
        ],
    );
    allow(&new, &[["User:web", "ALL", "PREFIXED", "orders"], ["User:ops", "ALL", "LITERAL", &topic]]);
    let plan = |topic: &str, to: &str| operator.done(&["topic", "migrate", topic, "--to", to, "--plan"]);

    let guarded = plan(&topic, "new");
    for who in ["billing", "audit"] {
        let lost = format!("  - User:{who} may read from any host on the source and not on the target\n");
        assert!(guarded.contains(&lost), "{guarded}");
    }
    assert_eq!(guarded.matches("User:").count(), 2, "{guarded}");
    let unchecked = plan(&topic, "open");
    assert!(!unchecked.contains("User:") && !unchecked.contains("may use"), "{unchecked}");
    let free = Shared::unique("free");
    operator.done(&["topic", "create", &free, "--cluster", "open", "--partitions", "1", "--register"]);
    assert!(plan(&free, "new").contains("but new enforces ACLs"));

    // Who may not ask is told so, and nothing speaks against the move.
    add_as_ops(&operator, "shy", &new);
    let shy = as_ops(&operator, &["topic", "migrate", &topic, "--to", "shy", "--plan"]).expect(0);
    assert!(shy.stdout.contains("who may use the topic on cluster shy is not known: "), "{shy:?}");

    let moving = ["topic", "migrate", &topic, "--to", "new", "--replica-lag", "1s", "--linger", "1s"];
    let moved = operator.run(&moving).expect(0);
    assert!(moved.stderr.contains("to know: User:billing may read"), "{moved:?}");
}
