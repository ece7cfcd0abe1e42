//! A migration succeeds only if the target accepts writes and the consumers have followed.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use zms_integration_tests::{
    cli::{Exited, QUICK, REQUEST_TIMEOUT, assert_found, check, client},
    deployment::Deployment,
    services::{KafkaCluster, Shared},
    wait::{await_that, block_on},
};

const BRIEFLY: &str = "--verify-timeout 1s";

fn deployment() -> Deployment {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T --topic $T");
    fixture
}

/// Joins a group without the SDK.
fn join(fixture: &Deployment, cluster: &KafkaCluster, group: &str, client_id: &str) -> BaseConsumer {
    let consumer: BaseConsumer = client(cluster)
        .set("group.id", group)
        .set("client.id", client_id)
        .set("enable.auto.commit", "false")
        .create()
        .unwrap();
    consumer.subscribe(&[&fixture.topic]).unwrap();
    await_that("the consumer has partitions", || {
        drop(consumer.poll(Duration::from_millis(50)));
        consumer.assignment().unwrap().count() > 0
    });
    consumer
}

/// Starts a migration and kills its coordinator in `phase`.
fn kill_in(fixture: &Deployment, phase: &str) {
    let mut coordinator = fixture.background("topic migrate $T --to b --replica-lag 1s --linger 10m");
    // Polling the status could miss a short phase.
    let mut log = coordinator.stderr_lines();
    log.await_containing(&format!("ordered  {phase} ("));
    coordinator.kill();
}

fn resume(fixture: &Deployment) -> Exited {
    fixture.run(&format!("migrate resume $T {QUICK} {BRIEFLY}"))
}

/// Returns the error message.
#[track_caller]
fn assert_unverified(ended: Exited, words: &str) -> String {
    let ended = ended.expect(33);
    let (_, error) = ended.stderr.split_once("error: ").unwrap();
    assert!(error.contains("has migrated") && error.contains(words), "{ended:?}");
    assert!(!ended.stdout.contains("followed"), "{ended:?}");
    error.to_owned()
}

#[test]
fn a_dead_java_consumer_is_named_until_it_consumes_on_the_target() {
    let fixture = deployment();
    let (topic, instance) = (&fixture.topic, "billing-7 at 127.0.0.7");
    fixture.operator.create_nodes(&[(
        &format!("/zms/consumergroup/{topic}/127.0.0.7||billing-7||1.0||2024-05-01T10:00:00||1"),
        "",
    )]);
    let error =
        assert_unverified(fixture.migrate(&format!("--legacy {BRIEFLY}")), &format!("restart {instance}"));
    assert_unverified(resume(&fixture), instance);
    assert_unverified(fixture.run(&format!("migrate finish $T --accept-stragglers {BRIEFLY}")), instance);
    let drain = fixture.run(&format!("cluster drain a --to b {BRIEFLY}")).expect(33);
    assert!(drain.stdout.contains(instance), "{drain:?}");
    assert_found(
        &fixture.run("doctor -o json").expect(20).json(),
        "error",
        &format!("group {topic}"),
        instance,
    );

    let restarted = join(&fixture, Shared::get().b(), topic, &format!("{topic}--127.0.0.7--1"));
    fixture.produce("first\n");
    assert_unverified(resume(&fixture), "has committed none");
    await_that("the record arrives", || matches!(restarted.poll(Duration::from_millis(50)), Some(Ok(_))));
    restarted.commit_consumer_state(CommitMode::Sync).unwrap();
    fixture.paste(&error).expect(0);
    fixture.done("doctor");
}

#[test]
fn a_group_that_never_joins_the_target_is_remembered_after_a_coordinator_kill() {
    let fixture = deployment();
    let consumer = fixture.consume("$T");
    let group = fixture.expand("/zms/consumergroup/$T");
    let nodes = block_on(fixture.registry().children(&group)).unwrap().unwrap();
    let registration = format!("{group}/{}", nodes[0]);
    let data = fixture.node(&registration).unwrap();
    consumer.stop();
    // A registration whose process does not respond keeps the migration in `prepare`.
    fixture.register(&registration, &data);
    kill_in(&fixture, "prepare");
    fixture.unregister(&registration);
    let warnings = resume(&fixture).expect(0).stderr;
    assert!(warnings.contains("where no record waits"), "{warnings}");
    fixture.produce("waits\n");
    let error = assert_unverified(resume(&fixture), "had members, but none has joined b");
    assert!(error.contains("restart zmsctl"), "{error}");

    let _restarted = fixture.consume("$T");
    fixture.paste(&error).expect(0);
}

#[test]
fn stopped_suspended_broadcast_and_skipped_groups_are_no_failure() {
    let fixture = deployment();
    fixture.done("group add $T-suspended --topic $T");
    fixture.done("group add $T-broadcast --topic $T --broadcast");
    fixture.done("group add $T-skipped --topic $T");
    fixture.produce("unread\n");
    let [stopped, _suspended, _broadcast] =
        ["$T", "$T-suspended", "$T-broadcast"].map(|group| fixture.consume(group));
    kill_in(&fixture, "drain");
    fixture.await_status(|status| [0, 3].iter().all(|group| status["groups"][group]["cluster"] == "b"));
    fixture.produce("on the target\n");
    await_that("the group has committed the record", || {
        let consumer: BaseConsumer =
            client(Shared::get().b()).set("group.id", &fixture.topic).create().unwrap();
        let mut partitions = rdkafka::TopicPartitionList::new();
        partitions.add_partition_range(&fixture.topic, 0, 1);
        let commits = consumer.committed_offsets(partitions, REQUEST_TIMEOUT).unwrap();
        commits.elements().iter().any(|commit| commit.offset().to_raw() == Some(1))
    });
    stopped.stop();
    fixture.done("group set $T-suspended --suspend true");
    fixture.done(&format!("migrate skip-group $T $T-skipped {QUICK}"));
    fixture.done("doctor");
    let verified = fixture.run("migrate verify $T -o json").expect(0).json();
    for words in [
        "have stopped since",
        "suspended has members on b",
        "only broadcast instances",
        "skipped had no members",
    ] {
        check(&verified, "pass", words);
    }

    fixture.produce("waits for the stopped group\n");
    assert_unverified(resume(&fixture), "have stopped before the end");
}

#[test]
fn plain_consumers_that_start_during_the_migration_fail_it() {
    let fixture = deployment();
    kill_in(&fixture, "closing");
    let groups = [fixture.topic.clone(), format!("{}-unregistered", fixture.topic)];
    let consumers = groups.each_ref().map(|group| join(&fixture, Shared::get().a(), group, "plain"));
    let error = assert_unverified(resume(&fixture), "restart it on b");
    assert!(groups.iter().all(|group| error.contains(&format!("{group} is ready to restart"))), "{error}");
    assert_eq!(error.matches("still has members on a").count(), 2, "{error}");
    drop(consumers);
    fixture.paste(&error).expect(0);
}

#[test]
fn an_accepted_plain_consumer_is_a_warning_for_every_coordinator() {
    let fixture = deployment();
    let _consumer = join(&fixture, Shared::get().a(), &fixture.topic, "rdkafka");
    let migrated = fixture.migrate("--accept-stranded-consumers").expect(0);
    assert!(!migrated.stdout.contains("followed"), "{migrated:?}");
    for ended in [migrated, resume(&fixture).expect(0)] {
        assert!(ended.stderr.contains("still has members on a"), "{ended:?}");
    }
}

#[test]
fn a_target_that_rejects_writes_fails_the_migration() {
    let fenced = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    kill_in(&fenced, "closing");
    fenced.configure(Shared::get().b(), "max.message.bytes", "0");
    fenced.paste(&assert_unverified(resume(&fenced), "is fenced on b")).expect(0);
    resume(&fenced).expect(0);

    let short = Deployment::new(Shared::get().a(), Shared::oldest(), "");
    kill_in(&short, "closing");
    short.configure(Shared::oldest(), "min.insync.replicas", "2");
    assert_unverified(resume(&short), "min.insync.replicas=2");

    let (denied, user, target) = (Deployment::empty(), Shared::unique_user(), Shared::authorized());
    denied.done(&format!("cluster add a --bootstrap {}", Shared::get().a().bootstrap()));
    denied.operator.add_cluster_as(&user, "b", target);
    denied.create(Shared::get().a(), "--cluster a --register");
    target.acls().add(&format!("allow {user} All topic {}", denied.topic));
    target.acls().add(&format!("allow {user} Describe cluster kafka-cluster"));
    kill_in(&denied, "closing");
    target.acls().add(&format!("deny * Write topic {}", denied.topic));
    assert_unverified(resume(&denied), "denies Write");
}

#[test]
fn a_forced_migration_verifies_its_consumers_too() {
    let fixture = deployment();
    fixture.create(Shared::get().b(), "--cluster b");
    fixture.operator.create_nodes(&[(
        &format!("/zms/consumergroup/{}/127.0.0.7||billing-7||1.0||t||1", fixture.topic),
        "",
    )]);
    let report = fixture.migrate(&format!("--mode forced {BRIEFLY} -o json")).expect(33).json();
    assert_eq!((&report["ending"]["moved"], &report["followed"]), (&"b".into(), &serde_json::json!([])));
    assert_eq!(report["unverified"][0]["remedy"], "restart billing-7 at 127.0.0.7");
}
