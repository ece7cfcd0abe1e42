//! The plan and the report of a topic with plain clients.

use std::time::Duration;

use rdkafka::consumer::Consumer;
use zms_integration_tests::{
    child,
    cli::{Repeating, assert_contains, deployment},
    kafka::consumer,
    wait::await_that,
};

#[test]
fn a_plan_with_five_groups_fits_on_a_screen_and_ends_with_the_next_command() {
    let fixture = deployment("");
    for group in ["sdk", "audit", "lake", "nightly"] {
        fixture.done(&format!("group add $T-{group} --topic $T"));
    }
    let _sdk = fixture.consume("$T-sdk");
    fixture.run_job(fixture.source(), "$T-nightly", "$T");
    let _members = ["$T-audit", "$T-lake", "$T-late"].map(|group| {
        let member = consumer(fixture.source(), &fixture.expand(group));
        member.subscribe(&[&fixture.topic]).unwrap();
        await_that("it has partitions", || {
            member.poll(Duration::from_millis(50));
            member.assignment().unwrap().count() > 0
        });
        Repeating::every(Duration::from_millis(50), move || drop(member.poll(Duration::ZERO)))
    });
    fixture.produce("old\n");

    let mut command = fixture.operator.command(&["topic", "migrate", &fixture.topic, "--to", "b", "--plan"]);
    let plan = child::run(command.env("COLUMNS", "120")).expect(5).stdout;
    assert!(plan.lines().count() <= 30 && plan.lines().all(|line| line.len() <= 120), "{plan}");
    for (group, state) in
        [("sdk", "running"), ("lake", "running"), ("late", "running"), ("nightly", "stopped")]
    {
        let start = format!("  {}-{group} ", fixture.topic);
        let rows: Vec<_> = plan.lines().filter(|line| line.starts_with(&start)).collect();
        assert!(matches!(rows[..], [row] if row.contains(state)), "{plan}");
    }
    assert!(!plan.contains("no running consumer") && !plan.contains("  pass "), "{plan}");
    let next = fixture.paste(&format!("{} --plan -o json", plan.lines().last().unwrap())).expect(0).json();
    assert_eq!(next["checks"][0]["status"], "pass");
}

#[test]
fn the_report_says_that_plain_producers_now_fail() {
    let fixture = deployment("");
    assert_contains(&fixture.migrate("--accept-stranded-producers").expect(0).stdout, "their sends now fail");
}
