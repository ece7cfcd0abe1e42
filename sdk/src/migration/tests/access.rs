//! Differences in ACLs and partitions between the two clusters.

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
