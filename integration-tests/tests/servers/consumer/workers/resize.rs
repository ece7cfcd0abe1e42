//! Resizing the pool and suspending the group under load.

use std::time::Duration;

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment, Workload};
use zms_integration_tests::guarantees::{Check, Record};
use zms_integration_tests::wait::eventually;
use zms_sdk::admin::{GroupMeta, Safety};
use zms_sdk::consumer::Ordering;

const SIZES: [usize; 12] = [1, 64, 2, 300, 3, 1, 16, 5, 128, 1, 8, 4];

/// Varies the handler time, so that every change meets running handlers.
fn uneven(record: &Record) -> Duration {
    Duration::from_millis(record.number * 7 % 20)
}

#[tokio::test(flavor = "multi_thread")]
async fn resize_and_suspend_cause_no_loss_duplicates_or_reordering() {
    let deployment = Deployment::shared().await;
    let workload = Workload::start(&deployment, 4, Check::CLEAN_BY_KEY).await.with_handler_time(uneven);
    let (one, two) = (deployment.open("member-1").await, deployment.open("member-2").await);
    let mut members = Vec::new();
    for zms in [&one, &two] {
        members.push(
            workload.member_with(zms, |subscriber| subscriber.workers(4).ordering(Ordering::Key)).await,
        );
    }
    let producer = workload.producer("steady", &one).await;
    for (round, size) in SIZES.into_iter().enumerate() {
        let target = workload.handled().count() + 100;
        members[round % 2].resize(size).unwrap();
        if round % 4 == 3 {
            set_suspended(&deployment, &workload, true).await;
            members[0].resize(SIZES[round - 1]).unwrap();
            set_suspended(&deployment, &workload, false).await;
        }
        eventually("messages are handled", || workload.handled().count() > target).await;
    }
    let sent = producer.finish().await;
    workload.until_all_handled().await;
    assert_eq!(sent.failed, Vec::<String>::new());
    assert_eq!(workload.handled().count(), sent.acknowledged());
    for zms in [&one, &two] {
        zms.close(CLOSE_TIMEOUT).await.unwrap();
    }
    workload.assert_holds();
}

async fn set_suspended(deployment: &Deployment, workload: &Workload, suspended: bool) {
    let change = |meta: &mut GroupMeta| meta.suspend = suspended;
    deployment.admin().set_group(workload.group(), Safety::Forced, change).await.unwrap();
}
