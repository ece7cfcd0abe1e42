//! Clusters with an authorizer.

use zms_integration_tests::{
    cli::{Operator, assert_found},
    services::{KafkaCluster, Shared},
};

#[test]
fn doctor_continues_after_a_topic_that_it_cannot_describe() {
    let (operator, guarded) = (Operator::new(), Shared::authorized());
    operator.done(&["cluster", "add", "direct", "--bootstrap", &guarded.direct_bootstrap()]);
    for topic in ["1-denied", "2-untold", "3-closed"] {
        let create = ["topic", "create", topic, "--cluster", "direct", "--partitions", "1"];
        operator.done(&[&create[..], &["--config", "max.message.bytes=0"]].concat());
    }
    let user = Shared::unique_user();
    guarded.acls().add(&format!("allow {user} Describe topic 2-untold"));
    guarded.acls().add(&format!("allow {user} All topic 3-closed"));
    operator.add_cluster_as(&user, "shy", guarded);
    for topic in ["1-denied", "2-untold", "3-closed"] {
        operator.done(&["topic", "add", topic, "--cluster", "shy"]);
    }

    let report = operator.run(&["doctor", "-o", "json"]).expect(20).json();
    assert_found(&report, "note", "cluster shy", "cannot read its broker configs");
    assert_found(&report, "warning", "topic 1-denied", "cannot be described on cluster shy");
    assert_found(&report, "warning", "topic 2-untold", "cannot read its config on cluster shy");
    assert_found(&report, "error", "topic 3-closed", "is closed on cluster shy");
}

#[test]
fn preflight_names_principals_that_lose_access_on_the_target() {
    let operator = Operator::new();
    // The wildcard ACL below would affect other tests on a shared cluster.
    let (old, new) = (KafkaCluster::builder().authorizer().start().unwrap(), Shared::authorized());
    let open = Shared::get().a().bootstrap();
    for (name, bootstrap) in
        [("old", old.direct_bootstrap()), ("new", new.direct_bootstrap()), ("open", open)]
    {
        operator.done(&["cluster", "add", name, "--bootstrap", &bootstrap]);
    }
    let topic = Shared::unique("access");
    operator.done(&["topic", "create", &topic, "--cluster", "old", "--partitions", "1", "--register"]);
    operator.done(&["topic", "create", &topic, "--cluster", "new", "--partitions", "1"]);
    old.acls().add(&format!("allow web Write topic {topic}"));
    old.acls().add("allow billing Read topic access*");
    old.acls().add("allow audit Read topic *");
    old.acls().add("allow other Read topic other");
    new.acls().add("allow web All topic access*");
    new.acls().add(&format!("allow ops All topic {topic}"));
    let plan = |topic: &str, to: &str| operator.done(&["topic", "migrate", topic, "--to", to, "--plan"]);

    let guarded = plan(&topic, "new");
    for who in ["billing", "audit"] {
        let lost = format!("User:{who} may read from any host on the source and not on the target\n");
        assert!(guarded.contains(&lost), "{guarded}");
    }
    assert_eq!(guarded.matches("not on the target").count(), 2, "{guarded}");
    let unchecked = operator.done(&["topic", "migrate", &topic, "--to", "open", "--plan", "--verbose"]);
    assert!(
        unchecked.contains("open does not enforce ACLs") && !unchecked.contains("may read"),
        "{unchecked}"
    );
    let free = Shared::unique("free");
    operator.done(&["topic", "create", &free, "--cluster", "open", "--partitions", "1", "--register"]);
    assert!(plan(&free, "new").contains("but new enforces ACLs"));

    // An operator who cannot read the ACLs gets a warning, which does not block the migration.
    operator.add_cluster_as("ops", "shy", new);
    let shy = operator.run(&["topic", "migrate", &topic, "--to", "shy", "--plan"]).expect(0);
    assert!(shy.stdout.contains("cannot read the topic's ACLs on cluster shy: "), "{shy:?}");

    let moving = ["topic", "migrate", &topic, "--to", "new", "--replica-lag", "1s", "--linger", "1s"];
    let moved = operator.run(&moving).expect(0);
    assert!(moved.stderr.contains("User:billing may read"), "{moved:?}");
}
