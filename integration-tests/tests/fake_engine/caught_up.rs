//! The wait of a member for the end of its topic.

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, within},
};

use crate::fixture::Fixture;

#[tokio::test]
async fn a_member_catches_up_with_many_partitions_that_have_compacted_gaps() {
    const PARTITIONS: i32 = 40;
    let (fixture, cluster) = Fixture::new(PARTITIONS);
    for partition in 0..PARTITIONS {
        cluster.append(partition, 5, 10, 0);
        // The log also ends in a gap.
        cluster.compact_from(partition, 25);
    }
    let table = Recorder::new();
    let sub = table.subscribe(fixture.subscriber());
    within("the member has caught up", sub.caught_up()).await.unwrap();
    assert_eq!(table.finished().len(), 3 * usize::try_from(PARTITIONS).unwrap());
    sub.shutdown(TIMEOUT).await.unwrap();
}
