//! Members that join and leave during a migration.
//!
//! This needs real brokers. librdkafka's mock can give a partition to a new member while its owner is still
//! handling it, for example after one late heartbeat response.

mod phase_gate;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use zms_integration_tests::{
    deployment::{CLOSE_TIMEOUT, Deployment, Workload},
    guarantees::Check,
    migration::in_process::{cluster, run_to_end},
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Subscription, Zms,
    migration::{MigrationOptions, MigrationOutcome, Phase},
    producer::ProducerOptions,
    status::PartitionView,
};
use zms_sdk_operator::migration::{CoordinatorConfig, Migrator};

use self::phase_gate::PhaseGate;

const PARTITIONS: i32 = 4;
/// The number of further messages of each key that shows that sends continue.
const PROGRESS: u64 = 5;

/// A group's members, oldest first, each with its own handle.
struct Group<'a> {
    deployment: &'a Deployment,
    workload: &'a Workload,
    members: VecDeque<(Zms, Subscription)>,
    started: usize,
}

impl Group<'_> {
    /// Adds a member, and waits for the rebalance on `clusters` clusters.
    async fn add_member(&mut self, clusters: usize) {
        self.started += 1;
        let zms = self.deployment.open(&format!("member-{}", self.started)).await;
        // Members learn of a rebalance from a heartbeat.
        let subscriber =
            zms.subscribe(self.workload.group().as_str()).property("heartbeat.interval.ms", "100");
        let subscription = self.workload.attach(subscriber.workers(2)).await;
        self.members.push_back((zms, subscription));
        self.until_assigned(clusters).await;
    }

    /// Waits until the rebalance has ended on `clusters` clusters, so that it takes place within one phase.
    async fn until_assigned(&self, clusters: usize) {
        eventually(&format!("the members share the partitions of {clusters} clusters"), || {
            let mut shares = BTreeMap::<_, Vec<usize>>::new();
            for (_, member) in &self.members {
                let seen = member.inspect();
                shares.entry(seen.cluster).or_default().push(seen.partitions.len());
                if let Some(beside) = seen.moving.and_then(|moving| moving.beside) {
                    shares.entry(beside.cluster).or_default().push(beside.partitions.len());
                }
            }
            shares.values().filter(|shares| self.is_balanced(shares)).count() == clusters
        })
        .await;
    }

    /// Returns `true` if these partition counts are an even split of the topic among all members.
    fn is_balanced(&self, shares: &[usize]) -> bool {
        let partitions = usize::try_from(PARTITIONS).unwrap();
        shares.len() == self.members.len()
            && shares.iter().sum::<usize>() == partitions
            && shares.iter().all(|share| *share >= partitions / shares.len())
    }

    async fn replace_oldest(&mut self, clusters: usize) {
        self.add_member(clusters).await;
        let (zms, subscription) = self.members.pop_front().unwrap();
        subscription.shutdown(CLOSE_TIMEOUT).await.unwrap();
        zms.close(CLOSE_TIMEOUT).await.unwrap();
        self.until_assigned(clusters).await;
    }

    /// Pauses the newest member, and waits until each of its partitions has records that it has not fetched.
    async fn build_backlog_in_newest(&self) {
        let (_, member) = self.members.back().unwrap();
        member.pause();
        let is_behind = |partition: &PartitionView| {
            let fetched = u64::try_from(partition.queued_messages).unwrap();
            partition.paused.is_some() && partition.lag().is_some_and(|lag| lag > fetched)
        };
        eventually("the member has a backlog", || member.inspect().partitions.iter().all(is_behind)).await;
    }

    async fn until_on(&self, cluster: &str) {
        let is_there = |(_, member): &(Zms, Subscription)| member.inspect().cluster.as_str() == cluster;
        eventually(&format!("the members consume from {cluster}"), || self.members.iter().all(is_there))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rebalances_in_every_phase_cause_no_loss_duplicates_or_reordering() {
    let deployment = Deployment::shared().await;
    let workload = Workload::start(&deployment, PARTITIONS, Check::CLEAN).await;
    let mut group =
        Group { deployment: &deployment, workload: &workload, members: VecDeque::new(), started: 0 };
    for _ in 0..2 {
        group.add_member(1).await;
    }
    let sender = deployment.builder("sender").producer(patient_producer()).connect().await.unwrap();
    let traffic = workload.producer("steady", &sender).await;
    for (from, to) in [("a", "b"), ("b", "a")] {
        let gate = PhaseGate::new(deployment.registry(), workload.topic());
        let options = MigrationOptions::to(cluster(to)).hold_limit(TIMEOUT);
        let run = Migrator::with(gate.clone(), short_waits()).start(workload.topic(), options);
        traffic.until_progress(PROGRESS).await;

        gate.run_until_before(Phase::Prepare).await;
        group.replace_oldest(1).await;

        // Some members are still joining the target when the new one arrives.
        gate.close_for(Phase::Fence);
        group.replace_oldest(2).await;
        gate.run_until_before(Phase::Fence).await;
        // This member keeps the group on the source until it leaves, in phase `drain`.
        group.build_backlog_in_newest().await;

        gate.run_until_before(Phase::Drain).await;
        group.replace_oldest(2).await;

        gate.close_for(Phase::Closing);
        traffic.until_progress(PROGRESS).await;
        group.until_on(from).await;
        group.replace_oldest(2).await;
        group.until_on(to).await;
        group.replace_oldest(2).await;

        gate.run_until_before(Phase::Idle).await;
        group.replace_oldest(2).await;

        gate.open();
        assert_eq!(run_to_end(run).await.ending, MigrationOutcome::Moved(cluster(to)));
    }
    traffic.until_progress(PROGRESS).await;
    traffic.finish_without_failures().await;
    workload.assert_handled_once().await;
    for (zms, _) in group.members {
        zms.close(CLOSE_TIMEOUT).await.unwrap();
    }
    sender.close(CLOSE_TIMEOUT).await.unwrap();
}

/// A single-broker cluster has no replica lag.
fn short_waits() -> CoordinatorConfig {
    let wait = Duration::from_secs(2);
    CoordinatorConfig { lag: wait, linger: wait, rest: Duration::ZERO, ..CoordinatorConfig::default() }
}

/// Sends wait for two rebalances in phase `fence`, which may last a third of the delivery timeout.
fn patient_producer() -> ProducerOptions {
    let delivery_timeout = (3 * TIMEOUT).as_millis().to_string();
    ProducerOptions::new()
        .max_block(TIMEOUT)
        .switch_stall(TIMEOUT)
        .property("message.timeout.ms", &delivery_timeout)
}
