//! The messages that a handler sends for its input.

use std::{collections::BTreeSet, time::Duration};

use zms_integration_tests::{
    recorder::{Recorder, number_of},
    sandbox::orders_and_billing,
    wait::{TIMEOUT, eventually, within},
};
use zms_sdk::{
    Delivery, Message, Outcome, RetryPolicy, Subscription, Zms,
    consumer::{Batch, Exhausted, Ordering},
    testing::{Api, BrokerError, Sandbox},
};

const SOON: Duration = Duration::from_millis(5);

/// Orders on `a`, and invoices on `b`.
struct Pipeline {
    sandbox: Sandbox,
    zms: Zms,
    invoices: Recorder,
    reader: Subscription,
}

impl Pipeline {
    async fn with_orders(partitions: i32, count: usize) -> Self {
        let sandbox = orders_and_billing(partitions).await;
        sandbox.topic("invoices", 1, "b").await.unwrap();
        let (zms, invoices) = (sandbox.connect().await.unwrap(), Recorder::new());
        let reader = invoices.attach(zms.standalone("invoices")).await;
        let orders = (0..count).map(|number| Message::new(number.to_string()).key((number % 7).to_string()));
        assert!(zms.send_batch("orders", orders.collect()).await.iter().all(Result::is_ok));
        Self { sandbox, zms, invoices, reader }
    }

    async fn finish(&self, billing: &Subscription) {
        within("the orders are done", billing.caught_up()).await.unwrap();
        within("the invoices are read", self.reader.caught_up()).await.unwrap();
    }

    fn ids(&self) -> BTreeSet<String> {
        self.invoices.deliveries().iter().map(|invoice| invoice.id().unwrap().to_owned()).collect()
    }
}

fn invoice(order: &Delivery) {
    order.send("invoices", order.into());
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_handler_sends_each_output_once_and_in_order() {
    const ORDERS: usize = 3_000;
    for kind in ["async", "blocking", "key", "batch"] {
        let pipeline = Pipeline::with_orders(3, ORDERS).await;
        let subscriber = pipeline.zms.subscribe("billing").workers(2);
        let billing = match kind {
            "async" => subscriber.handle(async |order: Delivery| invoice(&order)).await,
            "blocking" => subscriber.handle_blocking(|order: Delivery| invoice(&order)).await,
            "key" => subscriber.ordering(Ordering::Key).handle(async |order: Delivery| invoice(&order)).await,
            _ => subscriber.handle_batch(50, async |batch: Batch| batch.iter().for_each(invoice)).await,
        };
        pipeline.finish(&billing.unwrap()).await;
        pipeline.invoices.assert_once(0..ORDERS);
        pipeline.invoices.assert_ordered();
        assert_eq!(pipeline.ids().len(), ORDERS, "{kind}");
        pipeline.zms.close(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_send_fails_its_call_and_no_later_output_passes_it() {
    let pipeline = Pipeline::with_orders(1, 200).await;
    let target = pipeline.sandbox.cluster("b").unwrap();
    target.fail_requests(Api::Produce, &[BrokerError::PolicyViolation; 3]);
    let calls = Recorder::new();
    let subscriber = pipeline.zms.subscribe("billing").retry(RetryPolicy::new().backoff(SOON, SOON));
    let billing = subscriber.state(calls.clone()).handle(async |calls: &Recorder, (): (), order| {
        calls.record(&order);
        invoice(&order);
    });
    pipeline.finish(&billing.await.unwrap()).await;
    assert_eq!(calls.count_where(|order| number_of(order) == 0), 4);
    assert_eq!(pipeline.invoices.numbers(), Vec::from_iter(0..200));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_call_sends_nothing_and_an_unsendable_output_is_permanent() {
    let pipeline = Pipeline::with_orders(1, 10).await;
    let policy = RetryPolicy::new().attempts(u32::MAX).backoff(SOON, SOON).then(Exhausted::Skip);
    let billing = pipeline.zms.subscribe("billing").retry(policy).handle_blocking(|order: Delivery| {
        match number_of(&order) {
            5 => order.send("invoices", Message::new(vec![0; 2 << 20])),
            7 if order.attempt() == 1 => order.send("invoices", Message::from(&order).partition(9)),
            _ => invoice(&order),
        }
        if number_of(&order) == 3 && order.attempt() < 3 { Outcome::Retry } else { Outcome::Done }
    });
    pipeline.finish(&billing.await.unwrap()).await;
    assert_eq!(pipeline.invoices.numbers(), [0, 1, 2, 3, 4, 6, 7, 8, 9]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_input_whose_output_is_unacknowledged_is_not_committed() {
    let pipeline = Pipeline::with_orders(1, 20).await;
    let (target, calls) = (pipeline.sandbox.cluster("b").unwrap(), Recorder::new());
    target.all_brokers_down().unwrap();
    let first = pipeline.sandbox.connect().await.unwrap();
    let subscriber = first.subscribe("billing").commit_interval(SOON).state(calls.clone());
    let billing = subscriber.handle(async |calls: &Recorder, (): (), order| {
        calls.record(&order);
        invoice(&order);
    });
    let billing = billing.await.unwrap();
    calls.at_least(1).await;
    first.close(Duration::from_millis(500)).await.unwrap_err();
    assert!(billing.inspect().partitions.iter().all(|it| it.committed.is_none_or(|offset| offset == 0)));

    target.all_brokers_up().unwrap();
    // The mock would make a second member wait for its rebalance.
    let successor = pipeline.zms.standalone("orders").handle_blocking(|order: Delivery| invoice(&order));
    pipeline.finish(&successor.await.unwrap()).await;
    assert_eq!(BTreeSet::from_iter(pipeline.invoices.numbers()), (0..20).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_input_gives_the_same_ids_after_the_output_has_migrated() {
    let pipeline = Pipeline::with_orders(1, 10).await;
    let billing = pipeline.zms.subscribe("billing").handle_blocking(|order: Delivery| {
        invoice(&order);
        invoice(&order);
    });
    let billing = billing.await.unwrap();
    pipeline.finish(&billing).await;
    pipeline.sandbox.migrate("invoices", "a").await.unwrap();
    billing.seek(0, zms_sdk::consumer::SeekTo::Earliest).await.unwrap();
    pipeline.finish(&billing).await;
    assert_eq!((pipeline.invoices.count(), pipeline.ids().len()), (40, 20));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_with_stored_offsets_refuses_outputs() {
    let pipeline = Pipeline::with_orders(1, 1).await;
    let subscriber = pipeline.zms.subscribe("billing").retry(RetryPolicy::new().then(Exhausted::Skip));
    let subscriber = subscriber.start_offsets(async |_| Ok::<_, String>(std::collections::HashMap::new()));
    let billing = subscriber.handle_blocking(|order: Delivery| invoice(&order)).await.unwrap();
    eventually("the call fails", || billing.inspect().counts.skipped == 1).await;
    assert_eq!(pipeline.invoices.count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_output_fails_the_whole_batch() {
    let pipeline = Pipeline::with_orders(1, 5).await;
    pipeline.sandbox.cluster("b").unwrap().fail_requests(Api::Produce, &[BrokerError::PolicyViolation; 2]);
    let subscriber = pipeline.zms.subscribe("billing").retry(RetryPolicy::new().backoff(SOON, SOON));
    let billing = subscriber.handle_batch_blocking(5, |batch: Batch| {
        batch.as_slice().last().unwrap().send("invoices", Message::new(batch.len().to_string()));
    });
    pipeline.finish(&billing.await.unwrap()).await;
    assert_eq!(pipeline.invoices.numbers().iter().sum::<usize>(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replayed_dead_letter_gives_the_ids_of_its_first_call() {
    let pipeline = Pipeline::with_orders(1, 1).await;
    pipeline.sandbox.failure_topics("billing").await.unwrap();
    let subscriber = pipeline.zms.subscribe("billing").retry(RetryPolicy::until_permanent());
    let billing = subscriber.handle_blocking(|order: Delivery| {
        invoice(&order);
        order.send("invoices", Message::new(vec![0; if order.offset() == 0 { 2 << 20 } else { 1 }]));
    });
    let (billing, letters) = (billing.await.unwrap(), Recorder::new());
    letters.attach(pipeline.zms.standalone("dlq.billing")).await;
    let letter = letters.at_least(1).await.remove(0);
    pipeline.zms.send("orders", Message::from(&letter)).await.unwrap();
    pipeline.finish(&billing).await;
    assert_eq!((pipeline.invoices.count(), pipeline.ids().len()), (3, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_from_the_retry_topic_gives_the_ids_of_the_first_call() {
    let pipeline = Pipeline::with_orders(1, 1).await;
    pipeline.sandbox.failure_topics("billing").await.unwrap();
    let policy = RetryPolicy::new().attempts(2).backoff(SOON, SOON).then(Exhausted::DeadLetter);
    let subscriber = pipeline.zms.subscribe("billing").retry(policy.via_retry_topic());
    let billing = subscriber.handle_blocking(|order: Delivery| {
        invoice(&order);
        // The topic has one partition, so this output fails after the first one is stored.
        order.send("invoices", Message::from(&order).partition(if order.attempt() == 1 { 9 } else { 0 }));
    });
    let billing = billing.await.unwrap();
    pipeline.invoices.at_least(3).await;
    assert_eq!((billing.inspect().counts.stored_retries, pipeline.ids().len()), (1, 2));
}
