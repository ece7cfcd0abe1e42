//! Records that a manual switch leaves on a cluster.

use std::{net::TcpListener, time::Duration};

use zms_integration_tests::{
    child,
    cli::{Exited, Operator, QUICK, assert_contains, check},
    deployment::Deployment,
    kafka::{PlainRecord, commit, write_records},
    services::Shared,
    wait::retry,
};

#[track_caller]
fn run(operator: &Operator, line: &str) -> Exited {
    operator.run_line(line).expect(0)
}

/// Adds a topic and a group on cluster a, and creates the topic on b too.
fn topic_on_both(operator: &Operator) -> String {
    let name = operator.topic_and_group("2");
    run(operator, &format!("topic create {name} --cluster b --partitions 2"));
    for cluster in ["a", "b"] {
        // Waits for the group coordinator.
        run(operator, &format!("group lag {name} --cluster {cluster} --wait 60s"));
    }
    name
}

fn wait_for_no_lag(operator: &Operator, command: &str) {
    let outcome = retry(Duration::from_secs(90), Duration::from_millis(200), || {
        let shown = run(operator, command);
        if shown.stderr.contains(": total lag 0") { Ok(()) } else { Err(shown) }
    });
    outcome.expect("the lag reaches 0");
}

/// The printed commands that recover the records, and the one that skips them.
fn advice(stderr: &str) -> (Vec<&str>, &str) {
    let line = stderr.lines().find(|line| line.starts_with("  do: ")).expect(stderr);
    let mut commands: Vec<_> = line.split('`').filter_map(|part| part.strip_prefix("zmsctl ")).collect();
    let skip = commands.pop().unwrap();
    (commands, skip)
}

#[track_caller]
fn assert_nothing_unread(operator: &Operator) {
    let report = run(operator, "doctor").stdout;
    for finding in ["unread record of", "unread records of", "unread records are unknown"] {
        assert!(!report.contains(finding), "{report}");
    }
}

#[test]
fn a_running_group_handles_the_records_of_a_reverted_switch() {
    let operator = Operator::with_clusters();
    let name = topic_on_both(&operator);
    let consumer = operator.background(&["consume", &name, "--timeout", "100s", "-o", "json"]);
    run(&operator, &format!("produce {name} before"));
    wait_for_no_lag(&operator, &format!("group lag {name}"));
    run(&operator, &format!("topic set {name} --cluster b --force"));
    run(&operator, &format!("produce {name} during --count 3"));

    let warning = run(&operator, &format!("topic set {name} --cluster a --force")).stderr;
    assert!(!warning.contains("warning: group"), "{warning}");
    wait_for_no_lag(&operator, &format!("group lag {name} --cluster b"));
    run(&operator, &format!("produce {name} after"));
    wait_for_no_lag(&operator, &format!("group lag {name}"));
    let payloads: Vec<_> = consumer.stop().json_lines().iter().map(|line| line["payload"].clone()).collect();
    assert_eq!(payloads, ["before", "during", "during", "during", "after"]);
    assert_nothing_unread(&operator);
}

#[test]
fn stopped_group_that_starts_at_latest_recovers_its_records() {
    let operator = Operator::with_clusters();
    let name = topic_on_both(&operator);
    run(&operator, &format!("topic set {name} --cluster b --force"));
    run(&operator, &format!("group set {name} --cluster b --consume-from latest"));
    run(&operator, &format!("produce {name} during --count 2"));
    let still_reading = run(&operator, &format!("topic set {name} --cluster a --force")).stderr;
    assert!(!still_reading.contains("unread"), "{still_reading}");

    let warning = run(&operator, &format!("group set {name} --cluster a")).stderr;
    assert_contains(&warning, "has 2 unread records");
    for command in advice(&warning).0 {
        if command.starts_with("group lag") {
            let handled = run(&operator, &format!("consume {name} --max 2 --timeout 60s")).stdout;
            assert_eq!(handled.matches("during").count(), 2);
        }
        run(&operator, command);
    }
    assert_nothing_unread(&operator);
}

#[test]
fn records_of_a_removed_gray_release_are_reported_until_skipped() {
    let operator = Operator::with_clusters();
    let name = topic_on_both(&operator);
    run(&operator, &format!("topic set {name} --gate-addresses 127.0.0.1 --gate-cluster b"));
    child::run(operator.command(&["produce", &name, "gray"]).env("ZMS_IP", "127.0.0.1")).expect(0);
    let warning = run(&operator, &format!("topic set {name} --no-gate")).stderr;
    assert_contains(&warning, "has 1 unread record of");
    run(&operator, advice(&warning).1);
    assert_nothing_unread(&operator);
}

#[test]
fn unreachable_cluster_is_reported_as_unknown() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    run(&operator, &format!("topic create {name}-other --cluster a --partitions 1 --register"));
    run(&operator, &format!("group set {name} --topic {name} --topic {name}-other"));
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    run(&operator, &format!("cluster add c --bootstrap {} --no-kafka-id", silent.local_addr().unwrap()));
    let switch = |to| run(&operator, &format!("topic set {name} {name}-other --cluster {to} --force"));
    switch("c");
    let expected = &format!("cluster c: unread records are unknown for 1 group ({name}):");
    assert_contains(&switch("a").stderr, expected);
    assert_contains(&run(&operator, &format!("doctor --topic {name} --wait 5s")).stdout, expected);
}

#[test]
fn history_of_a_completed_migration_is_not_reported() {
    let operator = Operator::with_clusters();
    let name = topic_on_both(&operator);
    run(&operator, &format!("produce {name} old --count 3"));
    run(&operator, &format!("group reset-offsets {name} --to latest"));
    run(&operator, &format!("topic migrate {name} --to b --replica-lag 1s --linger 1s"));
    run(&operator, &format!("group add {name}-later --topic {name}"));
    assert_nothing_unread(&operator);

    run(&operator, &format!("group reset-offsets {name} --cluster a --to earliest"));
    assert_contains(&run(&operator, "doctor").stdout, &format!("group {name}: has 3 unread records"));
}

#[test]
fn source_of_a_running_migration_is_not_reported() {
    let operator = Operator::with_clusters();
    let name = topic_on_both(&operator);
    run(&operator, &format!("produce {name} late"));

    // A second registry, in which the topic and the group are already on b.
    let operator = Operator::with_clusters();
    let group = format!(r#"{{"schema":1,"topic":"{name}","cluster":"b"}}"#);
    operator.create_nodes(&[
        (&format!("/zms/topic/{name}"), "clusterName=b"),
        (&format!("/zms/consumergroup/{name}"), &group),
    ]);
    assert_contains(&run(&operator, "doctor").stdout, "has 1 unread record");
    let record =
        r#"{"schema":1,"id":"m1","phase":"closing","mode":"ordered","from":"a","to":"b","tail":"a"}"#;
    operator.create_nodes(&[(&format!("/zms/migration/{name}"), record)]);
    assert_nothing_unread(&operator);
}

#[test]
fn printed_commands_recover_every_record_of_a_skipped_group() {
    for (committed, unread) in [(Some(5), 95), (None, 100)] {
        let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
        fixture.done("group add $T --topic $T");
        fixture.done("produce $T old --partition 0 --count 10");
        fixture.done("produce $T old --partition 1 --count 90");
        if let Some(offset) = committed {
            fixture.done(&format!("group reset-offsets $T --partition 0 --to {offset}"));
        }
        let plan = fixture.migrate("--plan --accept-stranded-consumers -o json").expect(0).json();
        let backlog = check(&plan, "warn", &format!("up to {unread} unread record"));
        let running = fixture.start("--accept-stranded-consumers");
        fixture.await_status(|status| status["phase"] == "drain");
        assert_contains(&fixture.done("migrate status"), &format!("has {unread} messages to consume on a"));
        drop(running);
        fixture.paste(&format!("{} {QUICK}", backlog["remedy"].as_str().unwrap())).expect(0);

        let report = fixture.done("doctor --topic $T");
        assert_contains(&report, &format!("has {unread} unread records"));
        recover(&fixture, &report, "old", unread);
    }
}

#[test]
fn printed_commands_recover_the_records_behind_a_reverted_fence() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T --topic $T");
    fixture.migrate("--mode strict").expect(0);
    fixture.configure(fixture.source(), "retention.ms", "-1");
    write_records(fixture.source(), &fixture.topic, 0, &vec![PlainRecord::text("key", "late"); 5]);
    let failed = fixture.run("migrate verify $T --verify-timeout 1s -o json").expect(33).json();
    fixture.paste(check(&failed, "block", "write fence")["remedy"].as_str().unwrap()).expect(0);

    recover(&fixture, &fixture.done("doctor --topic $T"), "late", 5);
    fixture.done("migrate verify $T");
}

/// Runs the commands in a report of `doctor`, and expects the group to receive `payload` `count` times.
#[track_caller]
fn recover(fixture: &Deployment, report: &str, payload: &str, count: usize) {
    let steps = &report[report.find("  do: run `").expect(report)..];
    let mut handled = String::new();
    for command in advice(steps).0 {
        if command.starts_with("group lag") {
            handled = fixture.done(&format!("consume $T --max {count}"));
            wait_for_no_lag(&fixture.operator, command);
        } else {
            fixture.done(command);
        }
    }
    assert_eq!(handled.matches(payload).count(), count, "{report}");
    assert_nothing_unread(&fixture.operator);
}

#[test]
fn a_consumer_that_stops_with_nothing_to_read_causes_only_a_warning() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T --topic $T");
    fixture.produce("one\n");
    let mut consumer = fixture.consume("$T");
    wait_for_no_lag(&fixture.operator, &fixture.expand("group lag $T"));
    // A producer that never answers keeps the migration in `prepare`.
    let producer = "/zms/topic/$T/127.0.0.1||silent||0.1.1||2026-01-01T00:00:00.000||1";
    fixture.register(producer, r#"{"schema":1,"role":"producer","proto":5}"#);
    let running = fixture.start("");
    fixture.await_status(|status| status["phase"] == "prepare");
    consumer.signal(rustix::process::Signal::TERM);
    consumer.wait();
    fixture.unregister(producer);
    assert_contains(&running.wait().expect(0).stderr, "where no record waits");

    fixture.produce("two\n");
    assert_contains(&fixture.run("migrate verify $T --verify-timeout 1s").expect(33).stdout, "restart");
    let handled = fixture.done("consume $T --max 1");
    assert!(handled.contains("two") && !handled.contains("one"), "{handled}");
    fixture.done("migrate verify $T");
}

#[test]
fn the_plan_of_a_drain_names_every_instance_that_it_would_strand() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T --topic $T --broadcast");
    fixture.done("produce $T unread --partition 0 --count 3");
    let instances = ["$T.web1", "$T.web2"];
    for instance in instances {
        commit(fixture.source(), &fixture.expand(instance), &fixture.topic, 1);
    }
    let plan = fixture.run("cluster drain a --to b --plan").expect(5).stdout;
    for instance in instances {
        assert_contains(&plan, &fixture.expand(instance));
    }
}
