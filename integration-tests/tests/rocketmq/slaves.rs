//! A master with a slave.

use serde_json::json;
use zms_integration_tests::{
    cli::assert_contains,
    services::{Replication, RocketMqCluster, RocketMqServer, RocketMqVersion, Shared},
    wait::{TIMEOUT, await_that},
};
use zms_sdk::producer::SendOutcome;

use crate::site::{Site, numbered, on_each_version};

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
        assert_reports_durability(&cluster, &site);
    });
}

#[test]
fn a_master_of_version_5_waits_for_its_slave_if_its_in_sync_replicas_say_so() {
    on_each_version(|version| {
        if version >= RocketMqVersion::V5_3 {
            let builder = RocketMqCluster::builder(version).slaves(Replication::Sync);
            let cluster = builder.setting("inSyncReplicas", "2").start().unwrap();
            assert_eq!(assert_reports_durability(&cluster, &Site::on(&cluster)), "2");
        }
    });
}

/// Kills the slave, expects the master to acknowledge exactly if its reported minimum is 1, and returns that.
fn assert_reports_durability(cluster: &RocketMqCluster, site: &Site) -> String {
    let doctor = || site.operator.run(&["doctor", "--topic", &site.name]).stdout;
    let minimum =
        site.admin.topic_settings(&site.topic(), TIMEOUT).unwrap().remove("min.insync.replicas").unwrap();
    let report = doctor();
    cluster.slaves()[0].pause().unwrap();
    site.operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
    let plan = site.operator.run_line(&format!("topic migrate {} --to a --plan --wait 60s", site.name));
    assert_contains(&plan.stdout, "under-replicated partitions on r");
    cluster.slaves()[0].kill();
    await_that("the name server drops the slave", || {
        site.admin.topic(&site.topic(), TIMEOUT).unwrap().unwrap().replication == 1
    });
    let sent = site.operator.run(&["produce", &site.name, "alone"]);
    assert_eq!(sent.code == 0, minimum == "1", "{minimum}: {sent:?}");
    assert!(!report.contains("min.insync.replicas"), "RocketMQ has no such setting: {report}");
    if minimum == "1" {
        assert_contains(&report, "acknowledges messages before a slave has them");
    } else {
        assert_contains(&sent.stderr, "the master has stored the message");
        assert_contains(&doctor(), "needs 2 replicas");
    }
    minimum
}

#[test]
fn a_send_that_waits_in_vain_for_a_dledger_quorum_is_unknown_and_stored_once() {
    on_each_version(|version| {
        if version == RocketMqVersion::V4_1 {
            return;
        }
        let cluster = RocketMqCluster::builder(version).slaves(Replication::DLedger).start().unwrap();
        let site = Site::on(&cluster);
        site.serve(async |zms| {
            site.send(zms, 0..1).await;
            cluster.slaves()[0].pause().unwrap();
            let sent = tokio::time::timeout(TIMEOUT / 4, zms.send(&site.name, numbered(0))).await;
            cluster.slaves()[0].resume().unwrap();
            assert_eq!(sent.expect("the send is not repeated").unwrap_err().outcome(), SendOutcome::Unknown);
            site.send(zms, 0..1).await;
        });
        let stored =
            || site.admin.log_ranges(&site.topic(), TIMEOUT).unwrap().iter().map(|log| log.high).sum::<i64>();
        await_that("the queue shows the acknowledged messages", || stored() >= 2);
        assert!(stored() <= 3);
        assert_eq!(site.admin.topic_settings(&site.topic(), TIMEOUT).unwrap()["min.insync.replicas"], "2");
    });
}
