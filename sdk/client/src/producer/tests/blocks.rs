//! Small records of a busy topic share blocks, and keep their order, their contents and their one result.

use parking_lot::Mutex;

use super::*;
use crate::{
    MessageRef,
    producer::{Sending, pipeline::HoldReason},
};

/// Enough records in flight to make a topic stage the next.
const BUSY: usize = 16;
const BLOCK_SIZE: usize = 16 << 10;

/// Returns a topic that has sent `0` to `BUSY - 1`, and whose client stages records until it is pumped.
async fn busy() -> (Fixture, Producer) {
    let (fixture, producer) = orders_on_a().await;
    fixture.engine.cluster("a").stages.store(true, Ordering::SeqCst);
    (0..BUSY).for_each(|number| producer.send_oneway(numbered(number)));
    (fixture, producer)
}

fn numbered(number: usize) -> Message {
    Message::new(number.to_string()).key("k")
}

fn stage(producer: &Producer, numbers: std::ops::Range<usize>) -> Vec<Sending> {
    let sends = numbers.map(|number| producer.try_send(numbered(number)).unwrap()).collect();
    assert!(producer.topic.staged() > 0);
    sends
}

async fn assert_all_on(sends: Vec<Sending>, cluster: &str) {
    for result in within(Duration::from_secs(600), join_all(sends)).await {
        assert_eq!(result.unwrap().cluster.as_str(), cluster);
    }
}

#[tokio::test(start_paused = true)]
async fn every_send_method_keeps_its_place_and_gets_its_own_receipt() {
    let (fixture, producer) = busy().await;
    let receipts = Arc::new(Mutex::new(Vec::new()));
    let (mut expected, mut sends) = ((0..BUSY).map(numbered).collect::<Vec<_>>(), Vec::new());
    for number in BUSY..3_000 {
        let (text, receipts) = (number.to_string(), receipts.clone());
        let record =
            move |result: Result<Receipt, SendError>| receipts.lock().push((number, result.unwrap().offset));
        let headers = [("h", text.as_bytes()), ("h", b"")];
        let borrowed = MessageRef::new(&text).key("k").headers(&headers).timestamp_ms(7).partition(0);
        let mut message =
            numbered(number).header("h", text.clone()).header("h", "").timestamp_ms(7).partition(0);
        // Long runs of one method, and a stretch in which they alternate.
        match if number < 2_000 { number / 300 } else { number } % 6 {
            0 => producer.send_with(message.clone(), record).await,
            1 => producer.send_borrowed_with(borrowed, record).await,
            2 => sends.push((number, producer.try_send_borrowed(borrowed).unwrap())),
            3 => sends.push((number, producer.try_send(message.clone()).unwrap())),
            4 if number % 50 == 0 => {
                message = message.with_payload(vec![7; BLOCK_SIZE]);
                producer.send_with(message.clone(), record).await;
            }
            _ => producer.send_oneway(message.clone()),
        }
        expected.push(message);
    }
    assert_eq!(producer.in_flight(), 3_000);
    fixture.engine.pump();
    assert_eq!(fixture.engine.log().into_iter().map(|it| it.message).collect::<Vec<_>>(), expected);
    for (number, sending) in sends {
        let offset = sending.await.unwrap().offset;
        receipts.lock().push((number, offset));
    }
    assert!(receipts.lock().iter().all(|(number, offset)| *offset == i64::try_from(number + 1).ok()));
    assert_eq!(fixture.producers.stats().delivered, 3_000);
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_stuck_record_pins_one_block_at_most() {
    let (fixture, producer) = busy().await;
    let (alone, cluster) = (fixture.used_bytes() / BUSY, fixture.engine.cluster("a"));
    for _ in 0..1_000 {
        producer.send_oneway(Message::new(vec![0; 100]));
    }
    producer.topic.flush_staged();
    assert!(fixture.used_bytes() < (BUSY + 1_000) * alone, "packed records count for less");
    for _ in 0..BUSY + 999 {
        cluster.report_first(&DELIVERED);
    }
    assert!((1..2 * BLOCK_SIZE).contains(&fixture.used_bytes()), "{}", fixture.used_bytes());
    cluster.report_first(&DELIVERED);
    assert!(fixture.producers.stats().pool.idle_blocks > 0, "the memory is kept for reuse");
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_block_that_is_sent_early_keeps_only_the_memory_of_its_records() {
    let (fixture, producer) = busy().await;
    let before = fixture.used_bytes();
    let sends = stage(&producer, BUSY..BUSY + 2);
    assert_eq!(fixture.used_bytes() - before, BLOCK_SIZE);
    producer.topic.flush_staged();
    assert!(fixture.used_bytes() - before < 4 * RECORD_OVERHEAD);
    fixture.engine.pump();
    assert_all_on(sends, "a").await;
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn staged_records_are_held_with_their_topic_and_follow_it_in_order() {
    let (fixture, producer) = busy().await;
    let mut sends = stage(&producer, BUSY..40);
    fixture.adopt(held("orders", "a")).await;
    sends.extend(stage(&producer, 40..50));
    fixture.engine.pump();
    assert_eq!((fixture.engine.log().len(), fixture.producers.stats().held), (BUSY, 50 - BUSY));
    sends.push(producer.try_send(numbered(50)).unwrap());
    fixture.adopt(route("orders", "b")).await;
    fixture.pump_forever(Duration::from_millis(1));
    assert_all_on(sends, "b").await;
    assert_numbered_by_key(&fixture.engine);
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_block_that_a_failed_client_refuses_goes_to_the_next_client() {
    let (fixture, producer) = busy().await;
    let sends = stage(&producer, BUSY..40);
    fixture.engine.cluster("a").refuse_next(FailureKind::Fatal, "fenced");
    fixture.pump_forever(Duration::from_millis(1));
    assert_all_on(sends, "a").await;
    assert_eq!((fixture.engine.opened(), fixture.engine.log().len()), (2, 40));
    assert_numbered_by_key(&fixture.engine);
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn flush_and_close_include_staged_records() {
    let (fixture, producer) = busy().await;
    let mut sends = stage(&producer, BUSY..20);
    for _ in 0..BUSY {
        fixture.engine.cluster("a").report_first(&DELIVERED);
    }
    assert!(tokio::time::timeout(Duration::from_secs(60), producer.flush()).await.is_err());
    sends.extend(stage(&producer, 20..30));
    assert_eq!(fixture.producers.close(Duration::from_secs(60)).await, 0);
    assert_all_on(sends, "a").await;
    assert_eq!(
        assert_closed(producer.try_send_borrowed(MessageRef::new("late")).unwrap_err()),
        message("late")
    );
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn the_callback_of_a_refused_record_runs_on_the_client_and_can_send_it_again() {
    let (fixture, producer) = busy().await;
    let again = producer.clone();
    let resend = move |result: Result<Receipt, SendError>| {
        again.send_oneway(result.unwrap_err().into_message().unwrap());
    };
    producer.send_with(message("refused"), resend).await;
    let sends = stage(&producer, BUSY..BUSY + 1);
    fixture.engine.cluster("a").refuse_next(FailureKind::UnknownTopic, "no such partition");
    producer.topic.flush_staged();
    assert_eq!(fixture.producers.stats().not_sent, 0);
    fixture.pump_forever(Duration::from_millis(1));
    assert_all_on(sends, "a").await;
    producer.flush().await;
    assert_eq!(texts(&fixture)[BUSY..], [BUSY.to_string(), "refused".to_owned()]);
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_failure_or_a_panic_affects_only_its_own_record() {
    let (fixture, producer) = busy().await;
    let cluster = fixture.engine.cluster("a");
    producer.send_with(message("panics"), |_| panic!("a callback of the test panics")).await;
    let mut sends = stage(&producer, BUSY..BUSY + 3);
    producer.topic.flush_staged();
    (0..=BUSY).for_each(|_| cluster.report_first(&DELIVERED));
    cluster.report_first(&Outcome::Unknown(failure(FailureKind::Unreachable, "no response")));
    fixture.engine.pump();
    assert_eq!(sends.remove(0).await.unwrap_err().outcome(), SendOutcome::Unknown);
    assert_all_on(sends, "a").await;
    assert_eq!(fixture.producers.stats().callback_panics, 1);
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_full_buffer_is_used_to_the_end_and_counts_one_exhaustion() {
    let (fixture, producer) = busy().await;
    let error = (BUSY..usize::MAX).find_map(|number| producer.try_send(numbered(number)).err()).unwrap();
    assert!(matches!(error, SendError::BufferFull { .. }), "{error}");
    let pool = fixture.producers.stats().pool;
    assert!(pool.topic_cap - fixture.used_bytes() < 2 * RECORD_OVERHEAD, "{pool:?}");
    assert_eq!((pool.exhaustions, pool.oversize), (1, 0));
    fixture.engine.pump();
    assert_numbered_by_key(&fixture.engine);
    fixture.assert_everything_returned();
}

#[tokio::test]
async fn recalled_records_keep_their_order_whether_or_not_they_were_packed() {
    let (fixture, producer) = busy().await;
    let padded = |number| numbered(number).header("padding", vec![0; BLOCK_SIZE * (number % 3 / 2)]);
    let batch = {
        let producer = producer.clone();
        tokio::spawn(async move { producer.send_batch((BUSY..40).map(padded).collect()).await })
    };
    until(|| producer.in_flight() == 40).await;
    producer.topic.hold(HoldReason::ClientFailed);
    assert_eq!(producer.topic.recall(&producer.topic.binding().unwrap()), 40);
    producer.topic.release().await;
    fixture.engine.pump();
    assert!(batch.await.unwrap().iter().all(Result::is_ok));
    // The client still sends the recalled records.
    assert_eq!(texts(&fixture), (0..40).chain(0..40).map(|number| number.to_string()).collect::<Vec<_>>());
    fixture.assert_everything_returned();
}
