//! Masters that a controller elects.

use std::time::Duration;

use serde_json::json;
use tokio::task::block_in_place;
use zms_integration_tests::{
    deployment::{Pace, Workload},
    guarantees::Check,
    services::{Replication, RocketMqCluster, RocketMqServer, RocketMqVersion},
    wait::{TIMEOUT, await_that, within_limit},
};

use crate::site::{Site, prepare};

const ALL_TOPICS: i32 = 21;
const REPLICATION_STATUS: i32 = 907;

fn await_slave_in_sync(master: &RocketMqServer) {
    await_that("the slave is in sync", || {
        master.request(REPLICATION_STATUS, &json!({}), &[]).unwrap().1.contains("\"inSyncSlaveNums\":1")
    });
}

#[test]
fn two_elections_under_load_lose_nothing_and_move_no_key() {
    prepare();
    if !RocketMqVersion::tested().contains(&RocketMqVersion::Current) {
        return;
    }
    let builder = RocketMqCluster::builder(RocketMqVersion::Current).slaves(Replication::Controller);
    let cluster = builder.setting("allAckInSyncStateSet", "true").start().unwrap();
    let site = Site::on(&cluster);
    let workload =
        Workload::named(&[&site.name], &site.name, &[Check::NoLoss, Check::FixedPartition, Check::NoCopies]);
    site.serve(async |zms| {
        let member = workload.member_with(zms, |it| it.commit_interval(Duration::from_millis(100)));
        let _subscription = within_limit(TIMEOUT * 2, "the group is joined", member).await;
        let pace = Pace::Pipelined { in_flight: 4, pause: Duration::from_millis(20) };
        let producer = workload.load("steady").pace(pace).start(&[zms]).await;
        let progress = async || {
            let before = workload.recorder().count();
            producer.until_progress(13).await;
            workload.recorder().at_least(before + 200).await;
        };
        let nodes = [&cluster.brokers()[0], &cluster.slaves()[0]];
        for [master, slave] in [nodes, [nodes[1], nodes[0]]] {
            progress().await;
            block_in_place(|| {
                await_slave_in_sync(master);
                await_that("the slave has the topic", || {
                    slave.request(ALL_TOPICS, &json!({}), &[]).unwrap().1.contains(&site.name)
                });
                master.kill();
                await_that("the slave is elected", || cluster.name_server().lists_as_master(slave));
            });
            progress().await;
            block_in_place(|| master.restart().unwrap());
        }
        producer.finish().await;
        workload.until_all_handled().await;
        workload.guarantees().assert_holds();
    });
}

#[test]
fn end_offsets_cover_the_sends_that_a_master_hides_until_its_slave_has_them() {
    prepare();
    let cluster =
        RocketMqCluster::builder(RocketMqVersion::V5_1).slaves(Replication::Controller).start().unwrap();
    let site = Site::on(&cluster);
    site.serve(async |zms| site.send(zms, 0..10).await);
    await_slave_in_sync(&cluster.brokers()[0]);
    cluster.slaves()[0].pause().unwrap();
    site.serve(async |zms| site.send(zms, 10..20).await);
    let logs = site.admin.log_ranges(&site.topic(), TIMEOUT).unwrap();
    assert_eq!(logs.iter().map(|log| log.high).sum::<i64>(), 20);
}
