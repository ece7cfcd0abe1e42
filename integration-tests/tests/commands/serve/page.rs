//! The page in a browser, used with the keyboard alone.

use std::{io::Write, process::Stdio, time::Duration};

use serde_json::json;
use zms_integration_tests::{
    cli::{Background, Operator, Repeating, Server, assert_contains, assert_found},
    deployment::Deployment,
    services::{KafkaCluster, Shared},
    wait::{TIMEOUT, await_that},
};
use zms_sdk_client::registry::port::{Op, Registry};

use super::browser::Browser;

/// Markup that would run a script, in a form that fits into the name of a znode.
const MARKUP: &str = r#""><img src=x onerror=alert(1)>"#;

#[test]
fn the_page_shows_a_blocked_migration_and_keeps_names_as_text() {
    let Some(browser) = Browser::start() else { return };
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let topic = &fixture.topic;
    fixture.done("group add $T --topic $T");
    fixture.produce("one\ntwo\nthree\n");
    // This producer never acknowledges, which blocks the migration.
    let silent = format!("/zms/topic/{topic}/10.0.0.1||{MARKUP}\u{202e}||1||2024-05-01T10:00:00||7");
    fixture.operator.create_nodes(&[(&silent, r#"{"proto":5,"role":"producer"}"#)]);
    let _migration = fixture.start("");
    fixture.await_status(|status| status["phase"] == "prepare");
    fixture.operator.create_nodes(&[(&format!("/zms/topic/{MARKUP}"), "{")]);

    let (operator, zookeeper) = fixture.operator.via_proxy();
    let server = Server::start(&operator);
    let assert_text_only = || assert_eq!(browser.evaluate("document.querySelectorAll('main img').length"), 0);
    browser.open(&server.url);
    browser.await_text(".card:first-child .badge", "up");
    browser.await_text(".blocker", MARKUP);
    browser.await_text(".phases [aria-current]", "prepare");
    browser.await_text("figcaption", "a 3");
    browser.await_true("[...document.querySelectorAll('.plot .line')].some(it => it.getBBox().width > 0)");
    assert_text_only();

    browser.select("Clients");
    browser.await_text("td", &format!("{MARKUP}\\u202e"));
    assert_text_only();
    browser.select(topic);
    browser.await_text("h2", &format!("Topic {topic}"));
    browser.await_text("td", "migration: prepare");
    browser.select("Findings");
    browser.await_text("article", &format!("topic {MARKUP}"));
    assert_text_only();
    browser.open(&format!("{}#group?name={MARKUP}", server.url));
    browser.await_text("h2", &format!("Group {MARKUP}"));
    assert_text_only();
    browser.open(&format!("{}#group?name={topic}", server.url));
    browser.await_text("figcaption", &format!("{topic} 3"));

    let background = || browser.evaluate("getComputedStyle(document.body).backgroundColor");
    browser.prefer("light");
    let light = background();
    browser.prefer("dark");
    assert_ne!(background(), light);
    browser.select("◐");
    assert_eq!(background(), light);
    browser.assert_no_errors();

    zookeeper.cut();
    browser.await_text("#alerts", "ZooKeeper is unreachable");
    browser.await_text(".stale .heading", "stale");
    browser.await_text(".stale td", topic);
    server.process.stop().expect(0);
    browser.await_text("#alerts", "zmsctl serve does not answer");
    browser.await_text(".offline td", topic);
}

#[test]
fn the_page_shows_a_drain_as_one_job_and_misses_its_coordinator() {
    let Some(browser) = Browser::start() else { return };
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("topic create $T-idle --cluster a --partitions 1 --register");
    fixture.done("group add $T-job --topic $T");
    fixture.produce("unread\n");
    let mut drain = fixture
        .background("cluster drain a --to b --accept-unregistered-topics --accept-restarts --wait 60s");
    let server = Server::start(&fixture.operator);

    browser.open(&server.url);
    browser.await_text(".drain", "1 of 2 topics migrated, 1 in progress, 0 not started");
    browser.await_true("document.querySelector('.drain progress').position === 0.5");
    browser.await_text(".drain .owner", "zmsctl cluster drain a --to b");
    browser.await_text(".drain .blocker", &fixture.expand("$T: group $T-job"));
    assert_contains(&fixture.run("cluster remove b --force").expect(5).stderr, "is being migrated");

    drain.kill();
    browser.await_text(".drain .owner", "no coordinator");
    browser.select("Migrations");
    browser.await_text(".owner", &fixture.expand("zmsctl migrate resume $T"));
    browser.assert_no_errors();
    server.await_metrics(&fixture.expand(r#"zmsctl_migration_coordinators{topic="$T"} 0"#));
    let report = fixture.run("doctor --topic $T -o json").json();
    assert_found(&report, "warning", &fixture.expand("topic $T"), "no coordinator is running it");
    assert_found(&report, "warning", "cluster a", "has an unfinished drain");
}

#[test]
fn the_page_follows_a_failover() {
    let Some(browser) = Browser::start() else { return };
    let source = KafkaCluster::builder().proxied().start().unwrap();
    let fixture = Deployment::between(Operator::new(), &source, Shared::get().b());
    let topic = &fixture.topic;
    fixture.done(&format!("cluster add a --bootstrap {}", source.bootstrap()));
    fixture.done(&format!("cluster add b --bootstrap {}", fixture.target().bootstrap()));
    fixture.create(&source, "--cluster a --register");
    fixture.done("topic set $T --standby b");

    let server = Server::start(&fixture.operator);
    browser.open(&server.url);
    browser.await_text(".count", "1 unprotected");
    browser.await_text("small", "(this process)");

    // Without a producer, a broker that stalls while the page loads causes no failover.
    let mut producer = Background::start(fixture.operator.command(&["produce", topic]).stdin(Stdio::piped()));
    let mut input = producer.input();
    let _traffic = Repeating::every(Duration::from_millis(100), move || drop(input.write_all(b"x\n")));
    server.await_json("/api/topics", |page| page["rows"][0]["rate"].as_f64() > Some(0.0));
    browser.await_text(".count", "1 protected");

    source.broker(0).proxy().unwrap().cut();
    browser.await_text("#alerts", "Cluster a is down.");
    browser.await_text(".count", "1 draining");
    browser.await_text(".events", topic);
    browser.await_text("article", "forced");
    browser.await_text("tbody td:nth-child(2)", "b");
    browser.await_text("body", "cluster a did not respond");
    assert_eq!(browser.evaluate("/librdkafka|Local: /.test(document.body.innerText)"), false);
    browser.assert_no_errors();
    let state = format!(r#"zmsctl_topic_failover{{topic="{topic}",cluster="b","#);
    await_that("the metrics have the state", || server.get("/metrics").body.contains(&state));
}

#[test]
#[ignore = "slow: ./dev test long"]
fn ten_thousand_topics_are_searched_sorted_and_paged() {
    let Some(browser) = Browser::start() else { return };
    let operator = Operator::with_clusters();
    operator.done(&["topic", "add", "topic-0000", "--cluster", "a"]);
    operator.with_registry(async |registry| {
        let numbers: Vec<_> = (1..10_000).collect();
        for numbers in numbers.chunks(500) {
            let create = numbers.iter().map(|number| Op::Create {
                path: format!("/zms/topic/topic-{number:04}"),
                data: json!({ "schema": 1, "cluster": if number % 4 == 3 { "b" } else { "a" } })
                    .to_string()
                    .into(),
            });
            registry.commit(create.collect()).await.unwrap();
        }
    });
    let server = Server::spawn(&mut operator.command(&["serve", "-o", "json", "--listen", "127.0.0.1:0"]));
    // An unoptimised build needs several seconds of CPU time for the first sample.
    server.await_json_within("/api/status", TIMEOUT * 5, |status| status["counts"]["topics"] == 10_000);
    let first_row = "tbody tr:first-child";

    browser.open(&format!("{}#topics", server.url));
    browser.await_text(".range", "1–50 of 10,000");
    assert_eq!(browser.evaluate("document.querySelectorAll('tbody tr').length"), 50);
    browser.select("Next");
    browser.await_text(first_row, "topic-0050");
    assert_eq!(browser.evaluate("document.activeElement.innerText"), "Next", "a refresh keeps the focus");
    browser.press("/topic-77");
    browser.await_text(".range", "1–50 of 100 (10,000 in all)");
    browser.select("Cluster");
    browser.await_text("[aria-sort=ascending]", "Cluster");
    browser.select("Cluster");
    browser.await_text(first_row, "topic-7703");
    browser.select("b");
    browser.await_text(".range", "1–50 of 2,500");
    browser.assert_no_errors();
}
