//! `produce` and `consume`.

use std::{
    io::{Read, Write},
    process::Stdio,
};

use zms_integration_tests::{
    child,
    cli::{Background, Operator, messages_of},
    wait::await_that,
};

#[test]
fn consume_prints_the_messages_that_produce_sent() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    let receipt = operator.done(&["produce", &name, "--key", "k", "--header", "trace=7f", "hello"]);
    assert_eq!(receipt, "a/0@0\n");
    let json = ["--output", "json"];
    let receipts =
        operator.run(&[&["produce", &name, "--count", "2", "--null", "--key", "k"], &json[..]].concat());
    let receipts = receipts.expect(0).json_lines();
    assert_eq!(
        (&receipts[1]["cluster"], &receipts[1]["partition"], &receipts[1]["offset"]),
        (&"a".into(), &0.into(), &2.into())
    );
    let fed =
        operator.feed(&["produce", &name, "--key-separator=:", "--partition", "0"], "x:1\ny:2:3\n").expect(0);
    assert_eq!(fed.stdout, "a/0@3\na/0@4\n");
    operator.feed(&["produce", &name, "-"], "plain\n").expect(0);

    let consume = [&["consume", &name, "--max", "6", "--timeout", "60s"], &json[..]].concat();
    let messages = operator.run(&consume).expect(0).json_lines();
    let seen: Vec<_> = messages.iter().map(|it| (it["key"].as_str(), it["payload"].as_str())).collect();
    let (k, tombstone) = (Some("k"), (Some("k"), None));
    assert_eq!(
        seen,
        [
            (k, Some("hello")),
            tombstone,
            tombstone,
            (Some("x"), Some("1")),
            (Some("y"), Some("2:3")),
            (None, Some("plain"))
        ]
    );
    assert_eq!(messages[0]["headers"], serde_json::json!([{ "name": "trace", "value": "7f" }]));
}

#[test]
fn byte_order_marks_and_blank_lines_are_sent_only_on_request() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    let fed = operator
        .feed(&["produce", &name, r"--key-separator=\t"], "\u{FEFF}k\t1\r\n \r\nk\t2\r\n\r\n")
        .expect(0);
    assert!(fed.stderr.contains("2 blank lines skipped"), "{fed:?}");
    operator.feed(&["produce", &name, "--key=k", "--verbatim"], "\u{FEFF}3\n\n").expect(0);
    assert!(operator.run(&["produce", &name]).expect(0).stderr.contains("nothing was sent"));
    operator.done(&["produce", &name, "--key=k", "-1.5"]);
    operator.done(&["produce", &name, "--key=k", "--", "--dry-run"]);

    let messages = operator.run(&["consume", &name, "--max", "6", "-o", "json"]).expect(0).json_lines();
    assert!(messages.iter().all(|message| message["key"] == "k"), "{messages:?}");
    let payloads: Vec<_> = messages.iter().map(|message| &message["payload"]).collect();
    assert_eq!(payloads, ["1", "2", "\u{FEFF}3", "", "-1.5", "--dry-run"]);
}

#[test]
fn consume_commits_only_printed_messages() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    operator.feed(&["produce", &name], "1\n2\n3\n4\n5\n").expect(0);
    assert_eq!(operator.done(&["consume", &name, "--max", "2"]), "a/0@0\t(null)\t1\na/0@1\t(null)\t2\n");

    // Interrupted after it has printed the rest.
    let mut child = operator.background(&["consume", &name]);
    let mut rest = [0; "a/0@2\t(null)\t3\n".len() * 3];
    child.child().stdout.as_mut().unwrap().read_exact(&mut rest).unwrap();
    let ended = child.stop().expect(0);
    assert_eq!((ended.stdout.as_str(), ended.stderr.as_str()), ("", "3 messages printed\n"));
    assert_eq!(operator.done(&["consume", &name, "--timeout", "1s", "--wait", "60s"]), "");
}

#[test]
fn a_closed_or_full_stdout_causes_no_panic() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    let mut child = operator.background(&["consume", &name]);
    drop(child.child().stdout.take());
    operator.feed(&["produce", &name], "1\n2\n").expect(0);
    child.wait().expect(0);
    assert_eq!(operator.done(&["consume", &name, "--max", "2"]).lines().count(), 2, "nothing was committed");

    let mut child = operator.background(&["produce", &name, "--count", "500", "x"]);
    drop(child.child().stdout.take());
    child.wait().expect(0);
    assert_eq!(messages_of(&name), 502, "messages are sent whether or not the receipts are read");

    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let ended = child::run(operator.command(&["consume", &name]).stdout(Stdio::from(full))).expect(1);
    assert!(ended.stderr.contains("cannot write"), "{ended:?}");
}

#[test]
fn produce_stops_at_the_first_failure() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    let nowhere = operator.run(&["produce", &name, "--partition", "7", "x", "-o", "json"]).expect(9);
    assert_eq!(nowhere.json_lines()[0]["arrived"], "no");
    assert!(nowhere.stderr.contains("message 1 was not acknowledged; nothing after it"), "{nowhere:?}");
    let broken =
        operator.feed(&["produce", &name, "--key-separator"], "k\tv\nno separator\nk\tv\n").expect(2);
    assert_eq!(broken.stdout, "a/0@0\n");
    assert!(broken.stderr.contains("line 2"), "{broken:?}");
}

#[test]
fn produce_counts_the_messages_stored_before_and_after_a_failure() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    let too_large = "x".repeat(2_000_000);
    let lines: Vec<&str> = (1..=1_000).map(|line| if line == 5 { &too_large } else { "small" }).collect();
    let ended = operator.feed(&["produce", &name], &lines.join("\n")).expect(9);
    let stored = ended.stdout.lines().count();
    assert_eq!(messages_of(&name), i64::try_from(stored).unwrap());
    let (behind, last) = (stored - 4, stored + 1);
    let expected = format!(
        "message 5 was not acknowledged, 4 before it and {behind} after it were; nothing after message {last} was sent: "
    );
    assert!(ended.stderr.contains(&expected), "{expected}: {}", ended.stderr);
}

#[test]
fn an_interrupted_produce_reports_unsent_input() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    let mut child = Background::start(operator.command(&["produce", &name]).stdin(Stdio::piped()));
    let mut input = child.input();
    input.write_all(b"1\n2\n").unwrap();
    await_that("both are stored", || messages_of(&name) == 2);
    let ended = child.stop().expect(9);
    drop(input);
    assert_eq!(ended.stderr, "error: interrupted; 2 messages acknowledged, the rest was not sent\n");
}

#[test]
fn invalid_arguments_send_nothing() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    for (arguments, code) in [
        (&["produce", "no/name", "x"][..], 2),
        (&["produce", &name, "x", "--count", "0"], 2),
        (&["produce", &name, "x", "--null"], 2),
        (&["produce", &name, "--dry-run"], 2),
        (&["produce", &name, "--key-seperator=:"], 2),
        (&["produce", &name, "--key", "42", "--nul"], 2),
        (&["produce", &name, "-n"], 2),
        (&["produce", &name, "x", "--header", "nothing"], 2),
        (&["produce", &name, "x", "--key-separator"], 2),
        (&["produce", &name, "-", "--count", "2"], 2),
        (&["produce", "nowhere", "x", "--wait", "5s"], 3),
        (&["consume", "nowhere"], 3),
        (&["consume", &name, "--max", "0"], 2),
        (&["consume", &name, "--timeout", "5"], 2),
    ] {
        assert_eq!(operator.run(arguments).code, code, "{arguments:?}");
    }
    operator.done(&["group", "set", &name, "--suspend"]);
    assert!(operator.run(&["consume", &name]).expect(5).stderr.contains("suspended"));
    assert_eq!(messages_of(&name), 0);
}

#[test]
fn consume_distinguishes_an_unreachable_cluster_from_an_idle_topic() {
    let operator = Operator::with_clusters();
    operator.done(&["cluster", "add", "dead", "--bootstrap", "127.0.0.1:9"]);
    operator.done(&["topic", "add", "t", "--cluster", "dead"]);
    operator.done(&["group", "add", "g", "--topic", "t"]);
    operator.run(&["consume", "g", "--timeout", "3s", "--wait", "5s"]).expect(8);
    // A consumer is listed as a client while it runs.
    let child = operator.background(&["consume", "g"]);
    await_that("the member is registered", || {
        operator.json(&["clients", "--group", "g", "-o", "json"])[0]["instance"] == "zmsctl"
    });
    child.stop().expect(0);
    assert_eq!(operator.json(&["clients", "--group", "g", "-o", "json"]), serde_json::json!([]));
}
