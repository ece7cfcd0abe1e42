//! A group's waiting retries and dead letters in `group lag`, on the page and in the metrics.

use std::{collections::BTreeSet, time::SystemTime};

use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{QUICK, Server, assert_contains, letter, row},
    deployment::Deployment,
    kafka::{PlainRecord, write_records},
    services::Shared,
    wait::await_that,
};

use super::browser::Browser;

const MINUTE_MS: i64 = 60_000;

/// Returns a retry that is due in this many minutes.
fn retry(topic: &str, minutes: i64) -> PlainRecord {
    let now_ms = i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let due = (now_ms + minutes * MINUTE_MS).to_string();
    let fields = [
        ("cluster", "a"),
        ("topic", topic),
        ("partition", "0"),
        ("offset", "0"),
        ("attempts", "1"),
        ("due", &due),
    ];
    let headers = fields.map(|(name, value)| (format!("__zms.retry.{name}"), Some(value.into())));
    PlainRecord { headers: headers.into(), ..PlainRecord::text("k", "retry") }
}

/// Returns the waiting retries, the whole hours by which one is overdue, and the dead letters.
fn figures(row: &Value) -> Value {
    let hours = row["overdueMs"].as_i64().map(|ms| ms / (60 * MINUTE_MS));
    json!([row["waitingRetries"], hours, row["deadLetters"]])
}

#[track_caller]
fn lag(fixture: &Deployment, arguments: &str) -> Value {
    fixture.run(&format!("group lag {arguments} -o json")).expect(0).json()[0].clone()
}

/// Returns the name and the label names of each series of a group in `text`.
fn series(text: &str) -> BTreeSet<(&str, Vec<&str>)> {
    let series = text.lines().filter_map(|line| line[line.find("zmsctl_group_retr")?..].split_once('{'));
    let series = series.map(|(name, labels)| {
        let labels = labels.split(',').filter_map(|label| Some(label.split_once('=')?.0));
        // Prometheus adds this label.
        (name, labels.filter(|label| *label != "instance").collect())
    });
    series.collect()
}

#[test]
fn a_stopped_groups_failed_messages_appear_on_every_surface() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let a = fixture.source();
    let topic = &fixture.topic;
    let retries = fixture.expand("retry.$T");
    let shared = fixture.expand("$T-failed");
    fixture.done("group add $T --topic $T --retries --dead-letters $T-failed");
    fixture.done("group add $T-audit --topic $T --dead-letters $T-failed");
    fixture.done("group add $T-plain --topic $T");
    assert_eq!(figures(&lag(&fixture, "$T")), json!([0, 0, 0]));
    let server = Server::start(&fixture.operator);
    let await_row = |holds: &dyn Fn(&Value) -> bool| {
        server.await_json(&format!("/api/groups?group={topic}"), |page| holds(&page["rows"][0]))
    };

    // The oldest retry has been handled, and the most overdue one is behind one that is not due.
    write_records(a, &retries, 3, &[retry(topic, -600)]);
    fixture.done("group reset-offsets retry.$T --to latest");
    write_records(a, &retries, 3, &[retry(topic, 60), retry(topic, -130)]);
    write_records(a, &retries, 17, &[retry(topic, -1)]);
    let own = |payload| letter(topic, topic, "k", payload);
    let audit = letter(topic, &fixture.expand("$T-audit"), "k", "theirs");
    write_records(a, &shared, 0, &[own("1"), audit, PlainRecord::text("k", "not a letter"), own("2")]);

    let printed = fixture.run("group lag $T").expect(0).stderr;
    assert_contains(&printed, &format!("waiting retries in {retries}: 3, overdue by up to 2h 1"));
    assert_contains(&printed, &format!("unreplayed dead letters in {shared}: 2\n"));
    let all = fixture.run("group lag * -o json").expect(0).json();
    let of = |group| figures(row(&all, "group", &fixture.expand(group)));
    let expected = json!([[3, 2, 2], [0, 0, 1], [0, 0, 0], [0, 0, 0]]);
    assert_eq!(json!(["$T", "$T-audit", "$T-plain", "retry.$T"].map(of)), expected);
    assert_contains(&fixture.done("group lag $T*"), "RETRIES");

    await_row(&|row| figures(row) == json!([3, 2, 2]));
    let sample =
        |name: &str, value: &str| format!("\nzmsctl_group_{name}{{group=\"{topic}\",cluster=\"a\"}} {value}");
    let exposed = server.await_metrics(&sample("waiting_retries", "3\n"));
    for (name, value) in [("retry_overdue_seconds", "7"), ("dead_letters", "2\n")] {
        assert_contains(&exposed, &sample(name, value));
    }
    assert_eq!(series(include_str!("../../../../deploy/prometheus/alerts_test.yml")), series(&exposed));
    if let Some(browser) = Browser::start() {
        browser.open(&server.url);
        browser.await_text("h2", "Groups with retries or dead letters");
        browser.await_text(".badge.bad", "2 h");
        browser.open(&format!("{}#group?name={topic}", server.url));
        browser.await_text("p", &format!("failed messages in {retries}, {shared}"));
        browser.await_text("h2", &format!("Dead letters in {shared}"));
        browser.assert_no_errors();
    }

    // The server follows a replay and new records, and reads only the first retries of a long partition.
    assert_contains(&fixture.run("dlq replay $T --max 1 --force").expect(0).stderr, "replayed 1 letter");
    await_row(&|row| row["deadLetters"] == 1);
    write_records(a, &shared, 0, &[own("3"), own("4")]);
    write_records(a, &retries, 0, &vec![retry(topic, -190); 1001]);
    await_row(&|row| figures(row) == json!([1004, 3, 3]) && row["lowerBounds"] == json!(["overdueMs"]));
    fixture.done("group set retry.$T --suspend");
    server.await_metrics(&sample("retries_suspended", "1\n"));

    let _dead = fixture.disconnect("a");
    await_row(&|row| figures(row) == json!([null, null, null]) && row["countProblems"][0].is_string());
    let exposed = server.await_metrics(&sample("retries_unknown", "1\n"));
    assert!(!exposed.contains(&sample("waiting_retries", "")), "{exposed}");
}

#[test]
fn the_figures_of_topics_that_were_made_by_hand_hold_through_migrations() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let a = fixture.source();
    let b = fixture.target();
    let topic = &fixture.topic;
    let retries = fixture.expand("retry.$T");
    let letters = fixture.expand("dlq.$T");
    for group in ["$T", "$T-app"] {
        fixture.done(&format!("group add {group} --topic $T"));
        fixture.done(&format!("topic create retry.{group} --cluster a --partitions 2 --register"));
        fixture.done(&format!("group add retry.{group} --topic retry.{group}"));
    }
    fixture.done("topic create dlq.$T --cluster a --partitions 1 --register");

    // An application's own topic does not count.
    write_records(a, &fixture.expand("retry.$T-app"), 0, &[PlainRecord::text("k", "its own")]);
    let app = lag(&fixture, "$T-app");
    assert_eq!(json!([app["retryTopic"], app["waitingRetries"]]), json!([null, 0]));

    // The service has been rolled back: its group runs and has no lag, but nothing reads its retries.
    write_records(a, &retries, 1, &vec![retry(topic, -70); 10]);
    let own = |payload| letter(topic, topic, "k", payload);
    write_records(a, &letters, 0, &[own("1"), own("2")]);
    let member = fixture.consume(topic);
    let stranded = lag(&fixture, "$T");
    assert_eq!(json!([stranded["lag"], figures(&stranded)]), json!([0, [10, 1, 2]]));
    drop(member);

    // A copied record counts once, and so does one on either side of a migration that waits for its reader.
    fixture.done(&format!("topic migrate dlq.$T --to b --copy-history {QUICK}"));
    write_records(b, &letters, 0, &[own("3")]);
    let _migration = fixture.background(&format!("topic migrate retry.$T --to b --copy-history {QUICK}"));
    await_that("the retry topic is on b", || {
        fixture.run("topic show retry.$T -o json").expect(0).json()["cluster"] == "b"
    });
    write_records(b, &retries, 0, &[retry(topic, 5)]);
    assert_eq!(figures(&lag(&fixture, "$T")), json!([11, 1, 3]));
    assert_eq!(fixture.run("dlq replay $T --dry-run -o json").expect(0).json_lines().len(), 3);

    let _dead = fixture.disconnect("b");
    let partial = lag(&fixture, "$T --wait 6s");
    assert_eq!(figures(&partial), json!([10, 1, 2]));
    assert_eq!(partial["lowerBounds"], json!(["waitingRetries", "overdueMs", "deadLetters"]));
    assert_contains(partial["countProblems"][0].as_str().unwrap(), "cluster b");
}

#[test]
fn records_that_may_not_be_read_are_unknown() {
    let guarded = Shared::authorized();
    let fixture = Deployment::new(guarded, Shared::get().b(), "");
    let topic = &fixture.topic;
    fixture.done("group add $T --topic $T --retries --dead-letters");
    write_records(guarded, &fixture.expand("retry.$T"), 0, &[retry(topic, -70)]);
    write_records(guarded, &fixture.expand("dlq.$T"), 0, &[letter(topic, topic, "k", "1")]);
    let allow = |right: &str| {
        for name in ["$T", "retry.$T", "dlq.$T"] {
            guarded.acls().add(&fixture.expand(&format!("allow $U {right} {name}")));
        }
    };
    allow("Describe topic");
    allow("Describe group");
    let login = "security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN sasl.username=$U \
                 sasl.password=${env:ZMSCTL_TEST_PASSWORD}";
    let login = login.replace(' ', " --property ");
    fixture.done(&format!("cluster set a --force --bootstrap {} --property {login}", guarded.bootstrap()));

    // A denied read does not last until the timeout, which is longer than the test waits.
    let denied = lag(&fixture, "$T --wait 1h");
    assert_eq!(figures(&denied), json!([1, null, null]), "{denied}");
    allow("Read topic");
    await_that("the records are read", || figures(&lag(&fixture, "$T")) == json!([1, 1, 1]));
}
