//! A forced migration away from a cluster that is down.

use std::time::Duration;

use zms_integration_tests::deployment::Deployment;
use zms_integration_tests::guarantees::Check;
use zms_integration_tests::migration::{finish, wait_for_exit};
use zms_integration_tests::multiprocess::{MigrationTask, ProcessWorkload, Role};
use zms_integration_tests::services::{KafkaCluster, Shared};
use zms_sdk::migration::{Mode, Phase};

use super::program;

const WARM_UP_MESSAGES: u64 = 500;

#[tokio::test(flavor = "multi_thread")]
async fn sends_continue_on_the_target_and_the_backlog_is_handled_when_the_source_returns() {
    let servers = || (Shared::get(), KafkaCluster::start(1).unwrap());
    let (shared, source) = tokio::task::spawn_blocking(servers).await.unwrap();
    let deployment = Deployment::on(shared.zookeeper(), &[("old", &source), ("b", shared.b())]).await;
    let workload = ProcessWorkload::new(program(), &deployment, 8, 1).await;
    let mut members = Vec::new();
    for number in 0..2 {
        let role = Role::Consume {
            group: workload.groups()[0].to_string(),
            handler_time: Duration::from_millis(20),
        };
        members.push(workload.start(&format!("member-{number}"), role).await);
    }
    let producers = vec![workload.start("steady", Role::Produce { rate: 100 }).await];
    // More than the members can handle, so that the source has a backlog when it dies.
    let flood = workload.start("flood", Role::Produce { rate: 1000 }).await;
    workload.until_handled(WARM_UP_MESSAGES, "old").await;
    flood.finish().await;

    source.kill();
    let task = MigrationTask::to("b", &Mode::Forced);
    let run = workload.start("coordinator", Role::Coordinate(task)).await;
    workload.until_handled(WARM_UP_MESSAGES, "b").await;
    assert!(!workload.has_reached(&Phase::Idle), "the migration waits for the source's backlog");

    let cluster = source.clone();
    tokio::task::spawn_blocking(move || cluster.restart().unwrap()).await.unwrap();
    wait_for_exit(run).await;
    let report = finish(workload, producers, members, &[Check::NoLoss, Check::AtLeastOnce]).await;
    println!("{report}");
    report.verdict().unwrap();
    assert_eq!((report.failed.count, report.unknown.count), (0, 0), "sends succeed in time");
}
