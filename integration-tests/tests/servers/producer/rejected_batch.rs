//! The broker rejects a whole batch.

use zms_integration_tests::deployment::{
    CLOSE_TIMEOUT,
    cluster_lease::{ClusterLease, numbered, until_buffer_is_free},
};
use zms_sdk::producer::FailureKind;
use zms_sdk::producer::SendOutcome;
use zms_sdk::{Message, SendError};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_message_of_a_rejected_batch_fails_and_the_next_send_succeeds() {
    let lease = ClusterLease::acquire().await;
    let narrow = lease.topic(&[&[1]], &[("max.message.bytes", "5000")]).await;
    let zms = lease.open(ClusterLease::long_timeouts().property("linger.ms", "1000")).await;
    zms.producer(narrow.as_str()).await.unwrap();
    let messages = (0..20).map(|number| numbered("k", number, 1_000).partition(0)).collect();
    let results = zms.send_batch(narrow.as_str(), messages).await;
    assert_eq!(results.len(), 20);
    let mut delivered = 0;
    for result in results {
        match result {
            Ok(_) => delivered += 1,
            Err(error) => {
                assert!(matches!(error, SendError::NotSent { kind: FailureKind::TooLarge, .. }), "{error}");
                assert_eq!((error.outcome(), error.is_retryable()), (SendOutcome::NotSent, false));
                assert!(error.to_string().contains(narrow.as_str()), "{error}");
            }
        }
    }
    assert!(delivered < 20, "no batch was rejected");
    zms.send(narrow.as_str(), Message::new("small").key("k").partition(0)).await.unwrap();
    until_buffer_is_free(&zms).await;
    let stats = zms.status().sends;
    assert_eq!((stats.delivered, stats.not_sent, stats.replaced_clients), (delivered + 1, 20 - delivered, 0));
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    assert_eq!(lease.stored(&narrow).await[&0].len() as u64, delivered + 1);
}
