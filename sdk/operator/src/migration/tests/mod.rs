//! Complete migrations against an in-memory registry and clusters, on tokio's paused clock.

mod access;
mod admin;
mod brokers;
mod clients;
mod cluster;
mod edits;
mod failing;
mod failover;
mod fence_acks;
mod groups;
mod java;
mod notice;
mod recovery;
mod resumption;
mod sick_producers;
mod unknown_writers;
mod verification;

use std::{sync::Arc, time::Duration};

use zms_core::{
    metadata::{
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::BrokerQuery,
};
use zms_sdk_client::{
    engine::{Engines, FailureKind},
    registry::{
        MemoryRegistry,
        faulty::FaultyRegistry,
        port::{Registry, SharedRegistry},
    },
    util::wait::eventually_async,
};

use self::{
    brokers::{Brokers, Topic},
    clients::{gated_producer, member, producer},
    failing::Request,
};
use super::*;
use crate::admin::{Admin, Format};

/// The limit of every wait, on the paused clock. It is longer than any migration in these tests.
const WAIT_LIMIT: Duration = Duration::from_secs(3600);

fn cluster(name: &str) -> ClusterName {
    ClusterName::new(name).unwrap()
}

fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

fn group(name: &str) -> GroupName {
    GroupName::new(name).unwrap()
}

fn to_b() -> MigrationOptions {
    MigrationOptions::to(cluster("b"))
}

fn skip_billing() -> SafetyOverrides {
    SafetyOverrides { skip: vec![group("billing")], ..SafetyOverrides::default() }
}

fn accept_stragglers() -> SafetyOverrides {
    SafetyOverrides { accept_stragglers: true, ..SafetyOverrides::default() }
}

async fn next_progress(
    run: &mut MigrationHandle,
    mut holds: impl FnMut(&MigrationProgress) -> bool,
) -> MigrationProgress {
    let reached = async {
        loop {
            let progress = run.changed().await.expect("the run continues");
            if holds(&progress) {
                return progress;
            }
        }
    };
    let outcome = tokio::time::timeout(WAIT_LIMIT, reached).await;
    outcome.unwrap_or_else(|_| panic!("the migration does not advance: {:?}", run.progress()))
}

async fn await_phase(run: &mut MigrationHandle, phase: Phase) {
    next_progress(run, |progress| progress.phase == phase).await;
}

/// Clusters `a` and `b`, the topic `orders` on `a` with 10 and 0 records in its two partitions, and its group
/// `billing` without consumers.
struct Deployment {
    registry: MemoryRegistry,
    brokers: Brokers,
}

impl Deployment {
    async fn new() -> Self {
        let deployment = Self { registry: MemoryRegistry::new(), brokers: Brokers::default() };
        for name in ["a", "b"] {
            let bootstrap = format!("{name}:9092");
            let fill = |meta: &mut crate::admin::ClusterMeta| meta.bootstrap = bootstrap;
            deployment.admin().add_cluster(&cluster(name), Format::Json, fill).await.unwrap();
        }
        deployment.add("orders", &[10, 0]).await;
        let (billing, orders) = (group("billing"), topic("orders"));
        deployment.admin().add_group(&billing, Format::Json, &orders, |_| ()).await.unwrap();
        deployment
    }

    async fn caught_up() -> Self {
        let deployment = Self::new().await;
        deployment.billing_catches_up();
        deployment
    }

    async fn overwrite(&self, path: &str, data: impl Into<bytes::Bytes>) {
        let version = self.registry.read(path).await.unwrap().unwrap().version;
        self.registry.set(path, data.into(), version).await.unwrap();
    }

    async fn add(&self, name: &str, ends: &[i64]) {
        self.admin().add_topic(&topic(name), Format::Json, &cluster("a"), |_| ()).await.unwrap();
        self.brokers.add(&cluster("a"), &topic(name), ends);
    }

    fn admin(&self) -> Admin {
        Admin::new(self.registry.shared())
    }

    /// Returns a migrator with its own registry session, as in a separate process.
    fn migrator(&self) -> Migrator {
        self.migrator_on(self.brokers.clone())
    }

    fn migrator_on(&self, brokers: Brokers) -> Migrator {
        Migrator::on(self.registry.connect().shared(), Arc::new(brokers), CoordinatorConfig::default())
    }

    fn migrator_with(&self, registry: SharedRegistry) -> Migrator {
        Migrator::on(registry, Arc::new(self.brokers.clone()), CoordinatorConfig::default())
    }

    /// Returns a migrator that may not read records.
    fn without_read(&self) -> Migrator {
        self.failing(FailureKind::Denied, |request, _| {
            matches!(request, Request::Query(BrokerQuery::Remainder { .. }))
        })
    }

    fn failing(
        &self,
        kind: FailureKind,
        fails: impl Fn(Request<'_>, &mut Topic) -> bool + Send + Sync + 'static,
    ) -> Migrator {
        self.migrator_on(self.brokers.failing(kind, fails))
    }

    fn start(&self, options: MigrationOptions) -> MigrationHandle {
        self.migrator().start(&topic("orders"), options)
    }

    fn resume(&self, overrides: SafetyOverrides) -> MigrationHandle {
        self.migrator().resume(&topic("orders"), overrides)
    }

    /// Starts a migration, stops it after `delay`, and asserts its phase.
    async fn interrupt_in(&self, phase: Phase, options: MigrationOptions, delay: Duration) {
        let run = self.start(options);
        tokio::time::sleep(delay).await;
        assert_eq!(run.stop().await.unwrap().phase, phase);
    }

    async fn interrupt_in_prepare(&self, options: MigrationOptions, delay: Duration) {
        let unready = "/zms/topic/orders/unready";
        self.registry.register(unready, r#"{"proto":5,"role":"producer"}"#.into()).await.unwrap();
        self.interrupt_in(Phase::Prepare, options, delay).await;
        self.registry.unregister(unready).await.unwrap();
    }

    /// Waits for the stored phase `fence`. A run reports it only after it has waited for acknowledgements.
    async fn await_fence(&self) {
        let migrator = self.migrator();
        let is_fenced = async || {
            migrator.status(&topic("orders")).await.unwrap().is_some_and(|it| it.phase == Phase::Fence)
        };
        eventually_async("producers are asked to pause", is_fenced).await;
    }

    async fn switch_in_console(&self, target: &str) {
        self.overwrite("/zms/topic/orders", format!("clusterName={target}")).await;
    }

    fn change<T>(&self, name: &str, change: impl FnOnce(&mut Topic) -> T) -> T {
        self.brokers.change(&cluster(name), &topic("orders"), change)
    }

    fn join_billing(&self, name: &str, member: &str) {
        self.change(name, |topic| topic.members.insert((group("billing"), member.to_owned())));
    }

    /// Commits offsets for `billing` on a cluster.
    fn commit(&self, name: &str, offsets: &[i64]) {
        clients::commit(&self.brokers, &cluster(name), offsets);
    }

    /// Asserts that the topic and its group are on cluster `name`, and that `left` is closed.
    async fn assert_on(&self, name: &str, left: &str) {
        assert_eq!(self.admin().topic(&topic("orders")).await.unwrap().cluster, cluster(name));
        assert_eq!(self.admin().group(&group("billing")).await.unwrap().cluster, cluster(name));
        assert!(!self.brokers.topic(&cluster(name), &topic("orders")).unwrap().is_closed);
        assert!(self.brokers.topic(&cluster(left), &topic("orders")).unwrap().is_closed);
    }

    /// Commits the source's log end offsets for `billing`.
    fn billing_catches_up(&self) {
        self.commit("a", &self.change("a", |topic| topic.ends.clone()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_migrates_with_its_clients_and_the_source_is_closed() {
    let deployment = Deployment::new().await;
    let _clients = (producer(&deployment, "p1"), producer(&deployment, "p2"), member(&deployment));
    let report = deployment.start(to_b()).end().await.unwrap();
    assert_eq!(report.ending, MigrationOutcome::Moved(cluster("b")));
    assert_eq!((report.rounds, report.stragglers), (1, 0));
    assert!(report.longest_hold > Duration::ZERO);
    let followed: Vec<_> = report.followed.iter().map(|followed| &followed.group).collect();
    assert_eq!(followed, [&group("billing")]);
    deployment.assert_on("b", "a").await;
    let past = deployment.migrator().history(&topic("orders")).await.unwrap();
    assert_eq!(past.len(), 1);
    assert_eq!(past[0].outcome, PastOutcome::Moved);
}

#[tokio::test(start_paused = true)]
async fn a_plan_lists_the_blockers_and_writes_nothing() {
    let deployment = Deployment::new().await;
    let migrator = deployment.migrator();
    let plan = migrator.plan(&topic("orders"), &to_b()).await.unwrap();
    assert_eq!(plan.refusals, []);
    let warnings: Vec<String> = plan.warnings.iter().map(ToString::to_string).collect();
    assert!(warnings.iter().any(|warning| warning.contains("will be created on b with 2 partitions")));
    assert!(warnings.iter().any(|warning| warning.contains("billing")), "{warnings:?}");

    deployment.brokers.add(&cluster("b"), &topic("orders"), &[0]);
    let plan = migrator.plan(&topic("orders"), &to_b()).await.unwrap();
    assert!(matches!(plan.refusals[..], [Blocker::FewerPartitions { .. }]), "{plan:?}");
    let refused = migrator.start(&topic("orders"), to_b()).end().await;
    assert!(matches!(refused, Err(MigrationError::Refused(ref reasons)) if *reasons == plan.refusals));
    let stay = migrator.plan(&topic("orders"), &MigrationOptions::to(cluster("a"))).await.unwrap();
    assert!(matches!(stay.refusals[..], [Blocker::AlreadyThere { .. }]), "{stay:?}");
    assert_eq!(migrator.status(&topic("orders")).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn only_a_failover_accepts_a_client_of_version_0_1_4() {
    let deployment = Deployment::new().await;
    let path = "/zms/consumergroup/billing/10.0.0.7||pod||0.1.4||now||1";
    deployment.registry.register(path, r#"{"proto":4,"role":"member"}"#.into()).await.unwrap();
    let plan = async |mode| {
        let options = to_b().mode(mode).accept_legacy();
        deployment.migrator().plan(&topic("orders"), &options).await.unwrap()
    };
    let named =
        "consumer pod at 10.0.0.7 of group billing uses an SDK older than 0.1.5, and must be upgraded";
    for mode in [Mode::Ordered, Mode::Strict, Mode::Fast] {
        let refusals: Vec<_> = plan(mode).await.refusals.iter().map(ToString::to_string).collect();
        assert_eq!(refusals, [named]);
    }
    // A failover creates no topic.
    deployment.brokers.add(&cluster("b"), &topic("orders"), &[0, 0]);
    let failover = plan(Mode::Forced).await;
    assert_eq!(failover.refusals, []);
    assert!(failover.warnings.iter().any(|warning| warning.to_string().starts_with(named)), "{failover:?}");
}

#[tokio::test(start_paused = true)]
async fn a_mixed_group_is_refused_with_a_remedy() {
    let deployment = Deployment::new().await;
    let members = [
        ("one", r#"{"proto":5,"role":"member"}"#),
        ("two", r#"{"proto":5,"role":"member","broadcast":true}"#),
    ];
    for (name, data) in members {
        let path = format!("/zms/consumergroup/billing/{name}");
        deployment.registry.register(&path, data.into()).await.unwrap();
    }
    let plan = deployment.migrator().plan(&topic("orders"), &to_b()).await.unwrap();
    let [mixed @ Blocker::MixedGroup { handles_all, shares, .. }] = &plan.refusals[..] else {
        panic!("{plan:?}")
    };
    assert_eq!((&handles_all[..], &shares[..]), ("two", "one"));
    assert!(mixed.to_string().contains("zmsctl group set billing --broadcast"), "{mixed}");

    let all_do = |meta: &mut crate::admin::GroupMeta| meta.broadcast = true;
    deployment.admin().set_group(&group("billing"), crate::admin::Safety::Forced, all_do).await.unwrap();
    assert_eq!(deployment.migrator().plan(&topic("orders"), &to_b()).await.unwrap().refusals, []);
}

#[tokio::test(start_paused = true)]
async fn an_unready_producer_is_named_and_the_migration_can_be_aborted() {
    let deployment = Deployment::new().await;
    let silent = r#"{"proto":5,"role":"producer"}"#;
    deployment.registry.register("/zms/topic/orders/late", silent.into()).await.unwrap();
    let migrator = deployment.migrator();
    let mut run = migrator.start(&topic("orders"), to_b());
    let waiting = next_progress(&mut run, |progress| !progress.waits_for.is_empty()).await;
    assert_eq!(waiting.phase, Phase::Prepare);
    assert_eq!(waiting.waits_for, [Blocker::ProducerNotReady { client: "late".to_owned() }]);
    let late: Vec<_> = waiting.clients.iter().filter(|client| client.is_late()).collect();
    assert_eq!(late.len(), 1);
    assert_eq!(migrator.running().await.unwrap(), [waiting]);

    let aborted = deployment.migrator().abort(&topic("orders")).end().await.unwrap();
    assert_eq!(aborted.ending, MigrationOutcome::Aborted(None));
    assert_eq!(run.end().await.unwrap().ending, MigrationOutcome::Aborted(None));
    assert_eq!(deployment.admin().topic(&topic("orders")).await.unwrap().cluster, cluster("a"));
    assert_eq!(migrator.running().await.unwrap(), []);
    let again = deployment.migrator().abort(&topic("orders")).end().await.unwrap();
    assert_eq!(again.ending, MigrationOutcome::NothingToDo);
}

#[tokio::test(start_paused = true)]
async fn a_group_without_consumers_is_awaited_unless_skipped() {
    let deployment = Deployment::new().await;
    let mut run = deployment.start(to_b());
    let behind = next_progress(&mut run, |it| it.phase == Phase::Drain && !it.waits_for.is_empty()).await;
    assert_eq!(behind.groups[0].behind, Some(10));
    let words = behind.waits_for[0].to_string();
    assert!(words.contains("billing") && words.contains("10"), "{words}");
    drop(run);

    let report = deployment.resume(skip_billing()).end().await.unwrap();
    assert_eq!(report.skipped, [group("billing")]);
    deployment.assert_on("b", "a").await;
}

#[tokio::test(start_paused = true)]
async fn accepted_legacy_producers_do_not_stall_the_migration() {
    for options in [to_b().mode(Mode::Strict), to_b().accept_legacy()] {
        let deployment = Deployment::new().await;
        let path = "/zms/topic/orders/10.0.0.1||java||1||t||2";
        deployment.registry.register(path, bytes::Bytes::new()).await.unwrap();
        let brokers = deployment.brokers.clone();
        let java = tokio::spawn(async move {
            loop {
                brokers.change(&cluster("a"), &topic("orders"), |topic| {
                    topic.ends[1] += i64::from(!topic.is_closed);
                });
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        let member = member(&deployment);
        let report = deployment.start(options).end().await.unwrap();
        assert_eq!((report.ending, report.rounds), (MigrationOutcome::Moved(cluster("b")), 1));
        java.abort();
        drop(member);
        deployment.assert_on("b", "a").await;
    }
}

#[tokio::test(start_paused = true)]
async fn unreadable_or_missing_cutover_offsets_block_the_migration() {
    let deployment = Deployment::new().await;
    await_phase(&mut deployment.start(to_b()), Phase::Drain).await;
    let path = "/zms/migration/orders/offsets";
    let offsets = deployment.registry.read(path).await.unwrap().unwrap();
    for (damage, words) in [("what?", "cannot parse"), ("", "lacks the cutover offsets")] {
        deployment.overwrite(path, damage).await;
        let status = deployment.migrator().status(&topic("orders")).await.unwrap().unwrap();
        assert!(status.waits_for[0].to_string().contains(words), "{status:?}");
    }
    deployment.overwrite(path, offsets.data).await;
    deployment.billing_catches_up();
    let report = deployment.resume(SafetyOverrides::default()).end().await.unwrap();
    assert_eq!(report.ending, MigrationOutcome::Moved(cluster("b")));
}

#[tokio::test(start_paused = true)]
async fn stop_returns_the_stored_phase() {
    let deployment = Deployment::new().await;
    let early = deployment.start(to_b()).stop().await.unwrap();
    assert_eq!((early.phase, early.id.as_str()), (Phase::Idle, ""));

    let mut run = deployment.start(to_b());
    await_phase(&mut run, Phase::Drain).await;
    let left = run.stop().await.unwrap();
    assert_eq!((left.phase, left.from, left.to), (Phase::Drain, Some(cluster("a")), Some(cluster("b"))));
}

#[tokio::test(start_paused = true)]
async fn accepting_stragglers_skips_the_linger() {
    let deployment = Deployment::caught_up().await;
    await_phase(&mut deployment.start(to_b()), Phase::Closing).await;
    let report = deployment.resume(accept_stragglers()).end().await.unwrap();
    assert_eq!(report.ending, MigrationOutcome::Moved(cluster("b")));
    assert!(report.took < CoordinatorConfig::default().linger, "{report}");
}

#[tokio::test(start_paused = true)]
async fn the_cooldown_shows_the_requested_migration() {
    let deployment = Deployment::caught_up().await;
    deployment.start(to_b()).end().await.unwrap();
    let mut run = deployment.start(MigrationOptions::to(cluster("a")).mode(Mode::Fast));
    let MigrationProgress { id, from, to, mode, waits_for, .. } = run.changed().await.unwrap();
    assert!(matches!(waits_for[..], [Blocker::TooSoon { .. }]), "{waits_for:?}");
    assert_eq!((from, to, mode, &*id), (Some(cluster("b")), Some(cluster("a")), Mode::Fast, ""));
}
