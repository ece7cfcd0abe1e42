//! The replication factor and the settings of the topic on the target.

use serde_json::Value;
use zms_integration_tests::{
    cli::check,
    deployment::Deployment,
    services::{KafkaCluster, KafkaVersion, Shared},
};

#[track_caller]
fn plan(fixture: &Deployment, options: &str, code: i32) -> Value {
    fixture.migrate(&format!("--plan -o json {options}")).expect(code).json()
}

fn configs(settings: &[&str]) -> String {
    format!("--config {}", settings.join(" --config "))
}

#[test]
fn a_created_target_keeps_replicas_own_settings_and_inherited_retention() {
    let target = KafkaCluster::builder()
        .version(KafkaVersion::V2_5)
        .brokers(2)
        .property("log.retention.hours", "1")
        .property("log.cleaner.delete.retention.ms", "1000")
        .start()
        .unwrap();
    let own = [
        "cleanup.policy=compact,delete",
        "compression.type=lz4",
        "min.compaction.lag.ms=5000",
        "min.insync.replicas=2",
        "segment.ms=600000",
    ];
    let throttle = "leader.replication.throttled.replicas=0:1";
    let fixture = Deployment::new(
        Shared::replicated(),
        &target,
        &format!("--replication 2 {} --config {throttle}", configs(&own)),
    );
    let planned = plan(&fixture, "--accept-history-loss", 0);
    check(&planned, "pass", "replication factor 2");
    check(&planned, "warn", &format!("{throttle} is not copied"));
    assert_eq!(fixture.replicas(&target), [0; 0], "a plan creates nothing");

    fixture.migrate("--accept-history-loss").expect(0);
    assert_eq!(fixture.replicas(&target), [2, 2]);
    let mut expected = [&own[..], &["delete.retention.ms=86400000", "retention.ms=604800000"]].concat();
    expected.sort_unstable();
    assert_eq!(fixture.overrides(&target), expected);
    fixture.operator.feed(&["produce", &fixture.topic, "--key", "k"], "accepted\n").expect(0);
}

#[test]
fn settings_are_translated_from_the_oldest_kafka() {
    let target = Shared::get().b();
    let own = [
        "message.format.version=2.1",
        "message.timestamp.difference.max.ms=90000",
        "segment.bytes=4096",
        "segment.ms=600000",
    ];
    let fixture = Deployment::new(Shared::oldest(), target, &configs(&own));
    let planned = plan(&fixture, "", 0);
    for setting in [
        "message.format.version",
        "message.timestamp.difference.max.ms=90000 is not copied: it is replaced",
        "segment.bytes=4096 is not copied",
    ] {
        check(&planned, "warn", setting);
    }
    fixture.migrate("").expect(0);
    assert_eq!(
        fixture.overrides(target),
        [
            "max.message.bytes=1000012",
            "message.timestamp.after.max.ms=90000",
            "message.timestamp.before.max.ms=90000",
            "segment.ms=600000"
        ]
    );
}

#[test]
fn settings_are_translated_to_the_oldest_kafka() {
    let own = [
        "compression.gzip.level=3",
        "message.timestamp.after.max.ms=60000",
        "message.timestamp.before.max.ms=90000",
        "retention.ms=-1",
    ];
    let fixture = Deployment::new(Shared::get().a(), Shared::oldest(), &configs(&own));
    check(&plan(&fixture, "", 0), "warn", "compression.gzip.level=3 is not copied");
    fixture.migrate("").expect(0);
    assert_eq!(
        fixture.overrides(Shared::oldest()),
        ["max.message.bytes=1048588", "message.timestamp.difference.max.ms=90000", "retention.ms=-1"]
    );
    fixture.produce("accepted\n");
}

#[test]
fn too_few_brokers_block_until_accepted() {
    let target = Shared::get().b();
    let fixture = Deployment::new(Shared::replicated(), target, "--replication 2");
    let planned = plan(&fixture, "", 5);
    fixture.migrate("").expect(5);
    assert_eq!(fixture.replicas(target), [0; 0]);
    fixture
        .migrate(check(&planned, "block", "2 on the source and 1 on b")["overrideFlag"].as_str().unwrap())
        .expect(0);
    assert_eq!(fixture.replicas(target), [1, 1]);
    assert_eq!(fixture.overrides(target), [""; 0], "equal broker defaults do not become overrides");
}

#[test]
fn a_factor_below_the_minimum_in_sync_is_rated_by_version() {
    let minimum = "--config min.insync.replicas=2";
    for (target, effect) in
        [(Shared::oldest(), "reject every send"), (Shared::get().b(), "acknowledge sends with fewer copies")]
    {
        let fixture = Deployment::new(Shared::replicated(), target, &format!("--replication 2 {minimum}"));
        let planned = plan(&fixture, "--accept-fewer-replicas", 5);
        check(&plan(&fixture, "--accept-fewer-replicas --accept-under-min-isr", 0), "warn", effect);
        fixture.paste(check(&planned, "block", effect)["remedy"].as_str().unwrap()).expect(0);
        check(&plan(&fixture, "", 5), "block", "2 on the source and 1 on b");
        fixture.migrate("--accept-fewer-replicas").expect(0);
        fixture.produce("accepted\n");
    }
    let unchanged = Deployment::new(Shared::get().a(), Shared::get().b(), minimum);
    check(&plan(&unchanged, "", 0), "warn", "fewer copies");
    unchanged.migrate("").expect(0);
    unchanged.produce("accepted\n");
    assert!(unchanged.run("doctor").stdout.contains("before Kafka 3.7"));
}

#[test]
fn each_risk_of_an_existing_target_needs_its_own_flag() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let own = [
        "cleanup.policy=compact,delete",
        "max.message.bytes=5000",
        "retention.ms=60000",
        "segment.ms=600000",
    ];
    fixture.create(Shared::get().b(), &format!("--cluster b {}", configs(&own)));
    check(&plan(&fixture, "--mode forced", 0), "unknown", "were not compared");
    let mut flags = String::new();
    for setting in ["cleanup.policy", "max.message.bytes", "retention.ms"] {
        let planned = plan(&fixture, &flags, 5);
        check(&planned, "warn", "segment.ms is 604800000 on the source and 600000 on the target");
        flags = format!("{flags} {}", check(&planned, "block", setting)["overrideFlag"].as_str().unwrap());
    }
    fixture.migrate(&flags).expect(0);
    assert_eq!(fixture.overrides(Shared::get().b()), own);
}

#[test]
fn a_fenced_target_is_compared_by_its_saved_settings() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "--config max.message.bytes=7000");
    fixture.migrate("").expect(0);
    let back = |code| fixture.run("topic migrate $T --to a --plan -o json").expect(code).json();
    let planned = back(0);
    check(&planned, "pass", "match the source");
    assert!(!planned.to_string().contains("78 on the target"), "{planned}");
    fixture.configure(Shared::get().b(), "max.message.bytes", "9000");
    check(&back(5), "block", "9000 on the source and 7000 on the target");
}

#[test]
fn unreadable_source_settings_block() {
    let (fixture, user, source) = (Deployment::empty(), Shared::unique_user(), Shared::authorized());
    fixture.operator.add_cluster_as(&user, "a", source);
    fixture.done(&format!("cluster add b --bootstrap {}", Shared::get().b().bootstrap()));
    for operation in ["Create", "Read", "Write"] {
        source.acls().add(&format!("allow {user} {operation} topic {}", fixture.topic));
    }
    fixture.create(source, "--cluster a --register --config retention.ms=-1");
    check(&plan(&fixture, "", 5), "block", "DescribeConfigs");
    fixture.migrate("").expect(5);
    assert_eq!(fixture.replicas(Shared::get().b()), [0; 0]);

    source.acls().add(&format!("allow {user} DescribeConfigs topic {}", fixture.topic));
    fixture.migrate("").expect(0);
    assert_eq!(fixture.overrides(Shared::get().b()), ["retention.ms=-1"]);
}

#[test]
fn creation_needs_only_rights_on_the_topic() {
    let (fixture, user, target) = (Deployment::empty(), Shared::unique_user(), Shared::authorized());
    fixture.done(&format!("cluster add a --bootstrap {}", Shared::get().a().bootstrap()));
    fixture.operator.add_cluster_as(&user, "b", target);
    fixture.create(Shared::get().a(), "--cluster a --register");
    let allow = |operation| target.acls().add(&format!("allow {user} {operation} topic {}", fixture.topic));
    ["Write", "DescribeConfigs"].into_iter().for_each(allow);
    assert!(
        check(&plan(&fixture, "", 5), "block", "cannot be created")["remedy"]
            .as_str()
            .unwrap()
            .contains("grant Create")
    );

    allow("Create");
    check(&plan(&fixture, "", 0), "unknown", "the defaults of b cannot be read");
    fixture.migrate("").expect(0);
    assert!(fixture.overrides(target).contains(&"retention.ms=604800000".to_owned()));
}

#[test]
fn old_brokers_need_an_explicit_factor_only_if_their_default_is_unreadable() {
    let cluster = KafkaCluster::builder().version(KafkaVersion::V2_2).authorizer().start().unwrap();
    let (fixture, user) = (Deployment::empty(), Shared::unique_user());
    fixture.operator.add_cluster_as(&user, "a", &cluster);
    cluster.acls().add(&format!("allow {user} All topic {}*", fixture.topic));
    let refused = fixture.run("topic create $T --cluster a --partitions 2").expect(5);
    assert!(refused.stderr.contains("--replication is required"), "{refused:?}");
    fixture.done("topic create $T-explicit --cluster a --partitions 2 --replication 1");

    cluster.acls().add(&format!("allow {user} DescribeConfigs cluster kafka-cluster"));
    fixture.create(&cluster, "--cluster a");
    assert_eq!(fixture.replicas(&cluster), [1, 1]);
}

#[test]
fn retention_that_shrinks_after_preflight_blocks_the_cutover() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T --topic $T");
    let mut consumer = fixture.consume("$T");
    // The suspended consumer keeps the migration in `prepare`.
    consumer.signal(rustix::process::Signal::STOP);
    let running = fixture.start("");
    fixture.await_status(|status| status["phase"] == "prepare");
    fixture.configure(Shared::get().b(), "retention.ms", "60000");
    consumer.signal(rustix::process::Signal::CONT);
    let refused = running.wait().expect(5).stderr;
    fixture.paste(refused.split_once("has changed since").unwrap().1).expect(0);
    assert_eq!(fixture.run("topic show $T -o json").json()["cluster"], "a");
}
