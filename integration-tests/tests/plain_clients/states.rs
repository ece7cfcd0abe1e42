//! The state and the offsets of a plain group when something goes wrong.

use std::time::Duration;

use rdkafka::{
    Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, CommitMode, Consumer},
};
use zms_integration_tests::{
    cli::{Operator, QUICK, RETIRE, Server, assert_contains, check, deployment, migrate_to, migrate_with},
    deployment::Deployment,
    kafka::{client_with, consumer},
    services::{KafkaCluster, Shared},
    wait::await_that,
};
use zms_sdk::migration::MigrationOptions;

const JOB: &str = "$T-job";

fn with_job() -> Deployment {
    let fixture = deployment("");
    fixture.run_job(fixture.source(), JOB, "$T");
    fixture
}

fn has_start_offsets(fixture: &Deployment) -> bool {
    fixture.committed(fixture.target(), JOB).is_some()
}

#[test]
fn a_group_that_restarts_early_can_fetch_what_it_has_missed() {
    let fixture = with_job();
    fixture.produce("old\n");
    migrate_to(&fixture, "b");
    fixture.produce("new\n");
    assert_eq!(fixture.run_job(fixture.target(), JOB, "$T"), ["new"]);
    assert_eq!(fixture.expect_state(JOB, "missed")["restart"]["cluster"], "a");
    fixture.run("migrate wait $T").expect(33);
    check(
        &fixture.run("migrate verify $T --verify-timeout 1s -o json").expect(33).json(),
        "block",
        "missed records",
    );

    assert_eq!(fixture.run_job(fixture.source(), JOB, "$T"), ["old"]);
    fixture.expect_state(JOB, "ready");
    fixture.produce("newer\n");
    fixture.done("migrate wait $T");
    assert_eq!(fixture.run_job(fixture.target(), JOB, "$T"), ["newer"]);
    fixture.expect_state(JOB, "moved");
}

#[test]
fn a_group_has_not_moved_while_its_last_commit_may_be_the_one_on_the_source() {
    let fixture = with_job();
    fixture.produce("old\n");
    migrate_to(&fixture, "b");
    fixture.produce("new\n");
    assert_eq!(fixture.run_job(fixture.target(), JOB, "$T"), ["new"]);
    assert_eq!(fixture.run_job(fixture.source(), JOB, "$T"), ["old"]);
    assert_contains(
        fixture.expect_state(JOB, "ready")["remedy"].as_str().unwrap(),
        "unless it already uses b",
    );
    fixture.run("migrate wait $T --until moved --timeout 1s").expect(33);
    fixture.produce("newer\n");
    assert_eq!(fixture.run_job(fixture.target(), JOB, "$T"), ["newer"]);
    fixture.done("migrate wait $T --until moved");
}

#[test]
fn a_wait_for_all_groups_finds_a_new_one_and_fails_if_it_cannot_list_them() {
    let source = KafkaCluster::start(1).unwrap();
    let fixture = Deployment::new(&source, Shared::get().b(), "");
    fixture.produce("old\n");
    migrate_to(&fixture, "b");
    fixture.done("migrate wait $T --until moved");
    fixture.run_job(&source, JOB, "$T");
    fixture.run("migrate wait $T --until moved --timeout 1s").expect(33);
    fixture.expect_state(JOB, "ready");

    fixture.done("migrate dismiss $T $T-job");
    source.kill();
    assert_contains(&fixture.run("migrate wait $T").expect(33).stderr, "other groups may exist");
}

#[test]
fn fifty_groups_follow_a_wide_topic_between_distant_clusters() {
    let [source, target] = [(); 2].map(|()| {
        let builder = KafkaCluster::builder().round_trip(Duration::from_millis(20));
        builder.property("group.initial.rebalance.delay.ms", "0").start().unwrap()
    });
    let fixture = Deployment::new(&source, &target, "");
    fixture.done("topic grow $T --partitions 200");
    let mut starts = TopicPartitionList::new();
    starts.add_partition_range(&fixture.topic, 0, 199);
    starts.set_all_offsets(Offset::Offset(0)).unwrap();
    for number in 0..50 {
        let group = fixture.expand(&format!("{JOB}{number}"));
        consumer(&source, &group).commit(&starts, CommitMode::Sync).unwrap();
    }
    fixture.migrate("").expect(0);
    fixture.done("produce $T new --partition 199");
    let states = fixture.run("migrate wait $T -o json").expect(0).json();
    assert_eq!(states.as_array().unwrap().iter().filter(|it| it["state"] == "ready").count(), 50);
    assert_eq!(fixture.run_job(&target, "$T-job49", "$T"), ["new"]);
    fixture.done("migrate wait $T $T-job49 --until moved");
}

#[test]
fn start_offsets_precede_the_cutover_and_do_no_harm_after_an_abort() {
    let fixture = with_job();
    fixture.register("/zms/topic/$T/silent", r#"{"proto":5,"role":"producer"}"#);
    let migration = fixture.start("");
    await_that("the group has start offsets", || has_start_offsets(&fixture));
    assert_eq!(fixture.status()["phase"], "prepare");
    drop(migration);
    fixture.done("migrate abort $T");
    fixture.unregister("/zms/topic/$T/silent");
    assert!(fixture.plain_group(JOB).is_null());

    fixture.produce("old\n");
    assert_eq!(fixture.run_job(fixture.source(), JOB, "$T"), ["old"]);
    migrate_with(&fixture, MigrationOptions::to("b".parse().unwrap()).copy_history());
    fixture.produce("new\n");
    assert_eq!(fixture.run_job(fixture.target(), JOB, "$T"), ["new"]);
}

#[test]
fn lost_start_offsets_are_committed_again_and_so_are_those_of_new_partitions() {
    let fixture = with_job();
    migrate_to(&fixture, "b");
    fixture.produce("new\n");
    fixture.delete_offsets(fixture.target(), JOB);
    fixture.paste(fixture.expect_state(JOB, "unknown")["remedy"].as_str().unwrap()).expect(0);
    fixture.expect_state(JOB, "ready");

    fixture.delete_offsets(fixture.target(), JOB);
    Server::start(&fixture.operator).await_metrics(&fixture.expand(r#"group="$T-job",state="ready"} 1"#));
    fixture.done("topic grow $T --partitions 3 --accept-unordered-clients");
    fixture.done("produce $T third --partition 2");
    assert_eq!(fixture.run_job(fixture.target(), JOB, "$T"), ["new", "third"]);
}

#[test]
fn a_group_that_was_deleted_with_a_backlog_is_unknown_until_it_is_dismissed() {
    let fixture = with_job();
    fixture.produce("old\n");
    fixture.migrate("--copy-history").expect(0);
    fixture.delete_offsets(fixture.source(), JOB);
    fixture.run(&format!("{RETIRE} --plan")).expect(5);
    fixture.paste(fixture.expect_state(JOB, "unknown")["remedy"].as_str().unwrap()).expect(0);
    assert!(fixture.plain_group(JOB).is_null());
    fixture.done(&format!("{RETIRE} --yes"));

    fixture.run_job(fixture.target(), JOB, "$T");
    fixture.expect_state(JOB, "moved");
}

#[test]
fn a_running_group_with_the_consumer_protocol_continues_exactly() {
    let fixture = with_job();
    let group = fixture.expand(JOB);
    let join = |cluster| {
        let settings =
            [("group.id", &*group), ("group.protocol", "consumer"), ("enable.auto.commit", "false")];
        let member: BaseConsumer = client_with(cluster, &settings).create().unwrap();
        member.subscribe(&[&fixture.topic]).unwrap();
        member
    };
    let expect_next = |member: &BaseConsumer, payload: &str| {
        let mut polled = None;
        await_that("a record arrives", || {
            polled = member.poll(Duration::from_millis(50));
            polled.is_some()
        });
        let record = polled.unwrap().unwrap();
        assert_eq!(record.payload(), Some(payload.as_bytes()));
        member.commit_message(&record, CommitMode::Sync).unwrap();
    };
    let old = join(fixture.source());
    fixture.produce("old\n");
    expect_next(&old, "old");
    check(&fixture.migrate("--plan -o json").expect(5).json(), "block", "has members");
    fixture.migrate("--accept-restarts").expect(0);
    fixture.produce("new\n");
    fixture.expect_state(JOB, "ready");
    drop(old);
    expect_next(&join(fixture.target()), "new");
    fixture.expect_state(JOB, "moved");
}

#[test]
fn the_remedy_names_a_partition_that_the_group_has_never_committed() {
    let fixture = with_job();
    fixture.source().add_partitions(&fixture.topic, 3).unwrap();
    fixture.done("produce $T skipped --partition 2");
    migrate_to(&fixture, "b");
    fixture.produce("new\n");
    let status = fixture.expect_state(JOB, "readingSource");
    assert_contains(status["remedy"].as_str().unwrap(), "no commit on partition 2");
    fixture.paste(status["remedy"].as_str().unwrap()).expect(0);
    assert_eq!(fixture.run_job(fixture.target(), JOB, "$T"), ["new"]);
    fixture.expect_state(JOB, "moved");
}

#[test]
fn another_teams_group_of_the_same_name_gets_no_offsets() {
    let fixture = with_job();
    fixture.target().create_topic(&fixture.expand("$T-theirs"), 1).unwrap();
    fixture.run_job(fixture.target(), JOB, "$T-theirs");
    assert_contains(&fixture.migrate("--accept-restarts").expect(5).stderr, "a group of this name reads");
    fixture.migrate("--accept-stranded-consumers").expect(0);
    fixture.expect_state(JOB, "unknown");
    assert!(!has_start_offsets(&fixture));
}

#[test]
fn a_group_is_ready_only_with_all_of_its_topics() {
    let fixture = with_job();
    fixture.done("topic create $T-2 --cluster a --partitions 1");
    fixture.run_job(fixture.source(), JOB, "$T-2");
    let plan = || fixture.migrate("--plan -o json").expect(5).json();
    fixture.paste(check(&plan(), "block", "not registered")["remedy"].as_str().unwrap()).expect(0);
    check(&plan(), "block", "must migrate together");

    fixture.done("produce $T-2 old");
    fixture.done(&format!("topic migrate $T $T-2 --to b {QUICK}"));
    fixture.expect_state(JOB, "readingSource");
    assert_eq!(fixture.run_job(fixture.source(), JOB, "$T-2"), ["old"]);
    fixture.expect_state(JOB, "ready");
}

#[test]
fn a_missing_right_is_reported_and_can_be_granted_later() {
    let target = Shared::authorized();
    let fixture = Deployment::between(Operator::new(), Shared::oldest(), target);
    fixture.done(&format!("cluster add a --bootstrap {}", fixture.source().bootstrap()));
    fixture.operator.add_cluster_as(fixture.user(), "b", target);
    fixture.create(fixture.source(), "--cluster a --register");
    for acl in ["All topic $T", "Describe cluster kafka-cluster", "Describe group $T-job"] {
        target.acls().add(&fixture.expand(&format!("allow $U {acl}")));
    }
    fixture.run_job(fixture.source(), JOB, "$T");
    check(&fixture.migrate("--plan -o json").json(), "warn", "denies this principal");
    fixture.migrate("").expect(0);
    assert_contains(fixture.expect_state(JOB, "unknown")["remedy"].as_str().unwrap(), "grant Read");
    target.acls().add(&fixture.expand("allow $U Read group $T-job"));
    fixture.done("migrate wait $T --timeout 1m");
}
