//! Outages that outlast the delivery timeout. They are part of `chaos all`, and all of `chaos outage`.
//!
//! A failover would save the sends, so each outage gets a topic without a standby, and a producer for it.

use std::thread;
use std::time::Duration;

use zms_sdk::TopicName;

use super::plan::ServerFault;
use super::site::{Programs, Site};
use super::timeline::touches;
use super::{PATIENCE, ensure, fail, join, until};
use crate::multiprocess::journal::{Entry, Span, Tail, now};
use crate::multiprocess::{Service, Traffic, check_sends};
use crate::services::{KafkaCluster, Shared};

/// With a short linger, every partition has requests in flight when its leader goes.
const TRAFFIC: Traffic = Traffic { rate: 40, keys: 32, linger: Duration::from_millis(5) };
/// The SDK's default.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The sends of this first part of an outage must time out before it ends. Brokers may have stored them.
const ONSET: Duration = Duration::from_secs(5);

/// Runs both long outages at the same time, one on each cluster, without any other fault.
///
/// # Panics
/// If the result of a send is false, or a send fails outside its outage.
pub fn outage(programs: Programs) {
    let site = &Site::start(programs, KafkaCluster::builder().brokers(3).own_sessions());
    let verdicts = thread::scope(|scope| {
        let start =
            |cluster: usize| scope.spawn(move || run(site, ServerFault::LONG_OUTAGES[cluster], cluster, 0));
        [0, 1].map(start).map(join)
    });
    site.assert_no_panics();
    let violations: Vec<_> = verdicts.into_iter().filter_map(Result::err).collect();
    if !violations.is_empty() {
        fail(violations.join("\n"));
    }
}

/// Injects one of the long outages until sends have timed out, and then checks the result of every send.
pub(super) fn run(site: &Site, fault: ServerFault, cluster: usize, victim: usize) -> Result<(), String> {
    let topic = create_topic(site, fault, cluster, victim);
    let service = Service::Produce { topics: vec![topic.to_string()], traffic: TRAFFIC };
    let mut producer = site.service("outage-producer", &service, |_| ());
    let journal = site.subdirectory(producer.name()).join(topic.as_str());
    let mut sends = Sends::new(Tail::open(&journal).expect("the journal exists"));
    sends.await_receipts();

    let began = now();
    site.inject(fault, cluster, victim, || sends.await_timeout(began + ONSET));
    let window = Span::since(began);
    sends.await_receipts();
    site.assert_running(&mut producer);
    // The shutdown may fail, because the registry can have a fault at the same time.
    producer.close_input();
    Site::wait(&mut producer);

    let checked = check_sends(&topic, &[journal], &site.deployment.clusters()[cluster..=cluster])
        .map_err(|violation| format!("{fault}: {violation}"))?;
    println!("{fault}: {checked}");
    sends.read();
    sends.failed.iter().try_for_each(|send| {
        ensure(touches(window, *send), || {
            format!("{fault}: a send to {topic} failed outside the outage: {send:.1?}")
        })
    })
}

/// Creates a topic of three replicas that the fault makes unwritable. Every broker leads a partition.
fn create_topic(site: &Site, fault: ServerFault, cluster: usize, victim: usize) -> TopicName {
    let kafka = site.cluster(cluster);
    let id = |after_victim: usize| kafka.broker((victim + after_victim) % 3).id();
    // The broker after the victim is the one that shuts down. Either of the others may succeed it.
    let replicas =
        [[1, 0, 2], [1, 2, 0], [1, 0, 2], [1, 2, 0], [0, 1, 2], [2, 0, 1]].map(|order| order.map(id));
    let replicas = replicas.each_ref().map(|ids| &ids[..]);
    // A topic that needs only two replicas is writable again as soon as a frozen broker is fenced.
    let min_in_sync = if fault == ServerFault::FreezeBroker { "3" } else { "2" };
    let topic = TopicName::new(Shared::unique("unprotected")).expect("a topic's name");
    kafka
        .create_topic_on(topic.as_str(), &replicas, &[("min.insync.replicas", min_in_sync)])
        .expect("a new topic is created");
    site.register_topic(&topic, cluster);
    topic
}

/// The times of a producer's sends, from its journal.
struct Sends {
    journal: Tail,
    acknowledged: Vec<Span>,
    failed: Vec<Span>,
}

impl Sends {
    fn new(journal: Tail) -> Self {
        Self { journal, acknowledged: Vec::new(), failed: Vec::new() }
    }

    fn read(&mut self) {
        while let Some(entry) = self.journal.read() {
            match entry {
                Entry::Acknowledged { span, .. } => self.acknowledged.push(span),
                Entry::Failed { span, .. } => self.failed.push(span),
                _ => {}
            }
        }
    }

    /// Waits until two seconds' worth of new sends are acknowledged.
    fn await_receipts(&mut self) {
        let since = now();
        until(PATIENCE, || {
            self.read();
            let count = self.acknowledged.iter().filter(|send| send.began > since).count() as u64;
            ensure(count >= 2 * TRAFFIC.rate, || {
                format!("only {count} sends to the outage's topic are acknowledged")
            })
        });
    }

    /// Waits until a send has failed at least a delivery timeout after `since`.
    fn await_timeout(&mut self, since: Duration) {
        until(PATIENCE, || {
            self.read();
            let has_timed_out = self.failed.iter().any(|send| send.ended >= since + DELIVERY_TIMEOUT);
            ensure(has_timed_out, || "no send has timed out during the outage".to_owned())
        });
    }
}
