use std::sync::atomic::AtomicUsize;

use proptest::prelude::*;

use super::*;
use crate::routing::ResolveError;

#[tokio::test(start_paused = true)]
async fn a_receipt_names_the_cluster_partition_and_offset() {
    let (fixture, producer) = orders_on_a().await;
    let sent = start(&fixture, &producer, "1").await;
    fixture.engine.pump();
    let receipt = sent.await.unwrap().unwrap();
    assert_eq!((receipt.cluster.as_str(), receipt.topic.as_str()), ("a", "orders"));
    assert_eq!((receipt.partition, receipt.offset), (0, Some(1)));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: ./dev test long"]
async fn every_outcome_releases_the_memory_once() {
    let (fixture, producer) = orders_on_a().await;
    let a = fixture.engine.cluster("a");
    let timed_out = Outcome::NotSent(failure(FailureKind::Unreachable, "timed out"));
    let lost = Outcome::Unknown(failure(FailureKind::Unreachable, "timed out in flight"));
    let results = Arc::new(AtomicUsize::new(0));
    for _ in 0..1_000 {
        for outcome in [&DELIVERED, &timed_out, &lost] {
            let sent = start(&fixture, &producer, "x").await;
            a.report_first(outcome);
            assert_eq!(sent.await.unwrap().is_ok(), matches!(outcome, Outcome::Delivered { .. }));
            let counted = results.clone();
            let callback = move |_| {
                counted.fetch_add(1, Ordering::SeqCst);
                panic!("a user's bug");
            };
            producer.send_with(message("x"), callback).await;
            a.report_first(outcome);
            producer.send_oneway(message("x"));
            a.report_first(outcome);
            let caller_gone = start(&fixture, &producer, "x").await;
            caller_gone.abort();
            assert!(fixture.used_bytes() > 0, "the client still has it");
            a.report_first(outcome);
        }
        for kind in [FailureKind::QueueFull, FailureKind::TooLarge] {
            a.refuse_next(kind, "refused");
            assert!(producer.send(message("x")).await.is_err());
        }
    }
    assert_eq!(results.load(Ordering::SeqCst), 3_000, "each callback ran once");
    assert_eq!(fixture.producers.stats().callback_panics, 3_000);
    assert_eq!(producer.in_flight(), 0);
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_message_above_the_topic_cap_fails_at_once() {
    let (fixture, producer) = orders_on_a_with(ProducerOptions::new().buffer(4_000_000)).await;
    let error = producer.send(Message::new(vec![0; 2_000_000])).await.unwrap_err();
    assert!(
        matches!(error, SendError::TooLarge { size, limit: 2_000_000, .. } if size == 2_000_000 + RECORD_OVERHEAD),
        "{error}"
    );
    assert!(!error.is_retryable());
    assert_eq!(error.into_message().unwrap().size(), 2_000_000);
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn one_message_too_large_fails_alone() {
    let (fixture, producer) = orders_on_a().await;
    let before = start(&fixture, &producer, "before").await;
    fixture.engine.cluster("a").refuse_next(FailureKind::TooLarge, "message size too large");
    let error = producer.send(message("large")).await.unwrap_err();
    assert!(matches!(error, SendError::TooLarge { limit: 1_000_000, .. }), "{error}");
    let after = start(&fixture, &producer, "after").await;
    fixture.assert_delivered([before, after], "a").await;
    assert_eq!(texts(&fixture), ["before", "after"]);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_message_is_returned_intact_and_can_be_resent() {
    let (fixture, producer) = orders_on_a().await;
    let original = Message::tombstone("k").header("h", "1").null_header("h").timestamp_ms(7).partition(3);
    fixture.engine.cluster("a").refuse_next(FailureKind::QueueFull, "full");
    let error = producer.send(original.clone()).await.unwrap_err();
    assert!(error.is_retryable() && error.outcome() == SendOutcome::NotSent);
    assert!(error.to_string().contains("partition 3"), "{error}");
    let back = error.into_message().unwrap();
    assert_eq!(back, original);
    producer.send_oneway(back);
    fixture.engine.pump();
    assert_eq!(fixture.engine.log()[0].message, original);
}

#[tokio::test(start_paused = true)]
async fn errors_show_no_content_of_messages() {
    let (fixture, producer) = orders_on_a().await;
    fixture.engine.cluster("a").refuse_next(FailureKind::QueueFull, "full");
    let error = producer.send(message("top secret")).await.unwrap_err();
    assert!(!format!("{error:?} {error}").contains("secret"));
}

#[test]
fn configuration_shows_no_values_of_properties() {
    let config = ProducerOptions::new().property("sasl.password", "hunter2").build().unwrap();
    let shown = format!("{config:?}");
    assert!(shown.contains("sasl.password") && !shown.contains("hunter2"), "{shown}");
}

#[tokio::test(start_paused = true)]
async fn a_full_buffer_blocks_sends_and_then_fails_with_its_usage() {
    let (fixture, producer, sent) = nearly_full_orders().await;
    let error = producer.send(message(&large_text())).await.unwrap_err();
    assert!(matches!(error, SendError::BufferFull { total: 4_000_000, topic_cap: 2_000_000, waited, .. }
        if waited >= Duration::from_secs(10)));
    assert!(error.is_retryable());
    producer.send_oneway(message(&large_text()));
    assert_eq!(fixture.producers.stats().dropped_oneway, 1);
    let waits = start_blocked(&fixture, &producer, &large_text()).await;
    fixture.assert_delivered(sent, "a").await;
    until(|| fixture.engine.cluster("a").queued() == 1).await;
    fixture.assert_delivered([waits], "a").await;
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn dropping_a_send_before_it_has_memory_sends_nothing() {
    let (fixture, producer, sent) = nearly_full_orders().await;
    let waits = start_blocked(&fixture, &producer, &large_text()).await;
    waits.abort();
    until(|| fixture.producers.stats().waiting == 0).await;
    fixture.assert_delivered(sent, "a").await;
    assert_eq!(fixture.engine.log().len(), 2);
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_dead_cluster_leaves_memory_for_other_clusters() {
    let fixture = Fixture::with(ProducerOptions::new().buffer(4_000_000));
    let stuck = fixture.producer("stuck", "a").await;
    let lively = fixture.producer("lively", "b").await;
    fixture.engine.cluster("a").dead.store(true, Ordering::SeqCst);
    for _ in 0..10 {
        stuck.send_oneway(Message::new(vec![0; 500_000]));
    }
    for n in 0..100 {
        fixture.deliver(&lively, &n.to_string()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_unresolved_topic_returns_the_message() {
    let source = ResolveError::UnknownTopic { topic: "ordes".to_owned(), waited: Duration::from_secs(3) };
    let error = SendError::unresolved("ordes", source, message("1"));
    assert_eq!((error.topic(), error.outcome()), ("ordes", SendOutcome::NotSent));
    assert!(error.to_string().contains("zmsctl topic add ordes"), "{error}");
    assert_eq!(error.into_message(), Some(message("1")));
}

#[tokio::test(start_paused = true)]
async fn warm_up_fetches_metadata_and_tolerates_a_timeout() {
    let (fixture, producer) = orders_on_a().await;
    let a = fixture.engine.cluster("a");
    warm_up(&producer).await;
    a.dead.store(true, Ordering::SeqCst);
    warm_up(&producer).await;
    assert_eq!(a.warmed(), ["orders", "orders"]);
}

#[derive(Debug, Clone)]
enum Op {
    Send(usize),
    Oneway(usize),
    AbortOldest,
    Report(u8),
    Adopt(u8),
    Hold,
    Wait(u64),
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        6 => (0..900_000_usize).prop_map(Op::Send),
        2 => (0..900_000_usize).prop_map(Op::Oneway),
        1 => Just(Op::AbortOldest),
        5 => (0..3_u8).prop_map(Op::Report),
        1 => (0..3_u8).prop_map(Op::Adopt),
        1 => Just(Op::Hold),
        1 => (0..15_000_u64).prop_map(Op::Wait),
    ]
}

const CLUSTERS: [&str; 3] = ["a", "b", "c"];

/// Runs a history, and checks that each send that was not aborted has one result and that all memory is released.
async fn run(ops: Vec<Op>) {
    let (fixture, producer) = orders_on_a_with(ProducerOptions::new().buffer(4_000_000)).await;
    let mut tasks = std::collections::VecDeque::new();
    let adopt = |route| drop(tokio::spawn(fixture.producers.clone().adopt(Arc::new(route))));
    for op in ops {
        match op {
            Op::Send(size) => tasks.push_back(send(&producer, &"x".repeat(size))),
            Op::Oneway(size) => producer.send_oneway(message(&"x".repeat(size))),
            Op::AbortOldest => {
                if let Some(task) = tasks.pop_front() {
                    task.abort();
                }
            }
            Op::Report(outcome) => {
                let error = failure(FailureKind::Unreachable, "timed out");
                let outcome = match outcome {
                    0 => DELIVERED,
                    1 => Outcome::NotSent(error),
                    _ => Outcome::Unknown(error),
                };
                for name in CLUSTERS {
                    fixture.engine.cluster(name).report_first(&outcome);
                }
            }
            Op::Adopt(n) => adopt(route("orders", CLUSTERS[usize::from(n)])),
            Op::Hold => adopt(held("orders", "a")),
            Op::Wait(ms) => sleep(Duration::from_millis(ms)).await,
        }
        tokio::task::yield_now().await;
    }
    fixture.producers.close(Duration::from_secs(4)).await;
    for task in tasks {
        let _one_result = within(Duration::from_secs(1), task).await.unwrap();
    }
    assert_eq!(producer.in_flight(), 0);
    fixture.assert_everything_returned();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn after_any_history_every_send_has_its_result_and_everything_is_returned(
        ops in prop::collection::vec(op(), 0..60),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(run(ops));
    }
}
