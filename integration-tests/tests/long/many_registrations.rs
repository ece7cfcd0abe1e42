//! A service with very many topics does not take `ZooKeeper` down when its sessions expire.

use std::{env, process::Command, time::Duration};

use futures_util::{StreamExt, stream};
use zms_integration_tests::{
    child::Background,
    deployment::Deployment,
    services::{Shared, ZooKeeperServer},
    wait::eventually_some_within,
};
use zms_sdk::Zms;

/// The registry's address, in the process that plays the service.
const SERVICE: &str = "ZMS_TEST_SERVICE";
const TOPICS: usize = 30_000;
const PARALLEL: usize = 256;

fn topics() -> impl futures_util::Stream<Item = String> {
    stream::iter(0..TOPICS).map(|number| format!("warehouse-inventory-adjustments-{number:07}"))
}

async fn await_registrations(deployment: &Deployment, expected: usize) {
    let count = async |topic| deployment.registry().children(&format!("/zms/topic/{topic}")).await;
    eventually_some_within(Duration::from_secs(240), "each topic has the expected registrations", || async {
        let nodes = topics().map(count).buffer_unordered(PARALLEL);
        nodes.all(async |nodes| nodes.is_ok_and(|nodes| nodes.unwrap().len() == expected)).await.then_some(())
    })
    .await;
}

async fn run_service(registry: &str) {
    let builder = Zms::builder().zookeeper(registry).instance("inventory-service-7d9f8b6c5-x2x");
    let zms = builder.without_snapshot().connect().await.unwrap();
    let open = async |topic: String| zms.producer(&topic).await.unwrap();
    let _producers: Vec<_> = topics().map(open).buffer_unordered(PARALLEL).collect().await;
    std::future::pending::<()>().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn zookeeper_restarts_after_a_service_with_30_000_topics_is_killed() {
    if let Ok(registry) = env::var(SERVICE) {
        return run_service(&registry).await;
    }
    let server = ZooKeeperServer::start().unwrap();
    let shared = tokio::task::spawn_blocking(Shared::get).await.unwrap();
    let deployment = Deployment::on(&server, &[("a", shared.a())]).await;
    let add = async |topic| {
        let entry = r#"{"schema":1,"cluster":"a"}"#;
        deployment.registry().create(&format!("/zms/topic/{topic}"), entry.into()).await.unwrap();
    };
    topics().for_each_concurrent(PARALLEL, add).await;
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["with_30_000_topics", "--nocapture"]).env(SERVICE, deployment.connect_string());
    let mut service = Background::start(&mut command);
    await_registrations(&deployment, 1).await;

    service.kill();
    await_registrations(&deployment, 0).await;
    server.kill();
    server.restart().unwrap();

    let _restarted = Background::start(&mut command);
    await_registrations(&deployment, 1).await;
}
