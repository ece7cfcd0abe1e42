//! The commands that delete or hide records, on topics with unhandled ones.

use std::time::{SystemTime, UNIX_EPOCH};

use rdkafka::{
    consumer::Consumer,
    producer::{FutureProducer, FutureRecord},
};
use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{QUICK, RETIRE, assert_contains, assert_found, check, commit_on_a, deployment, letter, migrate_to},
    deployment::Deployment,
    kafka::{PlainRecord, client, consumer, read_records, write_records},
    wait::{await_that, block_on},
};

fn losses(kind: &str, group: Option<&str>, count: u64) -> Value {
    json!([{ "kind": kind, "group": group, "count": count }])
}

fn write_three_hours_ago(fixture: &Deployment, count: usize) {
    let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
    let producer: FutureProducer = client(fixture.source()).create().unwrap();
    for _ in 0..count {
        let record = FutureRecord::to(&fixture.topic).partition(0).key("k").payload("old");
        block_on(producer.send_result(record.timestamp(now - 3 * 3_600_000)).unwrap()).unwrap().unwrap();
    }
}

#[test]
fn records_that_nobody_has_read_are_retired_only_with_the_override() {
    let fixture = deployment("");
    fixture.done("produce $T old --count 40");
    migrate_to(&fixture, "b");
    // A later group that wants no older records starts on b.
    fixture.done("group add $T --topic $T --consume-from latest");
    let retire = |flags: &str| fixture.run(&format!("{RETIRE} -o json {flags}"));
    let refused = retire("--yes").expect(5).json();
    check(&refused[0], "block", "40 records that nobody has read on a would be lost");
    assert_eq!(fixture.replicas(fixture.source()), [1, 1]);
    for flags in ["--accept-loss --plan", "--accept-loss --yes"] {
        assert_eq!(retire(flags).expect(0).json()[0]["losses"], losses("neverRead", None, 40));
    }
    assert!(fixture.replicas(fixture.source()).is_empty());
}

#[test]
fn a_history_copy_makes_the_source_dispensable_only_while_it_is_complete() {
    let fixture = deployment("--config cleanup.policy=compact");
    fixture.done("produce $T old --key k --partition 0 --count 3");
    fixture.done("group add $T --topic $T");
    fixture.done("consume $T --max 3");
    fixture.done(&format!("topic migrate $T --to b --copy-history {QUICK}"));
    let plan = || fixture.run(&format!("{RETIRE} --plan -o json"));
    assert_eq!(plan().expect(0).json()[0]["losses"], json!([]));

    fixture.done("topic reopen $T --cluster a");
    write_records(fixture.source(), &fixture.topic, 0, &[PlainRecord::text("late", "only here")]);
    commit_on_a(&fixture, "$T", 4);
    assert_eq!(plan().expect(5).json()[0]["losses"], losses("uncopied", None, 4));
}

#[test]
fn a_compacted_source_without_a_copy_is_kept_although_every_group_has_read_it() {
    let fixture = deployment("--config cleanup.policy=compact");
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T old --key k --count 2");
    fixture.done("consume $T --max 2");
    fixture.done(&format!("topic migrate $T --to b --accept-history-loss {QUICK}"));
    let refused = fixture.run(&format!("{RETIRE} --yes -o json")).expect(5).json();
    assert_eq!(refused[0]["losses"], losses("uncopied", None, 2));
}

#[test]
fn dead_letters_keep_their_cluster_registered_until_a_retirement_moves_them() {
    let fixture = deployment("");
    let topic = &fixture.topic;
    let dead_letters = fixture.expand("dlq.$T");
    fixture.done("group add $T --topic $T --dead-letters --wait 60s");
    let letters = ["1", "2", "3"].map(|payload| letter(topic, topic, "k", payload));
    write_records(fixture.source(), &dead_letters, 0, &letters);
    fixture.done("dlq replay $T --max 1");
    fixture.done("consume $T --max 1");
    let listed = || -> Vec<_> {
        let letters = fixture.run("dlq list $T -o json").expect(0).json_lines();
        letters.iter().map(|it| json!([it["id"], it["payload"]])).collect()
    };
    let before = listed();

    let drained =
        fixture.run(&format!("cluster drain a --to b --accept-unregistered-topics {QUICK} --wait 60s"));
    let statement = fixture.expand("topic dlq.$T has 2 dead letters of group $T on a");
    assert_contains(&drained.expect(0).stderr, &statement);
    assert_found(&fixture.run("doctor -o json --wait 60s").json(), "note", "cluster a", &statement);
    assert_contains(&fixture.run("cluster remove a --wait 60s").expect(5).stderr, &statement);

    let retired =
        fixture.run("topic retire dlq.$T --cluster a --accept-auto-creation --yes --wait 60s -o json");
    assert_eq!(retired.expect(0).json()[0]["movedLetters"], 2);
    assert_eq!(read_records(fixture.target(), &dead_letters, 0), letters[1..]);
    fixture.done("cluster remove a --wait 60s");
    assert_eq!(listed(), before);
}

#[test]
fn a_member_or_a_java_producer_on_the_source_blocks_its_retirement() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    migrate_to(&fixture, "b");
    let refusal = |words: &str| {
        check(&fixture.run(&format!("{RETIRE} --yes -o json")).expect(5).json()[0], "block", words).clone()
    };
    let java = "/zms/topic/$T/10.0.0.1||java||1.0||2024-05-01T10:00:00||1";
    fixture.register(java, "");
    refusal("Java producers are registered");
    fixture.unregister(java);

    let member = consumer(fixture.source(), &fixture.topic);
    member.subscribe(&[&fixture.topic]).unwrap();
    await_that("the member has the partitions", || {
        drop(member.poll(std::time::Duration::from_millis(100)));
        member.assignment().unwrap().count() == 2
    });
    refusal("groups still consume the topic on a");
}

#[test]
fn a_config_lets_unread_records_expire_only_with_the_override() {
    let fixture = deployment("--config retention.ms=unlimited");
    fixture.done("group add $T --topic $T");
    write_three_hours_ago(&fixture, 20);
    fixture.done("produce $T new --key k --partition 0 --count 2");
    commit_on_a(&fixture, "$T", 5);
    let alter = |flags: &str| fixture.run(&format!("topic alter $T --wait 60s {flags}"));
    let unread = |count| losses("unread", Some(&fixture.topic), count);
    for (config, count) in
        [("retention.ms=604800", 15), ("retention.bytes=2MiB", 16), ("cleanup.policy=compact", 17)]
    {
        for plan in ["", "--plan"] {
            let refused = alter(&format!("--config {config} -o json {plan}")).expect(5);
            assert_eq!(refused.json()["losses"], unread(count), "{config}");
        }
    }
    let file = fixture.expand("[topics.$T]\ncluster = 'a'\npartitions = 2\nconfig.retention.ms = '1h'\n");
    let refused = fixture.operator.feed(&["apply", "-", "--wait", "60s"], &file).expect(5);
    assert_contains(&refused.stdout, "may then delete 15 unread records");
    assert_eq!(fixture.overrides(fixture.source()), ["retention.ms=-1"]);

    assert_contains(&alter("--unset-config retention.ms").expect(0).stdout, "default (7d)");
    alter("--config retention.ms=4h --config retention.bytes=10GiB").expect(0);
    let accepted = alter("--config retention.ms=1h --accept-loss").expect(0);
    assert_contains(&accepted.stderr, "may then delete 15 unread records");
}

#[test]
fn the_commands_that_discard_state_their_figures() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T new --partition 0 --count 9");
    commit_on_a(&fixture, "$T", 2);
    assert_contains(
        &fixture.done("group reset-offsets $T --shift-by 3 --partition 0"),
        "skips 3 unread records",
    );
    assert_contains(&fixture.run("group remove $T").expect(0).stderr, "leaves 4 unread records");
    let plan = fixture.run("topic delete $T --plan -o json --wait 60s").expect(0).json();
    assert_eq!(plan["copies"][0]["losses"], losses("unread", Some(&fixture.topic), 4));
    check(&plan, "warn", "is less than 10 minutes old");
    check(&plan, "warn", "create missing topics");
}

#[test]
fn a_broadcast_group_that_never_ran_has_read_nothing() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T --broadcast");
    fixture.done("produce $T old --count 2");
    migrate_to(&fixture, "b");
    let refused = fixture.run(&format!("{RETIRE} --yes -o json")).expect(5).json();
    assert_eq!(refused[0]["losses"], losses("neverRead", None, 2));
}

#[test]
fn a_cluster_stays_registered_for_the_records_that_a_manual_switch_has_left() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T old --partition 0 --count 3");
    fixture.done("consume $T --max 1");
    fixture.create(fixture.target(), "--cluster b");
    fixture.done("topic set $T --cluster b --force");
    fixture.done("group set $T --cluster b --force");
    assert_contains(
        &fixture.run("cluster remove a --wait 60s").expect(5).stderr,
        "2 unread records of group",
    );
}

#[test]
fn the_removal_of_a_cluster_states_the_records_of_a_topic_without_a_group() {
    let fixture = deployment("");
    fixture.done("produce $T old --count 2");
    migrate_to(&fixture, "b");
    let removed = fixture.run("cluster remove a --wait 60s").expect(0);
    assert_contains(&removed.stderr, &fixture.expand("topic $T has 2 records that nobody has read on a"));
}

#[test]
fn an_offset_beyond_the_log_end_leaves_the_whole_log_unread_for_every_command() {
    let fixture = deployment("");
    fixture.done("produce $T old --partition 0 --count 8");
    fixture.done("group add $T --topic $T");
    for group in ["$T", "$T-plain"] {
        commit_on_a(&fixture, group, 9);
    }
    assert_eq!(fixture.run("group lag $T -o json").expect(0).json()[0]["lag"], 8);
    assert_contains(&fixture.done("group reset-offsets $T --to latest --plan"), "skips 8 unread records");
    let migrate = format!("topic migrate $T --to b --accept-stranded-consumers {QUICK}");
    check(&fixture.run(&format!("{migrate} --plan -o json")).json(), "warn", "8 unread records");
    fixture.done("consume $T --max 8");

    fixture.done(&migrate);
    let refused = fixture.run(&format!("{RETIRE} --plan -o json")).expect(5).json();
    assert_eq!(refused[0]["losses"], losses("unread", Some(&fixture.expand("$T-plain")), 8));
}

#[test]
fn every_config_that_can_remove_unread_records_needs_the_override() {
    let fixture = deployment("--config cleanup.policy=compact --config min.compaction.lag.ms=7d");
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T old --key k --count 3");
    let alter = |change: &str| fixture.run(&format!("topic alter $T {change}"));
    for change in [
        "--config min.compaction.lag.ms=0",
        "--unset-config min.compaction.lag.ms",
        "--config delete.retention.ms=1",
        "--config segment.ms=1s",
        "--config unclean.leader.election.enable=true",
    ] {
        assert_contains(&alter(change).expect(5).stderr, "3 unread records");
    }
    alter("--config min.compaction.lag.ms=8d --config compression.type=zstd").expect(0);

    fixture.done("consume $T --max 3");
    alter("--config min.compaction.lag.ms=0").expect(0);
}

#[test]
fn a_topic_that_the_brokers_use_is_neither_deleted_nor_moved_nor_shortened() {
    let fixture = deployment("");
    commit_on_a(&fixture, "$T", 0);
    fixture.done("topic add __consumer_offsets --cluster a");
    for command in [
        "delete",
        "migrate --to b",
        "grow --partitions 99",
        "alter --config cleanup.policy=delete --accept-loss",
    ] {
        let refused = fixture.run(&format!("topic {command} __consumer_offsets --plan")).expect(5);
        assert_contains(&(refused.stdout + &refused.stderr), "use __consumer_offsets themselves");
    }
}
