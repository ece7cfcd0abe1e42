//! A topic's partitions and settings, and a group's lag and dead letters.

use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{Server, assert_contains, letter, migrate_to},
    deployment::Deployment,
    kafka::write_records,
    services::Shared,
};

use super::browser::Browser;
use crate::{dead_letters::deployment, lag::start_billing};

const MARKUP: &str = "<img src=x onerror=alert(1)>";

fn await_data(server: &Server, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
    server.await_json(path, |detail| !detail["data"].is_null() && holds(&detail["data"]))["data"].clone()
}

#[test]
fn the_page_shows_partitions_settings_lag_and_owners() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "--config retention.ms=7200000");
    let topic = &fixture.topic;
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T x --key k --count 7");
    let server = Server::start(&fixture.operator);

    let partitions = format!("/api/partitions?topic={topic}");
    let described = await_data(&server, &partitions, |data| data["settings"].is_array());
    let second = &described["partitions"][1];
    assert_eq!(json!([second["partition"], second["replicas"], second["inSync"]]), json!([1, 1, 1]));
    assert!(second["leader"].is_string(), "{second}");
    let own = json!({ "name": "retention.ms", "value": "7200000", "shown": "2h", "isOwn": true });
    assert!(described["settings"].as_array().unwrap().contains(&own), "{described}");

    let lag = format!("/api/lag?group={topic}");
    let any =
        |data: &Value, holds: fn(&Value) -> bool| data["partitions"].as_array().unwrap().iter().any(holds);
    await_data(&server, &lag, |data| any(data, |row| row["lag"] == 7 && row["member"].is_null()));
    let _consumer = fixture.consume(topic);
    await_data(&server, &lag, |data| any(data, |row| row["committed"] == 7 && row["member"].is_string()));
    fixture.done("group set $T --suspend");
    await_data(&server, &lag, |data| data["suspend"] == true);
    for invalid in ["/api/lag", "/api/lag?group=a/b", "/api/partitions?group=g"] {
        assert_eq!(server.request(&format!("GET {invalid}"), "localhost").status, 400, "{invalid}");
    }

    if let Some(browser) = Browser::start() {
        browser.open(&format!("{}#topic?name={topic}", server.url));
        browser.await_text("h2", "2 partitions on a");
        browser.await_text("td", "2h");
        browser.open(&format!("{}#group?name={topic}", server.url));
        browser.await_text("th", "Owner");
        browser.await_text("h2", "the group is suspended");
        browser.await_text(".empty", "dead-letter topic is not registered");
        browser.assert_no_errors();
    }

    let _dead = fixture.disconnect("a");
    let stale = server.await_json(&lag, |detail| detail["freshness"]["error"].is_string());
    assert!(stale["freshness"]["stale"] == true && stale["data"]["partitions"].is_array(), "{stale}");
}

#[test]
fn the_page_lists_a_lagging_group_and_says_why_it_lags() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let topic = &fixture.topic;
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T poison --partition 1");
    let _service = start_billing(&fixture, true);
    let blocked = |server: &Server| {
        await_data(server, &format!("/api/lag?group={topic}"), |data| data["causes"][0]["cause"] == "blocked")
    };
    let lag = blocked(&Server::start(&fixture.operator));
    assert!(!lag.to_string().contains("the order has no"), "{lag}");
    let server = Server::spawn(Server::command(&fixture.operator).arg("--show-payloads"));
    blocked(&server);
    assert_eq!(json!([lag["causes"][0]["instance"], lag["causes"][0]["offset"]]), json!(["billing-1", 0]));
    assert!(lag["partitions"][1]["ageMs"].is_u64(), "{lag}");

    if let Some(browser) = Browser::start() {
        browser.open(&server.url);
        browser.await_text("h2", "Groups that lag most");
        browser.open(&format!("{}#group?name={topic}", server.url));
        browser.await_text(".reason", "the order has no <id>");
        browser.await_text("code", &format!("zmsctl topic tail {topic} --from a/1@0 --max 1"));
        browser.assert_no_errors();
    }
}

#[test]
fn dead_letters_show_their_payloads_only_with_the_flag() {
    let fixture = deployment("");
    let topic = &fixture.topic;
    let mut letters: Vec<_> =
        (0..600).map(|number| letter(topic, topic, "ada", &number.to_string())).collect();
    letters.push(letter(topic, topic, "ada", &format!("{MARKUP}\n\tat {}", "x".repeat(5000))));
    letters.push(letter(topic, "another-group", "ada", "foreign"));
    write_records(fixture.source(), &format!("dlq.{topic}"), 0, &letters);
    let path = format!("/api/dead-letters?group={topic}");
    let is_read = |data: &Value| data["letters"].as_array().unwrap().len() == 50;

    let plain = await_data(&Server::start(&fixture.operator), &path, is_read);
    assert!(
        plain["isPartial"] == true && plain["letters"][0]["error"] == "(zmsctl dlq list shows the error)",
        "{plain}"
    );
    assert!(!plain.to_string().contains("onerror") && !plain.to_string().contains(r#""ada""#), "{plain}");

    let server = Server::spawn(Server::command(&fixture.operator).arg("--show-payloads"));
    let shown = await_data(&server, &path, is_read);
    let newest = shown["letters"][0]["payload"].as_str().unwrap();
    assert!(newest.starts_with(MARKUP) && newest.len() < 1100, "{newest}");
    assert_eq!(shown["letters"][1]["payload"], "599");
    if let Some(browser) = Browser::start() {
        browser.open(&format!("{}#group?name={topic}", server.url));
        let id = shown["letters"][0]["id"].as_str().unwrap();
        browser.await_text("summary", id);
        assert_eq!(browser.evaluate("document.querySelector('.letter').offsetHeight < 40"), true);
        browser.select(id);
        browser.await_text(".letter[open] dd", &format!("{MARKUP}\n    at x"));
        assert_eq!(browser.evaluate("document.querySelectorAll('main img').length"), 0);
        browser.open(&server.url);
        browser.await_text("a", "601 unreplayed dead letters");
        browser.assert_no_errors();
    }

    let _dead = fixture.disconnect("b");
    let partial =
        await_data(&server, &path, |data| data["problems"][0].as_str().is_some_and(|it| it.contains("down")));
    assert_contains(partial["problems"][0].as_str().unwrap(), "cluster b");
    assert!(is_read(&partial), "{partial}");
}

#[test]
fn the_page_shows_what_each_cluster_stores_and_what_a_migration_waits_for() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let topic = &fixture.topic;
    fixture.done("produce $T old --partition 0 --count 5");
    migrate_to(&fixture, "b");
    fixture.done("produce $T new --partition 1 --count 2");
    let server = Server::start(&fixture.operator);

    let stored = await_data(&server, &format!("/api/partitions?topic={topic}"), |_| true);
    let second = &stored["partitions"][1];
    assert_eq!(json!([second["start"], second["end"], second["records"]]), json!([0, 2, 2]));
    let copy = |cluster, role, records| json!({ "cluster": cluster, "role": role, "partitions": 2, "records": records });
    assert_eq!(stored["copies"], json!([copy("b", "current", 2), copy("a", "former", 5)]));
    let finished = server.await_json("/api/finished-migrations", |page| page["total"] == 1);
    assert_eq!(finished["rows"], stored["migrations"]);
    if let Some(browser) = Browser::start() {
        browser.open(&format!("{}#topic?name={topic}", server.url));
        browser.await_text("td", "former");
        browser.await_text("h2", "Past migrations");
        browser.open(&format!("{}#migrations", server.url));
        browser.await_text("td", "moved");
        browser.assert_no_errors();
    }

    fixture.done("topic create $T-wide --cluster a --partitions 4 --register");
    fixture.done("group add $T --topic $T-wide");
    for partition in 0..4 {
        fixture.done(&format!("produce $T-wide x --partition {partition} --count 2"));
    }
    let _migration = fixture.background("topic migrate $T-wide --to b");
    server.await_json("/api/migrations", |page| {
        let waits = &page["rows"][0]["waitsFor"];
        waits[0].to_string().contains("8 unread messages in 4 partitions on a") && waits[1].is_null()
    });
}
