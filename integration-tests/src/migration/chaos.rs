//! A topic moves while clients, whoever runs the move, or the registry are under attack.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tokio::sync::Mutex;
use tokio::time::sleep;
use zms_core::migration::{Mode, PastOutcome, Phase};

use super::fault_plan::{Harm, Plan, Role, Strike};
use super::{finish, see_through};
use crate::deployment::Deployment;
use crate::guarantees::Kept;
use crate::multiprocess::{Errand, Findings, Fleet, Part, Process};
use crate::proxy::Proxy;
use crate::services::{Shared, ZooKeeperServer};

/// Every client comes back within seconds, and a session lasts ten: a move that takes longer than this hangs.
const TIMEOUT: Duration = Duration::from_secs(300);
const SOME: u64 = 300;
const RATE: u64 = 200;
const PACE: Duration = Duration::from_millis(1);

/// What came of a random run.
#[derive(Debug)]
pub struct Attack {
    /// What befell it.
    pub plan: Plan,
    /// How the move ended; `None` if it was never begun.
    pub outcome: Option<PastOutcome>,
    /// What became of the messages.
    pub findings: Findings,
}

impl fmt::Display for Attack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = match self.outcome {
            Some(PastOutcome::Moved) => "moved",
            Some(PastOutcome::Aborted) => "aborted",
            None => "never begun",
        };
        write!(f, "{}\n  {outcome}; {}", self.plan, self.findings)
    }
}

/// Moves a new topic from `a` to `b`, on the shared clusters, and lets the plan befall it.
///
/// # Panics
/// When the move does not end, or a process does not work.
pub async fn attack(program: &Path, plan: Plan) -> Attack {
    let siege = Siege::begin(program, plan).await;
    let strikes = join_all(siege.plan.strikes.iter().map(|strike| siege.strike(strike)));
    let (_, outcome) = tokio::join!(strikes, siege.see_through());
    let cluster = if outcome == Some(PastOutcome::Moved) { "b" } else { "a" };
    siege.fleet.until_handled(SOME, cluster).await;
    siege.end(outcome).await
}

/// Processes under attack, one for each role, and others that are left alone.
struct Siege {
    plan: Plan,
    zookeeper: ZooKeeperServer,
    _deployment: Deployment,
    fleet: Fleet,
    sender: Post,
    member: Post,
    coordinator: Post,
    steady_senders: Vec<Process>,
    steady_member: Process,
}

/// A place that one process after another takes.
struct Post {
    process: Mutex<Process>,
    line: Proxy,
    /// The registry's connect string through the line.
    connect: String,
}

impl Siege {
    async fn begin(program: &Path, plan: Plan) -> Self {
        let has_own_registry = plan.strikes.iter().any(|strike| strike.harm == Harm::RestartRegistry);
        let servers = move || {
            let shared = Shared::get();
            let own = has_own_registry.then(|| ZooKeeperServer::start().expect("ZooKeeper starts"));
            (shared, own.unwrap_or_else(|| shared.zookeeper().clone()))
        };
        let (shared, zookeeper) = tokio::task::spawn_blocking(servers).await.expect("the servers start");
        let deployment = Deployment::on(&zookeeper, &[("a", shared.a()), ("b", shared.b())]).await;
        let fleet = Fleet::new(program, &deployment, 8, 1).await;
        let handle = Part::Handle { group: fleet.groups()[0].to_string(), pace: PACE };

        let steady_member = fleet.start("steady-member", handle.clone()).await;
        let member = Post::fill(&zookeeper, &deployment, &fleet, ("member", handle)).await;
        let mut steady_senders = Vec::new();
        for name in ["steady-sender-1", "steady-sender-2"] {
            steady_senders.push(fleet.start(name, Part::Send { rate: RATE }).await);
        }
        let sender = Post::fill(&zookeeper, &deployment, &fleet, ("sender", Part::Send { rate: RATE })).await;
        fleet.until_handled(SOME, "a").await;
        let task = Part::Move(Errand::to("b", &plan.mode));
        let coordinator = Post::fill(&zookeeper, &deployment, &fleet, ("coordinator", task)).await;
        Self {
            plan,
            zookeeper,
            _deployment: deployment,
            fleet,
            sender,
            member,
            coordinator,
            steady_senders,
            steady_member,
        }
    }

    fn post(&self, role: Role) -> &Post {
        match role {
            Role::Sender => &self.sender,
            Role::Member => &self.member,
            Role::Coordinator => &self.coordinator,
        }
    }

    async fn strike(&self, strike: &Strike) {
        while !self.fleet.has_reached(&strike.phase) {
            sleep(Duration::from_millis(1)).await;
        }
        sleep(strike.after).await;
        match strike.harm {
            Harm::Kill(role) => {
                let post = self.post(role);
                let mut process = post.process.lock().await;
                process.kill();
                sleep(strike.lasts).await;
                *process =
                    self.fleet.start_by(&post.connect, &format!("next-{role:?}"), self.next(role)).await;
            }
            Harm::CutOff(role) => {
                let line = &self.post(role).line;
                line.cut();
                // Somebody else goes on with the move, and there are two of them when the first one is back.
                let rival = async {
                    if role == Role::Coordinator {
                        see_through(self.fleet.start("rival", Part::Move(Errand::Resume)).await).await;
                    }
                };
                let back = async {
                    sleep(strike.lasts).await;
                    line.restore().expect("the proxy listens again");
                };
                tokio::join!(rival, back);
            }
            Harm::RestartRegistry => {
                self.zookeeper.kill();
                sleep(strike.lasts).await;
                let zookeeper = self.zookeeper.clone();
                let back = tokio::task::spawn_blocking(move || zookeeper.restart()).await;
                back.expect("restarting does not panic").expect("ZooKeeper is back");
            }
        }
    }

    /// What a process does that takes another one's place.
    fn next(&self, role: Role) -> Part {
        match role {
            Role::Sender => Part::Send { rate: RATE },
            Role::Member => Part::Handle { group: self.fleet.groups()[0].to_string(), pace: PACE },
            Role::Coordinator if self.plan.aborts => Part::Move(Errand::Abort),
            Role::Coordinator => Part::Move(Errand::Resume),
        }
    }

    /// Has somebody run the move until it is over.
    async fn see_through(&self) -> Option<PastOutcome> {
        let limit = Instant::now() + TIMEOUT;
        for number in 0.. {
            let mut process = self.coordinator.process.lock().await;
            while !process.has_ended() {
                assert!(Instant::now() < limit, "the move does not end: {}", self.plan);
                drop(process);
                sleep(Duration::from_millis(20)).await;
                process = self.coordinator.process.lock().await;
            }
            let record = self.fleet.record().await;
            match record.filter(|record| record.phase != Phase::Idle) {
                None => break,
                // It was to be aborted, and cannot be any more.
                Some(_) => {
                    *process =
                        self.fleet.start(&format!("resume-{number}"), Part::Move(Errand::Resume)).await;
                }
            }
        }
        self.fleet.record().await.and_then(|record| record.past.last().map(|past| past.outcome))
    }

    async fn end(self, outcome: Option<PastOutcome>) -> Attack {
        let kept: &[Kept] = match (&self.plan.mode, self.plan.strikes.iter().any(Strike::kills)) {
            (Mode::Strict, _) | (_, true) => KEEPS_ORDER,
            _ => &KEEPS_ORDER[1..],
        };
        let mut senders = self.steady_senders;
        senders.push(self.sender.process.into_inner());
        let members = vec![self.steady_member, self.member.process.into_inner()];
        Attack { plan: self.plan, outcome, findings: finish(self.fleet, senders, members, kept).await }
    }
}

/// Order comes first: the ordered mode does not promise it to producers that lose their session.
const KEEPS_ORDER: &[Kept] =
    &[Kept::KeyOrder, Kept::NoLoss, Kept::AtLeastOnce, Kept::NoCopies, Kept::NothingCommittedAgain];

impl Post {
    async fn fill(
        zookeeper: &ZooKeeperServer,
        deployment: &Deployment,
        fleet: &Fleet,
        (name, part): (&str, Part),
    ) -> Self {
        let line = Proxy::start(zookeeper.port()).expect("a port is free");
        let (_, chroot) = deployment.connect_string().split_once('/').expect("an estate has its own path");
        let connect = format!("{}/{chroot}", line.address());
        Self { process: Mutex::new(fleet.start_by(&connect, name, part).await), line, connect }
    }
}
