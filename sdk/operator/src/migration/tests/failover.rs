//! Controllers against in-memory clusters. The tests write the producers' reports themselves.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tokio::time::{Instant, sleep, timeout};
use zms_core::migration::{
    Record,
    failover::{ClientReport, ProducerReport, Sends, TrialResult},
};

use super::*;
use crate::admin::{Safety, TopicMeta};

/// Long enough for any action that a controller is going to take.
const A_WHILE: Duration = Duration::from_secs(80);

struct Running {
    controller: Controller,
    session: MemoryRegistry,
}

impl Running {
    async fn until(&self, holds: impl Fn(&ControllerStatus) -> bool) -> ControllerStatus {
        let mut status = self.controller.status();
        let found = timeout(A_WHILE * 3, status.wait_for(holds)).await.map(|found| found.unwrap().clone());
        found.unwrap_or_else(|_| panic!("{:#?}", *self.controller.status().borrow()))
    }

    async fn until_topic(&self, on: &str, state: FailoverState) -> Option<String> {
        let holds = |it: &TopicStatus| it.cluster == cluster(on) && it.state == state;
        self.until(|status| status.topics.first().is_some_and(holds)).await.topics.remove(0).reason
    }

    async fn kill(self) {
        drop(self.controller);
        self.session.close().await;
    }
}

impl Deployment {
    /// `orders` has the standby `b`, and three producers that can reach `a`.
    async fn with_standby() -> Self {
        let deployment = Self::caught_up().await;
        let pair = [(topic("orders"), cluster("b"))];
        let checks = deployment.migrator().prepare_standbys(&pair).await.unwrap().remove(0);
        assert!(checks.iter().all(|check| check.status != CheckStatus::Block), "{checks:?}");
        let set = |topic: &mut TopicMeta| topic.standby = Some(cluster("b"));
        deployment.admin().set_topic(&topic("orders"), Safety::Checked, set).await.unwrap();
        deployment.report("a", &[true; 3]).await;
        deployment
    }

    fn controller(&self, options: impl FnOnce(ControllerOptions) -> ControllerOptions) -> Running {
        self.controller_on(self.brokers.clone(), options)
    }

    fn controller_on(
        &self,
        brokers: Brokers,
        options: impl FnOnce(ControllerOptions) -> ControllerOptions,
    ) -> Running {
        let engines =
            Engines::default().with_migration(zms_core::metadata::BrokerKind::Kafka, Arc::new(brokers));
        let (session, options) =
            (self.registry.connect(), options(ControllerOptions::new("test").engines(engines)));
        Running { controller: Controller::start(session.shared(), options), session }
    }

    async fn report(&self, about: &str, reachable: &[bool]) {
        for (index, &is_reachable) in reachable.iter().enumerate() {
            let probe = Some(ProducerReport { cluster: cluster(about), is_reachable });
            let standby = Some((cluster(if about == "a" { "b" } else { "a" }), TrialResult::Usable));
            let report = ClientReport { probe, standby, sends: Some(Sends::Idle), ..ClientReport::default() };
            let data = report.added_to(br#"{"proto":5,"role":"producer"}"#).unwrap();
            self.registry.register(&format!("/zms/topic/orders/p{index}"), data.into()).await.unwrap();
        }
    }

    async fn stop_producers(&self) {
        for index in 0..3 {
            self.registry.unregister(&format!("/zms/topic/orders/p{index}")).await.unwrap();
        }
    }

    async fn set_up(&self, name: &str, is_up: bool) {
        self.change(name, |topic| topic.is_down = !is_up);
        self.report(name, &[is_up; 3]).await;
    }

    async fn record(&self) -> Option<Record> {
        self.admin().migration(&topic("orders")).await.unwrap().filter(|record| !record.id.is_empty())
    }

    /// Lets `orders` fail over to `b`, and `a` return.
    async fn fail_over(&self, controller: &Running) {
        controller.until_topic("a", FailoverState::Protected).await;
        self.set_up("a", false).await;
        controller.until_topic("b", FailoverState::Draining).await;
        self.set_up("a", true).await;
        controller.until_topic("b", FailoverState::Unprotected).await;
    }
}

/// The cool-down uses the system clock, which the tests cannot advance.
fn without_cool_down(options: ControllerOptions, failback_after: Option<Duration>) -> ControllerOptions {
    let mut policy = FailoverPolicy::default();
    (policy.cool_down, policy.failback_after) = (Duration::ZERO, failback_after);
    options
        .policy(policy)
        .coordinator(CoordinatorConfig { rest: Duration::ZERO, ..CoordinatorConfig::default() })
}

#[tokio::test(start_paused = true)]
async fn a_topic_fails_over_and_its_source_is_drained_when_it_returns() {
    let deployment = Deployment::with_standby().await;
    let controller = deployment.controller(|options| options);
    controller.until_topic("a", FailoverState::Protected).await;
    deployment.change("a", |topic| topic.ends = vec![15, 0]);
    deployment.set_up("a", false).await;
    let died = Instant::now();
    controller.until_topic("b", FailoverState::Draining).await;
    assert!((3..5).contains(&died.elapsed().as_secs()), "{:?}", died.elapsed());
    sleep(Duration::from_secs(5)).await;
    assert_eq!(deployment.admin().group(&group("billing")).await.unwrap().cluster, cluster("b"));

    deployment.set_up("a", true).await;
    sleep(A_WHILE).await;
    let reason = controller.until_topic("b", FailoverState::Draining).await.unwrap();
    assert!(reason.contains("billing"), "{reason}");
    deployment.billing_catches_up();
    let reason = controller.until_topic("b", FailoverState::Unprotected).await.unwrap();
    assert!(reason.contains("cool-down"), "{reason}");
    deployment.assert_on("b", "a").await;

    let first = deployment.record().await;
    deployment.set_up("b", false).await;
    sleep(A_WHILE).await;
    assert_eq!(deployment.record().await, first);
}

#[tokio::test(start_paused = true)]
async fn a_topic_is_protected_and_fails_over_only_while_the_standbys_offsets_can_be_read() {
    let standby = cluster("b");
    for query in [BrokerQuery::ends(&standby), BrokerQuery::committed(&standby, &group("billing"))] {
        let deployment = Deployment::with_standby().await;
        let is_failing = Arc::new(AtomicBool::new(false));
        let of_brokers = Arc::clone(&is_failing);
        let brokers = deployment.brokers.failing(FailureKind::Other, move |request, _| {
            of_brokers.load(Relaxed) && matches!(request, Request::Query(it) if *it == query)
        });
        let controller = deployment.controller_on(brokers, |options| options);
        controller.until_topic("a", FailoverState::Protected).await;

        is_failing.store(true, Relaxed);
        let reason = controller.until_topic("a", FailoverState::Unprotected).await.unwrap();
        assert!(reason.contains("cluster b: cannot read"), "{reason}");
        deployment.set_up("a", false).await;
        controller.until(|status| status.events.iter().any(|event| event.text.contains("injected"))).await;
        assert_eq!(deployment.record().await, None);

        is_failing.store(false, Relaxed);
        controller.until_topic("b", FailoverState::Draining).await;
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_fails_over_without_agreement_or_without_a_standby() {
    let deployment = Deployment::with_standby().await;
    let controller = deployment.controller(|options| options);
    let assert_waits = async |expected: &str| {
        sleep(A_WHILE).await;
        let reason = controller.until_topic("a", FailoverState::Waiting).await.unwrap();
        assert!(reason.contains(expected), "{reason}");
        assert_eq!(deployment.record().await, None);
    };
    deployment.report("a", &[false; 3]).await;
    sleep(A_WHILE).await;
    controller.until_topic("a", FailoverState::Protected).await;

    deployment.report("a", &[false, true, true]).await;
    deployment.change("a", |topic| topic.is_down = true);
    assert_waits("2 of 3 producers can reach").await;
    deployment.stop_producers().await;
    assert_waits("no producer").await;
    deployment.change("b", |topic| topic.is_down = true);
    sleep(A_WHILE).await;
    deployment.report("a", &[false; 3]).await;
    assert_waits("the standby, cluster b, is unavailable").await;

    deployment.change("b", |topic| topic.is_down = false);
    controller.until_topic("b", FailoverState::Draining).await;
}

#[tokio::test(start_paused = true)]
async fn a_failover_that_is_given_up_has_a_closing_event() {
    let deployment = Deployment::with_standby().await;
    let controller = deployment.controller(|options| options);
    controller.until_topic("a", FailoverState::Protected).await;
    // The failover cannot begin while a group is on another cluster than its topic.
    deployment
        .admin()
        .set_group(&group("billing"), Safety::Forced, |it| it.cluster = cluster("b"))
        .await
        .unwrap();
    deployment.set_up("a", false).await;
    controller.until(|status| status.events.iter().any(|it| it.text.contains("the migration failed"))).await;
    deployment.set_up("a", true).await;
    let closing = "the failover is given up; the topic stays on a";
    controller.until(|status| status.events.iter().any(|it| it.text == closing)).await;
}

#[tokio::test(start_paused = true)]
async fn the_status_promises_no_failover_of_a_dead_cluster_without_a_controller() {
    let deployment = Deployment::with_standby().await;
    deployment.set_up("a", false).await;
    let status = deployment.migrator().failover_status(&[topic("orders")], A_WHILE).await.unwrap().remove(0);
    assert_eq!(
        (status.state, status.reason.as_deref()),
        (FailoverState::Waiting, Some("no controller runs"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_writes_nothing_and_is_not_elected() {
    let deployment = Deployment::with_standby().await;
    let controller = deployment.controller(|options| options.dry_run(true));
    deployment.set_up("a", false).await;
    sleep(A_WHILE).await;
    let status = controller.until(|_| true).await;
    let reports = status.events.iter().filter(|it| it.text == "dry run: would be failing over from a to b");
    assert_eq!((reports.count(), status.leader), (1, None));
    assert_eq!(deployment.record().await, None);
    assert_eq!(deployment.registry.read(path::CONTROLLERS).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn the_next_controller_finishes_a_failover_even_without_the_standby_setting() {
    let deployment = Deployment::with_standby().await;
    let first = deployment.controller(|options| options);
    let name = first.until(|status| status.is_leader).await.name;
    let second = deployment.controller(|options| options);
    assert_eq!(second.until(|status| status.candidates.len() == 2).await.leader, Some(name));
    deployment.set_up("a", false).await;
    let status = second.until(|it| it.topics.iter().any(|it| it.state == FailoverState::Draining)).await;
    assert!(status.events.iter().all(|event| event.topic.is_none()), "{status:?}");

    first.kill().await;
    let unset = |topic: &mut TopicMeta| topic.standby = None;
    deployment.admin().set_topic(&topic("orders"), Safety::Checked, unset).await.unwrap();
    deployment.set_up("a", true).await;
    second.until(|status| status.events.iter().any(|it| it.text.contains("has ended"))).await;
    deployment.assert_on("b", "a").await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_reaches_no_cluster_resigns() {
    let deployment = Deployment::with_standby().await;
    let unreachable = Brokers::default();
    for name in ["a", "b"] {
        unreachable.add(&cluster(name), &topic("orders"), &[0]);
    }
    let first = deployment.controller_on(unreachable.clone(), |options| options);
    first.until(|status| status.is_leader).await;
    let second = deployment.controller(|options| options);
    second.until(|status| status.candidates.len() == 2).await;
    unreachable.topics.lock().values_mut().for_each(|topic| topic.is_down = true);
    second.until(|status| status.is_leader).await;
    // A controller also resigns when it is dropped while its session lasts.
    drop(second.controller);
    first.until(|status| status.candidates.is_empty()).await;
    assert_eq!(deployment.record().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_topic_stays_on_its_standby_until_that_fails() {
    let deployment = Deployment::with_standby().await;
    let first = deployment.controller(|options| options);
    deployment.fail_over(&first).await;
    first.kill().await;
    let controller = deployment.controller(|options| without_cool_down(options, None));
    deployment.report("b", &[true; 3]).await;
    sleep(A_WHILE).await;
    controller.until_topic("b", FailoverState::Protected).await;
    deployment.set_up("b", false).await;
    controller.until_topic("a", FailoverState::Draining).await;
    assert!(!deployment.brokers.topic(&cluster("a"), &topic("orders")).unwrap().is_closed);
}

#[tokio::test(start_paused = true)]
async fn a_failback_is_ordered_and_is_aborted_if_its_target_dies() {
    let deployment = Deployment::with_standby().await;
    let first = deployment.controller(|options| options);
    deployment.fail_over(&first).await;
    first.kill().await;
    let controller =
        deployment.controller(|options| without_cool_down(options, Some(Duration::from_secs(40))));
    let started = Instant::now();
    // These producers never acknowledge, so the migration stays before its cutover.
    controller.until_topic("b", FailoverState::FailingBack).await;
    assert!(started.elapsed() >= Duration::from_secs(40));
    sleep(A_WHILE).await;
    deployment.change("a", |topic| topic.is_down = true);
    controller.until(|status| status.events.iter().any(|it| it.text.starts_with("aborting"))).await;

    deployment.stop_producers().await;
    sleep(A_WHILE).await;
    deployment.change("a", |topic| topic.is_down = false);
    controller.until_topic("a", FailoverState::Unprotected).await;
    let record = deployment.record().await.unwrap();
    let outcomes: Vec<_> = record.topic.past.iter().map(|past| past.outcome).collect();
    assert_eq!(outcomes, [PastOutcome::Moved, PastOutcome::Aborted, PastOutcome::Moved]);
    assert_eq!(record.mode, Mode::Ordered);
    deployment.assert_on("a", "b").await;
}

#[tokio::test(start_paused = true)]
async fn an_operators_migration_is_left_alone_until_its_source_dies() {
    let deployment = Deployment::with_standby().await;
    deployment.interrupt_in(Phase::Prepare, to_b(), Duration::from_secs(5)).await;
    let controller = deployment.controller(|options| options);
    let reason = controller.until_topic("a", FailoverState::Unprotected).await.unwrap();
    assert!(reason.contains("operator"), "{reason}");
    deployment.set_up("a", false).await;
    controller.until_topic("b", FailoverState::Draining).await;
    deployment.set_up("a", true).await;
    controller.until_topic("b", FailoverState::Unprotected).await;
    deployment.assert_on("b", "a").await;
}

#[tokio::test(start_paused = true)]
async fn an_outdated_decision_starts_nothing() {
    let deployment = Deployment::with_standby().await;
    let entry_version = deployment.registry.read("/zms/topic/orders").await.unwrap().unwrap().version;
    let record_version =
        deployment.registry.read("/zms/migration/orders").await.unwrap().map(|it| it.version);
    let current = options::Precondition { entry_version, record_version, deadline: Instant::now() + A_WHILE };
    let outdated = [
        options::Precondition { entry_version: entry_version - 1, ..current },
        options::Precondition { record_version: Some(7), ..current },
        options::Precondition { deadline: Instant::now(), ..current },
    ];
    sleep(Duration::from_secs(1)).await;
    for precondition in outdated {
        let report = deployment.start(to_b().mode(Mode::Forced).only_if(precondition)).end().await.unwrap();
        assert_eq!((report.ending, deployment.record().await), (MigrationOutcome::NothingToDo, None));
    }
    deployment.start(to_b().mode(Mode::Forced).only_if(current)).end().await.unwrap();
    deployment.assert_on("b", "a").await;
}

#[tokio::test(start_paused = true)]
async fn a_standby_that_would_not_work_is_blocked() {
    let deployment = Deployment::new().await;
    let blocks = async || -> Vec<String> {
        let pair = [(topic("orders"), cluster("b"))];
        let checks = deployment.migrator().check_standbys(&pair).await.unwrap().remove(0).into_iter();
        checks.filter(|check| check.status == CheckStatus::Block).map(|check| check.name.to_owned()).collect()
    };
    assert_eq!(blocks().await, ["standby"]);
    deployment.brokers.add(&cluster("b"), &topic("orders"), &[0]);
    assert_eq!(blocks().await, ["target-topic"]);
    deployment.brokers.add(&cluster("b"), &topic("orders"), &[0, 0]);
    assert_eq!(blocks().await, [""; 0]);
    deployment.change("a", |topic| topic.is_down = true);
    assert_eq!(blocks().await, [""; 0]);
    deployment.change("b", |topic| topic.is_down = true);
    assert!(blocks().await.contains(&"clusters".to_owned()));
}
