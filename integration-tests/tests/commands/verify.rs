//! `verify`.

use rdkafka::{
    ClientConfig, Offset, TopicPartitionList,
    admin::{AdminClient, AdminOptions},
    client::DefaultClientContext,
};
use zms_integration_tests::{
    cli::{Background, Operator, block_on, messages_of},
    services::Shared,
    wait::await_that,
};

/// Deletes all messages of a single-partition topic on cluster a.
fn delete_messages(topic: &str) {
    let client: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", Shared::get().a().bootstrap()).create().unwrap();
    let mut all = TopicPartitionList::new();
    all.add_partition_offset(topic, 0, Offset::End).unwrap();
    let deleted = block_on(client.delete_records(&all, &AdminOptions::new())).unwrap();
    deleted.elements().iter().for_each(|partition| partition.error().unwrap());
}

#[test]
fn a_foreign_backlog_is_skipped_only_with_force() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("3");
    operator.done(&["produce", &name, "an order", "--count", "7"]);
    let verify =
        ["verify", "--topic", &name, "--group", &name, "--count", "500", "--keys", "7", "-o", "json"];
    let refused = operator.run(&verify).expect(5);
    assert!(refused.stderr.contains("nothing was sent") && refused.stderr.contains("--force"), "{refused:?}");
    let lag = operator.json(&["group", "lag", &name, "-o", "json"]);
    let lag: i64 = lag.as_array().unwrap().iter().map(|row| row["lag"].as_i64().unwrap()).sum();
    assert_eq!((lag, messages_of(&name)), (7, 7));

    let report = operator.json(&[&verify[..], &["--force"]].concat());
    for (field, expected) in [
        ("sent", 500),
        ("acknowledged", 500),
        ("handled", 500),
        ("foreign", 7),
        ("lost", 0),
        ("unfinished", 0),
        ("reordered", 0),
        ("handledAgain", 0),
        ("storedTwice", 0),
    ] {
        assert_eq!(report[field], expected, "{field}: {report}");
    }
    assert_eq!((&report["verdict"], &report["clusters"]), (&"clean".into(), &serde_json::json!(["a"])));
    assert_eq!(operator.json(&verify)["foreign"], 0, "what was handled is committed");
}

#[test]
fn a_foreign_message_during_the_run_stays_unread() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    let mut verify = operator.command(&["verify", "--topic", &name, "--group", &name, "--rate", "5"]);
    // As in the container of a service that skips failing messages.
    let child =
        Background::start(verify.envs([("ZMS_CONSUMER_ATTEMPTS", "1"), ("ZMS_CONSUMER_EXHAUSTED", "skip")]));
    await_that("probes are being sent", || messages_of(&name) > 1);
    let location = operator.done(&["produce", &name, "an order"]);
    let stopped = child.wait().expect(5);
    assert!(stopped.stderr.contains(location.trim()), "{stopped:?}");
    assert_eq!(
        operator.done(&["consume", &name, "--max", "1"]),
        format!("{}\t(null)\tan order\n", location.trim())
    );
}

#[test]
fn runs_that_skip_nothing_need_no_force_and_name_the_other_groups() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    let verify = |group: &str| {
        operator.run(&["verify", "--topic", &name, "--group", group, "--count", "3", "-o", "json"]).expect(0)
    };
    operator.done(&["produce", &name, "zms 0 verify-4711-1714564800000"]);
    let after_another_run = verify(&name);
    assert_eq!(after_another_run.json()["foreign"], 1);
    assert!(!after_another_run.stderr.contains("warning"), "{after_another_run:?}");

    operator.done(&["produce", &name, "an order"]);
    for setting in ["--consume-from=latest", "--broadcast"] {
        let group = Shared::unique("probe");
        operator.done(&["group", "add", &group, "--topic", &name, setting]);
        let stderr = verify(&group).stderr;
        assert!(
            stderr.contains(&format!("may fail on them: {name}")) && !stderr.contains(&group),
            "{stderr}"
        );
    }
}

#[test]
fn messages_that_are_deleted_before_they_are_handled_are_lost() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    operator.done(&["group", "set", &name, "--suspend"]);
    // Far more than a member fetches ahead while its group is suspended.
    let count = 150_000;
    let text = count.to_string();
    let verify =
        ["verify", "--topic", &name, "--group", &name, "--count", &text, "--timeout", "60s", "-o", "json"];
    let child = operator.background(&verify);
    // Each wait has its own time limit, so that the test needs progress and not a rate.
    for tenths in 1..=10 {
        await_that("more messages are stored", || messages_of(&name) >= count / 10 * tenths);
    }
    delete_messages(&name);
    operator.done(&["group", "set", &name, "--suspend", "false"]);
    let ended = child.wait().expect(10);
    let report = ended.json();
    let number = |field: &str| report[field].as_i64().unwrap();
    assert_eq!(report["verdict"], "loss", "{report}");
    assert!(number("lost") > 0 && number("lost") + number("handled") == count, "{report}");
    assert!(report["examples"][0].as_str().unwrap().starts_with("lost: message "), "{report}");
    assert!(ended.stderr.contains(r#""code":10"#), "{ended:?}");
}

#[test]
fn late_messages_are_unfinished_and_not_lost() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    operator.done(&["group", "set", &name, "--suspend"]);
    let verify = ["verify", "--topic", &name, "--group", &name, "--count", "5", "-o", "json"];
    let late = [&verify[..], &["--timeout", "20s"]].concat();
    let report = operator.run(&late).expect(14).json();
    assert_eq!(
        (&report["verdict"], &report["unfinished"], &report["lost"]),
        (&"unfinished".into(), &5.into(), &0.into())
    );

    let child = operator.background(&verify);
    await_that("its messages are stored", || messages_of(&name) == 10);
    child.stop().expect(14);
}

#[test]
fn an_interrupted_run_is_unfinished() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    let verify = ["verify", "--topic", &name, "--group", &name, "--rate", "1", "-o", "json"];
    let child = operator.background(&verify);
    // Each is handled long before the next one is sent.
    await_that("some are sent", || messages_of(&name) >= 2);
    let ended = child.stop().expect(14);
    let report = ended.json();
    assert_eq!((&report["verdict"], &report["lost"]), (&"unfinished".into(), &0.into()), "{report}");
    assert!(
        ended.stderr.contains("interrupted; ") && ended.stderr.contains(" of 1000 messages sent"),
        "{ended:?}"
    );
}

#[test]
fn unsuitable_groups_and_arguments_are_refused() {
    let operator = Operator::with_clusters();
    let (name, other) = (operator.topic_and_group("1"), operator.topic_and_group("1"));
    let verify = |more: &[&str]| operator.run(&[&["verify", "--topic", &name], more].concat());
    assert!(verify(&["--group", &other]).expect(5).stderr.contains("reads topic"));
    verify(&["--group", "nowhere"]).expect(3);
    verify(&["--group", &name, "--count", "0"]).expect(2);
    verify(&["--group", &name, "--rate", "0"]).expect(2);
    verify(&["--group", &name, "--keys", "0"]).expect(2);
    verify(&[]).expect(2);

    let member = operator.background(&["consume", &name]);
    await_that("another member is there", || {
        operator.json(&["clients", "--group", &name, "-o", "json"]) != serde_json::json!([])
    });
    assert!(verify(&["--group", &name]).expect(5).stderr.contains("other member"));
    member.stop().expect(0);

    operator.done(&["cluster", "add", "dead", "--bootstrap", "127.0.0.1:9"]);
    operator.done(&["topic", "add", "t", "--cluster", "dead"]);
    operator.done(&["group", "add", "g", "--topic", "t"]);
    let ended = operator.run(&["verify", "--topic", "t", "--group", "g", "--timeout", "3s"]).expect(14);
    assert!(ended.stderr.contains("nothing was sent"), "{ended:?}");
}
