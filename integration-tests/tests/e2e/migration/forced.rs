//! A topic leaves a cluster that is dead.

use std::time::Duration;

use zms_integration_tests::deployment::Deployment;
use zms_integration_tests::guarantees::Kept;
use zms_integration_tests::migration::{finish, see_through};
use zms_integration_tests::multiprocess::{Errand, Fleet, Part};
use zms_integration_tests::services::{KafkaCluster, Shared, require_services};
use zms_sdk::migration::{Mode, Phase};

use super::program;

const SOME: u64 = 500;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: ./dev test full"]
async fn sends_go_on_without_the_dead_cluster_and_what_it_held_is_handled_when_it_is_back() {
    if !require_services() {
        return;
    }
    let servers = || (Shared::get(), KafkaCluster::start(1).unwrap());
    let (shared, source) = tokio::task::spawn_blocking(servers).await.unwrap();
    let deployment = Deployment::on(shared.zookeeper(), &[("old", &source), ("b", shared.b())]).await;
    let fleet = Fleet::new(program(), &deployment, 8, 1).await;
    let mut members = Vec::new();
    for number in 0..2 {
        let part = Part::Handle { group: fleet.groups()[0].to_string(), pace: Duration::from_millis(20) };
        members.push(fleet.start(&format!("member-{number}"), part).await);
    }
    let senders = vec![fleet.start("steady", Part::Send { rate: 100 }).await];
    // More than the members can handle, so that the cluster holds something when it dies.
    let flood = fleet.start("flood", Part::Send { rate: 1000 }).await;
    fleet.until_handled(SOME, "old").await;
    flood.finish().await;

    source.kill();
    let errand = Errand::to("b", &Mode::Forced);
    let run = fleet.start("coordinator", Part::Move(errand)).await;
    fleet.until_handled(SOME, "b").await;
    assert!(!fleet.has_reached(&Phase::Idle), "the move waits for what the dead cluster holds");

    let cluster = source.clone();
    tokio::task::spawn_blocking(move || cluster.restart().unwrap()).await.unwrap();
    see_through(run).await;
    let findings = finish(fleet, senders, members, &[Kept::NoLoss, Kept::AtLeastOnce]).await;
    println!("{findings}");
    findings.verdict().unwrap();
    assert_eq!((findings.failed.count, findings.unknown.count), (0, 0), "sends succeed in time");
}
