//! A client whose ephemeral nodes do not fit into one session's closing transaction.

use std::time::Duration;

use zms_integration_tests::{
    proxy::Proxy,
    services::ZooKeeperServer,
    wait::{eventually, eventually_async},
};
use zms_sdk::registry::{ZooKeeper, ZooKeeperOptions};
use zms_sdk_client::registry::port::Registry;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: ./dev test long"]
async fn several_sessions_resume_expire_and_close_as_one() {
    let server = ZooKeeperServer::start().unwrap();
    let proxy = Proxy::start(server.port()).unwrap();
    let observer = ZooKeeper::connect(ZooKeeperOptions::new(server.connect_string())).await.unwrap();
    let options = ZooKeeperOptions::new(proxy.address()).session_timeout(Duration::from_secs(10));
    let client = ZooKeeper::connect(options).await.unwrap();
    let paths: Vec<_> = (0..100).map(|number| format!("/{number:030000}")).collect();
    let register_all = async |epoch| {
        for path in &paths {
            assert_eq!(client.register(path, "".into()).await.unwrap(), epoch);
        }
    };
    let all_exist = async |expected| {
        let nodes = futures_util::future::join_all(paths.iter().map(|path| observer.read(path))).await;
        nodes.into_iter().all(|node| node.is_ok_and(|node| node.is_some() == expected))
    };
    register_all(1).await;
    assert_eq!(proxy.connections(), 6);

    proxy.drop_connections();
    eventually("the client reconnects", || client.session().borrow().connection > 1).await;
    assert!(all_exist(true).await);
    register_all(1).await;

    proxy.cut();
    eventually_async("the sessions expire", async || all_exist(false).await).await;
    server.kill();
    server.restart().unwrap();
    proxy.restore().unwrap();
    eventually("a new epoch starts", || client.session().borrow().epoch == 2).await;
    register_all(2).await;
    eventually_async("the observer reconnects", async || all_exist(true).await).await;

    client.close().await;
    assert!(all_exist(false).await);
}
