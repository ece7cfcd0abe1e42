//! `topic migrate`, `migrate`, `cluster drain`.

use std::net::TcpListener;

use rustix::process::Signal;
use serde_json::Value;
use zms_integration_tests::{
    cli::{Background, Operator, QUICK_ARGS, assert_found, block_on},
    services::Shared,
    wait::await_that,
};
use zms_sdk_client::registry::port::Registry;

/// Steps that start and observe a migration.
trait MigrationSteps {
    fn migrate(&self, topic: &str, more: &[&str]) -> Background;
    fn status(&self, topic: &str) -> Value;
    /// Waits until the topic's migration is blocked in `phase`.
    fn await_phase(&self, topic: &str, phase: &str) -> Value;
    fn cluster_of(&self, what: &str, name: &str) -> Value;
}

impl MigrationSteps for Operator {
    fn migrate(&self, topic: &str, more: &[&str]) -> Background {
        self.background(&[&["topic", "migrate", topic, "--to", "b"], &QUICK_ARGS[..], more].concat())
    }

    fn status(&self, topic: &str) -> Value {
        self.json(&["migrate", "status", topic, "-o", "json"])
    }

    fn await_phase(&self, topic: &str, phase: &str) -> Value {
        let mut status = Value::Null;
        await_that(phase, || {
            status = self.status(topic);
            status["phase"] == phase && status["waitsFor"] != serde_json::json!([])
        });
        status
    }

    fn cluster_of(&self, what: &str, name: &str) -> Value {
        self.json(&[what, "show", name, "-o", "json"])["cluster"].clone()
    }
}

#[test]
fn a_plan_lists_blockers_and_remedies() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("3");
    let plan = |code, more: &[&str]| {
        let arguments = [&["topic", "migrate", &name, "--to", "b", "--plan"], more].concat();
        operator.run(&arguments).expect(code)
    };
    let possible = plan(0, &["--verbose"]).stdout;
    assert!(possible.contains("0 block: the migration can start"), "{possible}");
    assert!(possible.contains("will be created on b with 3 partitions"), "{possible}");
    assert_eq!(operator.status(&name)["phase"], "idle");

    operator.done(&["topic", "create", &name, "--cluster", "b", "--partitions", "2"]);
    let forced = plan(0, &["--mode", "forced", "-o", "json"]).json();
    let phases: Vec<_> = forced["steps"].as_array().unwrap().iter().map(|step| &step["phase"]).collect();
    assert_eq!(phases, ["init", "prepare", "closing"]);

    operator.done(&["topic", "set", &name, "--gate-addresses", "10.0.0.1", "--gate-cluster", "b"]);
    let refused = plan(5, &["-o", "json"]).json();
    assert_eq!(refused["canBegin"], false);
    assert_eq!(refused["refusals"][0]["remedy"], format!("zmsctl topic set {name} --no-gate"));
    assert!(refused["refusals"][1]["reason"].as_str().unwrap().contains("2 partitions on b and 3 on a"));
    let same = operator.migrate(&name, &[]).wait().expect(5);
    assert!(
        same.stderr.contains("has an active gray release") && same.stderr.contains("--no-gate"),
        "{same:?}"
    );
    operator.run(&["topic", "migrate", &name, "--to", "nowhere"]).expect(3);
    operator.run(&["topic", "migrate", "nothing", "--to", "b", "--plan"]).expect(3);
}

#[test]
fn a_group_continues_on_the_target_after_a_migration() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("2");
    operator.feed(&["produce", &name], "one\ntwo\n").expect(0);
    operator.done(&["consume", &name, "--max", "2"]);
    let moved = operator.migrate(&name, &["-o", "json"]).wait().expect(0);
    let report = moved.json();
    assert_eq!((&report["ending"]["moved"], &report["stragglers"]), (&"b".into(), &0.into()));
    assert_eq!(report["followed"][0]["group"], name);
    let phases = moved.stderr.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let phases: Vec<_> = phases.map(|line| line["progress"]["phase"].clone()).collect();
    assert!(phases.contains(&"drain".into()) && phases.contains(&"closing".into()), "{phases:?}");

    assert_eq!(
        (operator.cluster_of("topic", &name), operator.cluster_of("group", &name)),
        ("b".into(), "b".into())
    );
    operator.feed(&["produce", &name], "three\n").expect(0);
    let left = operator.done(&["consume", &name, "--max", "1"]);
    assert!(left.starts_with("b/") && left.contains("three"), "{left}");
    let history = operator.json(&["migrate", "history", &name, "-o", "json"]);
    assert_eq!(outline(&history), ["a to b: moved"]);
}

fn outline(history: &Value) -> Vec<String> {
    let text = |past: &Value, field: &str| past[field].as_str().unwrap_or("?").to_owned();
    let moves = history.as_array().unwrap().iter();
    moves.map(|it| format!("{} to {}: {}", text(it, "from"), text(it, "to"), text(it, "outcome"))).collect()
}

#[test]
fn another_command_completes_an_interrupted_migration() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    operator.feed(&["produce", &name], "nobody handles this\n").expect(0);
    let coordinator = operator.migrate(&name, &[]);
    let status = operator.await_phase(&name, "drain");
    assert_eq!(status["groups"][0]["behind"], 1, "{status}");
    let stopped = coordinator.stop().expect(30);
    assert!(stopped.stderr.contains(&format!("zmsctl migrate resume {name}")), "{stopped:?}");

    let plans = operator.json(&["cluster", "drain", "a", "--to", "b", "--plan", "-o", "json"]);
    assert_eq!((&plans[0]["canBegin"], &plans[0]["resumes"]), (&true.into(), &"drain".into()), "{plans}");
    let running = operator.json(&["migrate", "status", "-o", "json"]);
    assert_eq!(running[0]["topic"], name);
    let late = operator.run(&["migrate", "abort", &name]).expect(5);
    assert!(late.stderr.contains("can no longer be aborted"), "{late:?}");
    operator.run(&["migrate", "skip-group", &name, "misspelt"]).expect(3);
    let skip = [&["migrate", "skip-group", &name, &name, "-o", "json"], &QUICK_ARGS[..]].concat();
    assert_eq!(operator.json(&skip)["skipped"], serde_json::json!([name]));
    assert_eq!(operator.cluster_of("group", &name), "b");
    assert_eq!(operator.json(&["migrate", "status", "-o", "json"]), serde_json::json!([]));
    let over = operator.run(&["migrate", "resume", &name]).expect(0);
    assert!(over.stdout.contains("no migration of"), "{over:?}");
}

#[test]
fn the_same_command_resumes_an_interrupted_migration() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    operator.done(&["produce", &name, "unread", "--count", "10"]);
    let first = operator.migrate(&name, &[]);
    let advice = "up to 10 unread messages (no committed offset) in partition 0 on a, and no registered consumer; do: start one";
    await_that("it waits for the group", || operator.done(&["migrate", "status", &name]).contains(advice));
    first.stop().expect(30);

    let report = operator.json(&["doctor", "-o", "json"]);
    assert_found(
        &report,
        "warning",
        &format!("topic {name}"),
        "unfinished migration in phase drain, started ",
    );
    let plan = operator.migrate(&name, &["--plan", "-o", "json"]).wait().expect(0).json();
    assert_eq!((&plan["from"], &plan["resumes"]), (&"a".into(), &"drain".into()), "{plan}");
    for different in [
        operator.migrate(&name, &["--mode", "forced"]),
        operator.background(&["topic", "migrate", &name, "--to", "a"]),
    ] {
        let refused = different.wait().expect(5).stderr;
        assert!(refused.contains("zmsctl migrate resume") && !refused.contains("abort"), "{refused}");
    }

    let second = operator.migrate(&name, &[]);
    assert_eq!(operator.done(&["consume", &name, "--max", "10"]).lines().count(), 10);
    let resumed = second.wait().expect(0);
    assert!(resumed.stdout.contains("a pause was not measured"), "{resumed:?}");
    assert_eq!(outline(&operator.json(&["migrate", "history", &name, "-o", "json"])), ["a to b: moved"]);
}

#[test]
fn an_interrupt_before_the_start_reports_that_nothing_changed() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let operator = Operator { registry: silent.local_addr().unwrap().to_string() };
    for command in [&["topic", "migrate", "orders", "--to", "b"][..], &["migrate", "resume", "orders"]] {
        let coordinator = operator.background(command);
        let _registry = silent.accept().unwrap();
        let stopped = coordinator.stop().expect(30);
        assert!(stopped.stderr.contains("nothing has changed"), "{stopped:?}");
        assert!(stopped.stderr.contains("zmsctl migrate status orders"), "{stopped:?}");
    }
}

#[test]
fn a_drain_interrupted_while_listing_topics_fails() {
    let operator = Operator::with_clusters();
    let topic = r#"{"schema":1,"cluster":"a"}"#;
    // The invalid name sorts first, so its warning shows that the listing has started.
    let nodes = (1..1_000).map(|number| format!("/zms/topic/{number:04}"));
    let nodes: Vec<_> = nodes.chain(["/zms/topic/0 is no name".to_owned()]).collect();
    operator.create_nodes(&nodes.iter().map(|node| (node.as_str(), topic)).collect::<Vec<_>>());
    let (distant, proxy) = operator.via_proxy();

    let mut command = distant.command(&["cluster", "drain", "a", "--to", "b", "--wait", "5s"]);
    let mut drain = Background::start(command.env("RUST_LOG", "warn"));
    let mut logged = drain.stderr_lines();
    logged.await_containing("skipping a topic whose name");
    proxy.hang().unwrap();
    drain.signal(Signal::INT);
    logged.await_containing("starting no more migrations");
    drain.stop().expect(32);
}

#[test]
fn status_names_a_blocking_client_and_the_migration_can_be_aborted() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    let silent = operator.connect();
    let node = format!("/zms/topic/{name}/10.0.0.1||silent||1||now||1");
    block_on(silent.register(&node, r#"{"proto":5,"role":"producer"}"#.into())).unwrap();
    let coordinator = operator.migrate(&name, &[]);
    operator.await_phase(&name, "prepare");
    let status = operator.done(&["migrate", "status", &name]);
    assert!(status.contains("clients  0 of 1 ready") && status.contains("||silent||"), "{status}");
    assert!(status.contains(&format!("rollback: zmsctl migrate abort {name}")), "{status}");

    let aborted = operator.run(&[&["migrate", "abort", &name], &QUICK_ARGS[..]].concat()).expect(0);
    assert!(aborted.stdout.contains("was not migrated"), "{aborted:?}");
    coordinator.wait().expect(31);
    let history = operator.json(&["migrate", "history", &name, "-o", "json"]);
    assert_eq!(outline(&history), ["a to b: aborted"]);
    assert_eq!(operator.cluster_of("topic", &name), "a");
    block_on(silent.close());
}

#[test]
fn a_drain_migrates_the_topics_that_are_not_blocked() {
    let operator = Operator::with_clusters();
    let (free, stuck) = (Shared::unique("free"), Shared::unique("stuck"));
    for name in [&free, &stuck] {
        operator.done(&["topic", "create", name, "--cluster", "a", "--partitions", "2", "--register"]);
    }
    operator.done(&["topic", "create", &stuck, "--cluster", "b", "--partitions", "1"]);
    let drain = ["cluster", "drain", "a", "--to", "b", "-o", "json"];
    let plans = operator.run(&[&drain[..], &["--plan"]].concat()).expect(5).json();
    assert_eq!((&plans[0]["canBegin"], &plans[1]["canBegin"]), (&true.into(), &false.into()), "{plans}");

    let ended = operator.run(&[&drain[..], &QUICK_ARGS[..], &["--concurrency", "1"]].concat()).expect(32);
    let report = ended.json();
    assert_eq!(report["moved"], 1, "{report}");
    assert!(report["topics"][1]["state"]["failed"].as_str().unwrap().contains("1 partition"), "{report}");
    assert_eq!(
        (operator.cluster_of("topic", &free), operator.cluster_of("topic", &stuck)),
        ("b".into(), "a".into())
    );

    operator.done(&["topic", "remove", &stuck]);
    operator.run(&drain).expect(32);
    let empty = operator.run(&[&drain[..], &["--accept-unregistered-topics"]].concat()).expect(0).json();
    assert_eq!(empty["topics"], serde_json::json!([]));
}
