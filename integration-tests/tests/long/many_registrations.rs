//! A service with very many topics does not take `ZooKeeper` down when its sessions expire.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use zms_integration_tests::{
    deployment::{CLOSE_TIMEOUT, Deployment},
    proxy::Proxy,
    services::{Shared, ZooKeeperServer},
    wait::eventually_some_within,
};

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

#[tokio::test(flavor = "multi_thread")]
async fn zookeeper_restarts_after_a_service_with_30_000_topics_has_vanished() {
    let server = ZooKeeperServer::start().unwrap();
    let shared = tokio::task::spawn_blocking(Shared::get).await.unwrap();
    let deployment = Deployment::on(&server, &[("a", shared.a())]).await;
    let add = async |topic| {
        let entry = r#"{"schema":1,"cluster":"a"}"#;
        deployment.registry().create(&format!("/zms/topic/{topic}"), entry.into()).await.unwrap();
    };
    topics().for_each_concurrent(PARALLEL, add).await;
    let proxy = Proxy::start(server.port()).unwrap();
    let builder = deployment.builder("inventory-service-7d9f8b6c5-x2x").without_snapshot();
    let zms = builder.zookeeper(deployment.connect_string_via(&proxy)).connect().await.unwrap();
    let open = async |topic: String| zms.producer(&topic).await.unwrap();
    let _producers: Vec<_> = topics().map(open).buffer_unordered(PARALLEL).collect().await;
    await_registrations(&deployment, 1).await;

    // The server cannot tell this from a killed process.
    proxy.cut();
    await_registrations(&deployment, 0).await;
    server.kill();
    server.restart().unwrap();

    proxy.restore().unwrap();
    await_registrations(&deployment, 1).await;
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}
