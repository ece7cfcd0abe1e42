//! Migrates a topic back and forth under load.

use std::path::Path;
use std::time::Duration;

use zms_core::migration::{PastOutcome, Phase};

use super::finish;
use crate::deployment::Deployment;
use crate::guarantees::Check;
use crate::multiprocess::{MigrationTask, Process, ProcessWorkload, Role, WorkloadReport};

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
    let mut members = Vec::new();
    for group in workload.groups() {
        for number in 0..load.members {
            let role = Role::Consume { group: group.to_string(), handler_time: Duration::ZERO };
            members.push(workload.start(&format!("{group}-member-{number}"), role).await);
        }
    }
    let mut producers = Vec::new();
    let rate = load.rate / u64::try_from(load.producers).unwrap_or(1);
    for number in 0..load.producers {
        producers.push(workload.start(&format!("producer-{number}"), Role::Produce { rate }).await);
    }

    let names: Vec<String> = deployment.clusters().iter().map(|(name, _)| name.to_string()).collect();
    // About two seconds of traffic before each migration, so that it meets running clients and existing data.
    let warm_up = 2 * load.rate;
    workload.until_handled(warm_up, &names[0]).await;
    for number in 0..migrations {
        let to = &names[(number + 1) % 2];
        let role = Role::Coordinate(MigrationTask::ordered(to));
        wait_for_exit(workload.start(&format!("migration-{number}"), role).await).await;
        let record = workload.record().await.expect("a migration leaves its record");
        let outcome = record.past.last().map(|past| past.outcome);
        assert_eq!((record.phase, outcome), (Phase::Idle, Some(PastOutcome::Moved)), "migration {number}");
        workload.until_handled(warm_up, to).await;
    }
    finish(workload, producers, members, Check::CLEAN).await
}

/// Waits for a coordinator process to exit, for up to five times the usual timeout.
///
/// # Panics
/// If it does not exit in time, or fails.
pub async fn wait_for_exit(mut run: Process) {
    for _ in 0..5 {
        let waited = tokio::time::timeout(crate::wait::TIMEOUT, async {
            while !run.has_exited() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        if waited.await.is_ok() {
            return;
        }
    }
    panic!("{} did not exit", run.name());
}
