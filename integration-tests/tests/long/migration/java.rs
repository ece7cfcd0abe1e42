//! ZMS's Java clients do not take part in migrations, but lose no messages in them.

use std::time::Duration;

use zms_integration_tests::deployment::Deployment;
use zms_integration_tests::guarantees::Check;
use zms_integration_tests::java::ZmsService;
use zms_integration_tests::migration::{finish, wait_for_exit};
use zms_integration_tests::multiprocess::{MigrationTask, Process, ProcessWorkload, Role};
use zms_integration_tests::services::Shared;
use zms_sdk::admin::Format;
use zms_sdk::migration::Mode;

use super::program;

const WARM_UP_MESSAGES: u64 = 300;

#[tokio::test(flavor = "multi_thread")]
async fn java_clients_lose_nothing_in_a_migration_and_back() {
    let shared = tokio::task::spawn_blocking(Shared::get).await.unwrap();
    let clusters = [("a", shared.a()), ("b", shared.b())];
    let deployment = Deployment::with_format(Format::Properties, shared.zookeeper(), &clusters).await;
    let workload = ProcessWorkload::new(program(), &deployment, 8, 2).await;
    let [rust_group, java_group] = [0, 1].map(|index| workload.groups()[index].to_string());

    let handle = Role::Consume { group: rust_group, handler_time: Duration::from_millis(1) };
    let members = vec![
        workload.start("rust-member", handle).await,
        java(&workload, &deployment, "java-member", Some(java_group)).await,
    ];
    let producers = vec![
        workload.start("rust-producer", Role::Produce { rate: 100 }).await,
        java(&workload, &deployment, "java-producer", None).await,
    ];
    workload.until_handled(WARM_UP_MESSAGES, "a").await;
    for (to, mode) in [("b", Mode::Ordered), ("a", Mode::Strict)] {
        let task = MigrationTask::Start { cluster: to.to_owned(), mode: mode.to_string(), legacy: true };
        wait_for_exit(workload.start(&format!("{mode}-to-{to}"), Role::Coordinate(task)).await).await;
        workload.until_handled(WARM_UP_MESSAGES, to).await;
    }
    let report = finish(workload, producers, members, &[Check::NoLoss, Check::AtLeastOnce]).await;
    println!("{report}");
    report.verdict().unwrap();
    for cluster in ["a", "b"] {
        assert!(
            report.acknowledged_to("java-producer", cluster) > 0,
            "the Java producer follows to {cluster}"
        );
    }
}

/// Starts a Java member of `group`, or a Java producer if that is `None`.
async fn java(
    workload: &ProcessWorkload,
    deployment: &Deployment,
    name: &str,
    group: Option<String>,
) -> Process {
    let service = match &group {
        Some(group) => ZmsService::consumer(deployment.connect_string(), group),
        None => ZmsService::producer(deployment.connect_string(), workload.topic().as_str()).name(name),
    };
    workload.launch(name, group, |journal| service.command(&journal)).await
}
