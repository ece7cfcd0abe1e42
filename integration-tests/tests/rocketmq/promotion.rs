//! Consumers whose master is replaced by its slave, for a while or for good.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use tokio::task::block_in_place;
use zms_integration_tests::{
    recorder::Recorder,
    services::{Replication, RocketMqBuilder, RocketMqCluster, RocketMqServer, RocketMqVersion},
    wait::{TIMEOUT, await_that, block_on, eventually, eventually_within},
};

use crate::{
    java::JavaConsumer,
    site::{Site, join, on_each_version, prepare},
};

const GET_OFFSET: i32 = 14;
const COMMIT: i32 = 15;
const ALL_TOPICS: i32 = 21;
const LOG_END: i32 = 30;
const MEMBER_IDS: i32 = 38;
const ROUTE: i32 = 105;
const UPDATE_GROUP: i32 = 200;
const ALL_GROUPS: i32 = 201;

/// Returns the offset that a request about the first queue reports.
fn offset(server: &RocketMqServer, code: i32, site: &Site) -> Option<i64> {
    let queue = json!({ "consumerGroup": site.name, "topic": site.name, "queueId": "0" });
    server.request(code, &queue, &[]).unwrap().0["extFields"]["offset"].as_str()?.parse().ok()
}

/// A slave copies its master's topics and groups once a minute, and its log at once.
fn await_copy(slave: &RocketMqServer, site: &Site, end: i64) {
    let has = |code| slave.request(code, &json!({}), &[]).unwrap().1.contains(&format!("\"{}\"", site.name));
    block_in_place(|| {
        let copy = || has(ALL_TOPICS) && has(ALL_GROUPS) && offset(slave, LOG_END, site) == Some(end);
        if !copy() {
            // It first tries 10 s after its start, when it may not know its master's address yet.
            slave.kill();
            slave.restart().unwrap();
        }
        let limit = TIMEOUT + Duration::from_secs(75);
        block_on(eventually_within(limit, "the slave has the topic, the group and the messages", copy));
    });
}

fn with_readable_slaves(builder: RocketMqBuilder) -> RocketMqCluster {
    builder.slaves(Replication::Async).setting("slaveReadEnable", "true").start().unwrap()
}

#[test]
fn a_backlog_is_read_from_the_slave_and_is_not_repeated_when_the_master_returns() {
    on_each_version(|version| {
        let cluster = with_readable_slaves(RocketMqCluster::builder(version));
        let master = &cluster.brokers()[0];
        let slave = &cluster.slaves()[0];
        let site = Site::on(&cluster);
        let handled = Recorder::new();
        site.serve(async |zms| {
            let subscription = join(&handled, zms.subscribe(&site.name)).await;
            site.fill(zms, 0, 0..100).await;
            await_copy(slave, &site, 100);
            site.fill(zms, 0, 100..150).await;
            eventually("all is committed", || site.committed() == 150).await;
            subscription.pause();
            site.fill(zms, 0, 150..200).await;
            eventually("the slave has the backlog", || offset(slave, LOG_END, &site) == Some(200)).await;
            master.kill();
            eventually("the member has lost its locks", || subscription.inspect().counts.losses > 0).await;
            subscription.resume();
            eventually("the backlog is committed", || {
                subscription.inspect().partitions.iter().any(|it| it.committed == Some(200))
            })
            .await;

            block_in_place(|| master.restart().unwrap());
            site.fill(zms, 0, 200..300).await;
            eventually("the master has the offset", || offset(master, GET_OFFSET, &site) == Some(300)).await;
            handled.assert_once(0..300);
        });
    });
}

#[test]
fn java_and_sdk_members_agree_on_the_queues_while_a_master_is_down() {
    on_each_version(|version| {
        let cluster = with_readable_slaves(RocketMqCluster::builder(version).brokers(2));
        let site = Site::on(&cluster);
        let java = JavaConsumer::start(&cluster, &site, "concurrent");
        await_copy(&cluster.slaves()[0], &site, 0);
        cluster.brokers()[0].kill();
        await_that("the name server drops the master", || {
            !cluster.name_server().lists(&cluster.brokers()[0])
        });
        let handled = Recorder::new();
        site.serve(async |zms| {
            // This id sorts after the Java client's, so Java leaves the second half of all six queues to it.
            let subscription = join(&handled, zms.subscribe(&site.name).client_id("z")).await;
            eventually("the SDK member has the queues of the other master", || {
                subscription.inspect().partitions.iter().map(|it| it.partition).eq(3..6)
            })
            .await;
            eventually("the slave, which Java may ask, lists the SDK member", || {
                let group = json!({ "consumerGroup": site.name });
                cluster.slaves()[0].request(MEMBER_IDS, &group, &[]).unwrap().1.contains("z@zms-")
            })
            .await;
            for partition in 3..6 {
                let first = usize::try_from(partition).unwrap() * 10;
                site.fill(zms, partition, first..first + 10).await;
            }
            handled.at_least(30).await;
            handled.assert_once(30..60);
        });
        java.stop();
    });
}

#[test]
fn after_a_promotion_consumers_continue_where_the_slaves_copy_ended() {
    on_each_version(|version| {
        let cluster = RocketMqCluster::builder(version).slaves(Replication::Async).start().unwrap();
        let slave = &cluster.slaves()[0];
        let site = Site::on(&cluster);
        let stopped = format!("{}-stopped", site.name);
        site.operator.done(&["group", "add", &stopped, "--topic", &site.name]);
        let mut running = site.operator.background(&["consume", &site.name]);
        site.serve(async |zms| {
            site.fill(zms, 0, 0..100).await;
            eventually("the member has started", || site.committed() == 100).await;
            await_copy(slave, &site, 100);
            slave.kill();
            site.fill(zms, 0, 100..105).await;
            eventually("the member is ahead of the slave", || site.committed() == 105).await;
        });
        running.signal(Signal::STOP);
        cluster.brokers()[0].kill();
        slave.restart_as("ASYNC_MASTER").unwrap();
        // A slave copies the offsets separately, so they can be ahead of its log.
        for group in [&site.name, &stopped] {
            let body = json!({ "groupName": group }).to_string();
            assert_eq!(slave.request(UPDATE_GROUP, &json!({}), body.as_bytes()).unwrap().0["code"], 0);
            let commit =
                json!({ "consumerGroup": group, "topic": site.name, "queueId": "0", "commitOffset": "105" });
            assert_eq!(slave.request(COMMIT, &commit, &[]).unwrap().0["code"], 0);
        }

        let handled = Recorder::new();
        site.serve(async |zms| {
            site.fill(zms, 0, 105..108).await;
            let subscription = join(&handled, zms.subscribe(&stopped)).await;
            eventually("the member has found the end of the copy", || handled.numbers().contains(&107)).await;
            // The log now passes the offset that the running member has reached.
            site.fill(zms, 0, 108..115).await;
            eventually("the last message is handled", || handled.numbers().contains(&114)).await;
            handled.assert_once(105..115);
            assert_eq!(subscription.inspect().counts.offset_resets, 1);
        });
        running.signal(Signal::CONT);
        await_that("the running member reaches the end", || offset(slave, GET_OFFSET, &site) == Some(110));
        let output = running.stop().stdout;
        let numbers: Vec<usize> =
            output.lines().map(|it| it.split('\t').nth(2).unwrap().parse().unwrap()).collect();
        assert_eq!(numbers, (0..115).collect::<Vec<_>>());
    });
}

#[test]
fn a_promoted_slave_that_has_missed_an_increase_removes_no_partition_with_messages() {
    const UPDATE_TOPIC: i32 = 17;
    prepare();
    let builder = RocketMqCluster::builder(RocketMqVersion::tested()[0]);
    let cluster = builder.slaves(Replication::Async).start().unwrap();
    let slave = &cluster.slaves()[0];
    let site = Site::on(&cluster);
    site.operator.done(&["produce", &site.name, "--partition", "5", "paid"]);
    site.operator.done(&["produce", &site.name, "--partition", "0", "paid"]);
    await_copy(slave, &site, 1);
    cluster.brokers()[0].kill();
    slave.restart_as("ASYNC_MASTER").unwrap();

    // These are the settings that the slave would have had.
    let earlier = json!({
        "topic": site.name, "defaultTopic": "TBW102", "readQueueNums": "3", "writeQueueNums": "3", "perm": "6",
        "topicFilterType": "SINGLE_TAG", "topicSysFlag": "0", "order": "false",
    });
    assert_eq!(slave.request(UPDATE_TOPIC, &earlier, &[]).unwrap().0["code"], 0);
    await_that("the name server lists three queues", || {
        let route = cluster.name_server().request(ROUTE, &json!({ "topic": site.name }), &[]).unwrap().1;
        route.contains("\"readQueueNums\":3")
    });
    assert_eq!(site.operator.json(&["group", "lag", &site.name, "-o", "json"])[5]["lag"], 1);
}
