//! The state of a plain group improves only by evidence, and can get worse again.

use rdkafka::{Offset, TopicPartitionList, admin::AdminOptions};
use zms_integration_tests::{
    cli::{RETIRE, admin, assert_contains, block_on, check, deployment, migrate_to},
    deployment::Deployment,
};

const JOB: &str = "$T-job";

fn with_job() -> Deployment {
    let fixture = deployment("");
    fixture.run_job(fixture.source(), JOB, "$T");
    fixture
}

#[test]
fn a_run_after_the_loss_of_its_offsets_does_not_finish_the_source() {
    let fixture = with_job();
    fixture.produce("unread\n");
    migrate_to(&fixture, "b");
    fixture.delete_offsets(fixture.source(), JOB);
    fixture.expect_state(JOB, "unknown");

    assert_eq!(fixture.run_job(fixture.source(), JOB, "$T"), [""; 0]);
    assert_contains(fixture.expect_state(JOB, "unknown")["remedy"].as_str().unwrap(), "on a to [0, 0]");
    fixture.run("migrate wait $T --timeout 1ms").expect(33);
    fixture.run("migrate verify $T --verify-timeout 1ms").expect(33);
    assert_eq!(fixture.run(&format!("{RETIRE} --yes -o json")).expect(5).json()[0]["losses"][0]["count"], 1);
}

#[test]
fn a_run_after_the_loss_of_its_start_offsets_is_no_move() {
    let fixture = with_job();
    migrate_to(&fixture, "b");
    fixture.produce("skipped\n");
    fixture.delete_offsets(fixture.target(), JOB);
    fixture.expect_state(JOB, "unknown");

    assert_eq!(fixture.run_job(fixture.target(), JOB, "$T"), [""; 0]);
    fixture.run("migrate wait $T --until moved --timeout 1ms").expect(33);
    fixture.paste(fixture.expect_state(JOB, "unknown")["remedy"].as_str().unwrap()).expect(0);
    fixture.expect_state(JOB, "moved");
}

#[test]
fn a_group_that_is_rolled_back_is_ready_until_it_runs_on_the_target_again() {
    let fixture = with_job();
    migrate_to(&fixture, "b");
    fixture.produce("new\n");
    assert_eq!(fixture.run_job(fixture.target(), JOB, "$T"), ["new"]);
    fixture.done("migrate wait $T --until moved");

    let rolled_back = fixture.join(fixture.source(), JOB);
    fixture.produce("late\n");
    let remedy = fixture.expect_state(JOB, "ready")["remedy"].take();
    for words in ["restart it on b", "also writes topics", "stores its own offsets"] {
        assert_contains(remedy.as_str().unwrap(), words);
    }
    let report = fixture.run("migrate verify $T --verify-timeout 1ms -o json").expect(33).json();
    check(&report, "block", "still has members on a");
    assert_contains(&fixture.run("cluster remove a --wait 60s").expect(5).stderr, "still runs on a");
    drop(rolled_back);
    fixture.run("migrate wait $T --until moved --timeout 1ms").expect(33);

    assert_eq!(fixture.run_job(fixture.target(), JOB, "$T"), ["late"]);
    fixture.expect_state(JOB, "moved");
}

#[test]
fn a_reset_after_retention_has_passed_its_offset_does_not_finish_the_source() {
    let fixture = with_job();
    fixture.done("produce $T old --partition 0 --count 20");
    migrate_to(&fixture, "b");
    let mut below = TopicPartitionList::new();
    below.add_partition_offset(&fixture.topic, 0, Offset::Offset(5)).unwrap();
    block_on(admin(fixture.source()).delete_records(&below, &AdminOptions::new())).unwrap();
    assert_eq!(fixture.expect_state(JOB, "missed")["unread"], 5);

    assert_eq!(fixture.run_job(fixture.source(), JOB, "$T"), [""; 0]);
    assert_eq!(fixture.expect_state(JOB, "missed")["unread"], 20);
    assert_eq!(fixture.run(&format!("{RETIRE} --yes -o json")).expect(5).json()[0]["losses"][0]["count"], 15);
}
