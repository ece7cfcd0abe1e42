//! ZMS's Java clients know nothing of moves, and lose nothing by them.

use std::time::Duration;

use zms_integration_tests::deployment::Deployment;
use zms_integration_tests::guarantees::Kept;
use zms_integration_tests::java::ZmsService;
use zms_integration_tests::migration::{finish, see_through};
use zms_integration_tests::multiprocess::{Errand, Fleet, Part, Process};
use zms_integration_tests::services::{Shared, require_services_and_jdk};
use zms_sdk::admin::Format;
use zms_sdk::migration::Mode;

use super::program;

const SOME: u64 = 300;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: ./dev test full"]
async fn a_topic_with_java_clients_moves_there_and_back_without_loss() {
    if !require_services_and_jdk() {
        return;
    }
    let shared = tokio::task::spawn_blocking(Shared::get).await.unwrap();
    let clusters = [("a", shared.a()), ("b", shared.b())];
    let deployment = Deployment::written_as(Format::Properties, shared.zookeeper(), &clusters).await;
    let fleet = Fleet::new(program(), &deployment, 8, 2).await;
    let [rust_group, java_group] = [0, 1].map(|index| fleet.groups()[index].to_string());

    let handle = Part::Handle { group: rust_group, pace: Duration::from_millis(1) };
    let members = vec![
        fleet.start("rust-member", handle).await,
        java(&fleet, &deployment, "java-member", Some(java_group)).await,
    ];
    let senders = vec![
        fleet.start("rust-sender", Part::Send { rate: 100 }).await,
        java(&fleet, &deployment, "java-sender", None).await,
    ];
    fleet.until_handled(SOME, "a").await;
    for (to, mode) in [("b", Mode::Ordered), ("a", Mode::Strict)] {
        let errand = Errand::To { cluster: to.to_owned(), mode: mode.to_string(), legacy: true };
        see_through(fleet.start(&format!("{mode}-to-{to}"), Part::Move(errand)).await).await;
        fleet.until_handled(SOME, to).await;
    }
    let findings = finish(fleet, senders, members, &[Kept::NoLoss, Kept::AtLeastOnce]).await;
    println!("{findings}");
    findings.verdict().unwrap();
    for cluster in ["a", "b"] {
        assert!(findings.acknowledged_to("java-sender", cluster) > 0, "the Java sender follows to {cluster}");
    }
}

/// A member of a group, or else a sender.
async fn java(fleet: &Fleet, deployment: &Deployment, name: &str, group: Option<String>) -> Process {
    let service = match &group {
        Some(group) => ZmsService::consumer(deployment.connect_string(), group),
        None => ZmsService::producer(deployment.connect_string(), fleet.topic().as_str()).name(name),
    };
    fleet.launch(name, group, |journal| service.command(&journal)).await
}
