//! Sends that the client refuses because the brokers have denied the topic.

use super::*;

fn deny(estate: &Estate, times: usize) {
    let denials = vec![failure(FailureKind::Denied, "TopicAuthorizationFailed"); times];
    estate.engine().cluster("a").refusals.lock().unwrap().extend(denials);
}

#[tokio::test(start_paused = true)]
async fn a_denial_that_the_client_has_cached_is_retried() {
    let estate = Estate::on("a").await;
    deny(&estate, 1);
    let send = estate.start("one").await;
    estate.settle().await;
    estate.engine().cluster("a").pump();
    assert_eq!(cluster_of(send).await, "a");
}

#[tokio::test(start_paused = true)]
async fn a_missing_right_fails_after_one_retry() {
    let estate = Estate::on("a").await;
    deny(&estate, 3);
    let error = estate.producer.send(Message::new("one")).await.unwrap_err();
    assert!(matches!(error, SendError::NotSent { kind: FailureKind::Denied, .. }), "{error}");
    assert_eq!(estate.engine().cluster("a").refusals.lock().unwrap().len(), 1);
    estate.sends_to("a").await;
}
