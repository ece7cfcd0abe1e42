//! A topic's way from an older Kafka through the current release of each engine.

use std::time::Duration;

use tokio::task::block_in_place;
use zms_integration_tests::{
    cli::Operator,
    deployment::{Pace, Workload},
    guarantees::Check,
    services::{KafkaCluster, KafkaVersion, RocketMqVersion},
    wait::{TIMEOUT, retry, within_limit},
};

use crate::site::{Site, add_rocketmq, admin_of, migrate, prepare, shared};

const PACE: Pace = Pace::Pipelined { in_flight: 4, pause: Duration::from_millis(50) };
/// Each lane of the producer gets this many receipts on each cluster.
const RECEIPTS: u64 = 100;

#[test]
fn a_topic_migrates_through_the_current_releases_and_fails_over_under_load() {
    prepare();
    let old = KafkaCluster::builder().version(KafkaVersion::V4_1).start().unwrap();
    let current = KafkaCluster::start(1).unwrap();
    let operator = Operator::new();
    operator.done(&["cluster", "add", "a", "--bootstrap", &old.bootstrap()]);
    operator.done(&["cluster", "add", "b", "--bootstrap", &current.bootstrap()]);
    add_rocketmq(&operator, "r", shared(RocketMqVersion::Current));
    let site = Site { name: operator.topic_and_group("6"), admin: admin_of(&operator, "r"), operator };
    let (operator, name) = (&site.operator, &site.name);
    // A failover may repeat and reorder messages.
    let workload = Workload::named(&[name], name, &[Check::NoLoss]);
    site.serve(async |zms| {
        let _subscription = within_limit(TIMEOUT * 2, "the group is joined", workload.member(zms)).await;
        let producer = workload.load("migrating").pace(PACE).start(&[zms]).await;
        producer.until_progress(RECEIPTS).await;
        for cluster in ["b", "r", "b"] {
            block_in_place(|| migrate(operator, &site.topic(), cluster));
            producer.until_progress(RECEIPTS).await;
        }
        producer.finish_without_failures().await;
        workload.assert_handled_once().await;
        drop(old);

        let producer = workload.load("failing-over").pace(PACE).start(&[zms]).await;
        // The standby still has the seal of the last migration.
        block_in_place(|| operator.done(&["topic", "set", name, "--standby", "r", "--wait", "60s"]));
        let _controller = operator.background(&["serve", "--listen", "127.0.0.1:0", "--wait", "60s"]);
        await_shown(&site, "failover", "protected");
        current.kill();
        await_shown(&site, "cluster", "r");
        producer.until_progress(RECEIPTS).await;
        block_in_place(|| current.restart().unwrap());
        // The failover ends once the group has consumed the previous cluster, and a cool-down begins.
        await_shown(&site, "failover", "unprotected");
        producer.finish().await;
        workload.until_all_handled().await;
        workload.guarantees().assert_holds();
    });
}

fn await_shown(site: &Site, field: &str, wanted: &str) {
    let show = || {
        let shown = site.operator.json(&["topic", "show", &site.name, "-o", "json"]);
        if shown[field] == wanted { Ok(()) } else { Err(shown) }
    };
    // The cool-down after a migration alone lasts 60 s.
    let shown = block_in_place(|| retry(TIMEOUT * 3, Duration::from_secs(1), show));
    shown.unwrap_or_else(|shown| panic!("{field} is not {wanted}: {shown:#}"));
}
