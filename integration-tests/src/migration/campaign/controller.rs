//! `chaos controller`: the faults that must not cause a failover, and a change of leader during one.

use std::thread;
use std::time::Duration;

use zms_core::migration::Record;

use super::failover::Load;
use super::faults::cut_off;
use super::plan::ServerFault;
use super::serve::{await_protection, await_up, leader, protected_on, start_controller};
use super::site::{CLUSTERS, Programs, Site, Topic};
use super::{PATIENCE, POLL, ensure, fail, until};
use crate::multiprocess::journal::now;
use crate::multiprocess::{Process, Traffic};
use crate::services::KafkaCluster;

const TOPICS: usize = 4;
const TRAFFIC: Traffic = Traffic { rate: 20, keys: 4, linger: Duration::from_millis(500) };
/// How long each fault lasts: longer than a failover may take, and than a session.
const OBSERVATION: Duration = Duration::from_secs(12);

/// Injects each fault that must leave topics where they are. Then kills the source, and the leading controller as soon as
/// it has begun a failover. The last part also shows that the controllers were ready to act during the others.
///
/// # Panics
/// If a migration starts too early, the second controller does not finish the failover, or a guarantee is violated.
pub fn controller(programs: Programs) {
    let site = &Site::start(programs, KafkaCluster::builder().brokers(3).proxied());
    let mut load = Load::prepare(site, TOPICS, 0);
    load.start_producers(site, TRAFFIC);
    let mut controllers = vec![start_controller(site, &[]), start_controller(site, &[])];
    let pids: Vec<_> = controllers.iter().map(Process::pid).collect();

    let topics = load.topics.clone();
    let observe = || thread::sleep(OBSERVATION);
    let faults: [(&str, &dyn Fn()); 7] = [
        ("one broker of three is killed", &|| site.inject(ServerFault::KillBroker, 0, 0, observe)),
        ("one broker of three is paused", &|| site.inject(ServerFault::PauseBroker, 0, 1, observe)),
        ("the brokers restart one by one", &|| {
            (0..3).for_each(|it| site.inject(ServerFault::StopBroker, 0, it, || ()));
        }),
        ("the controllers are cut off from the source", &|| {
            cut_off(&pids, site.broker_proxies(0), observe);
        }),
        ("ZooKeeper has no quorum", &|| site.inject(ServerFault::KillQuorum, 0, 0, observe)),
        ("the source and the standby are cut off", &|| {
            // The standby fails first and returns last, so it is never the only cluster that answers.
            site.inject(ServerFault::CutCluster, 1, 0, || {
                site.inject(ServerFault::CutCluster, 0, 0, observe);
                await_up(site, &controllers, 0);
            });
        }),
        ("the standby is rebuilt", &|| rebuild_standby(site, &controllers, &topics)),
    ];
    for (name, fault) in faults {
        await_protection(site, &controllers, &load.topics);
        fault();
        load.await_sends(site);
        await_protection(site, &controllers, &load.topics);
        for topic in &load.topics {
            let record =
                until(PATIENCE, || site.record(topic).ok_or_else(|| "the registry is down".to_owned()));
            if !record.id.is_empty() {
                fail(format!("{} has a migration, although only {name}", topic.name));
            }
        }
        println!("no failover when {name}");
    }

    let leader = until(PATIENCE, || leader(site, &controllers)).0;
    let stranded = load.kill_source(site, 0, |load, _| {
        until(PATIENCE, || {
            let records = site.records(load.topics.iter());
            ensure(records.iter().flatten().any(Record::is_running), || "no topic has failed over".to_owned())
        });
        controllers.swap_remove(leader).kill();
        load.await_failover(site, 1);
    });
    load.stop_producers(site);
    let totals = load.finish(site);
    println!("{}", load.audit.assert_true_results(site));
    site.assert_running(&mut controllers[0]);
    site.assert_no_panics();
    println!(
        "the second controller has finished the failover; {} sends acknowledged and handled, {stranded} of them stranded meanwhile",
        totals.acknowledged
    );
}

/// Replaces the standby with an empty cluster at its addresses, and repairs it as an operator does. No topic
/// may be protected before the last step.
fn rebuild_standby(site: &Site, controllers: &[Process], topics: &[Topic]) {
    let observe_unprotected = |reason: &str| {
        let end = now() + OBSERVATION;
        while now() < end {
            for controller in controllers {
                let protected = until(PATIENCE, || protected_on(site, controller.name(), topics, 0));
                if let Some(topic) = protected.first() {
                    fail(format!("{} is protected, although {reason}", topic.name));
                }
            }
            thread::sleep(POLL);
        }
    };
    let id = site.cluster(1).rebuild().expect("Kafka starts");
    observe_unprotected("its standby has another id");
    site.set_up(&["cluster", "set", CLUSTERS[1], &format!("--kafka-id={id}")]);
    await_up(site, controllers, 1);
    observe_unprotected("its standby is empty");
    site.set_standby(topics.iter().map(|topic| topic.name.as_str()), 1);
}
