//! The records of a retry topic.

use std::time::{Duration, SystemTime};

use serde::Deserialize;
use tokio::sync::mpsc;
use zms_integration_tests::{
    recorder::Recorder,
    sandbox::sandbox,
    wait::{TIMEOUT, eventually_some, within},
};
use zms_sdk::{Delivery, Message, Outcome, RetryPolicy, Zms, consumer::Exhausted, testing::Sandbox};

const RETRY_TOPIC: &str = "retry.compat-billing";
const ATTEMPTS: &str = "__zms.retry.attempts";
const DUE: &str = "__zms.retry.due";
const LOG: &str = "__zms.retry.log";
const STORED: &str = "__zms.retry.stored";
const RELEASES: [&str; 3] = ["0.1.2", "0.1.3", "0.1.5"];
const POLICY: RetryPolicy = RetryPolicy::new().attempts(5).then(Exhausted::Skip).via_retry_topic();
/// The delays that the handler asked for in the recording.
const DELAYS_MS: [u64; 2] = [1000, 3_600_000];
const SENT_AT_MS: i64 = 1_790_000_000_000;

#[derive(Deserialize)]
struct Released {
    partition: i32,
    timestamp: i64,
    key: String,
    payload: String,
    headers: Vec<(String, String)>,
}

impl Released {
    fn header(&self, name: &str) -> &str {
        &self.headers.iter().find(|(it, _)| it == name).unwrap().1
    }

    /// Returns the record as if it had been written just so long ago that it is due at `due_ms`.
    fn due_at(&self, due_ms: i64) -> Message {
        let shift = due_ms - self.header(DUE).parse::<i64>().unwrap();
        let mut message = Message::new(self.payload.clone()).key(self.key.clone());
        for (name, value) in self.headers.iter().cloned() {
            let value = match name.as_str() {
                DUE | STORED => (value.parse::<i64>().unwrap() + shift).to_string(),
                _ => value,
            };
            message = message.header(name, value);
        }
        message.partition(self.partition).timestamp_ms(self.timestamp + shift)
    }
}

/// Returns the records that a release stored after the first and the second attempt at [`original`].
fn released(release: &str) -> Vec<Released> {
    let lines = std::fs::read_to_string(format!("tests/fixtures/{release}/retry-records.jsonl")).unwrap();
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn original() -> Message {
    Message::new("paid").key("k").id("order-7").header("tenant", "7").partition(1).timestamp_ms(SENT_AT_MS)
}

/// Sets the retry topic up by hand, as the manual of version 0.1.2 says.
async fn deployment() -> (Sandbox, Zms) {
    let sandbox = sandbox(2, &[("compat-orders", "b")]).await;
    sandbox.group("compat-billing", "compat-orders").await.unwrap();
    sandbox.topic(RETRY_TOPIC, 18, "a").await.unwrap();
    sandbox.group(RETRY_TOPIC, RETRY_TOPIC).await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    (sandbox, zms)
}

fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

fn headers(delivery: &Delivery) -> Vec<(String, String)> {
    let text = |value: Option<&[u8]>| String::from_utf8(value.unwrap().to_vec()).unwrap();
    delivery.stored_headers().iter().map(|header| (header.name.to_owned(), text(header.value))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_retry_runs_when_it_is_due_with_its_origin_and_attempt() {
    let (_sandbox, zms) = deployment().await;
    let (sender, mut calls) = mpsc::channel(16);
    let handler = move |delivery: Delivery| sender.try_send((now_ms(), delivery)).unwrap();
    let billing = zms.subscribe("compat-billing").retry(POLICY).handle_blocking(handler).await.unwrap();
    billing.ready().await.unwrap();

    for (record, attempt) in RELEASES.into_iter().flat_map(|it| released(it).into_iter().zip([2, 3])) {
        let due_ms = now_ms() + 1000;
        zms.send(RETRY_TOPIC, record.due_at(due_ms)).await.unwrap();
        let (called_ms, it) = within("the retry runs", calls.recv()).await.unwrap();
        assert!(called_ms >= due_ms, "attempt {attempt} was {} ms early", due_ms - called_ms);
        assert_eq!(it.attempt(), attempt);
        let origin = format!("{}/{}/{}@{}", it.cluster(), it.topic(), it.partition(), it.offset());
        assert_eq!(origin, "b/compat-orders/1@3");
        assert_eq!(it.timestamp_ms(), Some(SENT_AT_MS));
        assert_eq!(it.id(), Some("order-7"));
        if let Some((_, log_id)) = record.headers.iter().find(|(name, _)| name == LOG) {
            assert_eq!(it.log_id(), log_id);
        }
        assert_eq!([it.key(), it.payload()], ["k", "paid"].map(|text| Some(text.as_bytes())));
        assert_eq!(Message::from(&it).headers(), original().headers());
    }
    zms.close(TIMEOUT).await.unwrap();
}

/// The partition and further headers are free, because a released member needs neither.
#[tokio::test(flavor = "multi_thread")]
async fn a_retry_is_written_with_every_released_header() {
    for release in RELEASES {
        assert_written_like(release).await;
    }
}

async fn assert_written_like(release: &str) {
    let (_sandbox, zms) = deployment().await;
    // The recorded original has offset 3.
    for _ in 0..3 {
        zms.send("compat-orders", Message::new("done").partition(1)).await.unwrap();
    }
    zms.send("compat-orders", original()).await.unwrap();
    let (sender, mut failures) = mpsc::channel(16);
    let handler = move |delivery: Delivery| {
        if delivery.offset() < 3 {
            return Outcome::Done;
        }
        sender.try_send((now_ms(), delivery.log_id().to_owned())).unwrap();
        Outcome::RetryAfter(Duration::from_millis(DELAYS_MS[delivery.attempt() as usize - 1]))
    };
    let _billing = zms.subscribe("compat-billing").retry(POLICY).handle_blocking(handler).await.unwrap();
    let stored = Recorder::new();
    let _reader = stored.attach(zms.standalone(RETRY_TOPIC)).await;

    for (released, delay_ms) in released(release).into_iter().zip(DELAYS_MS) {
        let (failed_ms, log_id) = within("the attempt fails", failures.recv()).await.unwrap();
        let attempts = released.header(ATTEMPTS).as_bytes();
        let record = eventually_some("the retry is stored", async || {
            stored.deliveries().into_iter().find(|it| it.header(ATTEMPTS) == Some(attempts))
        })
        .await;
        assert_eq!(record.key(), Some(released.key.as_bytes()));
        assert_eq!(record.payload(), Some(released.payload.as_bytes()));

        let mut written = headers(&record);
        written.retain(|(name, _)| released.headers.iter().any(|(known, _)| known == name));
        let due = &mut written.iter_mut().find(|(name, _)| name == DUE).unwrap().1;
        let waits_from_ms = due.parse::<i64>().unwrap() - delay_ms.cast_signed();
        assert!((failed_ms..=now_ms() + 1).contains(&waits_from_ms), "failed at {failed_ms}, due at {due}");
        released.header(DUE).clone_into(due);
        if let Some((_, time)) = written.iter_mut().find(|(name, _)| name == STORED) {
            let stored_ms: i64 = time.parse().unwrap();
            assert!(
                (failed_ms..=now_ms() + 1).contains(&stored_ms),
                "failed at {failed_ms}, stored at {time}"
            );
            released.header(STORED).clone_into(time);
        }
        // A log id contains the random id of its topic.
        if let Some((_, written_id)) = written.iter_mut().find(|(name, _)| name == LOG) {
            assert_eq!(*written_id, log_id);
            released.header(LOG).clone_into(written_id);
        }
        assert_eq!(written, released.headers);
    }
    zms.close(TIMEOUT).await.unwrap();
}
