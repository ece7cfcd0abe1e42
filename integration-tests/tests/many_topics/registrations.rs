//! A service with very many topics does not take `ZooKeeper` down when its sessions expire.

use std::{env, process::Command};

use futures_util::{StreamExt, stream};
use zms_integration_tests::{
    child::Background,
    deployment::Deployment,
    services::{Shared, ZooKeeperServer},
    wait::eventually_async,
};
use zms_sdk::{Message, Zms};

/// The registry's address, in the process that plays the service.
const SERVICE: &str = "ZMS_TEST_SERVICE";
const TOPICS: usize = 30_000;
const PARALLEL: usize = 256;

fn topics() -> impl Iterator<Item = String> {
    (0..TOPICS).map(|number| format!("warehouse-inventory-adjustments-{number:07}"))
}

async fn await_registrations(deployment: &Deployment, expected: usize) {
    for topic in topics() {
        let path = format!("/zms/topic/{topic}");
        eventually_async(&format!("{topic} has {expected} registrations"), async || {
            deployment.registry().children(&path).await.is_ok_and(|nodes| nodes.unwrap().len() == expected)
        })
        .await;
    }
}

async fn run_service(registry: &str) {
    let builder = Zms::builder().zookeeper(registry).instance("inventory-service-7d9f8b6c5-x2x");
    let zms = builder.without_snapshot().connect().await.unwrap();
    // A topic registers with its first send. The SDK rejects this one, so the brokers need no such topics.
    let too_large = Message::new(vec![0; 2 << 20]);
    let open = async |topic: String| {
        let producer = zms.producer(&topic).await.unwrap();
        producer.send(too_large.clone()).await.unwrap_err();
        producer
    };
    let _producers: Vec<_> = stream::iter(topics()).map(open).buffer_unordered(PARALLEL).collect().await;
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
    stream::iter(topics()).for_each_concurrent(PARALLEL, add).await;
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
