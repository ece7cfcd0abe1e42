//! `dlq list` and `dlq replay`.

use std::{io::Read, net::TcpListener};

use rdkafka::{
    Offset, TopicPartitionList,
    consumer::{BaseConsumer, CommitMode, Consumer},
};
use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{QUICK, assert_contains, block_on, letter},
    deployment::Deployment,
    documents::scripts,
    kafka::{PlainRecord, REQUEST_TIMEOUT, client, read_records, write_records},
    services::Shared,
    wait::await_that,
};
use zms_sdk::{Delivery, Outcome, Zms};

/// The topic `$T`, its group `$T`, and the group's dead-letter topic with two partitions.
pub(super) fn deployment(options: &str) -> Deployment {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), options);
    fixture.done("group add $T --topic $T");
    fixture.done("topic create dlq.$T --cluster a --partitions 2 --register");
    fixture
}

fn payloads(records: &[PlainRecord]) -> Vec<&str> {
    records.iter().map(|record| str::from_utf8(record.payload.as_ref().unwrap()).unwrap()).collect()
}

#[track_caller]
fn listed(fixture: &Deployment, options: &str) -> Vec<Value> {
    fixture.run(&format!("dlq list $T -o json {options}")).expect(0).json_lines()
}

#[track_caller]
fn listed_payloads(fixture: &Deployment, options: &str) -> Value {
    listed(fixture, options).iter().map(|letter| letter["payload"].clone()).collect()
}

#[test]
fn the_documented_commands_replay_a_services_letters_exactly_and_once() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let (a, topic, records) = (fixture.source(), &fixture.topic, PlainRecord::awkward());
    fixture.done("group add $T --topic $T");
    fixture.done("topic create dlq.$T --cluster a --partitions 1 --register");
    write_records(a, topic, 1, &records);
    let zms =
        block_on(Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot().connect()).unwrap();
    let handler = |_: Delivery| Outcome::DeadLetter("no such\ncustomer".into());
    let subscription = block_on(zms.subscribe(topic).workers(1).handle_blocking(handler)).unwrap();
    await_that("all messages have failed", || listed(&fixture, "").len() == records.len());
    let letters = listed(&fixture, "");
    let failure = &letters[2]["deadLetter"];
    assert_eq!(
        json!([
            failure["origin"]["topic"],
            failure["origin"]["offset"],
            failure["attempts"],
            failure["error"]
        ]),
        json!([topic, 2, 1, "no such\ncustomer"])
    );

    // A registered group, and one that only the brokers know.
    fixture.done("group add audit --topic $T");
    let plain: BaseConsumer = client(a).set("group.id", format!("{topic}-plain")).create().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(topic, 1, Offset::Offset(1)).unwrap();
    await_that("the plain group has an offset", || plain.commit(&offsets, CommitMode::Sync).is_ok());
    let refused = fixture.run("dlq replay $T").expect(5);
    assert_contains(
        &refused.stderr,
        &fixture.expand("read by:\n  group audit\n  group $T-plain (not registered)\n"),
    );

    // The service still fails, so the replay must not pick up the letters that it causes.
    let runbook = scripts("docs/managing-topics.md").into_iter().find(|it| it.contains("dlq replay"));
    let runbook = runbook.unwrap().replace("billing", topic);
    let pasted = fixture.operator.paste(&runbook).expect(0);
    assert_contains(&pasted.stdout, &fixture.expand("\t$T a/1@2\t1\tno such\u{FFFD}customer\t"));
    assert_contains(&pasted.stderr, "replayed 6 letters");
    let replayed = [read_records(a, topic, 0), read_records(a, topic, 1).split_off(records.len())].concat();
    assert!(
        replayed.len() == records.len() && records.iter().all(|it| replayed.contains(it)),
        "{replayed:?}"
    );
    await_that("the messages have failed again", || listed(&fixture, "").len() == records.len());
    block_on(subscription.shutdown(REQUEST_TIMEOUT)).unwrap();
    block_on(zms.close(REQUEST_TIMEOUT)).unwrap();
    assert_eq!(listed(&fixture, "--include-replayed").len(), 2 * records.len());

    let printed = fixture.done("dlq list $T --include-replayed --max 6 -o json");
    fixture.done("topic create $T-copy --cluster a --partitions 1 --register");
    let copy = fixture.expand("$T-copy");
    fixture.operator.feed(&["produce", &copy, "--input", "json"], &printed).expect(0);
    assert_eq!(read_records(a, &copy, 0), records);
}

#[test]
fn a_selection_or_a_failed_send_leaves_the_other_letters_for_the_next_replay() {
    let fixture = deployment("--config max.message.bytes=1000");
    let (a, topic) = (fixture.source(), &fixture.topic);
    fixture.done("topic create $T-shared --cluster a --partitions 1 --register");
    let large: String = std::iter::repeat_with(fastrand::alphanumeric).take(5000).collect();
    let own = |key, payload| letter(topic, topic, key, payload);
    let letters = [
        own("k", "1"),
        letter(topic, "another", "k", "theirs"),
        PlainRecord::text("k", "not a letter"),
        own("other", "2"),
        own("k", &large),
        own("k", "3"),
    ];
    write_records(a, &fixture.expand("$T-shared"), 0, &letters);
    let shared = "--dead-letter-topic $T-shared";
    let replay = |options: &str| fixture.run(&format!("dlq replay $T {shared} --keep-partition {options}"));
    assert_eq!(listed_payloads(&fixture, ""), json!([]));
    let selections = ["--since -1h --error customer --origin $T --max 1", "--until -1h", "--error timeout"];
    let selected = selections.map(|options| listed_payloads(&fixture, &format!("{shared} {options}")));
    assert_eq!(json!(selected), json!([["1"], [], []]));

    assert_contains(&replay("--dry-run").expect(0).stderr, "ignored 1 record");
    assert_eq!(fixture.node("/zms/replay"), None, "neither a list nor a dry run writes");
    replay("--id 0123456789abcdef").expect(3);
    assert_contains(&replay("--key other --force").expect(0).stderr, "which no other group reads");
    assert_contains(&replay("--force").expect(9).stderr, "replayed 1 letter of 3");
    let left = listed(&fixture, shared);
    assert_eq!(json!([left[0]["payload"], left[1]["payload"], left.len()]), json!([large, "3", 2]));

    let except = format!("--except {}", left[0]["deadLetter"]["id"].as_str().unwrap());
    fixture.register("/zms/replay/$T-shared/$T/lock-0", "");
    assert_contains(&replay(&except).expect(5).stderr, "another replay");
    fixture.unregister("/zms/replay/$T-shared/$T/lock-0");
    replay(&except).expect(0);
    assert_contains(&replay(&except).expect(0).stderr, "nothing to replay");
    let replayed = read_records(a, topic, 0);
    assert_eq!(payloads(&replayed), ["2", "1", "3"]);
    assert_eq!(replayed[0].headers, [("tenant".to_owned(), Some(b"7".to_vec()))]);
}

#[test]
fn letters_are_replayed_once_and_in_order_across_migrations() {
    let fixture = deployment("");
    let (a, b, topic, dlq) = (fixture.source(), fixture.target(), &fixture.topic, fixture.expand("dlq.$T"));
    fixture.done("group remove $T");
    let fail = |cluster, partition, payload| {
        write_records(cluster, &dlq, partition, &[letter(topic, topic, "k", payload)]);
    };
    fail(a, 1, "1");
    fail(a, 0, "2");
    fail(a, 1, "3");
    fixture.done("dlq replay $T --keep-partition --max 1");

    // With a broadcast group, both migrations wait in their last phase.
    for name in ["$T", "dlq.$T"] {
        fixture.done(&format!("group add all-{name} --topic {name} --broadcast"));
    }
    let migrate =
        |name| fixture.background(&format!("topic migrate {name} --to b --replica-lag 1s --linger 1h"));
    let running = ["$T", "dlq.$T"].map(|name| (name, migrate(name)));
    for (name, _) in &running {
        await_that("the topic has cut over", || {
            fixture.run(&format!("topic show {name} -o json")).json()["migration"]["phase"] == "closing"
        });
    }
    fail(b, 0, "4");
    assert_eq!(listed_payloads(&fixture, ""), json!(["2", "3", "4"]));
    fixture.done("dlq replay $T --keep-partition --max 1 --force");
    let resumed = running.map(|(name, migration)| {
        migration.stop().expect(30);
        fixture.background(&format!("migrate resume {name} {QUICK}"))
    });
    for migration in resumed {
        migration.wait().expect(0);
    }
    fixture.done("group remove all-$T");

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    fixture.done(&format!("cluster set a --force --bootstrap {}", silent.local_addr().unwrap()));
    assert_contains(&fixture.run("dlq replay $T --wait 5s").expect(8).stderr, "--skip-cluster a");
    assert_eq!(listed_payloads(&fixture, "--skip-cluster a"), json!(["4"]));
    fixture.done(&format!("cluster set a --bootstrap {}", a.direct_bootstrap()));
    fixture.done("dlq replay $T --keep-partition");
    assert_eq!(payloads(&read_records(a, topic, 0)), ["1"]);
    assert_eq!(payloads(&read_records(b, topic, 0)), ["2", "3", "4"]);
}

#[test]
fn an_interrupted_replay_continues_after_a_history_copy() {
    let fixture = deployment("");
    let (a, topic) = (fixture.source(), &fixture.topic);
    let numbers: Vec<String> = (0..3000).map(|number| number.to_string()).collect();
    let letters: Vec<_> = numbers.iter().map(|number| letter(topic, topic, number, number)).collect();
    write_records(a, &fixture.expand("dlq.$T"), 0, &letters);
    // The replay cannot end while nothing reads its output.
    let mut replay = fixture.background("dlq replay $T --keep-partition -o json");
    replay.child().stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let sent = replay.stop().expect(9).stdout.lines().count();
    fixture.done(&format!("topic migrate dlq.$T --to b --copy-history {QUICK}"));
    assert_eq!(listed_payloads(&fixture, ""), json!(numbers[sent..]));
    assert_eq!(listed_payloads(&fixture, "--skip-cluster a"), json!(numbers[sent..]));
    fixture.done("dlq replay $T --keep-partition");
    assert_eq!(payloads(&read_records(a, topic, 0)), numbers);
}

#[test]
fn a_replay_needs_no_group_acl_but_then_cannot_rule_out_other_groups() {
    let (fixture, guarded) = (Deployment::empty(), Shared::authorized());
    let topic = &fixture.topic;
    fixture.done(&format!("cluster add direct --bootstrap {}", guarded.direct_bootstrap()));
    fixture.operator.add_cluster_as(fixture.user(), "a", guarded);
    for (name, operation) in [("$T", "Write"), ("dlq.$T", "Read")] {
        fixture.done(&format!("topic create {name} --cluster direct --partitions 1"));
        fixture.done(&format!("topic add {name} --cluster a"));
        guarded.acls().add(&fixture.expand(&format!("allow $U {operation} topic {name}")));
    }
    fixture.done("cluster remove direct");
    write_records(guarded, &fixture.expand("dlq.$T"), 0, &[letter(topic, topic, "k", "1")]);
    assert_contains(
        &fixture.run("dlq replay $T").expect(5).stderr,
        "possibly groups that are not registered",
    );
    fixture.done("dlq replay $T --force");
    assert_eq!(payloads(&read_records(guarded, topic, 0)), ["1"]);
    assert_contains(&fixture.done("topic tail dlq.$T --from earliest --max 1"), "no such customer");
}

#[test]
fn a_replay_warns_if_keys_change_their_partition() {
    let fixture = deployment("");
    let topic = &fixture.topic;
    let letters: Vec<_> = (0..30).map(|key| letter(topic, topic, &format!("key-{key}"), "failed")).collect();
    write_records(fixture.source(), &format!("dlq.{topic}"), 0, &letters);
    let original = listed(&fixture, "")[0]["deadLetter"]["origin"]["partition"].as_i64().unwrap();
    let stored = |partition: i64| read_records(fixture.source(), topic, partition.try_into().unwrap()).len();
    let predicted = fixture.run("dlq replay $T --dry-run").expect(0).stderr;

    let kept = fixture.run("dlq replay $T --keep-partition").expect(0).stderr;
    assert!(!kept.contains("another partition"), "{kept}");
    assert_eq!(stored(original), 30);

    let replayed = fixture.run("dlq replay $T --include-replayed").expect(0).stderr;
    for warnings in [predicted, replayed] {
        assert_contains(&warnings, &format!("{} keys of {topic} would go to another", stored(1 - original)));
        assert_eq!(warnings.matches("needs --keep-partition").count(), 1, "{warnings}");
    }
}
