//! The campaign's servers, and the faults that an operator or a failing machine causes.

use std::{thread, time::Duration};

use serde_json::{Value, json};
use zms_integration_tests::{
    guarantees::{Log, LogRecord},
    services::{Replication, RocketMqCluster, RocketMqServer, RocketMqVersion},
    wait::await_that,
};

const ALL_TOPICS: i32 = 21;
const STATISTICS: i32 = 28;
const WIPE_WRITE_PERMISSION: i32 = 205;
/// The topic's six partitions are the queues of the first broker, followed by those of the second.
const QUEUES_PER_BROKER: i32 = 3;
/// How long a fault lasts before its repair begins. It outlasts the age of a producer's route.
const OUTAGE: Duration = Duration::from_secs(12);

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    ReplaceNameServer,
    /// Both name servers lose their data while a master is down.
    ReplaceAllNameServers,
    KillMaster,
    /// The master's machine is lost, its slave is promoted, and an empty slave is added.
    PromoteSlave,
    /// The master is made read-only and then restarted.
    RemoveWritePermission,
}

impl Fault {
    pub(super) const ALL: [Self; 5] = [
        Self::ReplaceNameServer,
        Self::ReplaceAllNameServers,
        Self::KillMaster,
        Self::PromoteSlave,
        Self::RemoveWritePermission,
    ];
    /// A slave that is promoted within seconds of a change of the topic lacks that change.
    pub(super) const DURING_MIGRATION: [Self; 4] =
        [Self::ReplaceNameServer, Self::ReplaceAllNameServers, Self::KillMaster, Self::RemoveWritePermission];
}

pub(super) struct Servers {
    pub(super) cluster: RocketMqCluster,
    /// Whether the two servers of each broker have swapped their roles.
    is_swapped: [bool; 2],
}

impl Servers {
    pub(super) fn start(version: RocketMqVersion) -> Self {
        let builder = RocketMqCluster::builder(version).brokers(2).name_servers(2).slaves(Replication::Sync);
        let builder = builder.setting("inSyncReplicas", "2").setting("slaveReadEnable", "true");
        // An empty slave copies only its master's last file, and the final check needs the whole log.
        let builder = builder.setting("mappedFileSizeCommitLog", "1073741824");
        Self {
            cluster: builder.setting("registerNameServerPeriod", "10000").start().unwrap(),
            is_swapped: [false; 2],
        }
    }

    /// Reads a topic from the current masters.
    pub(super) fn read_log(&self, topic: &str) -> Log {
        let mut records = Vec::new();
        for (index, first) in [0, QUEUES_PER_BROKER].into_iter().enumerate() {
            let masters = if self.is_swapped[index] { self.cluster.slaves() } else { self.cluster.brokers() };
            let log = masters[index].read_log(topic)?;
            records.extend(log.into_iter().map(|it| LogRecord { partition: first + it.partition, ..it }));
        }
        Ok(records)
    }

    /// Applies a fault to one of the two brokers or name servers, and repairs it.
    pub(super) fn inject(&mut self, fault: Fault, index: usize, topic: &str) {
        let mut pair = [&self.cluster.brokers()[index], &self.cluster.slaves()[index]];
        pair.rotate_left(self.is_swapped[index].into());
        let [master, slave] = pair;
        let name_servers = self.cluster.name_servers();
        match fault {
            Fault::ReplaceNameServer => {
                name_servers[index].erase().unwrap();
                name_servers[index].restart().unwrap();
            }
            Fault::ReplaceAllNameServers => {
                master.kill();
                name_servers.iter().try_for_each(RocketMqServer::erase).unwrap();
                name_servers.iter().try_for_each(RocketMqServer::restart).unwrap();
                thread::sleep(OUTAGE);
            }
            Fault::KillMaster => {
                master.kill();
                thread::sleep(OUTAGE);
            }
            Fault::PromoteSlave => {
                await_in_sync(master, slave, topic);
                master.erase().unwrap();
                slave.restart_as("SYNC_MASTER").unwrap();
                master.restart_as("SLAVE").unwrap();
                self.is_swapped[index] ^= true;
            }
            Fault::RemoveWritePermission => {
                let broker = json!({ "brokerName": (["broker-a", "broker-b"][index]) });
                for server in name_servers {
                    assert_eq!(server.request(WIPE_WRITE_PERMISSION, &broker, &[]).unwrap().0["code"], 0);
                }
                thread::sleep(OUTAGE);
                master.kill();
            }
        }
        master.restart().unwrap();
    }
}

/// An operator promotes only a slave that has its master's topic and follows its log.
fn await_in_sync(master: &RocketMqServer, slave: &RocketMqServer, topic: &str) {
    let read = |server: &RocketMqServer, code| {
        server.request(code, &json!({}), &[]).unwrap().1.parse::<Value>().unwrap()
    };
    let config = |server| read(server, ALL_TOPICS)["topicConfigTable"][topic].take();
    let end = |server| {
        read(server, STATISTICS)["table"]["commitLogMaxOffset"].as_str().unwrap().parse::<i64>().unwrap()
    };
    await_that("the slave has the topic", || config(slave) == config(master));
    let position = end(master);
    await_that("the slave follows the log", || end(slave) >= position);
}
