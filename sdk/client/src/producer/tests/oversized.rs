//! Records that come back because their batch was too large.

use super::*;
use crate::engine::OversizedBatch;

#[tokio::test(start_paused = true)]
async fn they_are_resent_through_another_client_unless_a_later_record_has_overtaken_them() {
    let (fixture, producer) = orders_on_a().await;
    let mut sends = start_numbered(&fixture, &producer, 4).await;
    let blocks = fixture.engine.cluster("a").take_blocks();
    for (partition, block) in [0, -1, 1].into_iter().zip(&blocks) {
        let outcome = Outcome::Returned(failure(FailureKind::Other, "too large"), Box::new(message("")));
        let batch = OversizedBatch { bytes: Some(2000), partition: Some(partition) };
        block.clone().complete_oversized((0, outcome), batch);
    }
    blocks[3].clone().complete(&[(0, DELIVERED)]);

    for send in sends.drain(..2) {
        let overtaken = send.await.unwrap().unwrap_err();
        assert!(overtaken.is_retryable() && overtaken.to_string().contains("batchSize"), "{overtaken}");
    }
    until(|| fixture.engine.cluster("a").queued() == 1).await;
    fixture.assert_delivered(sends, "a").await;
    let has_small_batches = || {
        producer
            .topic
            .binding()
            .unwrap()
            .lease
            .key()
            .properties
            .contains(&("batch.size".into(), "1024".into()))
    };
    assert!(has_small_batches());
    until(|| !has_small_batches()).await;
    fixture.assert_everything_returned();
}
