//! A resolved secret never appears in errors, status output or the log.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::time::Duration;

use tracing::Level;
use zms_integration_tests::captured_log::Log;
use zms_sdk::{
    ClusterName, Delivery, GroupName, Message, Outcome, TopicName, admin::Format, testing::Sandbox,
};

#[tokio::test(flavor = "multi_thread")]
async fn resolved_secret_is_never_shown() {
    let log = Log::at(Level::TRACE);
    let secret = std::env::var("PATH").unwrap();
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    let admin = sandbox.admin();
    let secured = [("security.protocol", "sasl_plaintext"), ("sasl.username", "u")];
    // The last two imitate someone who can write to the registry and read logs.
    for (number, property) in
        ["sasl.password", "sasl.mechanisms", "security.protocol"].into_iter().enumerate()
    {
        let cluster = ClusterName::new(format!("c{number}")).unwrap();
        let topic = TopicName::new(format!("t{number}")).unwrap();
        let group = GroupName::new(format!("g{number}")).unwrap();
        let bootstrap = sandbox.cluster("a").unwrap().bootstrap();
        let add = admin.add_cluster(&cluster, Format::Json, |meta| {
            bootstrap.clone_into(&mut meta.bootstrap);
            let mechanism = ("sasl.mechanisms", "PLAIN");
            for (name, value) in secured.iter().chain([&mechanism, &(property, "${env:PATH}")]) {
                meta.properties.insert((*name).to_owned(), (*value).to_owned());
            }
        });
        add.await.unwrap();
        admin.add_topic(&topic, Format::Json, &cluster, |_| ()).await.unwrap();
        admin.add_group(&group, Format::Json, &topic, |_| ()).await.unwrap();
        let builder = sandbox.builder().allow_secrets(["PATH"]).insecure_secret_hosts(["127.0.0.1"]);
        let zms = builder.connect().await.unwrap();
        let limit = Duration::from_millis(300);
        let sent = tokio::time::timeout(limit, zms.send(topic.as_str(), Message::new("x"))).await;
        let handler = |_: Delivery| async { Outcome::Done };
        let subscription = zms.subscribe(group.as_str()).handle(handler).await.unwrap();
        let ready = tokio::time::timeout(limit, subscription.ready()).await;
        let shown = format!("{sent:?} {ready:?} {:?} {:?}", subscription.inspect(), zms.status());
        assert!(!shown.contains(&secret), "{property}: {shown}");
        let _undelivered = zms.close(limit).await;
        let logged = log.take();
        assert!(logged.contains(cluster.as_str()) && !logged.contains(&secret), "{property}: {logged}");
    }
}
