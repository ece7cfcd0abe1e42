//! The send methods: which of them wait, which return the message, and that each message has one result.

use std::{io, thread};

use super::*;
use crate::producer::Sending;

/// Returns a message with every field set.
fn rich(number: usize) -> Message {
    let message = Message::new(number.to_string()).key("k").header("h", "1").header("h", "").null_header("n");
    message.timestamp_ms(7).partition(3)
}

fn spawn_batch(producer: &Producer, count: usize) -> JoinHandle<Vec<Result<Receipt, SendError>>> {
    let producer = producer.clone();
    tokio::spawn(async move { producer.send_batch((0..count).map(rich).collect()).await })
}

/// Fills the topic's share of the buffer, until a cluster reports.
async fn full() -> (Fixture, Producer, Sending) {
    let (fixture, producer) = orders_on_a_with(ProducerOptions::new().buffer(4_000_000).topic_cap(50)).await;
    let all = producer.try_send(Message::new(vec![0; 2_000_000 - RECORD_OVERHEAD])).unwrap();
    (fixture, producer, all)
}

#[tokio::test]
async fn try_send_returns_an_unaccepted_message_without_waiting() {
    let (fixture, producer, all) = full().await;
    for message in [rich(1), Message::tombstone("k").null_header("n"), Message::default(), Message::new("")] {
        let error = producer.try_send(message.clone()).unwrap_err();
        assert!(matches!(error, SendError::BufferFull { waited: Duration::ZERO, .. }), "{error}");
        assert!(error.is_retryable() && !error.to_string().contains("within"), "{error}");
        assert_eq!(error.into_message(), Some(message));
    }
    let error = producer.try_send(Message::new(vec![0; 2_000_000])).unwrap_err();
    assert!(matches!(error, SendError::TooLarge { limit: 2_000_000, .. }), "{error}");
    assert_eq!(fixture.producers.stats().waiting, 0);
    fixture.engine.pump();
    all.await.unwrap();
    fixture.engine.cluster("a").refuse_next(FailureKind::TooLarge, "the client's own limit");
    assert_eq!(producer.try_send(rich(2)).unwrap_err().into_message(), Some(rich(2)));
    fixture.producers.close(Duration::from_secs(1)).await;
    assert_eq!(assert_closed(producer.try_send(rich(3)).unwrap_err()), rich(3));
    fixture.assert_everything_returned();
}

#[tokio::test]
async fn a_message_is_sent_although_its_future_was_dropped() {
    let (fixture, producer) = orders_on_a().await;
    drop(producer.try_send(message("dropped")).unwrap());
    assert!(fixture.used_bytes() > 0);
    fixture.engine.pump();
    assert_eq!((texts(&fixture), fixture.producers.stats().delivered), (vec!["dropped".to_owned()], 1));
    fixture.assert_everything_returned();
}

#[tokio::test]
async fn a_batch_that_fits_acquires_once_and_releases_per_message() {
    let (fixture, producer) = orders_on_a().await;
    let batch = spawn_batch(&producer, 100);
    until(|| producer.in_flight() == 100).await;
    let mut used = fixture.used_bytes();
    let cluster = fixture.engine.cluster("a");
    for left in (0..100).rev() {
        let delivered = Outcome::Delivered { partition: 3, offset: Some(99 - left), timestamp_ms: None };
        cluster.report_first(&delivered);
        let before = std::mem::replace(&mut used, fixture.used_bytes());
        assert!(used + RECORD_OVERHEAD / 2 < before, "{used} after {before}, with {left} left");
    }
    let offsets: Vec<_> = batch.await.unwrap().into_iter().map(|result| result.unwrap().offset).collect();
    assert_eq!(offsets, (0..100).map(Some).collect::<Vec<_>>());
    assert_eq!(fixture.producers.stats().pool.exhaustions, 0);
    fixture.assert_everything_returned();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_larger_than_the_buffer_is_sent_in_ordered_chunks() {
    let options =
        ProducerOptions::new().buffer(200_000).block_size(1024).property("message.max.bytes", "50000");
    let (fixture, producer) = orders_on_a_with(options.max_block(Duration::from_secs(600))).await;
    fixture.pump_forever(Duration::from_millis(1));
    let mut messages: Vec<_> = (0..3_000).map(rich).collect();
    messages[1_500] = Message::new(vec![0; 150_000]).key("too large");
    let results = within(Duration::from_secs(300), producer.send_batch(messages)).await;
    assert_eq!(results.len(), 3_000);
    for (number, result) in results.into_iter().enumerate() {
        match result {
            Ok(receipt) => assert_ne!((receipt.offset, number), (None, 1_500)),
            Err(SendError::TooLarge { message, .. }) => {
                assert_eq!(message.into_inner().unwrap().size(), 150_009);
                assert_eq!(number, 1_500);
            }
            Err(error) => panic!("{number}: {error}"),
        }
    }
    let expected: Vec<_> = (0..3_000).filter(|number| *number != 1_500).map(|n| n.to_string()).collect();
    assert_eq!(texts(&fixture), expected);
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_gets_no_memory_is_returned_intact() {
    let (fixture, producer, all) = full().await;
    let results = producer.send_batch((0..2_000).map(rich).collect()).await;
    let returned: Vec<_> = results
        .into_iter()
        .map(|result| {
            let error = result.unwrap_err();
            assert!(matches!(error, SendError::BufferFull { .. }), "{error}");
            error.into_message().unwrap()
        })
        .collect();
    assert_eq!(returned, (0..2_000).map(rich).collect::<Vec<_>>());
    fixture.engine.pump();
    all.await.unwrap();
    assert_eq!(fixture.producers.stats().not_sent, 2_000);
    assert!(producer.send_batch(Vec::new()).await.is_empty());
    fixture.assert_everything_returned();
}

#[tokio::test]
async fn closing_gives_every_message_of_a_batch_on_a_dead_cluster_one_result() {
    let options =
        ProducerOptions::new().buffer(200_000).block_size(1024).property("message.max.bytes", "50000");
    let fixture = Fixture::with(options.max_block(Duration::from_secs(600)));
    fixture.engine.cluster("a").dead.store(true, Ordering::SeqCst);
    let producer = fixture.producer("orders", "a").await;
    let batch = spawn_batch(&producer, 1_000);
    until(|| fixture.producers.stats().waiting == 1).await;
    let handed_over = producer.in_flight();
    assert!(handed_over > 0 && handed_over < 1_000);
    fixture.producers.close(Duration::from_secs(1)).await;
    let results = batch.await.unwrap();
    assert_eq!(results.len(), 1_000);
    let closed = results.iter().filter(|result| matches!(result, Err(SendError::Closed { .. })));
    assert_eq!((closed.count(), results.iter().filter(|it| it.is_ok()).count()), (1_000 - handed_over, 0));
    fixture.assert_everything_returned();
}

#[tokio::test]
async fn dropping_a_batch_that_waits_leaves_nothing_behind() {
    let (fixture, producer, all) = full().await;
    let batch = spawn_batch(&producer, 10);
    until(|| fixture.producers.stats().waiting == 1).await;
    batch.abort();
    until(|| fixture.producers.stats().waiting == 0).await;
    fixture.engine.pump();
    all.await.unwrap();
    assert_eq!(fixture.engine.log().len(), 1);
    fixture.assert_everything_returned();
}

#[tokio::test]
async fn a_written_payload_replaces_that_of_the_message() {
    let (fixture, producer) = orders_on_a().await;
    let sends: Vec<_> = (0..8)
        .map(|number| {
            let producer = producer.clone();
            let envelope = Message { payload: Some("dropped".into()), ..rich(number) };
            tokio::spawn(async move {
                producer.send_written(envelope, |payload| write!(payload, "{number}")).await
            })
        })
        .collect();
    until(|| producer.in_flight() == 8).await;
    fixture.assert_delivered(sends, "a").await;
    let sent: Vec<_> = fixture.engine.log().into_iter().map(|delivered| delivered.message).collect();
    assert_eq!(sent, (0..8).map(rich).collect::<Vec<_>>());
    fixture.assert_everything_returned();
}

#[tokio::test]
async fn json_of_any_length_arrives_as_written() {
    let (fixture, producer) = orders_on_a().await;
    fixture.pump_forever(Duration::from_millis(1));
    for length in [0, 1, 1_000, 16_000, 100_000] {
        let value = serde_json::json!({ "text": "x".repeat(length), "none": null });
        producer.send_json(Message::default().key("k"), &value).await.unwrap();
        let last = fixture.engine.log().pop().unwrap().message;
        assert_eq!(serde_json::from_slice::<serde_json::Value>(last.payload().unwrap()).unwrap(), value);
    }
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_serializer_error_or_a_full_buffer_returns_the_message() {
    let (fixture, producer, all) = full().await;
    let envelope = Message { payload: None, ..rich(1) };
    let error = producer.send_json(envelope.clone(), "text").await.unwrap_err();
    assert!(matches!(error, SendError::BufferFull { .. }), "{error}");
    assert_eq!(error.into_message(), Some(envelope.clone()));
    fixture.engine.pump();
    all.await.unwrap();
    let fails = |_: &mut dyn io::Write| Err(io::Error::other("field `total` is not a number"));
    let error = producer.send_written(envelope.clone(), fails).await.unwrap_err();
    assert!(error.to_string().contains("field `total`") && !error.is_retryable(), "{error}");
    assert_eq!(error.into_message(), Some(envelope.clone()));
    let huge = producer.send_json(envelope, &"x".repeat(2_000_000)).await.unwrap_err();
    assert!(matches!(huge, SendError::TooLarge { .. }), "{huge}");
    let mut length = 20_000;
    let growing = producer.send_written(Message::default(), |payload| {
        length += 100;
        payload.write_all(&vec![9; length])
    });
    assert!(matches!(growing.await, Err(SendError::NotWritten { .. })));
    assert_eq!(fixture.producers.stats().not_sent, 4);
    fixture.assert_everything_returned();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_sends_wait_in_the_same_queue() {
    let options =
        ProducerOptions::new().buffer(20_000).block_size(1024).property("message.max.bytes", "5000");
    let (fixture, producer) = orders_on_a_with(options.max_block(Duration::from_secs(600))).await;
    fixture.pump_forever(Duration::from_millis(1));
    let threads: Vec<_> = (0..8)
        .map(|_| {
            let producer = producer.clone();
            thread::spawn(move || (0..50).map(|n| producer.send_blocking(rich(n))).collect::<Vec<_>>())
        })
        .collect();
    let joined = tokio::task::spawn_blocking(|| threads.into_iter().map(|thread| thread.join().unwrap()));
    for results in joined.await.unwrap() {
        assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 50);
    }
    assert_eq!(fixture.engine.log().len(), 400);
    fixture.assert_everything_returned();
}

#[test]
fn a_blocking_send_on_a_thread_of_a_runtime_is_refused_and_gives_the_message_back() {
    let refused = |error: SendError| {
        assert!(matches!(error, SendError::AsyncThread { .. }), "{error}");
        assert!(error.to_string().contains("await `send`"), "{error}");
        assert_eq!(error.into_message(), Some(rich(1)));
    };
    let single = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let many = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    for runtime in [single, many] {
        runtime.block_on(async {
            let (_fixture, producer) = orders_on_a().await;
            refused(producer.send_blocking(rich(1)).unwrap_err());
            let task = producer.clone();
            tokio::spawn(async move { refused(task.send_blocking(rich(1)).unwrap_err()) }).await.unwrap();
            let thread = producer.clone();
            let blocking = move || refused(thread.send_blocking(rich(1)).unwrap_err());
            tokio::task::spawn_blocking(blocking).await.unwrap();
            assert_eq!(producer.in_flight(), 0);
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_wakes_blocked_threads() {
    let (fixture, producer, all) = full().await;
    let waits = thread::spawn({
        let producer = producer.clone();
        move || producer.send_blocking(rich(1))
    });
    until(|| fixture.producers.stats().waiting == 1).await;
    fixture.engine.cluster("a").dead.store(true, Ordering::SeqCst);
    fixture.producers.close(Duration::from_secs(1)).await;
    assert_eq!(assert_closed(waits.join().unwrap().unwrap_err()), rich(1));
    assert!(all.await.is_err());
    fixture.assert_everything_returned();
}
