//! The cluster that a topic goes to fails while members wait there.

use std::time::Duration;

use zms_integration_tests::deployment::Deployment;
use zms_integration_tests::guarantees::Kept;
use zms_integration_tests::migration::{finish, see_through};
use zms_integration_tests::multiprocess::{Errand, Fleet, Part};
use zms_integration_tests::services::{KafkaCluster, Shared, require_services};
use zms_sdk::migration::Phase;

use super::program;

const SOME: u64 = 500;
/// Longer than the brokers keep a session: the target forgets the members, and they join it anew.
const OUTAGE: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: ./dev test full"]
async fn members_that_wait_on_the_target_handle_it_after_it_was_away() {
    if !require_services() {
        return;
    }
    let servers = || (Shared::get(), KafkaCluster::start(1).unwrap());
    let (shared, target) = tokio::task::spawn_blocking(servers).await.unwrap();
    let deployment = Deployment::on(shared.zookeeper(), &[("a", shared.a()), ("new", &target)]).await;
    let fleet = Fleet::new(program(), &deployment, 8, 1).await;
    let mut members = Vec::new();
    for number in 0..2 {
        let part = Part::Handle { group: fleet.groups()[0].to_string(), pace: Duration::from_millis(1) };
        members.push(fleet.start(&format!("member-{number}"), part).await);
    }
    let senders = vec![fleet.start("sender", Part::Send { rate: 200 }).await];
    fleet.until_handled(SOME, "a").await;

    let run = fleet.start("coordinator", Part::Move(Errand::ordered("new"))).await;
    fleet.until_phase(&Phase::Prepare).await;
    let phase = fleet.record().await.map(|record| record.phase);
    tokio::time::sleep(Duration::from_millis(300)).await;
    target.pause().unwrap();
    println!("the target was frozen in phase {phase:?}");
    tokio::time::sleep(OUTAGE).await;
    target.resume().unwrap();

    see_through(run).await;
    fleet.until_handled(SOME, "new").await;
    let findings = finish(fleet, senders, members, &[Kept::NoLoss, Kept::AtLeastOnce, Kept::KeyOrder]).await;
    println!("{findings}");
    findings.verdict().unwrap();
}
