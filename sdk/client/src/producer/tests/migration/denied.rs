//! Sends that the client refuses because the brokers have denied the topic.

use super::*;

fn deny(fixture: &MigrationFixture, times: usize) {
    let denials = vec![failure(FailureKind::Denied, "TopicAuthorizationFailed"); times];
    fixture.engine().cluster("a").refusals.lock().extend(denials);
}

#[tokio::test(start_paused = true)]
async fn a_denial_that_the_client_has_cached_is_retried() {
    let fixture = MigrationFixture::on("a").await;
    deny(&fixture, 1);
    let send = fixture.start("one").await;
    fixture.settle().await;
    fixture.engine().cluster("a").pump();
    assert_eq!(cluster_of(send).await, "a");
}

#[tokio::test(start_paused = true)]
async fn a_missing_permission_fails_after_one_retry() {
    let fixture = MigrationFixture::on("a").await;
    deny(&fixture, 3);
    let error = fixture.producer.send(Message::new("one")).await.unwrap_err();
    assert!(matches!(error, SendError::NotSent { kind: FailureKind::Denied, .. }), "{error}");
    assert_eq!(fixture.engine().cluster("a").refusals.lock().len(), 1);
    fixture.sends_to("a").await;
}

fn lack_partition(fixture: &MigrationFixture, times: usize) {
    let reason = format!("{}: partition 9 does not exist", crate::engine::EngineError::UNKNOWN_PARTITION);
    let refusals = vec![failure(FailureKind::UnknownTopic, &reason); times];
    fixture.engine().cluster("a").refusals.lock().extend(refusals);
}

#[tokio::test(start_paused = true)]
async fn a_missing_partition_fails_within_a_second_without_the_registry() {
    let fixture = MigrationFixture::on("a").await;
    fixture.session.disconnect();
    lack_partition(&fixture, 2);
    let began = Instant::now();
    let error = fixture.producer.send(message("one").partition(9)).await.unwrap_err();
    assert!(matches!(error, SendError::NotSent { kind: FailureKind::UnknownTopic, .. }), "{error}");
    fixture.sends_to("a").await;
    assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
}
