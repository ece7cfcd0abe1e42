//! Operators can list the live producers and members.

use std::time::Duration;

use zms_core::migration::registration::RegistrationName;
use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment, Workload};
use zms_integration_tests::guarantees::Check;
use zms_integration_tests::proxy::Proxy;
use zms_integration_tests::services::Shared;
use zms_integration_tests::wait::eventually_some;
use zms_sdk::registry::ZooKeeperOptions;
use zms_sdk_client::registry::port::SessionState;
use zms_sdk_operator::admin::LiveClient;

#[tokio::test(flavor = "multi_thread")]
async fn client_is_listed_while_it_runs_and_again_after_session_expiry() {
    let deployment = Deployment::shared().await;
    let workload = Workload::start(&deployment, 4, Check::CLEAN).await;
    let proxy = Proxy::start(Shared::get().zookeeper().port()).unwrap();
    let options = ZooKeeperOptions::new(deployment.connect_string_via(&proxy));
    // A stall of a quarter of the session timeout can drop the connection.
    let options = options.session_timeout(Duration::from_secs(8));
    let builder = deployment.builder("billing").addresses(["10.1.1.1"]).zookeeper_with(options);
    let zms = builder.connect().await.unwrap();
    let subscription = workload.member(&zms).await;
    let producer = workload.producer("steady", &zms).await;

    let listed = until_listed(&deployment, &workload, (1, 1)).await;
    for client in &listed {
        assert_eq!(client.ip.as_deref(), Some("10.1.1.1"), "{client:?}");
        assert_eq!(client.instance.as_deref(), Some("billing"), "{client:?}");
        assert!(client.version.is_some() && client.started.is_some(), "{client:?}");
        let name = RegistrationName::parse(&client.node);
        assert!(name.number.is_some_and(|number| number < 100_000), "{name:?}");
        assert_eq!(client.node.split("||").count(), 5, "ZMS's console splits it into five parts");
    }

    let session = zms.status().registry;
    proxy.cut();
    until_listed(&deployment, &workload, (0, 0)).await;
    proxy.restore().unwrap();
    let again = until_listed(&deployment, &workload, (1, 1)).await;
    let renewed = zms.status().registry;
    assert_eq!(renewed.state, SessionState::Connected);
    assert!(renewed.epoch > session.epoch, "{session:?} {renewed:?}");
    let names = |clients: &[LiveClient]| clients.iter().map(|client| client.node.clone()).collect::<Vec<_>>();
    assert_eq!(names(&again), names(&listed), "a client keeps its name");

    let sent = producer.finish().await;
    workload.until_all_handled().await;
    assert_eq!(sent.failed, Vec::<String>::new());
    subscription.shutdown(CLOSE_TIMEOUT).await.unwrap();
    until_listed(&deployment, &workload, (1, 0)).await;
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    assert_eq!(
        listing(&deployment, &workload).await,
        (vec![], vec![]),
        "clients are unregistered when the close returns"
    );
    workload.assert_holds();
}

async fn listing(deployment: &Deployment, workload: &Workload) -> (Vec<LiveClient>, Vec<LiveClient>) {
    let producers = deployment.admin().producers(workload.topic()).await.unwrap();
    (producers, deployment.admin().members(workload.group()).await.unwrap())
}

/// Waits until the wanted numbers of producers and members are listed.
async fn until_listed(
    deployment: &Deployment,
    workload: &Workload,
    wanted: (usize, usize),
) -> Vec<LiveClient> {
    eventually_some(&format!("{wanted:?} producers and members are listed"), async || {
        let (producers, members) = listing(deployment, workload).await;
        ((producers.len(), members.len()) == wanted).then(|| [producers, members].concat())
    })
    .await
}
