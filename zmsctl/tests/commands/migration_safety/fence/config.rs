//! The config fence, and `zmsctl topic reopen`.

use std::sync::atomic::{AtomicBool, Ordering};

use rdkafka::producer::Producer as _;
use zms_integration_tests::services::{KafkaVersion, require_services};

use super::*;

const TOO_LARGE: Result<(), RDKafkaErrorCode> = Err(RDKafkaErrorCode::MessageSizeTooLarge);

fn transactional(fixture: &Fixture<'_>) -> FutureProducer {
    let producer: FutureProducer = fixture.client().set("transactional.id", &fixture.topic).create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer
}

#[test]
fn the_way_back_restores_both_settings() {
    if !require_services() {
        return;
    }
    let fixture =
        Fixture::new(Shared::get().a(), &[("compression.type", "lz4"), ("max.message.bytes", "70000")]);
    let before = fixture.settings();
    assert_contains(&fixture.check("write-fence", "--to b"), "pass: a will get the config fence");
    assert_contains(
        &fixture.check("write-fence", "--to b --fence acl"),
        "block: cannot fence a: the ACL fence needs an authorizer",
    );
    assert_eq!(fixture.settings(), before);

    assert_eq!(fixture.migrate("--to b"), "config");
    assert_eq!(fixture.settings(), FENCE_SETTINGS);
    for codec in ["none", "gzip", "lz4", "snappy"] {
        let producer = fixture.client().set("compression.type", codec).create().unwrap();
        assert_eq!(send(&producer, &fixture.topic, None), TOO_LARGE, "{codec}");
    }
    assert_eq!(fixture.migrate("--to a --mode strict"), "config");
    assert_eq!(fixture.settings(), before);
    assert_eq!(fixture.write_directly(), Ok(()));
}

#[test]
fn a_transactional_id_stays_usable_after_a_rejected_write() {
    if !require_services() {
        return;
    }
    let (fixture, other) = (Fixture::new(Shared::get().a(), &[]), Shared::unique("other"));
    fixture.source.create_topic(&other, 1).unwrap();
    fixture.migrate("--to b");
    let producer = transactional(&fixture);
    producer.begin_transaction().unwrap();
    assert_eq!(send(&producer, &fixture.topic, Some("late")), TOO_LARGE);
    producer.abort_transaction(TIMEOUT).unwrap();

    let restarted = transactional(&fixture);
    restarted.begin_transaction().unwrap();
    assert_eq!(send(&restarted, &other, Some("next")), Ok(()));
    restarted.commit_transaction(TIMEOUT).unwrap();
    assert!(crate::operator::messages_of(&fixture.topic) > 0, "the marker is stored");
    let doctor = fixture.run("doctor --topic TOPIC").stdout;
    assert!(!doctor.contains("after it was migrated"), "{doctor}");
}

#[test]
fn an_open_transaction_is_consumed_and_later_markers_do_not_delay_the_end() {
    if !require_services() {
        return;
    }
    let fixture = Fixture::new(Shared::get().a(), &[]);
    fixture.run("group add TOPIC --topic TOPIC --consume-from earliest").expect(0);
    let (producer, java) = (transactional(&fixture), fixture.register_producer(""));
    let migration = fixture.start_migration("--to b --legacy");
    fixture.await_status("has not left cluster a");
    producer.begin_transaction().unwrap();
    send(&producer, &fixture.topic, Some("committed-late")).unwrap();
    RUNTIME.block_on(fixture.registry.unregister(&java)).unwrap();
    fixture.await_status("open transaction");
    assert_eq!(fixture.settings(), FENCE_SETTINGS);
    fixture.run("topic reopen TOPIC --cluster a").expect(5);
    producer.commit_transaction(TIMEOUT).unwrap();

    let (has_ended, deadline) = (AtomicBool::new(false), std::time::Instant::now() + TIMEOUT);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !has_ended.load(Ordering::Relaxed) {
                assert!(std::time::Instant::now() < deadline, "the migration does not end");
                producer.begin_transaction().unwrap();
                assert_eq!(send(&producer, &fixture.topic, Some("retry")), TOO_LARGE);
                producer.abort_transaction(TIMEOUT).unwrap();
            }
        });
        fixture.await_status("unread message");
        assert_contains(&fixture.run("consume TOPIC --max 1").stdout, "committed-late");
        assert_eq!(end(migration).json(&[])["fence"], "config");
        has_ended.store(true, Ordering::Relaxed);
    });
}

#[test]
fn doctor_prints_the_command_that_reopens_a_live_topic() {
    if !require_services() {
        return;
    }
    let fixture = Fixture::new(Shared::get().a(), &[]);
    fixture.migrate("--to b");
    assert!(fixture.is_guarded());
    fixture.run("topic set TOPIC --cluster a --force").expect(0);
    fixture.run_remedy(&fixture.run("doctor").expect(20).stdout, "topic reopen");
    assert_eq!(fixture.write_directly(), Ok(()));
    assert!(fixture.settings().is_empty() && !fixture.is_guarded());
    assert_eq!(fixture.run("topic reopen TOPIC -o json").expect(0).json(&[])["outcome"], "alreadyOpen");
    fixture.run("topic reopen TOPIC --cluster nowhere").expect(3);
    fixture.run("topic reopen nothing --cluster a").expect(3);
}

#[test]
fn an_operators_own_limit_is_not_removed() {
    if !require_services() {
        return;
    }
    let fixture = Fixture::new(Shared::get().a(), &[("max.message.bytes", "1")]);
    assert_contains(&fixture.run("topic reopen TOPIC").expect(5).stderr, "no migration has set");
    fixture.run("topic create TOPIC --cluster b --partitions 1").expect(0);
    fixture.run("topic set TOPIC --cluster b --force").expect(0);
    assert_contains(&end(fixture.start_migration("--to a")).expect(5).stderr, "no migration has set");
    assert_eq!(fixture.settings(), ["max.message.bytes=1"]);
}

#[test]
fn an_old_message_format_neither_hides_the_version_nor_leaks_records() {
    if !require_services() {
        return;
    }
    for (version, limit) in
        [(KafkaVersion::V2_8, "max.message.bytes=1"), (KafkaVersion::V3_9, FENCE_SETTINGS[1])]
    {
        let cluster = KafkaCluster::builder().version(version).start().unwrap();
        assert_contains(&Fixture::new(&cluster, &[]).check("write-fence", "--to b"), FENCE_SETTINGS[1]);
        let fixture = Fixture::new(&cluster, &[("message.format.version", "0.10.2")]);
        assert_contains(
            &fixture.check("broker-versions", "--to b"),
            "pass: cluster a runs Kafka 2.6 or later",
        );
        assert_eq!(fixture.migrate("--to b --mode strict"), "config");
        assert!(fixture.settings().iter().any(|setting| setting == limit), "{:?}", fixture.settings());
        assert_eq!(send(&fixture.client().create().unwrap(), &fixture.topic, None), TOO_LARGE);
        fixture.run("topic reopen TOPIC --cluster a").expect(0);
        assert_eq!(fixture.write_directly(), Ok(()));
    }
}

#[test]
fn the_runbook_frees_a_transactional_id_that_limit_0_has_blocked() {
    if !require_services() {
        return;
    }
    let source = KafkaCluster::start(1).unwrap();
    let fixture = Fixture::new(&source, &[("max.message.bytes", "0")]);
    let producer = transactional(&fixture);
    producer.begin_transaction().unwrap();
    assert_eq!(send(&producer, &fixture.topic, Some("late")), TOO_LARGE);
    // The abort can time out. Either way, the topic rejects its marker.
    let briefly = std::time::Duration::from_secs(5);
    drop(producer.abort_transaction(briefly));
    drop(producer);
    let blocked: FutureProducer = fixture.client().set("transactional.id", &fixture.topic).create().unwrap();
    assert!(blocked.init_transactions(briefly).is_err());
    drop(blocked);

    fixture.run("topic reopen TOPIC --cluster a").expect(0);
    source.stop().unwrap();
    source.restart().unwrap();
    let freed = transactional(&fixture);
    freed.begin_transaction().unwrap();
    assert_eq!(send(&freed, &fixture.topic, Some("next")), Ok(()));
    freed.commit_transaction(TIMEOUT).unwrap();
}
