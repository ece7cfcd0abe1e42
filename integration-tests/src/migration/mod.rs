//! Migration scenarios on real clusters, under load and with injected faults. The tests run them at a small scale;
//! `./dev bench` and `./dev chaos` run them at a large one.

pub mod campaign;
mod chaos;
mod drain;
mod fault_plan;
mod fleet;
pub mod in_process;
mod java_pause;
mod round_trip;

pub use chaos::{ChaosReport, run_chaos};
pub use drain::{DrainReport, drain};
pub use fault_plan::{ChaosKind, Fault, FaultPlan, FaultTarget, ScheduledFault};
pub use fleet::{REGISTRY_ROUND_TRIP, Sickness, migrate_fleet};
pub use java_pause::{JavaPause, Switch, java_pause};
pub use round_trip::{Load, migrate_back_and_forth, reopen_back_and_forth, wait_for_exit};

use crate::guarantees::Check;
use crate::multiprocess::{Process, ProcessWorkload, WorkloadReport};

/// Stops the producers, waits until every message is handled, stops the members, and checks the journals.
///
/// # Panics
/// If a step does not complete in time.
pub async fn finish(
    workload: ProcessWorkload,
    producers: Vec<Process>,
    members: Vec<Process>,
    guarantees: &[Check],
) -> WorkloadReport {
    for producer in producers {
        producer.finish().await;
    }
    workload.until_all_handled().await;
    for member in members {
        member.finish().await;
    }
    workload.check(guarantees)
}
