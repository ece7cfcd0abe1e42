//! A producer after a partition increase.

use super::*;
use crate::util::clock::unix_ms;

/// An increase to three partitions that ended at this time.
fn grown(at_ms: u64) -> String {
    let barrier = format!(r#"{{"id":"g1","cluster":"a","offsets":[0],"partitions":3,"at":{at_ms}}}"#);
    format!(r#"{{"schema":1,"phase":"idle","barriers":[{barrier}]}}"#)
}

#[tokio::test]
async fn sends_are_held_while_brokers_report_the_old_count() {
    // A running producer does not depend on the coordinator's clock.
    for (starts_late, at_ms) in [(false, 0), (true, unix_ms())] {
        let record = starts_late.then(|| grown(at_ms));
        let fixture = MigrationFixture::with(ProducerOptions::new(), "a", record).await;
        fixture.write(grown(at_ms)).await;
        fixture.holds().await;
        let held = fixture.start("one").await;
        let cluster = fixture.engine().cluster("a");
        let requests = cluster.warmed().len();
        until(|| cluster.warmed().len() > requests + 2).await;
        assert_eq!((fixture.held(), cluster.queued()), (1, 0));
        cluster.added_partitions.store(2, Ordering::SeqCst);
        fixture.releases_to("a", held).await;
    }
}

#[tokio::test]
async fn a_topic_that_was_created_again_with_fewer_partitions_is_not_held() {
    let fixture = MigrationFixture::with(ProducerOptions::new(), "a", Some(grown(0))).await;
    let send = fixture.start("one").await;
    fixture.releases_to("a", send).await;
}
