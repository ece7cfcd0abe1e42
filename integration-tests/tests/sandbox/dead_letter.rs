//! Dead letters, published through the handle.

use std::{collections::BTreeMap, time::Duration};

use zms_integration_tests::{
    recorder::Recorder,
    sandbox::orders_and_billing,
    wait::{TIMEOUT, eventually, eventually_some},
};
use zms_sdk::{
    ClusterName, Delivery, Message, RetryPolicy, SubscribeError, Subscription, Zms, ZmsBuilder,
    consumer::Exhausted,
    status::{Cause, Counts, Health},
    testing::{Api, BrokerError, Sandbox},
};

const QUICK: RetryPolicy = RetryPolicy::new()
    .attempts(2)
    .backoff(Duration::from_millis(2), Duration::from_millis(50))
    .then(Exhausted::DeadLetter);

async fn connect(sandbox: &Sandbox) -> Zms {
    sandbox.builder().resolve_timeout(TIMEOUT).connect().await.unwrap()
}

/// Fails messages that have a `poison` header.
async fn fail_if_poisoned(delivery: Delivery) -> Result<(), &'static str> {
    match delivery.header("poison") {
        Some(_) => Err("cannot be digested"),
        None => Ok(()),
    }
}

async fn subscribe(zms: &Zms, policy: RetryPolicy) -> Subscription {
    zms.subscribe("billing").retry(policy).handle(fail_if_poisoned).await.unwrap()
}

fn poison(payload: &'static str) -> Message {
    Message::new(payload).header("poison", "arsenic")
}

fn counts(subscription: &Subscription) -> Counts {
    subscription.inspect().counts
}

/// Returns why the group's partition is blocked.
fn trouble(subscription: &Subscription) -> Option<String> {
    Some(subscription.inspect().partitions.first()?.trouble.clone()?.reason)
}

/// A message's key, payload and headers.
type Arrived = (Option<String>, Option<String>, Vec<(String, String)>);

fn arrived(delivery: &Delivery) -> Arrived {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let headers = delivery.headers().iter().map(|h| (h.name.to_owned(), text(h.value.unwrap_or(b"null"))));
    (delivery.key().map(text), delivery.payload().map(text), headers.collect())
}

/// Consumes a topic with a new group.
async fn read(sandbox: &Sandbox, zms: &Zms, topic: &str) -> (Subscription, Recorder) {
    let group = format!("reader-of-{topic}");
    sandbox.group(&group, topic).await.unwrap();
    let letters = Recorder::new();
    (letters.attach(zms.subscribe(&group)).await, letters)
}

#[tokio::test(flavor = "multi_thread")]
async fn poisoned_message_is_dead_lettered_and_the_partition_continues() {
    let sandbox = orders_and_billing(1).await;
    sandbox.topic("dlq.billing", 2, "b").await.unwrap();
    let zms = connect(&sandbox).await;
    let billing = subscribe(&zms, QUICK).await;
    let (_reader, letters) = read(&sandbox, &zms, "dlq.billing").await;

    zms.send("orders", Message::new("fine")).await.unwrap();
    let bad = poison("bad")
        .key("o-7")
        .timestamp_ms(1_700_000_000_123)
        .header("trace", "1")
        .null_header("note")
        .header("trace", "2");
    let receipt = zms.send("orders", bad).await.unwrap();
    zms.send("orders", Message::tombstone("o-8").header("poison", "")).await.unwrap();
    zms.send("orders", Message::new("fine too")).await.unwrap();

    eventually("the partition continues", || counts(&billing).handled >= 4).await;
    let letters: Vec<_> = letters.at_least(2).await.iter().map(arrived).collect();
    let (_, payload, headers) = letters.iter().find(|letter| letter.0.as_deref() == Some("o-7")).unwrap();
    assert_eq!(payload.as_deref(), Some("bad"));
    let original = [("poison", "arsenic"), ("trace", "1"), ("note", "null"), ("trace", "2")];
    assert_eq!(headers[..4], original.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let added: BTreeMap<_, _> = headers[4..].iter().cloned().collect();
    let expected = [
        ("attempts", "2".to_owned()),
        ("cluster", "a".to_owned()),
        ("error", "cannot be digested".to_owned()),
        ("group", "billing".to_owned()),
        ("offset", receipt.offset.unwrap().to_string()),
        ("partition", receipt.partition.to_string()),
        ("times", "1".to_owned()),
        ("timestamp", "1700000000123".to_owned()),
        ("topic", "orders".to_owned()),
    ];
    let expected = expected.map(|(name, value)| (format!("__zms.dlq.{name}"), value));
    assert_eq!(added, expected.into_iter().collect());
    let (_, payload, _) = letters.iter().find(|letter| letter.0.as_deref() == Some("o-8")).unwrap();
    assert_eq!(*payload, None, "a tombstone stays one");
    assert_eq!(counts(&billing).dead_letter_failures, 0);
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_topic_without_a_route_shows_before_a_message_needs_it() {
    let sandbox = orders_and_billing(1).await;
    let entry = r#"{"name":"dlq.billing","type":"topic","clusterMetadata":{"clusterName":"gone"}}"#;
    sandbox.registry().connect().shared().create("/zms/topic/dlq.billing", entry.into()).await.unwrap();
    let zms = connect(&sandbox).await;
    let billing = zms.subscribe("billing").retry(QUICK).handle(fail_if_poisoned).await.unwrap();
    eventually("the health names the topic", || {
        format!("{:?}", billing.health()).contains("cannot send dead letters to dlq.billing")
    })
    .await;
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn unregistered_dead_letter_topic_blocks_visibly_until_it_is_registered() {
    let sandbox = orders_and_billing(1).await;
    let zms = connect(&sandbox).await;
    // A short resolve timeout keeps the test fast. On a slow machine it can expire for the group too, so retry.
    let short_timeout =
        sandbox.builder().resolve_timeout(Duration::from_millis(500)).connect().await.unwrap();
    let billing = eventually_some("the group is resolved", async || {
        match short_timeout.subscribe("billing").retry(QUICK).handle(fail_if_poisoned).await {
            Err(SubscribeError::Unresolved(_)) => None,
            begun => Some(begun.unwrap()),
        }
    })
    .await;
    eventually("the missing topic is reported before any message needs it", || {
        let Health::Degraded { causes } = billing.health() else { return false };
        causes.iter().any(
            |it| matches!(it, Cause::DeadLetterTopic { reason } if reason.contains("create dlq.billing")),
        )
    })
    .await;
    zms.send("orders", poison("bad")).await.unwrap();
    let words = ["dlq.billing", "zmsctl topic create", "--register", "cannot be digested"];
    eventually("the inspection says what to do", || {
        trouble(&billing).is_some_and(|reason| words.iter().all(|words| reason.contains(words)))
    })
    .await;
    assert!(counts(&billing).dead_letter_failures > 0);
    assert_eq!(counts(&billing).handled, 0);

    sandbox.topic("dlq.billing", 1, "b").await.unwrap();
    eventually("the dead letter is published", || counts(&billing).dead_lettered == 1).await;
    eventually("its message is completed", || counts(&billing).handled == 1).await;
    eventually("nothing is wrong any more", || trouble(&billing).is_none()).await;
    eventually("the subscription is healthy", || billing.health() == Health::Healthy).await;
    short_timeout.close(TIMEOUT).await.unwrap();
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_published_until_close_has_stopped_the_subscriptions() {
    let sandbox = orders_and_billing(1).await;
    sandbox.topic("lost", 1, "b").await.unwrap();
    let zms = connect(&sandbox).await;
    let billing = subscribe(&zms, QUICK.attempts(1).dead_letter_topic("lost")).await;
    for _ in 0..200 {
        zms.send("orders", poison("bad")).await.unwrap();
    }
    eventually("some are dead-lettered", || counts(&billing).dead_lettered > 3).await;
    zms.close(TIMEOUT).await.unwrap();
    let counts = counts(&billing);
    assert_eq!((counts.dead_letter_failures, counts.late_completions), (0, 0));
    assert_eq!(counts.handled, counts.dead_lettered);
    assert_eq!(zms.status().sends.delivered, 200 + counts.dead_lettered);
}

#[tokio::test(flavor = "multi_thread")]
async fn subscription_that_outlives_its_handle_can_still_dead_letter() {
    let sandbox = orders_and_billing(1).await;
    sandbox.topic("dlq.billing", 1, "b").await.unwrap();
    let zms = connect(&sandbox).await;
    let billing = subscribe(&zms, QUICK).await;
    billing.ready().await.unwrap();
    drop(zms);
    let other = connect(&sandbox).await;
    other.send("orders", poison("bad")).await.unwrap();
    eventually("the dead letter is published", || counts(&billing).dead_lettered == 1).await;
    billing.shutdown(TIMEOUT).await.unwrap();
    other.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn undeliverable_dead_letter_blocks_its_partition_visibly() {
    let sandbox = orders_and_billing(1).await;
    sandbox.topic("dlq.billing", 1, "b").await.unwrap();
    let limit = ("message.max.bytes".to_owned(), "2000".to_owned());
    let narrow = ClusterName::new("b").unwrap();
    sandbox.admin().set_cluster(&narrow, |meta| meta.properties.extend([limit.clone()])).await.unwrap();
    let zms = connect(&sandbox).await;
    let billing = subscribe(&zms, QUICK).await;
    let long: &'static str = "x".repeat(3000).leak();
    zms.send("orders", poison(long)).await.unwrap();
    eventually("the sending fails again and again", || counts(&billing).dead_letter_failures > 2).await;
    eventually("the inspection says why", || {
        trouble(&billing).is_some_and(|reason| reason.contains("message.max.bytes"))
    })
    .await;
    assert_eq!(counts(&billing).handled, 0);
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_name_that_is_not_valid_in_a_topic_name_needs_an_explicit_dead_letter_topic() {
    let sandbox = orders_and_billing(1).await;
    sandbox.group("order service", "orders").await.unwrap();
    sandbox.topic("rejected", 1, "a").await.unwrap();
    let zms = connect(&sandbox).await;
    let error = zms.subscribe("order service").retry(QUICK).handle(fail_if_poisoned).await.unwrap_err();
    assert!(error.to_string().contains("RetryPolicy::dead_letter_topic"), "{error}");

    let policy = QUICK.dead_letter_topic("rejected");
    let _subscription = zms.subscribe("order service").retry(policy).handle(fail_if_poisoned).await.unwrap();
    zms.send("orders", poison("paid")).await.unwrap();
    let (_reader, letters) = read(&sandbox, &zms, "rejected").await;
    assert!(
        arrived(&letters.at_least(1).await[0])
            .2
            .contains(&("__zms.dlq.group".into(), "order service".into()))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handlers_send_is_permanent_only_if_its_message_is_the_cause() {
    let sandbox = orders_and_billing(1).await;
    sandbox.topic("dlq.billing", 1, "a").await.unwrap();
    sandbox.topic("invoices", 1, "b").await.unwrap();
    let zms = connect(&sandbox).await;
    let sender = zms.clone();
    let forward = move |order: Delivery| {
        let (zms, invoice) = (sender.clone(), Message::new(vec![0; order.json().unwrap()]));
        async move { zms.send("invoices", invoice).await }
    };
    let billing = zms.subscribe("billing").retry(QUICK.attempts(u32::MAX)).handle(forward).await.unwrap();
    zms.send("orders", Message::new("2000000")).await.unwrap();
    eventually("the large one is a dead letter", || counts(&billing).dead_lettered == 1).await;
    assert_eq!(counts(&billing).failures, 1);

    // A write fence gives the second error.
    for (error, handled) in [(BrokerError::TopicDenied, 2), (BrokerError::MessageTooLarge, 3)] {
        let failures = counts(&billing).failures;
        sandbox.cluster("b").unwrap().fail_requests(Api::Produce, &[error; 4]);
        zms.send("orders", Message::new("2000")).await.unwrap();
        eventually("it is handled", || counts(&billing).handled == handled).await;
        assert!(counts(&billing).failures > failures, "{error:?}");
        assert_eq!(counts(&billing).dead_lettered, 1, "{error:?}");
    }
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_that_could_not_send_its_failures_says_so_before_any() {
    let sandbox = orders_and_billing(1).await;
    sandbox.topic("dlq.billing", 1, "b").await.unwrap();
    sandbox.topic("retry.billing", 18, "b").await.unwrap();
    sandbox.group("retry.billing", "retry.billing").await.unwrap();
    let cluster = sandbox.cluster("b").unwrap();
    cluster.all_brokers_down().unwrap();
    let zms = connect(&sandbox).await;
    let billing = subscribe(&zms, QUICK.via_retry_topic()).await;
    let says = |what| format!("{:?}", billing.health()).contains(what);
    let both =
        || says("cannot send dead letters to dlq.billing") && says("cannot send retries to retry.billing");
    eventually("the health names both topics", both).await;
    cluster.all_brokers_up().unwrap();
    eventually("it recovers", || !says("cannot send")).await;
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_reader_ignores_the_configured_last_step() {
    let sandbox = orders_and_billing(1).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "[consumer]\nattempts = 1\nexhausted = \"dead-letter\"\nretry_topic = true")
        .unwrap();
    let builder = ZmsBuilder::from_config(&file).unwrap().registry(sandbox.registry().connect().shared());
    let zms = builder.connect().await.unwrap();
    zms.send("orders", poison("bad")).await.unwrap();
    let table = zms.standalone("orders").handle(fail_if_poisoned).await.unwrap();
    eventually("the message blocks", || counts(&table).blocked == 1).await;
    assert_eq!(trouble(&table).unwrap(), "cannot be digested");
    zms.close(TIMEOUT).await.unwrap();
}
