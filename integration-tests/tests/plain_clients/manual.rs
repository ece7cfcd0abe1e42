//! Follows the manual's page on plain clients. No group is imported.

use std::time::Duration;

use serde_json::Value;
use zms_integration_tests::{
    cli::{Server, assert_contains, check},
    deployment::Deployment,
    documents::scripts,
    wait::{await_that, retry},
};

use crate::programs::{Load, PATIENCE, Program, clusters, orders};

const INTERNAL: &str = "counter-totals-changelog counter-totals-repartition";

/// Runs a command of the page. On the way `back`, the clusters swap their roles.
fn paste(fixture: &Deployment, line: &str, is_back: bool) {
    assert_contains(&scripts("docs/plain-clients.md").concat(), &format!("zmsctl {line}"));
    let line = if is_back {
        line.replace("--to b", "--to a").replace("--cluster a", "--cluster b")
    } else {
        line.to_owned()
    };
    fixture.background(&line).wait_within(PATIENCE).expect(0);
}

fn wait(fixture: &Deployment, arguments: &str) -> Value {
    let command = fixture.background(&format!("migrate wait orders {arguments} --timeout 3m -o json"));
    command.wait_within(PATIENCE).expect(0).json()[0].take()
}

fn hand_over(fixture: &Deployment, program: &mut Program) {
    let status = wait(fixture, program.group);
    if status["remedy"].as_str().unwrap().contains("group.protocol=classic") {
        program.argument = "classic";
    }
    program.restart(status["restart"]["bootstrap"].as_str().unwrap());
}

/// Starts the sink and a consumer on `a`. The job has run there once.
fn readers(fixture: &Deployment) -> [Program; 3] {
    let mut programs = [Program::sink(), Program::reader("audit"), Program::reader("nightly")];
    for program in &programs[1..] {
        fixture.run_job(fixture.source(), program.group, "orders");
    }
    for program in &mut programs[..2] {
        program.restart(&fixture.source().bootstrap());
    }
    programs
}

fn move_state(fixture: &Deployment, counter: &mut Program, is_back: bool) {
    paste(fixture, "migrate wait orders counter --until drained", false);
    fixture.expect_state("counter", "readingSource");
    counter.stop();
    for topic in INTERNAL.split(' ').filter(|_| !is_back) {
        paste(fixture, &format!("topic add {topic} --cluster a"), false);
    }
    paste(fixture, &format!("topic migrate {INTERNAL} --to b --copy-history"), is_back);
    hand_over(fixture, counter);
}

#[test]
fn four_programs_get_each_record_once_through_a_migration_the_way_back_and_a_retirement() {
    let clusters = clusters(|builder| builder);
    let fixture = orders(&clusters);
    let mut readers = readers(&fixture);
    let mut counter = Program::counter("classic");
    counter.restart(&clusters[0].bootstrap());
    let load = Load::start(&fixture);
    for program in readers[..2].iter().chain([&counter]) {
        program.repeats_up_to(10);
    }
    let plan = fixture.run("topic migrate orders --to b --plan").expect(5).stdout;
    assert_contains(&plan, "counter-totals-changelog");

    for (source, is_back) in clusters.iter().zip([false, true]) {
        paste(&fixture, "topic migrate orders --to b --accept-restarts", is_back);
        load.await_more();
        fixture.expect_state("nightly", "readingSource");
        readers[2].restart(&source.bootstrap());
        for program in &mut readers {
            hand_over(&fixture, program);
        }
        move_state(&fixture, &mut counter, is_back);
        paste(&fixture, "migrate wait orders --until moved --timeout 10m", false);
        for topic in INTERNAL.split(' ') {
            paste(
                &fixture,
                &format!("topic retire {topic} --cluster a --accept-auto-creation --yes"),
                is_back,
            );
        }
        readers[2].stop();
        load.await_more();
    }
    paste(&fixture, "topic retire orders --cluster a --accept-auto-creation --yes", true);
    readers[2].restart(&clusters[0].bootstrap());
    let last = load.stop();
    for program in readers.iter_mut().chain([&mut counter]) {
        program.repeats_up_to(last);
        program.stop();
        assert_eq!(program.repeats_up_to(last), 0, "{}", program.group);
    }
}

#[test]
fn three_programs_miss_nothing_through_a_failover_and_a_failback() {
    let clusters = clusters(|builder| builder);
    let fixture = orders(&clusters);
    fixture.done("topic set orders --standby b");
    let [mut sink, mut audit, mut job] = readers(&fixture);
    let load = Load::start(&fixture);
    sink.repeats_up_to(10);
    audit.repeats_up_to(10);
    let mut serve =
        fixture.operator.command(&["serve", "-o", "json", "--listen", "127.0.0.1:0", "--every", "1s"]);
    let server = Server::spawn(serve.args(["--failback-after", "1s", "--cool-down", "0s"]));
    server.await_metrics(r#"state="protected""#);
    await_that("the controller has found the sink", || {
        fixture.node("/zms/migration/orders/p-connect-lake").is_some()
    });

    clusters[0].kill();
    // Only this consumer restarts during the outage.
    await_that("it has start offsets", || !fixture.plain_group("audit")["restart"].is_null());
    load.await_more();
    audit.restart(fixture.expect_state("audit", "unknown")["restart"]["bootstrap"].as_str().unwrap());
    clusters[0].restart().unwrap();
    let is_held =
        |page: &Value| page["rows"][0]["failoverReason"].as_str().is_some_and(|it| it.contains("would miss"));
    server.await_json_within("/api/topics", PATIENCE, is_held);
    server.await_metrics(r#"state="unprotected"} 1"#);
    server.await_metrics(r#"zmsctl_plain_group{topic="orders",group="nightly",state="readingSource"} 1"#);

    job.restart(&clusters[0].bootstrap());
    hand_over(&fixture, &mut sink);
    hand_over(&fixture, &mut job);
    wait(&fixture, "connect-lake nightly --until moved");
    let is_on_b = || (fixture.plain_group("audit")["cluster"] == "b").then_some(()).ok_or(());
    retry(PATIENCE, Duration::from_secs(1), is_on_b).unwrap();
    paste(&fixture, "topic migrate orders --to a --accept-restarts", false);
    load.await_more();
    let last = load.stop();
    for program in [&mut sink, &mut audit, &mut job] {
        hand_over(&fixture, program);
        program.repeats_up_to(last);
    }
    wait(&fixture, "--until moved");
}

#[test]
fn an_application_with_the_streams_protocol_is_judged_by_its_offsets() {
    let clusters = clusters(|builder| builder);
    let fixture = orders(&clusters);
    let mut counter = Program::counter("streams");
    counter.restart(&clusters[0].bootstrap());
    let load = Load::start(&fixture);
    counter.repeats_up_to(10);
    let plan = || fixture.run("topic migrate orders --to b --plan -o json").json();
    // Until its first commit, it blocks the migration as a share group.
    await_that("the application has committed", || plan().to_string().contains("plain group counter"));
    check(&plan(), "block", "plain group counter");
    fixture.done("topic create other --cluster a --partitions 1 --register");
    fixture.done("produce other x");
    fixture.done("topic migrate other --to b --copy-history");
    fixture.done("topic retire other --cluster a --accept-auto-creation --yes");

    paste(&fixture, "topic migrate orders --to b --accept-restarts", false);
    move_state(&fixture, &mut counter, false);
    assert_eq!(counter.repeats_up_to(load.stop()), 0);
    wait(&fixture, "--until moved");

    // The application loses its offsets on `a` with these topics, and then looks like a share group.
    fixture.done("topic create unrelated --cluster a --partitions 1 --register");
    fixture.done("produce unrelated x");
    for topic in ["orders", "counter-totals-repartition", "counter-totals-changelog"] {
        fixture.done(&format!("topic retire {topic} --cluster a --accept-auto-creation --yes"));
    }
    fixture.done("topic migrate unrelated --to b --copy-history");
    fixture.done("topic retire unrelated --cluster a --accept-auto-creation --yes");
}
