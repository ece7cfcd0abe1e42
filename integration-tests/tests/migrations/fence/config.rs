//! The config fence, and `zmsctl topic reopen`.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use rdkafka::producer::Producer as _;
use zms_integration_tests::{services::KafkaVersion, wait::retry};

use super::*;

const TOO_LARGE: Result<(), RDKafkaErrorCode> = Err(RDKafkaErrorCode::MessageSizeTooLarge);

fn transactional(fixture: &Deployment) -> FutureProducer {
    let producer: FutureProducer = fixture.client().set("transactional.id", &fixture.topic).create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer
}

#[test]
fn a_rollback_restores_both_settings() {
    let fixture =
        deployment(Shared::get().a(), &[("compression.type", "lz4"), ("max.message.bytes", "70000")]);
    let before = fixture.settings();
    assert_contains(&fixture.check_results("write-fence", "--to b"), "pass: a will get the config fence");
    assert_contains(
        &fixture.check_results("write-fence", "--to b --fence acl"),
        "block: cannot fence a: the ACL fence needs an authorizer",
    );
    assert_eq!(fixture.settings(), before);

    assert_eq!(fixture.migrate_fenced("--to b"), "config");
    assert_eq!(fixture.settings(), FENCE_SETTINGS);
    for codec in ["none", "gzip", "lz4", "snappy"] {
        let producer = fixture.client().set("compression.type", codec).create().unwrap();
        assert_eq!(send(&producer, &fixture.topic, None), TOO_LARGE, "{codec}");
    }
    assert_eq!(fixture.migrate_fenced("--to a --mode strict"), "config");
    assert_eq!(fixture.settings(), before);
    assert_eq!(fixture.write_directly(), Ok(()));
}

#[test]
fn a_transactional_id_stays_usable_after_a_rejected_write() {
    let (fixture, other) = (deployment(Shared::get().a(), &[]), Shared::unique("other"));
    fixture.source().create_topic(&other, 1).unwrap();
    fixture.migrate_fenced("--to b");
    let producer = transactional(&fixture);
    producer.begin_transaction().unwrap();
    assert_eq!(send(&producer, &fixture.topic, Some("late")), TOO_LARGE);
    producer.abort_transaction(TIMEOUT).unwrap();

    let restarted = transactional(&fixture);
    restarted.begin_transaction().unwrap();
    assert_eq!(send(&restarted, &other, Some("next")), Ok(()));
    restarted.commit_transaction(TIMEOUT).unwrap();
    assert!(messages_of(&fixture.topic) > 0, "the marker is stored");
    let doctor = fixture.run("doctor --topic $T").stdout;
    assert!(!doctor.contains("after it was migrated"), "{doctor}");
}

#[test]
fn an_open_transaction_is_consumed_and_later_markers_do_not_delay_the_end() {
    let fixture = deployment(Shared::get().a(), &[]);
    fixture.run("group add $T --topic $T --consume-from earliest").expect(0);
    let producer = transactional(&fixture);
    fixture.register(IDLE_PRODUCER, "");
    let migration = fixture.start_migration("--to b --legacy");
    fixture.await_status_text("has not left cluster a");
    producer.begin_transaction().unwrap();
    send(&producer, &fixture.topic, Some("committed-late")).unwrap();
    fixture.unregister(IDLE_PRODUCER);
    fixture.await_status_text("open transaction");
    assert_eq!(fixture.settings(), FENCE_SETTINGS);
    fixture.run("topic reopen $T --cluster a").expect(5);
    producer.commit_transaction(TIMEOUT).unwrap();

    let has_ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // Each transaction follows the last without a pause.
            let ended = retry(TIMEOUT, Duration::ZERO, || {
                producer.begin_transaction().unwrap();
                assert_eq!(send(&producer, &fixture.topic, Some("retry")), TOO_LARGE);
                producer.abort_transaction(TIMEOUT).unwrap();
                has_ended.load(Ordering::Relaxed).then_some(()).ok_or(())
            });
            ended.expect("the migration ends");
        });
        fixture.await_status_text("unread message");
        assert_contains(&fixture.run("consume $T --max 1").stdout, "committed-late");
        assert_eq!(migration.wait().json()["fence"], "config");
        has_ended.store(true, Ordering::Relaxed);
    });
}

#[test]
fn doctor_prints_the_command_that_reopens_a_live_topic() {
    let fixture = deployment(Shared::get().a(), &[]);
    fixture.migrate_fenced("--to b");
    fixture.run("topic set $T --cluster a --force").expect(0);
    fixture.run_remedy(&fixture.run("doctor").expect(20).stdout, "topic reopen");
    assert_eq!(fixture.write_directly(), Ok(()));
    assert!(fixture.settings().is_empty());
    assert_eq!(fixture.run("topic reopen $T -o json").expect(0).json()["outcome"], "alreadyOpen");
    fixture.run("topic reopen $T --cluster nowhere").expect(3);
    fixture.run("topic reopen nothing --cluster a").expect(3);
}

#[test]
fn an_operators_own_limit_is_not_removed() {
    let fixture = deployment(Shared::get().a(), &[("max.message.bytes", "1")]);
    assert_contains(&fixture.run("topic reopen $T").expect(5).stderr, "no migration has set");
    fixture.run("topic create $T --cluster b --partitions 1").expect(0);
    fixture.run("topic set $T --cluster b --force").expect(0);
    assert_contains(&fixture.start_migration("--to a").wait().expect(5).stderr, "no migration has set");
    assert_eq!(fixture.settings(), ["max.message.bytes=1"]);
}

#[test]
fn an_old_message_format_neither_hides_the_version_nor_leaks_records() {
    for (version, limit) in
        [(KafkaVersion::V2_8, "max.message.bytes=1"), (KafkaVersion::V3_9, FENCE_SETTINGS[1])]
    {
        let cluster = KafkaCluster::builder().version(version).start().unwrap();
        assert_contains(&deployment(&cluster, &[]).check_results("write-fence", "--to b"), FENCE_SETTINGS[1]);
        let fixture = deployment(&cluster, &[("message.format.version", "0.10.2")]);
        assert_contains(
            &fixture.check_results("broker-versions", "--to b"),
            "pass: cluster a runs Kafka 2.6 or later",
        );
        assert_eq!(fixture.migrate_fenced("--to b --mode strict"), "config");
        assert!(fixture.settings().iter().any(|setting| setting == limit), "{:?}", fixture.settings());
        assert_eq!(send(&fixture.client().create().unwrap(), &fixture.topic, None), TOO_LARGE);
        fixture.run("topic reopen $T --cluster a").expect(0);
        assert_eq!(fixture.write_directly(), Ok(()));
    }
}

#[test]
fn the_runbook_frees_a_transactional_id_that_limit_0_has_blocked() {
    let source = KafkaCluster::start(1).unwrap();
    let fixture = deployment(&source, &[("max.message.bytes", "0")]);
    let producer = transactional(&fixture);
    producer.begin_transaction().unwrap();
    assert_eq!(send(&producer, &fixture.topic, Some("late")), TOO_LARGE);
    // The abort can time out. Either way, the topic rejects its marker.
    let briefly = Duration::from_secs(5);
    drop(producer.abort_transaction(briefly));
    drop(producer);
    let blocked: FutureProducer = fixture.client().set("transactional.id", &fixture.topic).create().unwrap();
    assert!(blocked.init_transactions(briefly).is_err());
    drop(blocked);

    fixture.run("topic reopen $T --cluster a").expect(0);
    source.stop().unwrap();
    source.restart().unwrap();
    let freed = transactional(&fixture);
    freed.begin_transaction().unwrap();
    assert_eq!(send(&freed, &fixture.topic, Some("next")), Ok(()));
    freed.commit_transaction(TIMEOUT).unwrap();
}
