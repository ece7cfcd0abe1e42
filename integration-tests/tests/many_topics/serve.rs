//! The load that an idle `zmsctl serve` puts on `ZooKeeper`.

use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use zms_integration_tests::{
    cli::{Operator, Server},
    proxy::Proxy,
    services::Shared,
    wait::{await_that, block_on, retry},
};
use zms_sdk_client::registry::port::Registry;

const TOPICS: usize = 1000;
const WITH_STANDBY: usize = 100;
const PRODUCERS_EACH: usize = 40;
/// A debug build needs a core for minutes to check so many topics for the first time.
const FIRST_CHECKS: Duration = Duration::from_mins(5);
const PRODUCER: &str = r#"{"proto":5,"role":"producer","probe":{"cluster":"a","reachable":true},"sends":"idle",
    "standby":{"cluster":"b","result":"usable"}}"#;

#[test]
fn an_idle_server_with_1000_topics_and_4000_registrations_hardly_reads() {
    let shared = Shared::get();
    let operator = Operator::with_clusters();
    let registry = operator.connect();
    let name = |number: usize| format!("served-{number:04}");
    for number in 0..WITH_STANDBY {
        shared.a().create_topic(&name(number), 1).unwrap();
        shared.b().create_topic(&name(number), 1).unwrap();
    }
    let add = async |number: usize| {
        let topic = name(number);
        let standby = if number < WITH_STANDBY { r#","standbyCluster":"b""# } else { "" };
        let entry = format!(r#"{{"schema":1,"cluster":"a"{standby}}}"#);
        registry.create(&format!("/zms/topic/{topic}"), entry.into()).await.unwrap();
        let group = format!(r#"{{"schema":1,"cluster":"a","topic":"{topic}"}}"#);
        registry
            .create(&format!("{}/{topic}", zms_core::metadata::path::GROUPS), group.into())
            .await
            .unwrap();
        for producer in (0..PRODUCERS_EACH).filter(|_| number < WITH_STANDBY) {
            registry.register(&format!("/zms/topic/{topic}/p{producer}"), PRODUCER.into()).await.unwrap();
        }
    };
    block_on(stream::iter(0..TOPICS).for_each_concurrent(64, add));

    // A request to ZooKeeper is framed like one to Kafka.
    let proxy = Proxy::for_kafka(shared.zookeeper().port(), Duration::ZERO).unwrap();
    let chroot = operator.registry.split_once('/').unwrap().1;
    let counted = Operator { registry: format!("{}/{chroot}", proxy.address()) };
    let server = Server::spawn(&mut counted.command(&["serve", "--listen", "127.0.0.1:0", "-o", "json"]));
    let await_protected = |count| {
        let is_reached = || server.get("/metrics").body.matches(r#"state="protected"} 1"#).count() == count;
        retry(FIRST_CHECKS, Duration::from_secs(5), || is_reached().then_some(()).ok_or(count)).unwrap();
    };
    await_protected(WITH_STANDBY);
    server.await_json_within("/api/status", FIRST_CHECKS, |status| {
        status["freshness"]["findings"]["stale"] == false
    });
    server.await_current();
    let before = proxy.traffic();
    let began = Instant::now();
    await_that("every periodic check has run twice", || began.elapsed() > Duration::from_secs(45));
    let rate = proxy.traffic().since(&before).total().requests / began.elapsed().as_secs();
    println!("{rate} requests a second");
    assert!(rate < 100, "{rate} requests a second");

    let changed = format!("/zms/topic/{}/p0", name(0));
    block_on(registry.register(&changed, PRODUCER.replace("usable", "denied").into())).unwrap();
    await_protected(WITH_STANDBY - 1);
    block_on(registry.unregister(&changed)).unwrap();
    await_protected(WITH_STANDBY);
}
