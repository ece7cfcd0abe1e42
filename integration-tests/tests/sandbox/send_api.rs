//! The send methods of `Zms`.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use zms_integration_tests::{
    recorder::Recorder,
    sandbox::orders_and_billing,
    stall_detector::StallDetector,
    wait::{TIMEOUT, eventually, eventually_some},
};
use zms_sdk::{
    ConnectError, Delivery, Message, ResolveError, SendError, TopicName, Zms,
    admin::Safety,
    producer::{ProducerConfigError, ProducerOptions},
    testing::Sandbox,
};

async fn orders_on_a() -> (Sandbox, Zms) {
    let sandbox = orders_and_billing(2).await;
    let zms = sandbox.connect().await.expect("connects");
    (sandbox, zms)
}

fn rich(text: &str) -> Message {
    Message::new(text.to_owned()).key("k").header("h", "1").null_header("n")
}

#[tokio::test(flavor = "multi_thread")]
async fn try_send_returns_the_message_until_the_route_is_resolved() {
    let (_sandbox, zms) = orders_on_a().await;
    let mut refused = 0;
    let sending = eventually_some("the route is resolved", async || {
        let error = match zms.try_send("orders", rich("first")) {
            Ok(sending) => return Some(sending),
            Err(error) => error,
        };
        refused += 1;
        assert!(error.is_retryable(), "{error}");
        let SendError::Unresolved { source, message, .. } = error else { panic!("{error}") };
        assert!(matches!(source, ResolveError::NotYet { .. }), "{source}");
        assert_eq!(message.into_inner(), Some(rich("first")));
        None
    })
    .await;
    assert!(refused > 0);
    assert_eq!(tokio::time::timeout(TIMEOUT, sending).await.unwrap().unwrap().topic.as_str(), "orders");
    let error = zms.try_send("a b", rich("nowhere")).unwrap_err();
    assert!(matches!(error, SendError::Unresolved { source: ResolveError::Name(_), .. }), "{error}");
    for _ in 0..2_000 {
        assert_eq!(zms.try_send("no-such-topic", rich("x")).unwrap_err().into_message(), Some(rich("x")));
    }
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn every_send_method_delivers() {
    let (_sandbox, zms) = orders_on_a().await;
    let seen = Arc::<Mutex<Vec<String>>>::default();
    let reader = Arc::clone(&seen);
    let sender = zms.clone();
    let subscription = zms
        .subscribe("billing")
        .handle_blocking(move |delivery: Delivery| {
            let text = String::from_utf8_lossy(delivery.payload().unwrap_or_default()).into_owned();
            // A blocking handler uses the blocking send.
            if text == "echo" {
                sender.send_blocking("orders", Message::new("echoed")).unwrap();
            }
            reader.lock().unwrap().push(text);
        })
        .await
        .unwrap();
    subscription.ready().await.unwrap();
    let thread = thread::spawn({
        let zms = zms.clone();
        // Its first use resolves the topic.
        move || zms.send_blocking("orders", Message::new("blocking"))
    });
    let answer = tokio::task::spawn_blocking(|| thread.join().unwrap());
    assert_eq!(answer.await.unwrap().unwrap().topic.as_str(), "orders");
    for result in zms.send_batch("orders", vec![Message::new("one"), Message::new("two")]).await {
        result.unwrap();
    }
    zms.send_json("orders", Message::default(), &BTreeMap::from([("id", 7)])).await.unwrap();
    zms.send_written("orders", Message::default(), |payload| write!(payload, "written")).await.unwrap();
    zms.try_send("orders", Message::new("echo")).unwrap().await.unwrap();
    eventually("all are handled", || seen.lock().unwrap().len() == 7).await;
    let mut seen = seen.lock().unwrap().clone();
    seen.sort();
    assert_eq!(seen, ["blocking", "echo", "echoed", "one", "two", "written", "{\"id\":7}"]);
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_topic_returns_every_message() {
    let (sandbox, _) = orders_on_a().await;
    let zms = sandbox.builder().resolve_timeout(Duration::from_millis(200)).connect().await.unwrap();
    let results = zms.send_batch("no-such-topic", vec![rich("one"), rich("two")]).await;
    let returned: Vec<_> = results.into_iter().map(|it| it.unwrap_err().into_message().unwrap()).collect();
    assert_eq!(returned, [rich("one"), rich("two")]);
    let error = zms.send_json("no-such-topic", rich("replaced"), "text").await.unwrap_err();
    assert!(matches!(error, SendError::Unresolved { .. }), "{error}");
    let error = zms.send_blocking("orders", rich("async")).unwrap_err();
    assert!(matches!(error, SendError::AsyncThread { .. }), "{error}");
    let thread = thread::spawn({
        let zms = zms.clone();
        move || zms.send_blocking("no-such-topic", rich("blocking"))
    });
    let error = tokio::task::spawn_blocking(|| thread.join().unwrap()).await.unwrap().unwrap_err();
    assert_eq!(error.into_message(), Some(rich("blocking")));
    zms.close(TIMEOUT).await.unwrap();
}

#[test]
fn blocking_send_works_after_its_runtime_has_ended() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (_sandbox, zms) = runtime.block_on(orders_on_a());
    drop(runtime);
    assert_eq!(zms.send_blocking("orders", rich("late")).unwrap().offset, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_changed_in_the_registry_take_effect_under_load_without_loss_or_disorder() {
    const EACH: usize = 400;
    let (sandbox, zms) = orders_on_a().await;
    let seen = Recorder::new();
    let _subscription = seen.join(zms.subscribe("billing")).await;
    let time = tokio::sync::watch::Sender::new(false);
    let senders: Vec<_> = (0..4)
        .map(|key: usize| {
            let (zms, mut time) = (zms.clone(), time.subscribe());
            tokio::spawn(async move {
                for n in 0..EACH / 10 {
                    // The last tenth comes after the last change.
                    if n == EACH / 10 - 4 {
                        time.wait_for(|come| *come).await.unwrap();
                    }
                    let message = |n: usize| Message::new(n.to_string()).key(key.to_string());
                    for result in zms.send_batch("orders", (n * 10..n * 10 + 10).map(message).collect()).await
                    {
                        result.expect("no send fails");
                    }
                }
            })
        })
        .collect();
    let orders = TopicName::new("orders").unwrap();
    eventually("sends are under way", || zms.status().sends.delivered > 0).await;
    for (switches, (name, value)) in
        [("linger", "20ms"), ("profile", "throughput"), ("profile", "latency")].into_iter().enumerate()
    {
        let change = sandbox.admin().set_topic(&orders, Safety::Forced, |topic| {
            topic.producer.clear();
            topic.producer.insert(name.to_owned(), value.to_owned());
        });
        change.await.unwrap();
        eventually("the change has come", || zms.status().sends.switches > switches as u64).await;
    }
    time.send_replace(true);
    for sender in senders {
        tokio::time::timeout(TIMEOUT, sender).await.expect("sends end").unwrap();
    }
    seen.at_least(4 * EACH).await;
    let by_key: Vec<_> = seen.numbers_by_key().into_values().collect();
    assert_eq!(by_key, vec![(0..EACH).collect::<Vec<_>>(); 4]);
    assert_eq!(zms.status().sends.late_switches, 0);
    zms.close(TIMEOUT).await.unwrap();
}

#[test]
fn transactions_are_refused_with_the_reason() {
    for name in ["transactional.id", "transaction.timeout.ms"] {
        let error = ProducerOptions::new().property(name, "1").build().unwrap_err();
        assert!(matches!(error, ProducerConfigError::Reserved { .. }), "{error}");
        let words = error.to_string();
        assert!(words.contains("do not span clusters") && words.contains("fence of a migration"), "{words}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_way_messages_without_a_route_are_bounded_by_the_buffer() {
    const SIZE: usize = 100_000;
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    let options = ProducerOptions::new().buffer(4_000_000);
    let zms =
        sandbox.builder().producer(options).resolve_timeout(Duration::from_secs(3)).connect().await.unwrap();
    sandbox.registry_down();
    for _ in 0..200 {
        zms.send_oneway("nobody-knows", Message::new(vec![7; SIZE]));
    }
    let sends = zms.status().sends;
    // Messages without a route share one topic's quota.
    let most = sends.pool.topic_cap / SIZE;
    assert!(sends.free_bytes >= sends.pool.total - sends.pool.topic_cap, "{sends:?}");
    assert!(sends.dropped_oneway >= 200 - u64::try_from(most).unwrap(), "{sends:?}");
    eventually("all are dropped", || zms.status().sends.dropped_oneway == 200).await;
    eventually("their memory is freed", || zms.status().sends.free_bytes == 4_000_000).await;
    sandbox.registry_up();
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_to_an_unknown_topic_time_out_concurrently() {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    let zms = sandbox.builder().resolve_timeout(Duration::from_secs(3)).connect().await.unwrap();
    let started = Instant::now();
    let sends: Vec<_> = (0..40)
        .map(|_| {
            let zms = zms.clone();
            tokio::spawn(async move { zms.send("nobody-knows", rich("x")).await })
        })
        .collect();
    for send in sends {
        let error = send.await.unwrap().unwrap_err();
        assert_eq!(error.into_message(), Some(rich("x")));
    }
    // In sequence they would take two minutes.
    assert!(started.elapsed() < Duration::from_secs(60), "{:?}", started.elapsed());
    // Cancelled sends leave no state either.
    for number in 0..100 {
        let topic = format!("nobody-knows-{number}");
        let send = zms.send(&topic, rich("x"));
        assert!(tokio::time::timeout(Duration::from_millis(1), send).await.is_err());
    }
    eventually("nothing is left of them", || zms.status().topics == 0).await;
    eventually("every wait has ended", || zms.status().sends.waits.route.ended >= 140).await;
    zms.close(TIMEOUT).await.unwrap();
}

/// The second send must join after the lookup's first attempt has started.
#[tokio::test]
async fn later_send_finds_a_topic_registered_after_an_earlier_one_timed_out() {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    let zms = sandbox.builder().resolve_timeout(Duration::from_secs(5)).connect().await.unwrap();
    let send = || {
        let zms = zms.clone();
        tokio::spawn(async move { zms.send("later", rich("x")).await })
    };
    let first = send();
    eventually("the entry has been read", || zms.status().troubles.iter().any(|it| it.contains("later")))
        .await;
    let second = send();
    eventually("the second waits too", || zms.status().sends.waits.route.now == 2).await;
    assert!(first.await.unwrap().is_err());
    sandbox.topic("later", 1, "a").await.unwrap();
    second.await.unwrap().expect("its own timeout had not expired");
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn blocking_send_in_a_callback_fails_without_stalling_reports() {
    let (_sandbox, zms) = orders_on_a().await;
    let (report, refused) = tokio::sync::oneshot::channel();
    let within = zms.clone();
    let callback = move |_| drop(report.send(within.send_blocking("orders", rich("within"))));
    zms.send_with("orders", rich("first"), callback).await;
    let error = tokio::time::timeout(TIMEOUT, refused).await.unwrap().unwrap().unwrap_err();
    assert!(matches!(error, SendError::AsyncThread { .. }), "{error}");
    assert_eq!(error.into_message(), Some(rich("within")));
    // Non-blocking sends are allowed in a callback.
    let (report, sent) = tokio::sync::oneshot::channel();
    let within = zms.clone();
    let callback = move |_| drop(report.send(within.try_send("orders", rich("again"))));
    zms.send_with("orders", rich("second"), callback).await;
    let sending = tokio::time::timeout(TIMEOUT, sent).await.unwrap().unwrap().unwrap();
    tokio::time::timeout(TIMEOUT, sending).await.unwrap().unwrap();
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn invalid_producer_property_is_rejected_at_connect() {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    let connect = |options| sandbox.builder().producer(options).connect();
    for (name, value) in [("lingr.ms", "5"), ("compression.type", "gzipp"), ("socket.timeout.ms", "soon")] {
        let error = connect(ProducerOptions::new().property(name, value)).await.unwrap_err();
        let ConnectError::Producer(ProducerConfigError::Unknown { reason }) = &error else {
            panic!("{error}")
        };
        assert!(reason.contains(name), "{reason}");
    }
    let error = connect(ProducerOptions::new().property("sasl.passwort", "geheim")).await.unwrap_err();
    assert!(!error.to_string().contains("geheim"), "{error}");
    // A reference is resolved only when a client is opened.
    let zms = connect(ProducerOptions::new().property("sasl.password", "${env:NOT_SET_YET}")).await.unwrap();
    zms.close(TIMEOUT).await.unwrap();
}

#[test]
fn first_sends_to_a_dead_cluster_do_not_block_the_runtime() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let sandbox = Sandbox::start(["a"]).await.unwrap();
        let topics: Vec<_> = (0..12).map(|n| format!("topic-{n}")).collect();
        for topic in &topics {
            sandbox.topic(topic, 2, "a").await.unwrap();
        }
        sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
        // The buffer holds only a few messages, so sends also wait for memory.
        let options =
            ProducerOptions::new().buffer(4_000_000).topic_cap(26).max_block(Duration::from_secs(1));
        let zms = sandbox.builder().producer(options).connect().await.unwrap();
        let stalls = StallDetector::start();
        let message = || Message::new(vec![0; 500_000]).key("k");
        for (n, topic) in topics.iter().enumerate() {
            let (zms, topic) = (zms.clone(), topic.clone());
            tokio::spawn(async move {
                let started = Instant::now();
                while started.elapsed() < Duration::from_secs(3) {
                    match n % 6 {
                        0 => drop(zms.send(&topic, message()).await),
                        1 => drop(zms.send_batch(&topic, vec![message(), message(), message()]).await),
                        2 => drop(zms.send_json(&topic, Message::default(), &"x".repeat(500_000)).await),
                        3 => zms.send_with(&topic, message(), drop).await,
                        4 => drop(zms.producer(&topic).await.map(|producer| producer.try_send(message()))),
                        _ => {
                            zms.send_oneway(&topic, message());
                            drop(zms.try_send(&topic, message()));
                            drop(zms.send_blocking(&topic, message()));
                        }
                    }
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            });
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        stalls.assert_never_blocked().await;
        let stats = zms.status().sends;
        assert!(stats.pool.exhaustions > 0 && stats.delivered == 0, "{stats:?}");
        // The close abandons the undelivered messages, which is expected.
        let _result = zms.close(Duration::from_secs(1)).await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_kafka_cannot_store_is_not_retryable() {
    let (_sandbox, zms) = orders_on_a().await;
    // Once the route is known, small messages share a block.
    zms.send("orders", Message::new("first")).await.expect("is stored");
    let delayed = Message::new("late").deliver_at(std::time::SystemTime::now());
    for message in [delayed, Message::new("cut").header("a\0b", "1")] {
        let error = zms.send("orders", message).await.expect_err("is refused");
        assert!(matches!(error, SendError::NotSent { .. }) && !error.is_retryable(), "{error}");
    }
}
