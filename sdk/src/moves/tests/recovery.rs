//! Refusals and timeouts at exact points of a migration.

use std::time::Duration;

use zms_core::migration::{Answer, BrokerAction, Fact};

use super::*;
use crate::engine::{
    moving::MoveClient,
    port::{EngineError, FailureKind, OpenError},
};

/// Decides from a request and the state of the source whether it fails. A query has no action.
type Fault = fn(&ClusterName, Option<&BrokerAction>, bool) -> bool;

#[derive(Debug, Clone)]
struct FailingEngine {
    brokers: Brokers,
    kind: FailureKind,
    fault: Fault,
}

#[derive(Debug)]
struct FailingClient(FailingEngine, Arc<dyn MoveClient>);

impl FailingEngine {
    fn check(&self, asked: &ClusterName, action: Option<&BrokerAction>) -> Result<(), EngineError> {
        let is_closed = self.brokers.topic(&cluster("a"), &topic("orders")).unwrap().is_closed;
        if (self.fault)(asked, action, is_closed) {
            return Err(EngineError { kind: self.kind, reason: "injected".to_owned() });
        }
        Ok(())
    }
}

impl MoveEngine for FailingEngine {
    fn open_for_moves(&self, spec: &zms_core::route::ClusterSpec) -> Result<Arc<dyn MoveClient>, OpenError> {
        Ok(Arc::new(FailingClient(self.clone(), self.brokers.open_for_moves(spec)?)))
    }
}

impl MoveClient for FailingClient {
    fn answer(&self, topic: &TopicName, fact: &Fact, timeout: Duration) -> Result<Answer, EngineError> {
        self.0.check(fact.cluster(), None)?;
        self.1.answer(topic, fact, timeout)
    }

    fn carry_out(
        &self,
        topic: &TopicName,
        action: &BrokerAction,
        timeout: Duration,
    ) -> Result<(), EngineError> {
        self.0.check(action.cluster(), Some(action))?;
        self.1.carry_out(topic, action, timeout)
    }
}

async fn strict(kind: FailureKind, fault: Fault) -> (Estate, Run) {
    let estate = Estate::new().await;
    estate.billing_handles_all();
    let engine = FailingEngine { brokers: estate.brokers.clone(), kind, fault };
    let moves = Moves::on(estate.registry.connect().shared(), Arc::new(engine), Settings::default());
    let run = moves.start(&topic("orders"), to_b().mode(Mode::Strict));
    (estate, run)
}

#[tokio::test(start_paused = true)]
async fn a_refused_creation_ends_the_run() {
    for kind in [FailureKind::Denied, FailureKind::Unsuited, FailureKind::Rejected] {
        let (_estate, run) = strict(kind, |_, action, _| action.is_some()).await;
        let error = run.end().await.unwrap_err().to_string();
        assert!(error.contains("cluster b refused creating the topic"), "{error}");
        assert_eq!(error.contains("needs Create on topic orders"), kind == FailureKind::Denied, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_source_that_refuses_queries_is_reopened() {
    let (estate, run) =
        strict(FailureKind::Denied, |_, action, is_closed| is_closed && action.is_none()).await;
    let error = run.end().await.unwrap_err().to_string();
    assert!(
        error.contains("producers write to a") && error.ends_with("zmsctl migrate abort orders"),
        "{error}"
    );
    assert!(!estate.brokers.topic(&cluster("a"), &topic("orders")).unwrap().is_closed);
}

#[tokio::test(start_paused = true)]
async fn producers_leave_a_closed_source_that_refuses_or_ignores_every_request() {
    for kind in [FailureKind::Denied, FailureKind::Unreachable] {
        let (estate, mut run) = strict(kind, |asked, _, is_closed| is_closed && asked.as_str() == "a").await;
        while run.changed().await.is_some_and(|progress| progress.phase != Phase::Settle) {}
        if kind == FailureKind::Denied {
            let error = run.end().await.unwrap_err().to_string();
            assert!(error.contains("ordered mode") && error.ends_with("--source-is-dead"), "{error}");
        } else {
            assert_eq!(run.progress().warnings, [Warning::Downgraded]);
            drop(run);
        }
        let error = estate.moves().resume(&topic("orders"), Permits::default()).end().await.unwrap_err();
        assert!(error.to_string().contains("may be out of order"), "{error}");
        estate.assert_on("b", "a").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_close_that_times_out_is_rolled_back_and_retried() {
    let closes: Fault = |_, action, _| matches!(action, Some(BrokerAction::Close { .. }));
    let (_estate, mut run) = strict(FailureKind::Unreachable, closes).await;
    let mut backed_off = false;
    while run.progress().round < 2 {
        let progress = run.changed().await.expect("a timeout does not end the run");
        backed_off |= matches!(progress.waits_for[..], [Obstacle::BackOff { .. }]);
    }
    assert!(backed_off);
}

#[tokio::test(start_paused = true)]
async fn a_group_can_be_skipped_in_closing() {
    let estate = Estate::new().await;
    estate.brokers.add(&cluster("b"), &topic("orders"), &[0, 0]);
    let mut run = estate.moves().start(&topic("orders"), to_b().mode(Mode::Forced));
    while run.changed().await.expect("it waits for billing").phase != Phase::Closing {}
    drop(run);
    let permits = Permits { skip: vec![group("billing")], ..Permits::default() };
    let report = estate.moves().resume(&topic("orders"), permits).end().await.unwrap();
    assert_eq!(report.skipped, [group("billing")]);
}

#[tokio::test(start_paused = true)]
async fn no_transaction_has_to_hold_all_groups() {
    for source_is_dead in [false, true] {
        let (estate, orders) = (Estate::new().await, topic("orders"));
        estate.brokers.add(&cluster("a"), &orders, &[0, 0]);
        // Written as ZMS's console does, which also adds groups during a migration.
        let add_groups = async |prefix: &str| {
            let entry = crate::admin::GroupMeta::new("/", Format::Json, orders.clone(), cluster("a"));
            for number in 0..40 {
                let path = path::group(&group(&format!("{prefix}-{number}")));
                estate.registry.shared().create(&path, entry.encode()).await.unwrap();
            }
        };
        let moves = || {
            let registry = Arc::new(Mortal::limited(30, &estate.registry));
            Moves::on(registry, Arc::new(estate.brokers.clone()), Settings::default())
        };
        add_groups("early").await;
        let mut run = moves().start(&orders, to_b());
        while run.changed().await.expect("it pauses producers").phase != Phase::Fence {}
        drop(run);
        add_groups("late").await;
        moves().resume(&orders, Permits { source_is_dead, ..Permits::default() }).end().await.unwrap();
        estate.assert_on("b", "a").await;
        for entry in estate.admin().groups().await.unwrap() {
            let path = format!("{}/{}", path::GROUPS, entry.name);
            let node = estate.registry.shared().read(&path).await.unwrap().unwrap();
            assert_eq!(node.version, 2, "{path} is switched once and rewritten once");
        }
    }
}
