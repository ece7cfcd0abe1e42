//! A master with a slave.

use serde_json::json;
use zms_integration_tests::{
    services::{Replication, RocketMqCluster, RocketMqServer},
    wait::await_that,
};

use crate::site::{Site, on_each_version};

const GET_BROKER_CONFIG: i32 = 26;
const GET_MAX_OFFSET: i32 = 30;

#[test]
fn a_slave_receives_the_messages_that_its_master_has_acknowledged() {
    assert_replicates(Replication::Async, "ASYNC_MASTER");
}

#[test]
fn the_slave_of_a_synchronous_master_receives_its_messages() {
    assert_replicates(Replication::Sync, "SYNC_MASTER");
}

fn assert_replicates(replication: Replication, role: &str) {
    on_each_version(|version| {
        let cluster = RocketMqCluster::builder(version).slaves(replication).start().unwrap();
        let master = &cluster.brokers()[0];
        let (_, settings) = master.request(GET_BROKER_CONFIG, &json!({}), &[]).unwrap();
        assert!(settings.contains(&format!("brokerRole={role}")), "{settings}");

        let site = Site::on(&cluster);
        // A synchronous master reports a failure until its slave has connected.
        await_that("the master acknowledges", || {
            site.operator.run(&["produce", &site.name, "--partition", "0", "paid", "--count", "3"]).code == 0
        });
        let end = |server: &RocketMqServer| -> i64 {
            let queue = json!({ "topic": site.name, "queueId": "0" });
            let (header, _) = server.request(GET_MAX_OFFSET, &queue, &[]).unwrap();
            header["extFields"]["offset"].as_str().unwrap().parse().unwrap()
        };
        await_that("the slave has the messages", || {
            let copied = end(&cluster.slaves()[0]);
            copied >= 3 && copied == end(master)
        });
    });
}
