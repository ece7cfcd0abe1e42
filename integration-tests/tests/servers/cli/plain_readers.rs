//! Plain readers that assign their partitions, never commit or parse their metadata are found and not harmed.

use std::{
    sync::atomic::{AtomicI64, Ordering::SeqCst},
    time::Duration,
};

use rdkafka::{
    Offset, TopicPartitionList,
    consumer::{CommitMode, Consumer},
};
use zms_integration_tests::{
    cli::{Repeating, assert_found, check, deployment, migrate_to},
    deployment::Deployment,
    kafka::{commit, consumer},
};

const JOB: &str = "$T-job";
/// It is base64 with a first byte that Kafka Streams ignores, and an empty list for the parallel consumer.
const TAG: &str = "bAAAzms1PlainStartOffset";

fn commit_on_target(fixture: &Deployment, offsets: &[i64], metadata: &str) {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in (0..).zip(offsets) {
        let mut entry = list.add_partition(&fixture.topic, partition);
        entry.set_offset(Offset::Offset(*offset)).unwrap();
        entry.set_metadata(metadata);
    }
    consumer(fixture.target(), &fixture.expand(JOB)).commit(&list, CommitMode::Sync).unwrap();
}

#[test]
fn neither_an_import_nor_a_name_hides_a_reader_that_assigns_its_partitions() {
    let fixture = deployment("");
    fixture.done("produce $T old --partition 0");
    fixture.done("group add $T-sdk --topic $T");
    let _sdk = fixture.consume("$T-sdk");
    let groups = [JOB, "$T-sdk.export"];
    for group in groups {
        commit(fixture.source(), &fixture.expand(group), &fixture.topic, 1);
    }
    fixture.done("cluster import a --match $T");
    fixture.migrate("").expect(0);
    for group in groups {
        fixture.expect_state(group, "ready");
        assert_eq!(fixture.committed(fixture.target(), group), Some((0, TAG.to_owned())));
    }
    fixture.run("migrate wait $T --until moved --timeout 1ms").expect(33);
}

#[test]
fn a_group_whose_commits_advance_is_running() {
    const RECORDS: i64 = 2000;
    let fixture = deployment("");
    fixture.done(&format!("produce $T old --partition 0 --count {RECORDS}"));
    commit(fixture.source(), &fixture.expand("$T-stopped"), &fixture.topic, 1);
    let (source, group, topic) = (fixture.source().clone(), fixture.expand(JOB), fixture.topic.clone());
    commit(&source, &group, &topic, 0);
    let offset = AtomicI64::new(1);
    let _reader = Repeating::every(Duration::from_millis(200), move || {
        commit(&source, &group, &topic, offset.fetch_add(1, SeqCst).min(RECORDS));
    });
    let plan = fixture.migrate("--plan -o json").expect(5).json();
    assert_eq!(check(&plan, "block", "-job has current offsets")["overrideFlag"], "--accept-restarts");
    check(&plan, "warn", "-stopped is stopped");
}

#[test]
fn a_reader_that_copies_either_tag_into_its_commits_is_not_rewound() {
    for tag in [TAG, "zms1 start:plain"] {
        let fixture = deployment("");
        fixture.run_job(fixture.source(), JOB, "$T");
        migrate_to(&fixture, "b");
        commit_on_target(&fixture, &[0, 0], tag);
        fixture.done("migrate wait $T");
        fixture.expect_state(JOB, "ready");
        assert_eq!(fixture.committed(fixture.target(), JOB), Some((0, TAG.to_owned())));

        fixture.done("produce $T new --partition 0");
        commit_on_target(&fixture, &[1, 0], tag);
        fixture.done("migrate wait $T --until moved --timeout 10s");
        assert_eq!(fixture.committed(fixture.target(), JOB), Some((1, tag.to_owned())));
    }
}

#[test]
fn a_reader_that_loads_the_history_gets_no_offsets_behind_a_history_copy() {
    for is_imported in [false, true] {
        let fixture = deployment("--config cleanup.policy=compact");
        fixture.done("produce $T value --key key --partition 0");
        let loader = fixture.join(fixture.source(), JOB);
        if is_imported {
            fixture.done("cluster import a --match $T");
            // The migration would otherwise wait for a backlog that is never committed.
            fixture.done("group set $T-job --consume-from latest");
        }
        fixture.migrate("--copy-history --accept-restarts --loads-history $T-job=yes").expect(0);
        drop(loader);
        fixture.done("produce $T later --key key --partition 0");
        fixture.run("migrate wait $T --until moved --timeout 1ms").expect(33);
        fixture.expect_state(JOB, "readingSource");

        let _loader = fixture.join(fixture.target(), JOB);
        fixture.done("migrate wait $T --until moved --timeout 10s");
        assert_eq!(fixture.committed(fixture.target(), JOB), None);
    }
}

#[test]
fn a_growth_gives_a_stopped_group_offsets_and_needs_a_decision_for_a_running_one() {
    let fixture = deployment("");
    fixture.run_job(fixture.source(), JOB, "$T");
    fixture.done("topic grow $T --partitions 3");
    fixture.done("produce $T third --partition 2");
    assert_eq!(fixture.run_job(fixture.source(), JOB, "$T"), ["third"]);

    let _member = fixture.join(fixture.source(), JOB);
    let grow = "topic grow $T --partitions 4 --accept-unordered-clients --plan -o json";
    assert_eq!(check(&fixture.run(grow).expect(5).json(), "block", "skips")["overrideFlag"], "--accept-loss");
    fixture.done(&format!("{grow} --accept-loss"));
}

#[test]
fn a_resume_commits_what_a_killed_growth_owes_and_only_for_the_groups_from_before() {
    let fixture = deployment("");
    fixture.run_job(fixture.source(), JOB, "$T");
    let owed = fixture.expand(r#"{"schema":1,"cluster":"a","before":2,"after":3,"groups":["$T-job"]}"#);
    fixture.operator.create_nodes(&[(&fixture.expand("/zms/migration/$T/new-partitions"), &owed)]);
    fixture.source().add_partitions(&fixture.topic, 3).unwrap();
    fixture.done("produce $T third --partition 2");
    commit(fixture.source(), &fixture.expand("$T-later"), &fixture.topic, 0);

    let report = fixture.run("doctor --topic $T -o json").expect(20).json();
    assert_found(&report, "error", &fixture.expand("group $T-job"), "new partitions");
    fixture.done("migrate resume $T");
    fixture.done("doctor --topic $T");
    assert_eq!(fixture.run_job(fixture.source(), JOB, "$T"), ["third"]);
    assert_eq!(fixture.run_job(fixture.source(), "$T-later", "$T"), [""; 0]);
}

#[test]
fn an_idle_group_without_commits_blocks_a_history_copy_and_then_starts_behind_it() {
    let fixture = deployment("");
    fixture.produce("old\n");
    let idle = fixture.join(fixture.source(), JOB);
    let options = "--copy-history --accept-stranded-consumers";
    for answers in ["", "--loads-history other=no"] {
        let plan = fixture.migrate(&format!("{options} {answers} --plan -o json")).expect(5).json();
        check(&plan, "block", "-job has never committed");
    }
    fixture.migrate(&format!("{options} --loads-history $T-job")).expect(2);

    fixture.migrate("--copy-history --accept-restarts --loads-history $T-job=no").expect(0);
    fixture.produce("new\n");
    fixture.expect_state(JOB, "ready");
    drop(idle);
    fixture.done("migrate wait $T $T-job --timeout 30s");
    assert_eq!(fixture.run_job(fixture.target(), JOB, "$T"), ["new"]);
    fixture.expect_state(JOB, "moved");
}
