//! A master with a slave.

use serde_json::json;
use zms_integration_tests::{
    services::{Replication, RocketMqCluster},
    wait::await_that,
};

use crate::site::{Site, on_each_version};

const GET_MAX_OFFSET: i32 = 30;

#[test]
fn a_slave_receives_the_messages_that_its_master_has_acknowledged() {
    on_each_version(|version| {
        let cluster = RocketMqCluster::builder(version).slaves(Replication::Async).start().unwrap();
        let site = Site::on(&cluster);
        site.operator.done(&["produce", &site.name, "--partition", "0", "paid", "--count", "3"]);
        let queue = json!({ "topic": site.name, "queueId": "0" });
        await_that("the slave has the messages", || {
            let (header, _) = cluster.slaves()[0].request(GET_MAX_OFFSET, &queue, &[]).unwrap();
            header["extFields"]["offset"] == "3"
        });
    });
}
