//! Differences in ACLs and partitions between the two clusters, and reads that fail on one of them.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use zms_core::migration::{Acl, AclGrant, AclOperation};

use super::*;

fn allowed(principal: &str, operation: AclOperation) -> Acl {
    let right = AclGrant { principal: principal.to_owned(), host: "*".to_owned(), operation };
    Acl { right, allows: true }
}

#[tokio::test(start_paused = true)]
async fn differences_are_reported_in_the_plan_and_before_the_cutover() {
    let deployment = Deployment::new().await;
    let orders = topic("orders");
    let source = [allowed("User:web", AclOperation::Write), allowed("User:billing", AclOperation::Read)];
    deployment.change("a", |topic| topic.acls = source.to_vec());
    deployment.brokers.add(&cluster("b"), &orders, &[0, 0, 0]);
    deployment.change("b", |topic| topic.acls = source[1..].to_vec());
    let known =
        [Warning::AccessLost { right: source[0].right.clone() }, Warning::MorePartitions { from: 2, to: 3 }];

    let plan = deployment.migrator().plan(&orders, &to_b()).await.unwrap();
    assert_eq!(plan.refusals, []);
    assert!(known.iter().all(|warning| plan.warnings.contains(warning)), "{:?}", plan.warnings);

    let draining = next_progress(&mut deployment.start(to_b()), |it| it.phase == Phase::Drain).await;
    assert_eq!(draining.warnings, known);
}

/// `orders` exists on both clusters, and its group has caught up.
async fn with_target() -> Deployment {
    let deployment = Deployment::caught_up().await;
    deployment.brokers.add(&cluster("b"), &topic("orders"), &[0, 0]);
    deployment
}

fn failing_at(deployment: &Deployment, query: BrokerQuery) -> Migrator {
    deployment
        .failing(FailureKind::Other, move |request, _| matches!(request, Request::Query(it) if *it == query))
}

/// Returns every query of a complete migration and its checks.
async fn queries_of_a_migration() -> BTreeSet<BrokerQuery> {
    let sent = Arc::<Mutex<BTreeSet<_>>>::default();
    let of_brokers = Arc::clone(&sent);
    let migrator = with_target().await.failing(FailureKind::Other, move |request, _| {
        if let Request::Query(query) = request {
            of_brokers.lock().insert(query.clone());
        }
        false
    });
    migrator.start(&topic("orders"), to_b()).end().await.unwrap();
    std::mem::take(&mut *sent.lock())
}

#[tokio::test(start_paused = true)]
async fn a_migration_that_its_plan_admits_does_not_wait_for_a_failing_read() {
    let orders = topic("orders");
    let mut refused = BTreeSet::new();
    for query in queries_of_a_migration().await {
        let deployment = with_target().await;
        let migrator = failing_at(&deployment, query.clone());
        if migrator.preflight(&orders, &to_b()).await.unwrap().can_begin() {
            let ended =
                tokio::time::timeout(Duration::from_secs(600), migrator.start(&orders, to_b()).end()).await;
            assert!(matches!(ended, Ok(Ok(_))), "{query:?}: {ended:?}");
        } else {
            refused.insert(query);
        }
    }
    for name in ["a", "b"].map(cluster) {
        assert!(refused.contains(&BrokerQuery::ends(&name)), "{refused:?}");
        assert!(!refused.contains(&BrokerQuery::access(&name)), "{refused:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_forced_plan_needs_the_reads_on_the_target_and_none_on_the_source() {
    let (orders, forced) = (topic("orders"), to_b().mode(Mode::Forced));
    for query in queries_of_a_migration().await {
        let is_needed = *query.cluster() == cluster("b") && !matches!(query, BrokerQuery::Access { .. });
        let plan = failing_at(&with_target().await, query.clone()).preflight(&orders, &forced).await.unwrap();
        assert_eq!(plan.can_begin(), !is_needed, "{query:?}: {:?}", plan.checks);
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_does_not_start_to_grow_without_its_end_offsets() {
    let migrator = failing_at(&Deployment::caught_up().await, BrokerQuery::ends(&cluster("a")));
    let plan = migrator.preflight_grow(&topic("orders"), &GrowOptions::to(3)).await.unwrap();
    let block = plan.checks.iter().find(|check| check.name == "reads").unwrap();
    assert_eq!(block.status, CheckStatus::Block);
    assert_eq!(block.detail, "cluster a: cannot read the end offsets: injected");
}
