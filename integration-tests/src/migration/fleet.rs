//! Migrates a topic that has many producers, a distant registry, and a sick producer in each migration.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a failure in a helper fails the run")]

use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use rustix::process::Signal;
use zms_core::{
    metadata::path,
    migration::{PastOutcome, Phase, registration::RegistrationData},
};

use super::{finish, wait_for_exit};
use crate::{
    deployment::Deployment,
    guarantees::Check,
    multiprocess::{MigrationTask, Process, ProcessWorkload, Role, SICK, WorkloadReport},
    proxy::Proxy,
    services::{KafkaCluster, Shared},
    wait::eventually_async,
};

/// The round trip from every client and coordinator to `ZooKeeper`.
pub const REGISTRY_ROUND_TRIP: Duration = Duration::from_millis(20);
/// The healthy producers are spread over this many processes.
const PROCESSES: u64 = 4;
const SICK_ROLE: Role = Role::Produce { rate: 5 };

/// The fault that a producer gets after it has acknowledged `prepare`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sickness {
    /// It gets SIGKILL.
    Killed,
    /// It is suspended until the migration has ended.
    Frozen,
    /// It is killed and restarted several times, and then stopped.
    CrashLoop,
    /// It loses its connection to the source, and is stopped once it has been named.
    CutOff,
}

impl Sickness {
    /// Every kind.
    pub const ALL: [Self; 4] = [Self::Killed, Self::Frozen, Self::CrashLoop, Self::CutOff];
}

struct Fleet {
    deployment: Deployment,
    workload: ProcessWorkload,
    connect: String,
}

/// Migrates a topic back and forth, once for each entry of `migrations`. The healthy `producers` send `rate`
/// messages a second in all. A [`Sickness::CutOff`] needs clusters with proxies.
pub async fn migrate_fleet(
    program: &Path,
    [a, b]: [&KafkaCluster; 2],
    producers: u64,
    rate: u64,
    migrations: &[Option<Sickness>],
) -> WorkloadReport {
    let zookeeper = tokio::task::block_in_place(Shared::get).zookeeper();
    let distance = Proxy::with_round_trip(zookeeper.port(), REGISTRY_ROUND_TRIP).unwrap();
    let deployment = Deployment::on(zookeeper, &[("a", a), ("b", b)]).await;
    let workload = ProcessWorkload::new(program, &deployment, 8, 1).await;
    let fleet = Fleet { connect: deployment.connect_string_via(&distance), deployment, workload };
    let group = fleet.workload.groups()[0].to_string();
    let member = fleet.start("member", Role::Consume { group, handler_time: Duration::ZERO }).await;
    let start = async |number| {
        let role = Role::ProduceMany { instances: producers / PROCESSES, rate: rate.div_ceil(producers) };
        fleet.start(&format!("producer-{number}"), role).await
    };
    let healthy = join_all((0..PROCESSES).map(&start)).await;
    fleet.workload.until_handled(rate, "a").await;
    for (number, sickness) in migrations.iter().enumerate() {
        let (source, to) = if number % 2 == 0 { (a, "b") } else { (b, "a") };
        let start = fleet.start("coordinator", Role::Coordinate(MigrationTask::ordered(to)));
        match sickness {
            None => wait_for_exit(start.await).await,
            Some(sickness) => {
                fleet.migrate_beside(&format!("{SICK}{number}"), *sickness, source, start).await;
            }
        }
        let record = fleet.workload.record().await.unwrap();
        let outcome = record.topic.past.last().map(|past| past.outcome);
        assert_eq!((record.phase, outcome), (Phase::Idle, Some(PastOutcome::Moved)), "migration {number}");
        fleet.workload.until_handled(rate, to).await;
    }
    finish(fleet.workload, healthy, vec![member], Check::CLEAN).await
}

impl Fleet {
    async fn start(&self, prefix: &str, role: Role) -> Process {
        self.workload.start_with_registry(&self.connect, &Shared::unique(prefix), role).await
    }

    async fn migrate_beside(
        &self,
        name: &str,
        sickness: Sickness,
        source: &KafkaCluster,
        start: impl Future<Output = Process>,
    ) {
        let registry = self.deployment.registry();
        // This registration stands for a client that is slow to connect, and keeps the migration in
        // `prepare`.
        let late = format!("{}/late", path::topic(self.workload.topic()));
        registry.register(&late, r#"{"proto":5,"role":"producer"}"#.into()).await.unwrap();
        let mut sick = self.start(name, SICK_ROLE).await;
        let coordinator = start.await;
        self.until_ready(&sick).await;
        match sickness {
            Sickness::Killed | Sickness::CrashLoop => sick.kill(),
            Sickness::Frozen => sick.signal(Signal::STOP),
            Sickness::CutOff => {
                source.broker(0).proxy().unwrap().refuse(sick.pid());
                self.until_registered(&sick, |data| data.oldest_in_flight_ms > 1000).await;
            }
        }
        registry.unregister(&late).await.unwrap();
        eventually_async("the record names the sick producer", async || {
            let record = self.workload.record().await.unwrap();
            assert_eq!(record.attempts(), 0, "{sickness:?}: the producers were paused in vain");
            record.delayed_by(&record.id).iter().any(|instance| instance.starts_with(name))
        })
        .await;
        for _ in (0..5).filter(|_| sickness == Sickness::CrashLoop) {
            sick = self.start(name, SICK_ROLE).await;
            self.until_ready(&sick).await;
            sick.kill();
        }
        if sickness == Sickness::CutOff {
            let pid = sick.pid();
            sick.kill();
            source.broker(0).proxy().unwrap().admit(pid);
        }
        wait_for_exit(coordinator).await;
        if sickness == Sickness::Frozen {
            sick.signal(Signal::CONT);
            sick.finish().await;
        }
    }

    async fn until_ready(&self, producer: &Process) {
        self.until_registered(producer, |data| data.ack.is_some()).await;
    }

    async fn until_registered(&self, producer: &Process, holds: impl Fn(&RegistrationData) -> bool) {
        let registry = self.deployment.registry();
        let topic = path::topic(self.workload.topic());
        eventually_async("the producer has updated its registration", async || {
            let names = registry.children(&topic).await.unwrap().unwrap();
            let Some(name) = names.iter().find(|it| it.contains(producer.name())) else { return false };
            let node = registry.read(&format!("{topic}/{name}")).await.unwrap();
            node.and_then(|node| RegistrationData::parse(&node.data)).is_some_and(|data| holds(&data))
        })
        .await;
    }
}
