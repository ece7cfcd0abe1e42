//! Drains a cluster while some of its topics have traffic.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use zms_sdk::migration::{MigrationOptions, MigrationOutcome, TopicDrain, TopicState};
use zms_sdk::{ClusterName, Subscription, Zms};
use zms_sdk_operator::migration::{CoordinatorConfig, DrainOptions, Migrator};

use crate::deployment::{CLOSE_TIMEOUT, Deployment, LoadProducer, SendStats, Workload};
use crate::guarantees::Check;

/// The number of topics created concurrently.
const CONCURRENCY: usize = 8;
const PARTITIONS: i32 = 4;

/// The result of draining a cluster.
#[derive(Debug)]
pub struct DrainReport {
    /// The time until every topic was on the target and closed on the source.
    pub took: Duration,
    /// The topics left behind, each with the reason.
    pub left_behind: Vec<String>,
    /// The send results of each busy topic.
    pub sent: Vec<SendStats>,
    /// The longest time without a handler call in any busy topic's group.
    pub longest_gap: Duration,
    /// The guarantees that were violated.
    pub violations: Vec<String>,
}

/// Creates `topics` topics and migrates them from the first cluster to the second. `busy` of them have a producer and a
/// group of one member.
///
/// # Panics
/// If the setup or a client fails.
pub async fn drain(
    deployment: &Deployment,
    topics: usize,
    busy: usize,
    settings: CoordinatorConfig,
) -> DrainReport {
    let idle = stream::iter(busy..topics).map(|_| deployment.add_topic("idle", PARTITIONS));
    let _: Vec<_> = idle.buffer_unordered(CONCURRENCY).collect().await;
    let handles = [deployment.open("producers").await, deployment.open("members").await];
    let busy_topics =
        stream::iter(0..busy).map(|number| start_traffic(deployment, &handles[0], &handles[1], number));
    let busy_topics: Vec<BusyTopic> = busy_topics.buffer_unordered(CONCURRENCY).collect().await;

    let [from, to] = [0, 1].map(|index| deployment.clusters()[index].0.clone());
    let began = Instant::now();
    let topics = drain_cluster(deployment, &from, &to, settings).await;
    let took = began.elapsed();

    let mut report = DrainReport {
        took,
        left_behind: left_behind(&topics, &to),
        sent: vec![],
        longest_gap: Duration::ZERO,
        violations: vec![],
    };
    for BusyTopic { workload, producer, member } in busy_topics {
        report.sent.push(producer.finish().await);
        workload.until_all_handled().await;
        report.longest_gap = report.longest_gap.max(workload.handled().longest_gap());
        report.violations.extend(workload.guarantees().verdict().err());
        drop(member);
    }
    for zms in handles {
        zms.close(CLOSE_TIMEOUT).await.expect("everything is sent and handled");
    }
    report
}

struct BusyTopic {
    workload: Workload,
    producer: LoadProducer,
    member: Subscription,
}

async fn start_traffic(deployment: &Deployment, producers: &Zms, members: &Zms, number: usize) -> BusyTopic {
    let workload = Workload::start_unwatched(deployment, PARTITIONS, Check::CLEAN).await;
    let member = workload.member(members).await;
    let producer = workload.producer(&format!("producer-{number}"), producers).await;
    BusyTopic { workload, producer, member }
}

async fn drain_cluster(
    deployment: &Deployment,
    from: &ClusterName,
    to: &ClusterName,
    settings: CoordinatorConfig,
) -> Vec<TopicDrain> {
    let migrator = Migrator::with(Arc::clone(deployment.registry()), settings);
    let drain = migrator.drain_cluster(from, DrainOptions::new(MigrationOptions::to(to.clone())));
    drain.end().await.expect("the cluster's topics can be listed").topics
}

fn left_behind(topics: &[TopicDrain], to: &ClusterName) -> Vec<String> {
    let reason = |topic: &TopicDrain| match &topic.state {
        TopicState::Ended(report) if report.ending == MigrationOutcome::Moved(to.clone()) => None,
        TopicState::Ended(report) => Some(report.to_string()),
        state => Some(format!("{}: {state:?}", topic.topic)),
    };
    topics.iter().filter_map(reason).collect()
}

impl fmt::Display for DrainReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sum = |of: fn(&SendStats) -> u64| self.sent.iter().map(of).sum::<u64>();
        write!(
            f,
            "took {:?}; {} topics left behind; {} busy topics: {} acknowledged, {} failed, longest send {:?}, longest time \
             without a handler call {:?}",
            self.took,
            self.left_behind.len(),
            self.sent.len(),
            sum(SendStats::acknowledged),
            sum(|sent| sent.failed.len() as u64),
            self.sent.iter().map(|sent| sent.longest).max().unwrap_or_default(),
            self.longest_gap,
        )?;
        let failed = self.sent.iter().flat_map(|sent| &sent.failed);
        self.left_behind
            .iter()
            .chain(&self.violations)
            .chain(failed.take(5))
            .try_for_each(|reason| write!(f, "\n  {reason}"))
    }
}
