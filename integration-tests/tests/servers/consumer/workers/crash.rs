//! A member crashes after completing messages out of order.

use std::path::Path;

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment, PartitionCommit, RemoteMember, Workload};
use zms_integration_tests::guarantees::Check;
use zms_integration_tests::wait::{TIMEOUT, eventually};
use zms_sdk::consumer::Ordering;

/// The number of offsets that the commit metadata must list before the kill.
const ENOUGH: usize = 100;

#[tokio::test(flavor = "multi_thread")]
async fn offsets_listed_as_done_are_not_redelivered_after_a_kill() {
    let deployment = Deployment::shared().await;
    let guarantees =
        [Check::NoLoss, Check::AtLeastOnce, Check::KeyOrder, Check::NoCopies, Check::NoCommittedRedelivery];
    let workload = Workload::start_unwatched(&deployment, 8, &guarantees).await;
    let zms = deployment.open("survivor").await;
    // The survivor joins first. A child's reports arrive late, and would seem to overlap with its successor's calls.
    let by_key = |subscriber: zms_sdk::Subscriber| {
        subscriber.workers(16).ordering(Ordering::Key).property("session.timeout.ms", "10000")
    };
    let survivor = workload.member_with(&zms, by_key).await;
    let program = Path::new(env!("CARGO_BIN_EXE_member"));
    let start = || RemoteMember::start_with(program, &deployment, &workload, &["uneven"]);
    let mut victim = tokio::task::block_in_place(start);
    let producer = workload.producer("steady", &zms).await;
    let deadline = std::time::Instant::now() + TIMEOUT;
    while listed_done(&workload.commits("a").await) < ENOUGH {
        assert!(std::time::Instant::now() < deadline, "the victim commits out-of-order completions");
    }

    tokio::task::block_in_place(|| victim.kill());
    let left = workload.commits("a").await;
    assert!(listed_done(&left) > 0, "the victim's commits list completed offsets");
    report_commits(&workload, &left);
    eventually("the survivor holds all partitions", || survivor.inspect().partitions.len() == 8).await;
    let target = producer.sent().acknowledged();
    eventually("the survivor catches up", || workload.handled().count() > target).await;

    let sent = producer.finish().await;
    workload.until_all_handled().await;
    assert_eq!(sent.failed, Vec::<String>::new());
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    let counts = survivor.inspect().counts;
    println!(
        "{} offsets listed as done; {} of {} redelivered; {counts:?}",
        listed_done(&left),
        workload.handled().count() - sent.acknowledged(),
        sent.acknowledged(),
    );
    assert!(counts.already_done > 0, "the survivor skipped the listed offsets");
    report_commits(&workload, &workload.commits("a").await);
    workload.assert_holds();
}

fn listed_done(commits: &[PartitionCommit]) -> usize {
    commits.iter().map(|partition| partition.done.len()).sum()
}

fn report_commits(workload: &Workload, commits: &[PartitionCommit]) {
    for PartitionCommit { partition, offset, done } in commits {
        workload.guarantees().committed("a", *partition, *offset);
        for done_offset in done {
            workload.guarantees().listed_done("a", *partition, *done_offset);
        }
    }
}
