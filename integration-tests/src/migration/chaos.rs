//! Migrates a topic while clients, the coordinator or the registry fail.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tokio::sync::Mutex;
use tokio::time::sleep;
use zms_core::migration::{Mode, PastOutcome, Phase};

use super::fault_plan::{Fault, FaultPlan, FaultTarget, ScheduledFault};
use super::{finish, wait_for_exit};
use crate::deployment::Deployment;
use crate::guarantees::Check;
use crate::multiprocess::{MigrationTask, Process, ProcessWorkload, Role, WorkloadReport};
use crate::proxy::Proxy;
use crate::services::{Shared, ZooKeeperServer};
use crate::wait::{eventually_within, within_limit};

/// Clients return within seconds and a session lasts ten, so a migration that takes longer than this is stuck.
const MIGRATION_LIMIT: Duration = Duration::from_secs(300);
const WARM_UP_MESSAGES: u64 = 300;
const RATE: u64 = 200;
const HANDLER_TIME: Duration = Duration::from_millis(1);
const RESUME: Role = Role::Coordinate(MigrationTask::Resume);

/// The result of a chaos run.
#[derive(Debug)]
pub struct ChaosReport {
    /// The injected faults.
    pub plan: FaultPlan,
    /// The migration's outcome, or `None` if it never started.
    pub outcome: Option<PastOutcome>,
    /// The results of the messages.
    pub report: WorkloadReport,
}

impl fmt::Display for ChaosReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = match self.outcome {
            Some(PastOutcome::Moved) => "migrated",
            Some(PastOutcome::Aborted) => "aborted",
            None => "never started",
        };
        write!(f, "{}\n  {outcome}; {}", self.plan, self.report)
    }
}

/// Migrates a new topic from `a` to `b` on the shared clusters, and injects the plan's faults.
///
/// # Panics
/// If the migration does not end, or a process fails.
pub async fn run_chaos(program: &Path, plan: FaultPlan) -> ChaosReport {
    let run = ChaosRun::start(program, plan).await;
    let faults = join_all(run.plan.faults.iter().map(|scheduled| run.inject(scheduled)));
    let (_, outcome) = tokio::join!(faults, run.run_to_end());
    let cluster = if outcome == Some(PastOutcome::Moved) { "b" } else { "a" };
    run.workload.until_handled(WARM_UP_MESSAGES, cluster).await;
    run.finish(outcome).await
}

/// One process per role that faults can hit, and others that are left alone.
struct ChaosRun {
    plan: FaultPlan,
    zookeeper: ZooKeeperServer,
    _deployment: Deployment,
    workload: ProcessWorkload,
    producer: Victim,
    member: Victim,
    coordinator: Victim,
    steady_producers: Vec<Process>,
    steady_member: Process,
}

/// A process that reaches the registry through its own proxy, and is replaced when it is killed.
struct Victim {
    process: Mutex<Process>,
    proxy: Proxy,
    /// The registry's connect string through the proxy.
    connect: String,
}

impl ChaosRun {
    async fn start(program: &Path, plan: FaultPlan) -> Self {
        let has_own_registry = plan.faults.iter().any(|scheduled| scheduled.fault == Fault::RestartRegistry);
        let servers = move || {
            let shared = Shared::get();
            let own = has_own_registry.then(|| ZooKeeperServer::start().expect("ZooKeeper starts"));
            (shared, own.unwrap_or_else(|| shared.zookeeper().clone()))
        };
        let (shared, zookeeper) = tokio::task::spawn_blocking(servers).await.expect("the servers start");
        let deployment = Deployment::on(&zookeeper, &[("a", shared.a()), ("b", shared.b())]).await;
        let workload = ProcessWorkload::new(program, &deployment, 8, 1).await.with_log_check(&deployment);
        let consume = Role::Consume { group: workload.groups()[0].to_string(), handler_time: HANDLER_TIME };

        let steady_member = workload.start("steady-member", consume.clone()).await;
        let member = Victim::start(&zookeeper, &deployment, &workload, "member", consume).await;
        let mut steady_producers = Vec::new();
        for name in ["steady-producer-1", "steady-producer-2"] {
            steady_producers.push(workload.start(name, Role::Produce { rate: RATE }).await);
        }
        let producer =
            Victim::start(&zookeeper, &deployment, &workload, "producer", Role::Produce { rate: RATE }).await;
        workload.until_handled(WARM_UP_MESSAGES, "a").await;
        let task = Role::Coordinate(MigrationTask::to("b", &plan.mode));
        let coordinator = Victim::start(&zookeeper, &deployment, &workload, "coordinator", task).await;
        Self {
            plan,
            zookeeper,
            _deployment: deployment,
            workload,
            producer,
            member,
            coordinator,
            steady_producers,
            steady_member,
        }
    }

    fn victim(&self, target: FaultTarget) -> &Victim {
        match target {
            FaultTarget::Producer => &self.producer,
            FaultTarget::Member => &self.member,
            FaultTarget::Coordinator => &self.coordinator,
        }
    }

    async fn inject(&self, scheduled: &ScheduledFault) {
        // Polls faster than `eventually`, because some faults are due within milliseconds of their phase.
        let reached = async {
            while !self.workload.has_reached(&scheduled.phase) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        within_limit(MIGRATION_LIMIT, &format!("the migration reaches {}", scheduled.phase), reached).await;
        sleep(scheduled.after).await;
        match scheduled.fault {
            Fault::Kill(target) => {
                let victim = self.victim(target);
                let mut process = victim.process.lock().await;
                process.kill();
                sleep(scheduled.duration).await;
                let (name, role) = (format!("next-{target:?}"), self.replacement_role(target));
                *process = self.workload.start_with_registry(&victim.connect, &name, role).await;
            }
            Fault::Disconnect(target) => {
                let proxy = &self.victim(target).proxy;
                proxy.cut();
                // A second coordinator resumes the migration, so two are running when the first one reconnects.
                let rival = async {
                    if target == FaultTarget::Coordinator {
                        wait_for_exit(self.workload.start("rival", RESUME).await).await;
                    }
                };
                let recovery = async {
                    sleep(scheduled.duration).await;
                    proxy.restore().expect("the proxy listens again");
                };
                tokio::join!(rival, recovery);
            }
            Fault::RestartRegistry => {
                self.zookeeper.kill();
                sleep(scheduled.duration).await;
                let zookeeper = self.zookeeper.clone();
                let recovery = tokio::task::spawn_blocking(move || zookeeper.restart()).await;
                recovery.expect("restarting does not panic").expect("ZooKeeper is back");
            }
        }
    }

    /// Returns the role of a process that replaces a killed one.
    fn replacement_role(&self, target: FaultTarget) -> Role {
        match target {
            FaultTarget::Producer => Role::Produce { rate: RATE },
            FaultTarget::Member => {
                Role::Consume { group: self.workload.groups()[0].to_string(), handler_time: HANDLER_TIME }
            }
            FaultTarget::Coordinator if self.plan.aborts => Role::Coordinate(MigrationTask::Abort),
            FaultTarget::Coordinator => RESUME,
        }
    }

    /// Starts new coordinators until the migration has ended.
    async fn run_to_end(&self) -> Option<PastOutcome> {
        let deadline = Instant::now() + MIGRATION_LIMIT;
        let what = format!("the migration ends: {}", self.plan);
        for number in 0.. {
            let left = deadline.saturating_duration_since(Instant::now());
            let mut exited = None;
            eventually_within(left, &what, || {
                // A fault holds the lock while it replaces the process.
                let process = self.coordinator.process.try_lock().ok();
                exited = process.and_then(|mut process| process.has_exited().then_some(process));
                exited.is_some()
            })
            .await;
            let mut process = exited.expect("the wait has ended");
            let record = self.workload.record().await;
            if record.is_none_or(|record| record.phase == Phase::Idle) {
                break;
            }
            // The abort came too late.
            *process = self.workload.start(&format!("resume-{number}"), RESUME).await;
        }
        self.workload.record().await.and_then(|record| record.topic.past.last().map(|past| past.outcome))
    }

    async fn finish(self, outcome: Option<PastOutcome>) -> ChaosReport {
        let keeps_order =
            self.plan.mode == Mode::Strict || self.plan.faults.iter().any(ScheduledFault::kills);
        let checks = if keeps_order { CHECKS } else { &CHECKS[1..] };
        let mut producers = self.steady_producers;
        producers.push(self.producer.process.into_inner());
        let members = vec![self.steady_member, self.member.process.into_inner()];
        let report = finish(self.workload, producers, members, checks).await;
        ChaosReport { plan: self.plan, outcome, report }
    }
}

/// `KeyOrder` is first so that it can be left out: ordered mode does not guarantee it for a producer that loses its
/// session.
const CHECKS: &[Check] =
    &[Check::KeyOrder, Check::NoLoss, Check::AtLeastOnce, Check::NoCopies, Check::NoCommittedRedelivery];

impl Victim {
    async fn start(
        zookeeper: &ZooKeeperServer,
        deployment: &Deployment,
        workload: &ProcessWorkload,
        name: &str,
        role: Role,
    ) -> Self {
        let proxy = Proxy::start(zookeeper.port()).expect("a port is free");
        let connect = deployment.connect_string_via(&proxy);
        Self { process: Mutex::new(workload.start_with_registry(&connect, name, role).await), proxy, connect }
    }
}
