//! Java clients during a migration.

use std::collections::{BTreeMap, BTreeSet};

use rdkafka::producer::{FutureProducer, FutureRecord};
use zms_core::metadata::{ChangeId, ClusterSpec, SecretsMark};
use zms_integration_tests::{
    cli::{Background, QUICK, REQUEST_TIMEOUT, block_on, check, client},
    deployment::Deployment,
    java::{Event, RunningService, ZmsConsole, ZmsService},
    services::{KafkaCluster, KafkaVersion, Shared},
    wait::{await_some, await_that},
};
use zms_sdk::kafka::KafkaEngine;
use zms_sdk_client::engine::migration::MigrationEngine;

/// Creates a topic and a group of the same name that Java clients can use.
pub(super) fn deployment(source: &KafkaCluster, options: &str) -> Deployment {
    let fixture = Deployment::empty();
    for (name, cluster) in [("a", source), ("b", Shared::get().b())] {
        fixture.done(&format!(
            "cluster add {name} --bootstrap {} --format properties",
            cluster.direct_bootstrap()
        ));
    }
    fixture.create(source, &format!("--cluster a --register --format properties {options}"));
    fixture.done("group add $T --topic $T --format properties");
    fixture
}

pub(super) fn producer(fixture: &Deployment) -> RunningService {
    let producer = ZmsService::producer(&fixture.operator.registry, &fixture.topic).start();
    await_that("the producer sends", || !producer.acknowledged().is_empty());
    producer
}

fn consumer(fixture: &Deployment) -> ZmsService {
    ZmsService::consumer(&fixture.operator.registry, &fixture.topic)
}

/// Starts a migration whose replica lag does not pass during the test.
fn start_with_long_lag(fixture: &Deployment, options: &str) -> Background {
    fixture.background(&format!("topic migrate $T --to b --legacy --replica-lag 30m {options}"))
}

pub(super) fn await_target(consumer: &RunningService) {
    await_that("the consumer reads the target", || {
        consumer.handled().iter().any(|event| event.cluster == "b")
    });
}

pub(super) fn await_all_handled(producer: &RunningService, consumer: &RunningService) {
    let records = |events: Vec<Event>| -> BTreeSet<_> {
        events.into_iter().map(|event| (event.cluster, event.partition, event.offset)).collect()
    };
    producer.stop();
    await_that("every acknowledged record is handled", || {
        records(producer.acknowledged()).is_subset(&records(consumer.handled()))
    });
}

/// Writes a record with `acks=1`, bypassing the registry.
fn write_directly(fixture: &Deployment, cluster: &KafkaCluster, bytes: usize) -> i64 {
    let producer: FutureProducer = client(cluster).set("acks", "1").create().unwrap();
    let payload = "x".repeat(bytes);
    let record = FutureRecord::to(&fixture.topic).partition(0).key("k").payload(&payload);
    block_on(producer.send_result(record).unwrap()).unwrap().unwrap().offset
}

fn has_handled_on_source(consumer: &RunningService, offset: i64) -> bool {
    consumer
        .handled()
        .iter()
        .any(|event| (&*event.cluster, event.partition, event.offset) == ("a", 0, offset))
}

#[test]
fn a_java_group_switches_early_and_survives_console_rewrites() {
    let fixture = deployment(Shared::get().a(), "");
    let (consumer, producer) = (consumer(&fixture).start(), producer(&fixture));
    let plan = fixture.migrate("--legacy --plan -o json").expect(0).json();
    check(&plan, "pass", "will pause for about 3 s");
    check(&plan, "warn", "new sends throw or return code 401");

    let console = ZmsConsole::new(&fixture.operator.registry);
    let migration = start_with_long_lag(&fixture, "");
    fixture.await_status(|status| status["phase"].as_str().is_some_and(|phase| phase != "idle"));
    fixture.done("topic set $T --statistics disk");
    await_target(&consumer);
    drop(migration);
    console.save_topic(&fixture.topic, "b");
    assert!(fixture.done(&format!("migrate resume $T {QUICK}")).contains("config"));
    await_all_handled(&producer, &consumer);
    assert_eq!(consumer.handled().len(), producer.acknowledged().len());
}

#[test]
fn a_java_group_returns_to_an_unfenced_source_for_late_records() {
    let fixture = deployment(Shared::oldest(), "");
    let (consumer, producer) = (consumer(&fixture).start(), producer(&fixture));
    let migration = start_with_long_lag(&fixture, "");
    await_target(&consumer);
    drop(migration);

    // The console's database still names the source.
    let console = ZmsConsole::new(&fixture.operator.registry);
    console.save_topic(&fixture.topic, "a");
    await_that("the producer is back", || producer.acknowledged().last().unwrap().cluster == "a");
    assert!(fixture.run("migrate status $T").stdout.contains("set the entry to cluster b"));
    console.move_topic(&fixture.topic, "b");
    fixture.done(&format!("migrate resume $T {QUICK}"));
    await_all_handled(&producer, &consumer);

    let offset = write_directly(&fixture, Shared::oldest(), 1);
    let failure = fixture.run("migrate verify $T --verify-timeout 1s").expect(33).stderr;
    let findings = fixture.paste(&failure).stdout;
    let mut switches = findings.split('`').filter_map(|text| text.strip_prefix("zmsctl group set"));
    fixture.done(&format!("group set {}", switches.next().unwrap()));
    await_that("the late record is handled", || has_handled_on_source(&consumer, offset));
    await_that("the group is back", || {
        fixture.run(&format!("group set {}", switches.clone().next().unwrap())).code == 0
    });
    fixture.done("migrate verify $T");
}

/// Followers fetch only 100 kB at a time, so a smaller record stays above the high watermark.
fn leaders_reveal_unreplicated_records(version: KafkaVersion) {
    let source = KafkaCluster::builder()
        .version(version)
        .brokers(2)
        .property("offsets.topic.replication.factor", "1")
        .property("replica.fetch.min.bytes", "100000")
        .property("replica.fetch.wait.max.ms", "600000")
        .property("replica.socket.timeout.ms", "700000")
        .property("replica.lag.time.max.ms", "700000")
        .start()
        .unwrap();
    let fixture = deployment(&source, "--replication 2");
    let spec = ClusterSpec {
        name: "a".parse().unwrap(),
        bootstrap: source.direct_bootstrap(),
        kafka_id: None,
        properties: BTreeMap::new(),
        secrets: SecretsMark::default(),
        changed: ChangeId::default(),
    };
    let (brokers, topic) =
        (KafkaEngine::new().open_for_moves(&spec).unwrap(), fixture.topic.parse().unwrap());
    let confirms_end = |end| {
        matches!(
            brokers.inspector().unwrap().is_replicated(&topic, &[end, 0], REQUEST_TIMEOUT / 10),
            Ok(true)
        )
    };
    await_that("the leaders confirm the empty logs", || confirms_end(0));
    // A follower that has only just started may still get a small record.
    let offset = await_some("a record stays unreplicated", || {
        let offset = write_directly(&fixture, &source, 1);
        assert!(!confirms_end(offset));
        let high = brokers.admin().unwrap().log_ranges(&topic, REQUEST_TIMEOUT).unwrap()[0].high;
        (high <= offset).then_some(offset)
    });

    write_directly(&fixture, &source, 200_000);
    let consumer = consumer(&fixture).start();
    let _migration = start_with_long_lag(&fixture, "--accept-fewer-replicas");
    fixture.await_status(|status| status["phase"] == "closing");
    assert!(has_handled_on_source(&consumer, offset));
}

#[test]
fn a_java_group_leaves_a_replicated_topic_early_on_kafka_2_2() {
    leaders_reveal_unreplicated_records(KafkaVersion::V2_2);
}

#[test]
fn a_java_group_leaves_a_replicated_topic_early_on_kafka_4_1() {
    leaders_reveal_unreplicated_records(KafkaVersion::Current);
}

fn assert_dead_consumer_is_named(fixture: &Deployment, name: &str) {
    let _producer = producer(fixture);
    let dying = consumer(fixture).dies_at_restart().start();
    let ended = fixture.migrate("--legacy --verify-timeout 15s").expect(33);
    assert!(
        ended.stderr.contains("do: restart") && ended.stderr.contains("DEFAULT_CONSUMER at "),
        "{ended:?}"
    );
    assert!(!ended.stdout.contains("followed") && !ended.stderr.contains("followed"), "{ended:?}");
    await_that("doctor names the instance", || {
        let doctor = fixture.run("doctor --topic $T --wait 2s");
        doctor.code != 0 && doctor.stdout.contains(&format!("not members on cluster b: {name}"))
    });
    let plan = fixture.run("topic migrate $T --to a --legacy --plan").stdout;
    assert!(plan.contains(&format!("do: restart {name}")), "{plan}");
    dying.stop();
    let _restarted = consumer(fixture).start();
    fixture.done("migrate verify $T");
}

#[test]
fn a_dead_consumer_is_named_in_a_java_group() {
    let fixture = deployment(Shared::get().a(), "");
    let _healthy = consumer(&fixture).start();
    assert_dead_consumer_is_named(&fixture, "1 of DEFAULT_CONSUMER at ");
}

#[test]
fn a_dead_consumer_is_named_in_a_mixed_group() {
    let fixture = deployment(Shared::get().a(), "");
    let mut sdk = fixture.operator.command(&["consume", &fixture.topic]);
    let _sdk = Background::start(sdk.stdout(std::process::Stdio::null()));
    assert_dead_consumer_is_named(&fixture, "DEFAULT_CONSUMER at ");
}
