//! How long producers are paused, depending on whether they account for the source's records. The clock is virtual.

use std::ops::Range;

use zms_core::migration::{
    Ack, AckPhase, AckedRanges, Record,
    registration::{RegistrationData, Role},
};

use super::*;

/// Migrates `orders` while its first partition grows from 10 to 14 records during the quiet period. The only registered
/// producer reports `acked`. Returns whether it stayed paused for a quiet period.
async fn pauses_for_the_quiet_period(acked: &[Range<i64>]) -> bool {
    let deployment = Deployment::new().await;
    let _member = member(&deployment);
    let (session, orders) = (deployment.registry.connect(), topic("orders"));
    let acknowledge = async |phase: Option<AckPhase>, ranges: &AckedRanges| {
        let path = path::migration(&orders);
        let record =
            session.read(&path).await.unwrap().and_then(|node| Record::parse(&path, &node.data).unwrap());
        let ack = record.zip(phase).map(|(record, phase)| Ack::of(&record, phase));
        let data = RegistrationData { ack, ..RegistrationData::new(Role::Producer) };
        let json = data.to_json_with(ranges);
        session.register(&format!("{}/p1", path::topic(&orders)), json.into()).await.unwrap();
    };
    let mut ranges = AckedRanges::default();
    acknowledge(None, &ranges).await;
    let mut run = deployment.start(to_b());
    await_phase(&mut run, Phase::Prepare).await;
    acknowledge(Some(AckPhase::Prepare), &ranges).await;
    next_progress(&mut run, |it| matches!(it.waits_for[..], [Blocker::ProducerSilent { .. }])).await;
    acknowledge(Some(AckPhase::Prepare), &ranges).await;
    next_progress(&mut run, |it| matches!(it.waits_for[..], [Blocker::WatchingWrites { .. }])).await;
    deployment.change("a", |topic| topic.ends[0] = 14);
    deployment.await_fence().await;
    for offsets in acked {
        ranges.insert(0, offsets.clone());
    }
    acknowledge(Some(AckPhase::Fence), &ranges).await;
    let report = run.end().await.unwrap();
    assert_eq!((report.ending, report.rounds), (MigrationOutcome::Moved(cluster("b")), 1));
    report.longest_hold >= CoordinatorConfig::default().quiet
}

#[tokio::test(start_paused = true)]
async fn the_cutover_does_not_wait_if_every_record_was_acknowledged() {
    assert!(!pauses_for_the_quiet_period(&[8..12, 12..14]).await);
}

#[tokio::test(start_paused = true)]
async fn the_cutover_waits_for_any_record_that_is_not_accounted_for() {
    assert!(pauses_for_the_quiet_period(&[]).await, "a producer that reports no ranges");
    assert!(pauses_for_the_quiet_period(&[11..12, 12..14]).await, "the first record");
    assert!(pauses_for_the_quiet_period(&[10..11, 12..14]).await, "a record between acknowledged ones");
    assert!(pauses_for_the_quiet_period(&[10..11, 11..13]).await, "the last record");
}
