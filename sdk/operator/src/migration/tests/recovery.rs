//! Refusals and timeouts at exact points of a migration.

use zms_core::migration::BrokerAction;

use super::*;

/// Decides from a request and the state of the source whether it fails. A query has no action.
type Fault = fn(&ClusterName, Option<&BrokerAction>, bool) -> bool;

const CLOSES: Fault = |_, action, _| matches!(action, Some(BrokerAction::Close { .. }));

async fn strict(kind: FailureKind, fault: Fault) -> (Deployment, MigrationHandle) {
    let deployment = Deployment::caught_up().await;
    let migrator = deployment.failing(kind, move |request, source| match request {
        Request::Query(query) => fault(query.cluster(), None, source.is_closed),
        Request::Action(action) => fault(action.cluster(), Some(action), source.is_closed),
    });
    let run = migrator.start(&topic("orders"), to_b().mode(Mode::Strict));
    (deployment, run)
}

#[tokio::test(start_paused = true)]
async fn a_refused_creation_ends_the_run() {
    for kind in [FailureKind::Denied, FailureKind::Unsuited, FailureKind::Rejected] {
        let (_deployment, run) = strict(kind, |_, action, _| action.is_some()).await;
        let error = run.end().await.unwrap_err().to_string();
        assert!(error.contains("cluster b refused creating the topic"), "{error}");
        assert_eq!(error.contains("needs Create on topic orders"), kind == FailureKind::Denied, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_source_that_refuses_queries_is_reopened() {
    let (deployment, run) =
        strict(FailureKind::Denied, |_, action, is_closed| is_closed && action.is_none()).await;
    let error = run.end().await.unwrap_err().to_string();
    assert!(error.contains("producers write to a"), "{error}");
    assert!(error.ends_with("zmsctl migrate abort orders"), "{error}");
    assert!(!deployment.brokers.topic(&cluster("a"), &topic("orders")).unwrap().is_closed);
}

#[tokio::test(start_paused = true)]
async fn producers_leave_a_closed_source_that_refuses_or_ignores_every_request() {
    for kind in [FailureKind::Denied, FailureKind::Unreachable] {
        let (deployment, mut run) =
            strict(kind, |asked, _, is_closed| is_closed && asked.as_str() == "a").await;
        while run.changed().await.is_some_and(|progress| progress.phase != Phase::Settle) {}
        if kind == FailureKind::Denied {
            let error = run.end().await.unwrap_err().to_string();
            assert!(error.contains("ordered mode") && error.ends_with("--source-is-dead"), "{error}");
        } else {
            assert_eq!(run.progress().warnings, [Warning::Downgraded]);
            drop(run);
        }
        let error = deployment.resume(SafetyOverrides::default()).end().await.unwrap_err();
        assert!(error.to_string().contains("may be out of order"), "{error}");
        deployment.assert_on("b", "a").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_close_that_times_out_is_rolled_back_and_retried() {
    let (_deployment, mut run) = strict(FailureKind::Unreachable, CLOSES).await;
    let mut backed_off = false;
    next_progress(&mut run, |progress| {
        backed_off |= matches!(progress.waits_for[..], [Blocker::BackOff { .. }]);
        progress.round >= 2
    })
    .await;
    assert!(backed_off);
}

#[tokio::test(start_paused = true)]
async fn a_group_can_be_skipped_in_closing() {
    let deployment = Deployment::new().await;
    deployment.brokers.add(&cluster("b"), &topic("orders"), &[0, 0]);
    await_phase(&mut deployment.start(to_b().mode(Mode::Forced)), Phase::Closing).await;
    let report = deployment.resume(skip_billing()).end().await.unwrap();
    assert_eq!(report.skipped, [group("billing")]);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: ./dev test long"]
async fn no_transaction_has_to_hold_all_groups() {
    for source_is_dead in [false, true] {
        let (deployment, orders) = (Deployment::new().await, topic("orders"));
        deployment.brokers.add(&cluster("a"), &orders, &[0, 0]);
        // Written as ZMS's console does, which also adds groups during a migration.
        let add_groups = async |prefix: &str| {
            let entry = crate::admin::GroupMeta::new("/", Format::Json, orders.clone(), cluster("a"));
            for number in 0..40 {
                let path = path::group(&group(&format!("{prefix}-{number}")));
                deployment.registry.shared().create(&path, entry.encode()).await.unwrap();
            }
        };
        let migrator = || deployment.migrator_with(FaultyRegistry::limited(30, &deployment.registry));
        add_groups("early").await;
        await_phase(&mut migrator().start(&orders, to_b()), Phase::Fence).await;
        add_groups("late").await;
        let overrides = SafetyOverrides { source_is_dead, ..SafetyOverrides::default() };
        migrator().resume(&orders, overrides).end().await.unwrap();
        deployment.assert_on("b", "a").await;
        for entry in deployment.admin().groups().await.unwrap() {
            let path = format!("{}/{}", path::GROUPS, entry.name);
            let node = deployment.registry.shared().read(&path).await.unwrap().unwrap();
            assert_eq!(node.version, 2, "{path} is switched once and rewritten once");
        }
    }
}

pub(super) async fn await_progress(run: &mut MigrationHandle, holds: impl Fn(&MigrationProgress) -> bool) {
    let reached = next_progress(run, holds);
    tokio::time::timeout(Duration::from_secs(60), reached).await.expect("the migration advances");
}

#[tokio::test(start_paused = true)]
async fn a_lagging_group_with_members_is_awaited_without_read_on_the_source() {
    for is_registered in [true, false] {
        let deployment = Deployment::new().await;
        if is_registered {
            let path = "/zms/consumergroup/billing/10.0.0.1||java||1||t||2";
            deployment.registry.shared().register(path, bytes::Bytes::new()).await.unwrap();
        } else {
            deployment.join_billing("a", "java");
        }
        let mut run = deployment.without_read().start(&topic("orders"), to_b().accept_legacy());
        await_progress(&mut run, |progress| {
            matches!(&progress.waits_for[..], [cause, Blocker::GroupBehind { .. }] if cause.to_string().contains("injected"))
        })
        .await;
        deployment.billing_catches_up();
        while run.changed().await.is_some() {}
        deployment.assert_on("b", "a").await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_stopped_group_is_skipped_without_read_on_the_source() {
    let (deployment, orders) = (Deployment::new().await, topic("orders"));
    let error = deployment.without_read().start(&orders, to_b()).end().await.unwrap_err().to_string();
    assert!(error.contains("needs Read on topic orders"), "{error}");
    assert!(error.ends_with("zmsctl migrate resume orders --skip-group=billing"), "{error}");
    deployment.without_read().resume(&orders, skip_billing()).end().await.unwrap();
    deployment.assert_on("b", "a").await;
}

/// A request to close the source has timed out, and takes effect after the rollback has released the producers.
async fn closed_during_rollback() -> Deployment {
    let (deployment, mut run) = strict(FailureKind::Unreachable, CLOSES).await;
    await_progress(&mut run, |progress| progress.phase == Phase::Prepare && progress.round == 1).await;
    drop(run);
    deployment.change("a", |source| source.is_closed = true);
    deployment
}

async fn has_saved_fence(deployment: &Deployment) -> bool {
    let record = deployment.admin().migration(&topic("orders")).await.unwrap().unwrap();
    record.topic.previous_limits.contains_key(&cluster("a"))
}

#[tokio::test(start_paused = true)]
async fn a_rollback_reopens_a_source_whose_settings_cannot_be_read() {
    for kind in [FailureKind::Denied, FailureKind::Unreachable] {
        let (deployment, orders) = (closed_during_rollback().await, topic("orders"));
        let migrator = deployment.failing(kind, |request, _| matches!(request, Request::Query(_)));
        let mut run = migrator.abort(&orders);
        await_progress(&mut run, |progress| matches!(progress.waits_for[..], [Blocker::RollingBack { .. }]))
            .await;
        deployment.change("a", |source| source.is_closed = true);
        assert_eq!(run.end().await.unwrap().ending, MigrationOutcome::Aborted(None));
        assert!(!deployment.brokers.topic(&cluster("a"), &orders).unwrap().is_closed);
        assert!(!has_saved_fence(&deployment).await);
    }
}

#[tokio::test(start_paused = true)]
async fn an_abort_keeps_the_saved_fence_of_a_source_that_may_be_closed() {
    for kind in [FailureKind::Unreachable, FailureKind::Denied] {
        let (deployment, orders) = (closed_during_rollback().await, topic("orders"));
        let migrator = deployment.failing(kind, |_, _| true);
        if kind == FailureKind::Denied {
            let error =
                migrator.resume(&orders, SafetyOverrides::default()).end().await.unwrap_err().to_string();
            assert!(error.contains("may still be closed"), "{error}");
            assert!(error.ends_with("migrate abort orders"), "{error}");
        }
        let error = migrator.abort(&orders).end().await.unwrap_err().to_string();
        assert!(error.contains("may still be closed"), "{error}");
        assert_eq!(deployment.migrator().running().await.unwrap(), []);
        assert!(has_saved_fence(&deployment).await);
        let outcome = deployment.migrator().reopen(&orders, &cluster("a")).await.unwrap();
        assert_eq!(outcome, ReopenOutcome::Reopened);
        assert!(!has_saved_fence(&deployment).await);
    }
}

#[tokio::test(start_paused = true)]
async fn producers_leave_a_source_that_reports_its_fence_but_does_not_reopen() {
    let deployment = Deployment::new().await;
    let migrator = deployment.failing(FailureKind::Unreachable, |request, source| {
        source.is_closed && matches!(request, Request::Query(BrokerQuery::Ends { .. }) | Request::Action(_))
    });
    let mut run = migrator.start(&topic("orders"), to_b().mode(Mode::Strict));
    await_progress(&mut run, |progress| progress.phase == Phase::Settle).await;
    assert_eq!(deployment.admin().topic(&topic("orders")).await.unwrap().cluster, cluster("b"));
}

/// Runs in real time, because a paused clock does not wait for the copier's thread.
async fn assert_copy_is_abandoned(kind: FailureKind, end_offsets_fail: bool) {
    let (deployment, orders) = (Deployment::new().await, topic("orders"));
    deployment.brokers.add(&cluster("a"), &orders, &[0, 0]);
    let migrator = deployment.failing(kind, move |request, source| {
        // One record arrives just before the source is closed.
        source.ends[0] = source.is_closed.into();
        match request {
            Request::Query(BrokerQuery::Ends { cluster }) => {
                end_offsets_fail && source.is_closed && cluster.as_str() == "a"
            }
            request => matches!(request, Request::Action(BrokerAction::Open { .. })),
        }
    });
    let options = to_b().mode(Mode::Strict).copy_history().hold_limit(Duration::from_secs(1));
    let mut run = migrator.start(&orders, options);
    await_progress(&mut run, |progress| matches!(progress.phase, Phase::Settle | Phase::Drain)).await;
    assert_eq!(deployment.admin().topic(&orders).await.unwrap().cluster, cluster("b"));
    let record = deployment.admin().migration(&orders).await.unwrap().unwrap();
    assert!(record.history_copy.unwrap().is_abandoned);
}

#[tokio::test]
async fn an_interrupted_copy_is_abandoned_when_the_source_refuses_to_reopen() {
    assert_copy_is_abandoned(FailureKind::Denied, false).await;
}

#[tokio::test]
async fn a_copy_is_abandoned_when_the_closed_source_times_out() {
    assert_copy_is_abandoned(FailureKind::Unreachable, true).await;
}
