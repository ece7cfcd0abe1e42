//! The set-up of a group's retry and dead-letter topics, by `group` and `apply`, and what `doctor` says about
//! them.

use std::time::SystemTime;

use serde_json::{Value, json};
use zms_integration_tests::{
    child::Exited,
    cli::{Operator, assert_contains, assert_found},
    deployment::Deployment,
    kafka::{PlainRecord, write_records},
    services::Shared,
};
use zms_sdk_client::registry::port::Registry;

/// Has the topic `$T` on a, and no group.
fn deployment(options: &str) -> Deployment {
    Deployment::new(Shared::get().a(), Shared::get().b(), options)
}

#[track_caller]
fn reports(fixture: &Deployment, line: &str, code: i32, words: &str) -> Exited {
    let ended = fixture.run(line).expect(code);
    assert_contains(&ended.stderr, &fixture.expand(words));
    ended
}

#[track_caller]
fn show(fixture: &Deployment, entry: &str) -> Value {
    fixture.run(&format!("{entry} -o json")).expect(0).json()
}

#[track_caller]
fn assert_links(fixture: &Deployment, expected: [Option<&str>; 2]) {
    let group = show(fixture, "group show $T");
    let expected = expected.map(|topic| topic.map(|topic| fixture.expand(topic)));
    assert_eq!(json!([group["retryTopic"], group["deadLetterTopic"]]), json!(expected));
}

/// Returns a fixture for another topic, with an empty registry.
fn about(fixture: &Deployment, topic: &str) -> Deployment {
    let mut other = Deployment::empty();
    other.topic = fixture.expand(topic);
    other
}

/// Stores retries that became due twenty minutes ago.
fn store_retries(fixture: &Deployment, count: usize) {
    let due = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() - 1_200_000;
    let headers = vec![("__zms.retry.due".to_owned(), Some(due.to_string().into_bytes()))];
    let retry = PlainRecord { headers, ..PlainRecord::text("key", "failed") };
    write_records(fixture.source(), &fixture.expand("retry.$T"), 2, &vec![retry; count]);
}

#[track_caller]
fn assert_diagnosed(fixture: &Deployment, report: &Value, severity: &str, words: &str) {
    assert_found(report, severity, &fixture.expand("group $T"), &fixture.expand(words));
}

fn doctor(fixture: &Deployment) -> Value {
    fixture.run("doctor --topic $T -o json").json()
}

fn apply(fixture: &Deployment, options: &str, file: &str) -> Exited {
    let line = format!("apply - {options}");
    fixture.operator.feed(&line.split_whitespace().collect::<Vec<_>>(), &fixture.expand(file))
}

#[test]
fn one_command_sets_up_both_topics_to_suit_the_groups_topic() {
    let options = "--replication 2 --config min.insync.replicas=1 --config max.message.bytes=1020000 \
                   --config cleanup.policy=compact --config retention.ms=864000000";
    let fixture = Deployment::new(Shared::replicated(), Shared::get().b(), options);
    fixture.done("topic set $T --standby b");
    let add = "group add $T --topic $T --retries --dead-letters";
    assert_contains(
        &fixture.run(add).expect(0).stderr,
        &fixture.expand("done: create the retry topic retry.$T"),
    );

    assert_links(&fixture, [Some("retry.$T"), Some("dlq.$T")]);
    let settings = "cleanup.policy=delete max.message.bytes=1024096 min.insync.replicas=1 retention.bytes=-1";
    for (topic, partitions, retention) in [("retry.$T", 18, 864_000_000_u64), ("dlq.$T", 1, 2_592_000_000)] {
        let created = about(&fixture, topic);
        assert_eq!(created.replicas(fixture.source()), vec![2; partitions]);
        assert_eq!(
            created.overrides(fixture.source()).join(" "),
            format!("{settings} retention.ms={retention}")
        );
        assert_eq!(created.replicas(fixture.target()).len(), partitions);
        assert_eq!(show(&fixture, &format!("topic show {topic}"))["standby"], "b");
    }
    assert_eq!(show(&fixture, "group show retry.$T")["topic"], fixture.expand("retry.$T"));
    for line in [add, "group set $T --dead-letters --retries"] {
        assert_eq!(fixture.run(line).expect(0).stderr, "", "{line}");
    }
    reports(&fixture, "group add $T --topic $T --retries --suspend", 4, "already exists");
}

#[test]
fn a_topic_that_cannot_serve_is_refused_before_anything_is_written() {
    let fixture = deployment("");
    reports(&fixture, "group add $T --topic $T --retries --broadcast", 2, "cannot have a retry topic");
    reports(&fixture, "group add $T --topic $T --retries --dead-letters $T", 2, "its own dead letters");
    reports(&fixture, "group add $T --topic $T --dead-letters retry.$T", 2, "name of the retry topic");
    reports(&fixture, "group add a:b --topic $T --retries", 2, "invalid name");
    assert_eq!(about(&fixture, "retry.$T").replicas(fixture.source()).len(), 0);
    fixture.done("group add $T --topic $T");
    let advice = fixture.run("topic add retry.$T --cluster a").expect(0).stderr;
    assert_contains(&advice, &fixture.expand("`zmsctl group set $T --retries`"));
    fixture.done("topic remove retry.$T");

    let set = "group set $T --dead-letters --retries";
    fixture.done("topic create retry.$T --cluster a --partitions 3");
    write_records(fixture.source(), &fixture.expand("retry.$T"), 0, &[PlainRecord::text("key", "own")]);
    reports(&fixture, set, 5, "has records on cluster a and is not registered");
    fixture.done("topic add retry.$T --cluster a");
    reports(&fixture, set, 5, "its records are not retries");
    fixture.done("group add retry.$T --topic retry.$T");
    assert!(!doctor(&fixture).to_string().contains("retry"), "the topic is an application's");
    fixture.done("group remove retry.$T");
    fixture.done("topic create other-$T --cluster a --partitions 1 --register");
    fixture.done("group add other-$T --topic other-$T");
    let borrow = "group set $T --dead-letters other-$T";
    reports(&fixture, borrow, 5, "consumes it");
    write_records(fixture.source(), &fixture.expand("other-$T"), 0, &[PlainRecord::text("key", "own")]);
    reports(&fixture, borrow, 5, "its records are not dead letters");
    fixture.done("group set $T --dead-letters False");

    let record = r#"{"schema":1,"id":"m1","phase":"prepare","from":"a","to":"b"}"#;
    fixture.operator.with_registry(async |registry| {
        let path = fixture.expand("/zms/migration/$T");
        let version = registry.read(&path).await.unwrap().unwrap().version;
        registry.set(&path, record.into(), version).await.unwrap();
    });
    reports(&fixture, "group set $T --dead-letters", 5, "is being migrated");
    assert_links(&fixture, [None, None]);
    assert_eq!(about(&fixture, "dlq.$T").replicas(fixture.source()).len(), 0);
}

#[test]
fn a_deployment_made_by_hand_is_diagnosed_and_adopted() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    let unsuitable = "--partitions 3 --config cleanup.policy=compact --config retention.ms=60000";
    fixture.done(&format!("topic create retry.$T --cluster a --register {unsuitable}"));
    fixture.done("group add retry.$T --topic retry.$T");
    store_retries(&fixture, 4);
    let _member_without_the_option = fixture.consume("$T");

    let report = doctor(&fixture);
    assert_diagnosed(
        &fixture,
        &report,
        "warning",
        "has the retry topic retry.$T, which its entry does not name",
    );
    assert_diagnosed(
        &fixture,
        &report,
        "warning",
        "4 waiting retries in retry.$T, which none of its members reads",
    );
    assert_diagnosed(&fixture, &report, "error", "retry.$T is compacted");
    assert_diagnosed(&fixture, &report, "error", "retry.$T has a retention of 60s");
    assert_diagnosed(&fixture, &report, "warning", "retry.$T has 3 of 18 partitions");
    reports(&fixture, "group remove retry.$T", 5, "group $T has 4 waiting retries");

    let refusal = reports(&fixture, "group set $T --retries", 5, "is compacted").stderr;
    assert_links(&fixture, [None, None]);
    for remedy in refusal.split('`').filter_map(|part| part.strip_prefix("zmsctl topic alter")) {
        fixture.done(&format!("topic alter {remedy}"));
    }
    let adopted = fixture.run("group set $T --retries").expect(0).stderr;
    assert_contains(&adopted, "3 of 18 partitions");
    assert_contains(&adopted, &fixture.expand("restart the consumers of $T"));
    assert_links(&fixture, [Some("retry.$T"), None]);
}

#[test]
fn no_edit_strands_waiting_retries_or_breaks_a_link_unnoticed() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T --retries --dead-letters failed.$T");
    for topic in ["$T", "retry.$T"] {
        let report = show(&fixture, &format!("doctor --topic {topic}"));
        let mut findings = report["findings"].as_array().unwrap().iter();
        assert!(findings.all(|it| it["found"] == "has a single replica"), "{report:#}");
    }
    fixture.done("topic add other --cluster a");

    store_retries(&fixture, 4);
    assert_diagnosed(
        &fixture,
        &doctor(&fixture),
        "warning",
        "4 waiting retries in retry.$T, the most overdue by",
    );
    for line in [
        "group set $T --retries false",
        "group set $T --broadcast",
        "group set $T --topic other",
        "group remove $T",
        "group set retry.$T --topic other",
        "group remove retry.$T",
        "topic remove retry.$T",
    ] {
        reports(&fixture, line, 5, "4 waiting retries");
    }
    reports(&fixture, "topic remove failed.$T", 5, "is the dead-letter topic of group $T");
    assert_contains(&fixture.run("topic delete failed.$T --yes").expect(5).stdout, "in use by group");
    assert_contains(
        &apply(&fixture, "", "[groups.$T]\ntopics = ['$T']").expect(5).stdout,
        "4 waiting retries",
    );
    assert_links(&fixture, [Some("retry.$T"), Some("failed.$T")]);

    reports(&fixture, "group remove retry.$T --force", 0, "4 waiting retries");
    fixture.done("topic alter failed.$T --config cleanup.policy=compact --accept-loss");
    let report = doctor(&fixture);
    assert_diagnosed(&fixture, &report, "error", "group retry.$T, which reads its retries, is missing");
    assert_diagnosed(&fixture, &report, "error", "failed.$T is compacted");
    fixture.done("topic alter failed.$T --config cleanup.policy=delete");
    fixture.done("group set $T --retries --dead-letters");
    assert_links(&fixture, [Some("retry.$T"), Some("failed.$T")]);

    let java = "/zms/consumergroup/$T/10.0.0.1||java||1.0||2024-05-01T10:00:00||1";
    fixture.register(java, "");
    let report = fixture.run("doctor --topic retry.$T -o json").json();
    assert_diagnosed(&fixture, &report, "warning", "which none of its members reads");
    assert_contains(&report.to_string(), "Java consumers do not read a retry topic");
    fixture.register(java, r#"{"proto":5,"role":"member","deadLetterTopic":"elsewhere"}"#);
    let report = fixture.run("doctor --topic retry.$T -o json").json();
    assert_diagnosed(
        &fixture,
        &report,
        "warning",
        "dead-letter topic elsewhere, but its entry names failed.$T",
    );
    fixture.unregister(java);

    let reset = reports(&fixture, "group reset-offsets $T --to latest", 0, "also has 4 waiting retries");
    fixture.paste(&reset.stderr).expect(0);
    fixture.done("group set $T --retries false --dead-letters false");
    assert_links(&fixture, [None, None]);
}

#[test]
fn a_file_sets_up_and_restores_the_links() {
    let fixture = Deployment::between(Operator::with_clusters(), Shared::get().a(), Shared::get().b());
    let file = "[topics.$T]\ncluster = 'a'\nstandby = 'b'\npartitions = 2\n\
                [groups.$T]\ntopics = ['$T']\nretries = true\ndead_letters = 'failed.$T'\n";
    let plan = apply(&fixture, "--plan", file).expect(0).stdout;
    for step in
        ["create the retry topic retry.$T", "register group retry.$T", "give topic failed.$T the standby b"]
    {
        assert_contains(&plan, &fixture.expand(step));
    }
    assert_eq!(about(&fixture, "retry.$T").replicas(fixture.source()).len(), 0);
    apply(&fixture, "--plan", &format!("{file}broadcast = true")).expect(21);
    apply(&fixture, "", file).expect(0);
    assert_links(&fixture, [Some("retry.$T"), Some("failed.$T")]);
    assert_eq!(about(&fixture, "retry.$T").replicas(fixture.target()).len(), 18);
    apply(&fixture, "--plan --exit-code", file).expect(0);

    store_retries(&fixture, 1);
    let exported = fixture.done("export");
    let keys = fixture.expand("retries = \"retry.$T\"\ndead_letters = \"failed.$T\"\n");
    assert_contains(&exported, &keys);
    let by_previous_release = exported
        .replace(&keys, "extra = '{\"retryTopic\":\"retry.$T\",\"deadLetterTopic\":\"failed.$T\"}'\n");
    for (options, backup) in [("", &exported), ("--no-broker-checks", &by_previous_release)] {
        let restored = about(&fixture, "$T");
        apply(&restored, options, backup).expect(0);
        assert_eq!(restored.done("export"), exported);
    }
}
