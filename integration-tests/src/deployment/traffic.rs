//! Steady traffic on one topic, for tests that change the topic's cluster.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a failure in a helper fails the test")]

use std::time::Duration;

use zms_sdk::consumer::Ordering;
use zms_sdk::{Subscription, Zms};

use crate::deployment::{CLOSE_TIMEOUT, Deployment, LoadProducer, SendStats, Workload};
use crate::guarantees::Check;
use crate::wait::eventually;

/// The messages handled on a cluster before the next change, so that every change meets running traffic.
const WARM_UP_MESSAGES: u64 = 300;

/// Four producers on two handles, and a group of two members on two more.
pub struct Traffic {
    /// The topic, the group and their checkers.
    pub workload: Workload,
    /// The handles of the two members, followed by those of the producers.
    pub handles: Vec<Zms>,
    /// The members, in the order of their handles.
    pub members: Vec<Subscription>,
    producers: Vec<LoadProducer>,
    acknowledged: u64,
}

impl Traffic {
    /// Starts the clients, and returns once messages are flowing on cluster `a`.
    pub async fn start(deployment: &Deployment, ordering: Ordering) -> Self {
        let checks = if ordering == Ordering::Key { Check::CLEAN_BY_KEY } else { Check::CLEAN };
        let workload = Workload::start(deployment, 8, checks).await;
        let mut handles = Vec::new();
        let mut members = Vec::new();
        let mut producers = Vec::new();
        for number in 1..=2 {
            let zms = deployment.open(&format!("member-{number}")).await;
            members.push(workload.member_with(&zms, |s| s.workers(4).ordering(ordering)).await);
            handles.push(zms);
        }
        for process in 1..=2 {
            let zms = deployment.open(&format!("producer-{process}")).await;
            for task in 1..=2 {
                producers.push(workload.producer(&format!("process-{process}-task-{task}"), &zms).await);
            }
            handles.push(zms);
        }
        let traffic = Self { workload, handles, members, producers, acknowledged: 0 };
        traffic.until_handled_on("a").await;
        traffic
    }

    /// Waits until the group has handled several hundred more messages on `cluster`.
    pub async fn until_handled_on(&self, cluster: &str) {
        let before = self.workload.handled().on(cluster);
        let handled = || self.workload.handled().on(cluster) > before + WARM_UP_MESSAGES;
        eventually(&format!("messages are handled on {cluster}"), handled).await;
    }

    /// Stops the producers, waits for the group, and asserts that no send failed. Returns the longest pause of a send or
    /// of the group.
    pub async fn stop_sending(&mut self, scenario: &str) -> Duration {
        let mut sent = Vec::new();
        for producer in self.producers.drain(..) {
            sent.push(producer.finish().await);
        }
        self.workload.until_all_handled().await;
        let gap = self.workload.handled().longest_gap();
        let stall = sent.iter().map(|sent| sent.longest).max().unwrap_or_default();
        self.acknowledged = sent.iter().map(SendStats::acknowledged).sum();
        println!(
            "{scenario}: {} messages, longest send {stall:?}, longest time without a handler call {gap:?}",
            self.acknowledged
        );
        let failed: Vec<&String> = sent.iter().flat_map(|sent| &sent.failed).collect();
        assert_eq!(failed, Vec::<&String>::new());
        gap.max(stall)
    }

    /// Closes the handles and checks the guarantees.
    pub async fn close(self) {
        for zms in &self.handles {
            zms.close(CLOSE_TIMEOUT).await.unwrap();
        }
        assert_eq!(self.workload.handled().count(), self.acknowledged);
        self.workload.assert_holds();
    }
}
