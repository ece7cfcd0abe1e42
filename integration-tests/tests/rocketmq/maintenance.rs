//! Brokers and groups that an operator has restricted.

use std::pin::pin;

use futures_util::future::{Either, join_all, select};
use serde_json::json;
use zms_integration_tests::{
    cli::assert_contains,
    services::{Replication, RocketMqCluster, RocketMqVersion, Shared},
    wait::await_that,
};
use zms_sdk::Zms;

use crate::site::{Site, migrate, numbered, on_each_version, shared};

/// The request of `mqadmin wipeWritePerm`.
const WIPE_WRITE_PERMISSION: i32 = 205;
const UPDATE_GROUP: i32 = 200;
const ROUTE: i32 = 105;
const ALL_TOPICS: i32 = 21;
const UPDATE_BROKER: i32 = 25;

#[test]
fn a_broker_that_is_read_only_for_a_restart_keeps_its_keys_and_gets_no_new_queues() {
    on_each_version(|version| {
        let cluster = RocketMqCluster::builder(version).brokers(2).start().unwrap();
        let site = Site::on(&cluster);
        // The sends must outlast the broker's restart, which can take two minutes.
        site.operator.done(&["topic", "set", &site.name, "--producer", "deliveryTimeout=3m"]);
        let partitions = async |zms: &Zms, keys: &[usize]| {
            let sent = join_all(keys.iter().map(|key| zms.send(&site.name, numbered(*key)))).await;
            sent.into_iter().map(|receipt| receipt.unwrap().partition).collect::<Vec<_>>()
        };
        let keys: Vec<usize> = (0..16).collect();
        let before = site.serve(async |zms| partitions(zms, &keys).await);
        let of = |keys: &[usize]| keys.iter().map(|key| before[*key]).collect::<Vec<_>>();
        let (on_first, on_second): (Vec<usize>, Vec<usize>) = keys.iter().partition(|key| before[**key] < 3);

        let wiped =
            cluster.name_server().request(WIPE_WRITE_PERMISSION, &json!({ "brokerName": "broker-a" }), &[]);
        assert_eq!(wiped.unwrap().0["code"], 0);
        let new = format!("{}-new", site.name);
        site.create(&new, 2);
        let route = cluster.name_server().request(ROUTE, &json!({ "topic": new }), &[]).unwrap().1;
        assert!(!route.contains("broker-a"), "{route}");

        site.serve(async |zms| {
            let waiting = pin!(partitions(zms, &on_first));
            let others =
                pin!(async { [partitions(zms, &on_second).await, partitions(zms, &on_second).await] });
            let Either::Right((others, waiting)) = select(waiting, others).await else {
                panic!("the keys of the read-only broker have not waited");
            };
            assert_eq!(others, [of(&on_second), of(&on_second)]);
            cluster.brokers()[0].kill();
            tokio::task::block_in_place(|| cluster.brokers()[0].restart().unwrap());
            assert_eq!(waiting.await, of(&on_first));
        });
    });
}

#[test]
fn the_error_of_a_disabled_group_names_its_setting() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        let group = json!({ "groupName": site.name, "consumeEnable": false }).to_string();
        for broker in shared(version).brokers() {
            assert_eq!(broker.request(UPDATE_GROUP, &json!({}), group.as_bytes()).unwrap().0["code"], 0);
        }
        let refused = site.operator.run_line(&format!("consume {} --max 1 --timeout 20s", site.name));
        assert_contains(&refused.stderr, "consumeEnable");
        assert!(refused.code != 0 && !refused.stderr.contains("sasl.password"), "{refused:?}");
    });
}

#[test]
fn a_slave_that_acts_as_master_gets_no_keys_of_others_and_is_not_migrated_from() {
    on_each_version(|version| {
        if version != RocketMqVersion::Current {
            return;
        }
        let builder = RocketMqCluster::builder(version).brokers(2).slaves(Replication::Async);
        let builder =
            builder.setting("enableSlaveActingMaster", "true").setting("supportActingMaster", "true");
        let cluster = builder.setting("registerNameServerPeriod", "10000").start().unwrap();
        let site = Site::on(&cluster);
        let before = site.serve(async |zms| site.send(zms, 0..16).await);
        await_that("the slave has the topic", || {
            cluster.slaves()[0].request(ALL_TOPICS, &json!({}), &[]).unwrap().1.contains(&site.name)
        });
        cluster.brokers()[0].kill();
        await_that("the slave acts as master", || {
            let route = cluster.name_server().request(ROUTE, &json!({ "topic": site.name }), &[]).unwrap().1;
            route.contains("\"perm\":4")
        });
        site.serve(async |zms| {
            for (key, receipt) in before.iter().enumerate().filter(|(_, it)| it.partition >= 3) {
                assert_eq!(zms.send(&site.name, numbered(key)).await.unwrap().partition, receipt.partition);
            }
        });
        site.operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
        let plan = site.operator.run_line(&format!("topic migrate {} --to a --plan", site.name));
        assert_ne!(plan.code, 0, "{plan:?}");
    });
}

#[test]
fn a_topic_is_sealed_and_reopened_while_a_broker_has_no_write_permission() {
    on_each_version(|version| {
        let cluster = RocketMqCluster::builder(version).brokers(2).start().unwrap();
        let site = Site::on(&cluster);
        let changed = cluster.brokers()[0].request(UPDATE_BROKER, &json!({}), b"brokerPermission=4");
        assert_eq!(changed.unwrap().0["code"], 0);
        await_that("the broker is read-only", || {
            let route = cluster.name_server().request(ROUTE, &json!({ "topic": site.name }), &[]).unwrap().1;
            route.contains("\"perm\":4")
        });
        site.create(&format!("{}-new", site.name), 2);
        site.operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
        migrate(&site.operator, &site.topic(), "a");
        site.operator.done(&["topic", "set", &site.name, "--cluster", "r", "--force"]);
        site.operator.done(&["topic", "reopen", &site.name, "--cluster", "r"]);
        site.operator.done(&["produce", &site.name, "--partition", "5", "paid"]);
    });
}
