//! Migrates a topic back and forth under load.

use std::path::Path;
use std::time::Duration;

use zms_core::migration::{PastOutcome, Phase};

use super::finish;
use crate::deployment::Deployment;
use crate::guarantees::Check;
use crate::multiprocess::{MigrationTask, Process, ProcessWorkload, Role, WorkloadReport};
use crate::wait::{TIMEOUT, eventually_within};

/// The traffic during a migration.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Producer processes.
    pub producers: usize,
    /// Messages per second, over all producers.
    pub rate: u64,
    /// Groups.
    pub groups: usize,
    /// Member processes of each group.
    pub members: usize,
}

const PARTITIONS: i32 = 8;

/// Migrates a new topic `migrations` times, alternating between the first two clusters.
///
/// # Panics
/// If a migration does not complete.
pub async fn migrate_back_and_forth(
    program: &Path,
    deployment: &Deployment,
    load: Load,
    migrations: usize,
) -> WorkloadReport {
    let workload = ProcessWorkload::new(program, deployment, PARTITIONS, load.groups).await;
    let consume = |group| Role::Consume { group, handler_time: Duration::ZERO };
    let (producers, members) = start_clients(&workload, load, |rate| Role::Produce { rate }, consume).await;
    let names: Vec<String> = deployment.clusters().iter().map(|(name, _)| name.to_string()).collect();
    // About two seconds of traffic before each migration, so that it meets running clients and existing data.
    let warm_up = 2 * load.rate;
    workload.until_handled(warm_up, &names[0]).await;
    let mut last_id = None;
    for number in 0..migrations {
        let to = &names[(number + 1) % 2];
        let role = Role::Coordinate(MigrationTask::ordered(to));
        wait_for_exit(workload.start(&format!("migration-{number}"), role).await).await;
        let record = workload.record().await.expect("a migration leaves its record");
        let id = record.topic.past.last().map(|past| past.id.clone());
        assert_ne!(id, last_id, "migration {number} has not run");
        last_id = id;
        let outcome = record.topic.past.last().map(|past| past.outcome);
        assert_eq!((record.phase, outcome), (Phase::Idle, Some(PastOutcome::Moved)), "migration {number}");
        workload.until_handled(warm_up, to).await;
    }
    finish(workload, producers, members, Check::CLEAN).await
}

/// The peer of [`migrate_back_and_forth`]: changes the entries of the topic and then of its groups, `switches` times, while
/// plain rdkafka clients follow them without a fence. The report counts what that loses and reorders.
///
/// # Panics
/// If the clients do not follow in time.
pub async fn reopen_back_and_forth(
    program: &Path,
    deployment: &Deployment,
    load: Load,
    switches: usize,
) -> WorkloadReport {
    let workload = ProcessWorkload::new(program, deployment, PARTITIONS, load.groups).await;
    let consume = |group| Role::PlainConsume { group };
    let (producers, members) =
        start_clients(&workload, load, |rate| Role::PlainProduce { rate }, consume).await;
    let names: Vec<String> = deployment.clusters().iter().map(|(name, _)| name.to_string()).collect();
    let warm_up = 2 * load.rate;
    workload.until_handled(warm_up, &names[0]).await;
    for number in 0..switches {
        let to = &names[(number + 1) % 2];
        let switch = async {
            deployment.set_topic_cluster(workload.topic(), to).await;
            for group in workload.groups() {
                deployment.set_group_cluster(group, to).await;
            }
            workload.until_handled(warm_up, to).await;
        };
        workload.as_migration(switch).await;
        workload.until_handled(warm_up, to).await;
    }
    for producer in producers {
        producer.finish().await;
    }
    workload.until_nothing_is_handled(Duration::from_secs(2)).await;
    for member in members {
        member.finish().await;
    }
    workload.check(&[])
}

/// Returns the producers and the members.
async fn start_clients(
    workload: &ProcessWorkload,
    load: Load,
    produce: fn(u64) -> Role,
    consume: fn(String) -> Role,
) -> (Vec<Process>, Vec<Process>) {
    let mut members = Vec::new();
    for group in workload.groups() {
        for number in 0..load.members {
            members
                .push(workload.start(&format!("{group}-member-{number}"), consume(group.to_string())).await);
        }
    }
    let mut producers = Vec::new();
    let rate = load.rate / u64::try_from(load.producers).unwrap_or(1);
    for number in 0..load.producers {
        producers.push(workload.start(&format!("producer-{number}"), produce(rate)).await);
    }
    (producers, members)
}

/// Waits for a coordinator process to exit, for up to five times the usual timeout.
///
/// # Panics
/// If it does not exit in time, or fails.
pub async fn wait_for_exit(mut run: Process) {
    let what = format!("{} exits", run.name());
    eventually_within(5 * TIMEOUT, &what, || run.has_exited()).await;
}
