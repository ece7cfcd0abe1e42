//! The target cluster fails while members are waiting on it.

use std::time::Duration;

use zms_integration_tests::deployment::Deployment;
use zms_integration_tests::guarantees::Check;
use zms_integration_tests::migration::{finish, wait_for_exit};
use zms_integration_tests::multiprocess::{MigrationTask, ProcessWorkload, Role};
use zms_integration_tests::services::{KafkaCluster, Shared};
use zms_sdk::migration::Phase;

use super::program;

const WARM_UP_MESSAGES: u64 = 500;
/// Longer than the session timeout, so the members must rejoin the group on the target.
const OUTAGE: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread")]
async fn members_rejoin_the_target_after_its_outage() {
    let servers = || (Shared::get(), KafkaCluster::builder().fences_stalls().start().unwrap());
    let (shared, target) = tokio::task::spawn_blocking(servers).await.unwrap();
    let deployment = Deployment::on(shared.zookeeper(), &[("a", shared.a()), ("new", &target)]).await;
    let workload = ProcessWorkload::new(program(), &deployment, 8, 1).await;
    let mut members = Vec::new();
    for number in 0..2 {
        let role =
            Role::Consume { group: workload.groups()[0].to_string(), handler_time: Duration::from_millis(1) };
        members.push(workload.start(&format!("member-{number}"), role).await);
    }
    let producers = vec![workload.start("producer", Role::Produce { rate: 200 }).await];
    workload.until_handled(WARM_UP_MESSAGES, "a").await;

    let run = workload.start("coordinator", Role::Coordinate(MigrationTask::ordered("new"))).await;
    workload.until_phase(&Phase::Prepare).await;
    let phase = workload.record().await.map(|record| record.phase);
    tokio::time::sleep(Duration::from_millis(300)).await;
    target.pause().unwrap();
    println!("the target was paused in phase {phase:?}");
    tokio::time::sleep(OUTAGE).await;
    target.resume().unwrap();

    wait_for_exit(run).await;
    workload.until_handled(WARM_UP_MESSAGES, "new").await;
    let report =
        finish(workload, producers, members, &[Check::NoLoss, Check::AtLeastOnce, Check::KeyOrder]).await;
    println!("{report}");
    report.verdict().unwrap();
}
