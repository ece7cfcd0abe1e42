//! Offsets on brokers that keep them for one minute.

use std::time::Duration;

use zms_integration_tests::{
    cli::{RETIRE, migrate_to},
    deployment::Deployment,
    services::{KafkaCluster, Shared},
    wait::retry,
};

use crate::programs::PATIENCE;

const JOB: &str = "$T-job";

fn await_expiry(fixture: &Deployment, cluster: &KafkaCluster, group: &str) {
    let is_gone = || fixture.committed(cluster, group).map_or(Ok(()), Err);
    retry(PATIENCE, Duration::from_secs(1), is_gone).unwrap();
}

#[test]
fn offsets_that_expire_unseen_give_no_good_state_and_a_waiting_command_renews_them() {
    let brief = KafkaCluster::builder()
        .property("offsets.retention.minutes", "1")
        .property("offsets.retention.check.interval.ms", "1000")
        .property("group.initial.rebalance.delay.ms", "0")
        .start()
        .unwrap();
    let [arriving, awaited] = [(); 2].map(|()| Deployment::new(Shared::get().a(), &brief, ""));
    let leaving = Deployment::new(&brief, Shared::get().b(), "");
    let migrate = |fixture: &Deployment, backlog: &str| {
        fixture.run_job(fixture.source(), JOB, "$T");
        fixture.produce(backlog);
        migrate_to(fixture, "b");
        fixture.produce("new\n");
    };
    migrate(&awaited, "");
    let _waiting = awaited.background("migrate wait $T --until moved");
    migrate(&arriving, "");
    migrate(&leaving, "old\n");
    // These offsets are the youngest, so the others are older than the retention once they are gone.
    leaving.run_job(&brief, "$T-clock", "$T");
    for (fixture, group) in [(&leaving, "$T-clock"), (&leaving, JOB), (&arriving, JOB)] {
        await_expiry(fixture, &brief, group);
    }

    for fixture in [&arriving, &leaving] {
        assert_eq!(fixture.run_job(&brief, JOB, "$T"), [""; 0]);
        fixture.expect_state(JOB, "unknown");
    }
    leaving.run(&format!("{RETIRE} --yes")).expect(5);
    assert_eq!(awaited.run_job(&brief, JOB, "$T"), ["new"]);
    awaited.expect_state(JOB, "moved");
}
