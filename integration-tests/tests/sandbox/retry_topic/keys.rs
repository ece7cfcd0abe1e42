//! A member never runs two calls for one key at once, although retries come from another topic.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::StreamExt;
use zms_integration_tests::{
    recorder::{Recorder, number_of},
    wait::eventually,
};
use zms_sdk::{
    Delivery, Message, Outcome, Subscriber, Subscription,
    consumer::{Batch, Ordering},
};

use super::{POLICY, SOON, deployment};

const MESSAGES: usize = 60;

/// Counts the calls that begin while another one runs. All messages have one key.
#[derive(Clone, Default)]
struct Calls {
    running: Arc<AtomicUsize>,
    overlaps: Arc<AtomicUsize>,
    done: Recorder,
}

impl Calls {
    async fn call(&self, deliveries: &[Delivery]) -> Vec<Outcome> {
        self.overlaps.fetch_add(self.running.fetch_add(1, SeqCst), SeqCst);
        // This is the handler's work, which gives another call the time to overlap.
        tokio::time::sleep(Duration::from_millis(20)).await;
        self.running.fetch_sub(1, SeqCst);
        let decide = |delivery: &Delivery| {
            if delivery.attempt() == 1 && !number_of(delivery).is_multiple_of(3) {
                return Outcome::RetryAfter(SOON);
            }
            self.done.record(delivery);
            Outcome::Done
        };
        deliveries.iter().map(decide).collect()
    }

    async fn one(self, delivery: Delivery) -> Outcome {
        self.call(&[delivery]).await.remove(0)
    }
}

async fn assert_no_overlap(subscribe: impl AsyncFnOnce(Subscriber, Calls) -> Subscription) {
    let (_sandbox, zms) = deployment(18).await;
    let calls = Calls::default();
    let subscription = subscribe(zms.subscribe("billing").retry(POLICY).workers(4), calls.clone()).await;
    // The later messages must arrive while the reader of the retry topic runs.
    eventually("a retry has run", || calls.done.count_where(|it| it.attempt() > 1) > 0).await;
    let messages = (10..MESSAGES).map(|number| Message::new(number.to_string()).key("k")).collect();
    assert!(zms.send_batch("orders", messages).await.iter().all(Result::is_ok));
    calls.done.at_least(MESSAGES).await;
    assert_eq!(BTreeSet::from_iter(calls.done.numbers()), (0..MESSAGES).collect());
    assert_eq!(calls.overlaps.load(SeqCst), 0);
    drop(subscription);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_async_handler_in_key_order() {
    assert_no_overlap(async |subscriber, calls| {
        subscriber.ordering(Ordering::Key).handle(move |it| calls.clone().one(it)).await.unwrap()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocking_handler_in_partition_order() {
    let runtime = tokio::runtime::Handle::current();
    assert_no_overlap(async |subscriber, calls| {
        subscriber.handle_blocking(move |it| runtime.block_on(calls.clone().one(it))).await.unwrap()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_handler() {
    assert_no_overlap(async |subscriber, calls| {
        let handler = move |batch: Batch| {
            let calls = calls.clone();
            async move { calls.call(batch.as_slice()).await }
        };
        subscriber.handle_batch(3, handler).await.unwrap()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_in_key_order() {
    assert_no_overlap(async |subscriber, calls| {
        let (subscription, stream) = subscriber.ordering(Ordering::Key).stream().await.unwrap();
        tokio::spawn(stream.for_each_concurrent(None, move |pending| {
            let call = calls.clone().one(Delivery::clone(&pending));
            async move { pending.settle(call.await) }
        }));
        subscription
    })
    .await;
}
