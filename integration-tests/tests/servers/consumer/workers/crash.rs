//! A member crashes after completing messages out of order.

use std::path::Path;

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment};
use zms_integration_tests::guarantees::Check;
use zms_integration_tests::multiprocess::{ProcessWorkload, Role};
use zms_integration_tests::wait::eventually;
use zms_sdk::consumer::Ordering;

/// The number of offsets that the commit metadata must list before the kill.
const ENOUGH: usize = 100;

#[tokio::test(flavor = "multi_thread")]
async fn offsets_listed_as_done_are_not_redelivered_after_a_kill() {
    let deployment = Deployment::shared().await;
    let program = Path::new(env!("CARGO_BIN_EXE_migrations"));
    let workload = ProcessWorkload::new(program, &deployment, 8, 1).await;
    let group = &workload.groups()[0];
    let zms = deployment.open("survivor").await;
    let survivor =
        workload.member(&zms, group, |subscriber| subscriber.workers(16).ordering(Ordering::Key)).await;
    let mut victim = workload.start("victim", Role::ConsumeUnevenly { group: group.to_string() }).await;
    let producer = workload.start("steady", Role::Produce { rate: 200 }).await;
    // The victim gets past its first slow messages, so that its committed offsets have advanced.
    eventually("the victim handles messages", || {
        workload.handled_on("a") > survivor.inspect().counts.handled + 800
    })
    .await;
    eventually("the victim commits out-of-order completions", || workload.listed_done() >= ENOUGH).await;

    victim.kill();
    workload.until_commits_are_journaled().await;
    let listed = workload.listed_done();
    assert!(listed > 0, "the victim's commits list completed offsets");
    eventually("the survivor holds all partitions", || survivor.inspect().partitions.len() == 8).await;
    workload.until_handled(200, "a").await;

    producer.finish().await;
    workload.until_all_handled().await;
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    workload.until_commits_are_journaled().await;
    let guarantees =
        [Check::NoLoss, Check::AtLeastOnce, Check::KeyOrder, Check::NoCopies, Check::NoCommittedRedelivery];
    let report = workload.check(&guarantees);
    let counts = survivor.inspect().counts;
    println!("{listed} offsets listed as done; {report}; {counts:?}");
    assert_eq!(report.verdict(), Ok(()));
    assert_eq!(report.failed.count + report.unknown.count, 0, "{report}");
    assert!(counts.already_done > 0, "the survivor skipped the listed offsets");
}
