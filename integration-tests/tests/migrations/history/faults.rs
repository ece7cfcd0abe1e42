//! Failures and operator actions during a copy.

use std::{sync::Arc, time::Duration};

use rdkafka::{
    Offset, TopicPartitionList,
    admin::{AdminOptions, NewPartitions},
};
use rustix::process::Signal;
use zms_integration_tests::{
    cli::{Background, QUICK, admin, block_on},
    deployment::Deployment,
    wait::await_that,
};
use zms_sdk::{
    ClusterName, TopicName,
    migration::MigrationOptions,
    registry::{ZooKeeper, ZooKeeperOptions},
};
use zms_sdk_operator::migration::{CoordinatorConfig, Migrator};

use super::{
    COMPACT, FAST, HistorySteps as _, Record, assert_fails_with, deployment, live::Service, producer,
};

/// A migration without the waits of `zmsctl`.
pub(super) trait MigrateAtOnce {
    /// Migrates through the SDK, which can skip the pause after the previous migration.
    fn migrate_at_once(&self, options: MigrationOptions);
}

impl MigrateAtOnce for Deployment {
    fn migrate_at_once(&self, options: MigrationOptions) {
        // The load of another test can saturate the shared runtime.
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let registry = ZooKeeper::connect(ZooKeeperOptions::new(&self.operator.registry)).await.unwrap();
            let second = Duration::from_secs(1);
            let settings = CoordinatorConfig {
                rest: second,
                lag: second,
                linger: second,
                ..CoordinatorConfig::default()
            };
            let run = Migrator::with(Arc::new(registry), settings)
                .start(&TopicName::new(&self.topic).unwrap(), options);
            // The verification that follows the migration may take the usual timeout by itself.
            tokio::time::timeout(super::TIMEOUT * 3, run.end())
                .await
                .unwrap_or_else(|_| panic!("{}", self.status()))
                .unwrap();
        });
    }
}

pub(super) fn to(cluster: &str) -> MigrationOptions {
    MigrationOptions::to(ClusterName::new(cluster).unwrap())
}

#[test]
fn stalled_and_superseded_coordinators_append_nothing() {
    let fixture = deployment(&[]);
    let mut stalled = fixture.start_slow_copy("");
    stalled.signal(Signal::STOP);
    assert_fails_with(&fixture.start("").wait(), "was started with --copy-history");
    assert_fails_with(&fixture.run(&format!("cluster drain a --to b {QUICK}")), "another migration");
    let copied = fixture.status()["copy"]["copied"].as_u64().unwrap();
    let superseded = fixture.resume("");
    fixture.await_copied(copied + 10);
    assert!(
        fixture.status()["copy"]["copied"].as_u64().is_some_and(|copied| copied < 1000),
        "the rate limit is kept"
    );
    fixture.copy(FAST).wait().expect(0);
    stalled.signal(Signal::CONT);
    stalled.wait().expect(0);
    superseded.wait().expect(0);
    fixture.assert_copied(1000);
}

#[test]
fn after_an_abort_the_topic_migrates_with_or_without_history() {
    for copies_again in [true, false] {
        let fixture = deployment(&[]);
        let mut service = Service::connect(&fixture);
        service.consume(service.zms.subscribe(&fixture.new_group("")));
        service.produce(20);
        drop(fixture.start_slow_copy(""));
        fixture.operator.done(&["migrate", "abort", &fixture.topic]);
        let doctor = fixture.operator.done(&["doctor", "--topic", &fixture.topic]);
        assert!(!doctor.contains("unread record"), "{doctor}");
        assert_fails_with(&fixture.copy("").wait(), &format!("--delete --topic {}", fixture.topic));
        if copies_again {
            fixture.target().delete_topic(&fixture.topic).unwrap();
            fixture.migrate_at_once(to("b").copy_history());
        } else {
            assert!(fixture.start("--plan").wait().expect(0).stdout.contains("aborted copy"));
            fixture.migrate_at_once(to("b"));
        }
        let sent = service.finish(1000);
        assert_eq!(fixture.read(fixture.target()).len() == 1000 + sent, copies_again);
    }
}

#[test]
fn a_refusal_while_producers_are_paused_releases_them_and_the_copy_resumes() {
    for mode in ["ordered", "strict"] {
        let fixture = deployment(&[]);
        let running = fixture.copy_with_paused_producer(mode, || {
            fixture.configure(fixture.target(), "message.timestamp.before.max.ms", "1000");
            fixture.send(&producer(fixture.source(), &[]), [Record::new(0, "key", "too old")]);
        });
        let refused = running.wait();
        assert_fails_with(&refused, "message.timestamp");
        assert_fails_with(&refused, &format!("zmsctl migrate resume {}", fixture.topic));
        assert_eq!(fixture.status()["phase"], "prepare");
        fixture.operator.feed(&["produce", &fixture.topic], "on the source\n").expect(0);
        fixture.configure(fixture.target(), "message.timestamp.before.max.ms", &i64::MAX.to_string());
        fixture.resume("").wait().expect(0);
        fixture.assert_copied(1002);
    }
}

/// A copy that lets the test act while producers are paused.
trait PausedCopy {
    /// Runs `in_fence` while the cutover waits for a producer.
    fn copy_with_paused_producer(&self, mode: &str, in_fence: impl FnOnce()) -> Background;
}

impl PausedCopy for Deployment {
    fn copy_with_paused_producer(&self, mode: &str, in_fence: impl FnOnce()) -> Background {
        drop(self.start_slow_copy(&format!("--mode {mode} --hold-limit 60s")));

        let ack = serde_json::json!({ "id": self.status()["id"], "phase": "prepare" });
        let data = serde_json::json!({ "proto": 5, "role": "producer", "ack": ack }).to_string();
        self.register("/zms/topic/$T/slow", &data);
        let running = self.resume(FAST);
        self.answer_until_paused("/zms/topic/$T/slow");
        in_fence();
        self.unregister("/zms/topic/$T/slow");
        running
    }
}

#[test]
fn a_foreign_record_on_the_target_aborts_the_migration() {
    for during_cutover in [false, true] {
        let fixture = deployment(&[]);
        let write = || {
            fixture.send(
                &producer(fixture.target(), &[]),
                [0, 1].map(|partition| Record::new(partition, "key", "foreign")),
            );
        };
        let running = if during_cutover {
            fixture.copy_with_paused_producer("ordered", write)
        } else {
            let running = fixture.start_slow_copy("");
            write();
            running
        };
        assert_fails_with(&running.wait(), "not part of the copy");
        assert_eq!(fixture.status()["phase"], "idle");
    }
}

#[test]
fn a_target_that_changes_during_the_copy_blocks_the_cutover() {
    let fixture = deployment(&[]);
    drop(fixture.start_slow_copy(""));
    fixture.configure(fixture.target(), "max.message.bytes", "100000");
    assert_fails_with(&fixture.resume(FAST).wait(), "max.message.bytes is 1048588 on the source and 100000");
    assert_eq!(fixture.status()["phase"], "prepare");
    fixture.configure(fixture.target(), "max.message.bytes", "1048588");
    fixture.resume(FAST).wait().expect(0);
    fixture.assert_copied(1000);
}

#[test]
fn partitions_added_during_the_copy_are_copied_once_the_target_has_them() {
    let fixture = deployment(&[]);
    let grow = |cluster| {
        let (client, wanted) = (admin(cluster), NewPartitions::new(&fixture.topic, 3));
        block_on(client.create_partitions([&wanted], &AdminOptions::new())).unwrap().remove(0).unwrap();
        await_that("the partition has a leader", || {
            admin(cluster).inner().fetch_watermarks(&fixture.topic, 2, Duration::from_secs(1)).is_ok()
        });
    };
    let running = fixture.start_slow_copy("");
    grow(fixture.source());
    fixture.send(&producer(fixture.source(), &[]), [Record::new(2, "key", "value")]);
    assert_fails_with(&running.wait(), "3 partitions on a and 2 on b");
    grow(fixture.target());
    fixture.resume(FAST).wait().expect(0);
    fixture.assert_copied(1001);
}

#[test]
fn records_deleted_before_they_are_copied_are_reported_and_abort_a_compacted_copy() {
    for (policy, code) in [("delete", 0), ("compact,delete", 31)] {
        let fixture = deployment(&[(COMPACT.0, policy)]);
        drop(fixture.start_slow_copy(""));
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_range(&fixture.topic, 0, 1);
        offsets.set_all_offsets(Offset::Offset(490)).unwrap();
        block_on(admin(fixture.source()).delete_records(&offsets, &AdminOptions::new())).unwrap();
        let ended = fixture.resume(FAST).wait().expect(code);
        assert!(ended.stderr.contains("deleted records before they were copied"), "{ended:?}");
    }
}

#[test]
fn a_record_that_reaches_the_source_after_the_cutover_is_reported() {
    let fixture = deployment(&[]);
    let group = fixture.new_group("");
    fixture.fill();
    let running = fixture.copy("");
    await_that("the migration waits for the group", || fixture.status()["phase"] == "drain");
    fixture.send(&producer(fixture.source(), &[]), [Record::new(1, "key", "late")]);
    fixture.operator.done(&["consume", &group, "--max", "1001"]);
    assert_fails_with(&running.wait(), "partition 1, offsets 500 to 500");

    fixture.operator.run(&["migrate", "verify", &fixture.topic]).expect(33);
    let drain = ["cluster", "drain", "a", "--to", "b", "--accept-unregistered-topics"];
    assert!(fixture.operator.run(&drain).expect(33).stdout.contains("history is incomplete"));
    fixture.operator.done(&[&drain[..], &["--accept-history-loss"]].concat());
}

#[test]
fn a_dead_source_ends_the_copy_and_groups_skip_the_copied_part() {
    let fixture = deployment(&[]);
    let mut service = Service::connect(&fixture);
    service.consume(service.zms.subscribe(&fixture.new_group("")));
    drop(fixture.start_slow_copy(""));
    assert_fails_with(&fixture.resume("--source-is-dead").wait(), "history is incomplete");
    service.produce(20);
    service.finish(1000);
}
