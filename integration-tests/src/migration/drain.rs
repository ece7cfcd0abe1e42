//! A cluster is emptied while some of its topics are busy.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use zms_sdk::migration::{
    CoordinatorConfig, DrainOptions, MigrationOptions, MigrationOutcome, Migrator, TopicDrain, TopicState,
};
use zms_sdk::{ClusterName, Subscription, Zms};

use crate::deployment::{CLOSE_TIMEOUT, Deployment, Sender, Sent, Trial};
use crate::guarantees::Kept;

/// Topics that are created at a time.
const AT_ONCE: usize = 8;
const PARTITIONS: i32 = 4;

/// What emptying a cluster came to.
#[derive(Debug)]
pub struct Drained {
    /// How long it took until every topic was on the other cluster and the first one closed.
    pub took: Duration,
    /// The topics that are not there, and why.
    pub left: Vec<String>,
    /// What became of the sends to each busy topic.
    pub sent: Vec<Sent>,
    /// The longest time in which the group of a busy topic handled nothing.
    pub longest_gap: Duration,
    /// The guarantees that were broken.
    pub broken: Vec<String>,
}

/// Moves all topics of the estate's first cluster to its second one. So many exist; each of the busy ones has a sender
/// of 200 messages a second and a group of one member.
///
/// # Panics
/// When the estate refuses, or a client does not work.
pub async fn drain(
    deployment: &Deployment,
    topics: usize,
    busy: usize,
    settings: CoordinatorConfig,
) -> Drained {
    let idle = stream::iter(busy..topics).map(|_| deployment.topic("idle", PARTITIONS));
    let _: Vec<_> = idle.buffer_unordered(AT_ONCE).collect().await;
    let handles = [deployment.open("senders").await, deployment.open("members").await];
    let trials = stream::iter(0..busy).map(|number| begin(deployment, &handles, number));
    let trials: Vec<Busy> = trials.buffer_unordered(AT_ONCE).collect().await;

    let [from, to] = [0, 1].map(|index| deployment.clusters()[index].0.clone());
    let began = Instant::now();
    let topics = empty(deployment, &from, &to, settings).await;
    let took = began.elapsed();

    let mut drained =
        Drained { took, left: left(&topics, &to), sent: vec![], longest_gap: Duration::ZERO, broken: vec![] };
    for Busy { trial, sender, member } in trials {
        drained.sent.push(sender.finish().await);
        trial.settled().await;
        drained.longest_gap = drained.longest_gap.max(trial.handled().longest_gap());
        drained.broken.extend(trial.kept().verdict().err());
        drop(member);
    }
    for zms in handles {
        zms.close(CLOSE_TIMEOUT).await.expect("everything is sent and handled");
    }
    drained
}

struct Busy {
    trial: Trial,
    sender: Sender,
    member: Subscription,
}

async fn begin(deployment: &Deployment, [senders, members]: &[Zms; 2], number: usize) -> Busy {
    let trial = Trial::prepare(deployment, PARTITIONS, Kept::CLEAN).await;
    let member = trial.member(members).await;
    let sender = trial.sender(&format!("sender-{number}"), senders).await;
    Busy { trial, sender, member }
}

async fn empty(
    deployment: &Deployment,
    from: &ClusterName,
    to: &ClusterName,
    settings: CoordinatorConfig,
) -> Vec<TopicDrain> {
    let moves = Migrator::with(Arc::clone(deployment.registry()), settings);
    let drain = moves.drain_cluster(from, DrainOptions::new(MigrationOptions::to(to.clone())));
    drain.end().await.expect("the cluster's topics can be listed").topics
}

fn left(topics: &[TopicDrain], to: &ClusterName) -> Vec<String> {
    let why = |topic: &TopicDrain| match &topic.state {
        TopicState::Ended(report) if report.ending == MigrationOutcome::Moved(to.clone()) => None,
        TopicState::Ended(report) => Some(report.to_string()),
        state => Some(format!("{}: {state:?}", topic.topic)),
    };
    topics.iter().filter_map(why).collect()
}

impl fmt::Display for Drained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sum = |of: fn(&Sent) -> u64| self.sent.iter().map(of).sum::<u64>();
        write!(
            f,
            "took {:?}; {} topics left behind; {} busy topics: {} acknowledged, {} failed, longest send {:?}, longest time \
             without a handler call {:?}",
            self.took,
            self.left.len(),
            self.sent.len(),
            sum(Sent::acknowledged),
            sum(|sent| sent.failed.len() as u64),
            self.sent.iter().map(|sent| sent.longest).max().unwrap_or_default(),
            self.longest_gap,
        )?;
        let failed = self.sent.iter().flat_map(|sent| &sent.failed);
        self.left.iter().chain(&self.broken).chain(failed.take(5)).try_for_each(|why| write!(f, "\n  {why}"))
    }
}
