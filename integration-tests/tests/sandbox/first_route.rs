//! Sends to a topic whose route is not known yet.

use std::time::Duration;

use futures_util::{FutureExt as _, future::join_all};
use zms_integration_tests::{
    recorder::Recorder,
    sandbox::sandbox,
    wait::{TIMEOUT, eventually, within},
};
use zms_sdk::{Message, ResolveError, SendError, Zms, producer::ProducerOptions, testing::Sandbox};

fn numbered(number: usize) -> Message {
    Message::new(number.to_string()).key("k")
}

async fn connect(sandbox: &Sandbox) -> Zms {
    sandbox.builder().resolve_timeout(TIMEOUT).connect().await.unwrap()
}

/// Checks that `orders` starts with the messages `0..count`, in order.
async fn assert_stored_in_order(sandbox: &Sandbox, count: usize) {
    let zms = connect(sandbox).await;
    let stored = Recorder::new();
    let _reader = stored.attach(zms.standalone("orders")).await;
    stored.at_least(count).await;
    assert_eq!(stored.numbers(), (0..count).collect::<Vec<_>>());
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn close_delivers_a_burst_of_first_one_way_messages_in_order() {
    let sandbox = sandbox(1, &[("orders", "a")]).await;
    let zms = connect(&sandbox).await;
    (0..3_000).for_each(|number| zms.send_oneway("orders", numbered(number)));
    zms.close(TIMEOUT).await.unwrap();
    let sends = zms.status().sends;
    assert_eq!((sends.delivered, sends.dropped_oneway), (3_000, 0));
    assert_stored_in_order(&sandbox, 3_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mixed_ways_of_sending_keep_their_order() {
    let sandbox = sandbox(1, &[]).await;
    let zms = &connect(&sandbox).await;
    let mut pending = Vec::new();
    for number in 0..200 {
        let message = numbered(number);
        let mut send = Box::pin(async move {
            match number % 5 {
                0 => zms.send_oneway("orders", message),
                1 => drop(zms.send("orders", message).await.unwrap()),
                2 => zms.send_with("orders", message, drop).await,
                3 => drop(zms.send_batch("orders", vec![message]).await.remove(0).unwrap()),
                _ => drop(zms.send_json("orders", message, &number).await.unwrap()),
            }
        });
        if send.as_mut().now_or_never().is_none() {
            pending.push(send);
        }
    }
    sandbox.topic("orders", 1, "a").await.unwrap();
    within("all results", join_all(pending)).await;
    zms.try_send("orders", numbered(200)).unwrap().await.unwrap();
    assert_stored_in_order(&sandbox, 201).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_send_cancelled_before_the_first_route_sends_nothing() {
    let sandbox = sandbox(1, &[]).await;
    let zms = connect(&sandbox).await;
    zms.send_oneway("orders", numbered(0));
    assert!(zms.send("orders", numbered(99)).now_or_never().is_none());
    assert!(zms.send("unknown", numbered(99)).now_or_never().is_none());
    eventually("the unknown name is forgotten", || zms.status().topics == 1).await;
    sandbox.topic("orders", 1, "a").await.unwrap();
    zms.send("orders", numbered(1)).await.unwrap();
    assert_stored_in_order(&sandbox, 2).await;
    eventually("nothing is held", || zms.status().sends.held == 0).await;
    let sends = zms.status().sends;
    assert_eq!((sends.held, sends.waits.route.now, sends.free_bytes), (0, 0, sends.pool.total));
}

#[tokio::test(flavor = "multi_thread")]
async fn close_reports_messages_that_never_got_a_route() {
    let sandbox = sandbox(1, &[]).await;
    let zms = connect(&sandbox).await;
    (0..3).for_each(|number| zms.send_oneway("unknown", numbered(number)));
    assert_eq!(zms.close(Duration::from_millis(200)).await.unwrap_err().undelivered, 3);
    assert_eq!(zms.status().sends.dropped_oneway, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_names_are_bounded_and_do_not_block_awaited_sends() {
    let sandbox = sandbox(1, &[("orders", "a")]).await;
    let zms = connect(&sandbox).await;
    (0..1_200).for_each(|number| zms.send_oneway(&format!("unknown-{number}"), numbered(number)));
    zms.send("orders", numbered(0)).await.unwrap();
    let status = zms.status();
    assert_eq!((status.topics, status.sends.dropped_oneway), (1_001, 200));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_topic_is_reported_as_unknown_despite_a_shorter_delivery_timeout() {
    let sandbox = sandbox(1, &[]).await;
    let options = ProducerOptions::new().property("message.timeout.ms", "200");
    let builder = sandbox.builder().producer(options.property("request.timeout.ms", "100"));
    let zms = builder.resolve_timeout(Duration::from_secs(2)).connect().await.unwrap();
    let error = zms.send("unknown", numbered(0)).await.unwrap_err();
    assert!(
        matches!(error, SendError::Unresolved { source: ResolveError::UnknownTopic { .. }, .. }),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn awaited_sends_without_a_route_leave_the_buffer_to_others_and_keep_their_order() {
    let sandbox = sandbox(1, &[]).await;
    let zms = connect(&sandbox).await;
    let sizes = [900_000, 10].into_iter().cycle().take(20);
    let mut sends = Box::pin(join_all(sizes.map(|size| zms.send("orders", Message::new(vec![7; size])))));
    assert!(sends.as_mut().now_or_never().is_none());
    let pool = zms.status().sends.pool;
    assert!(pool.total - pool.free <= pool.total / 8, "{pool:?}");
    sandbox.topic("orders", 1, "a").await.unwrap();
    for (offset, result) in (0..).zip(within("all results", sends).await) {
        assert_eq!(result.unwrap().offset, Some(offset));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn first_messages_count_against_their_cluster_once_it_is_known() {
    let sandbox = sandbox(1, &[]).await;
    let zms = connect(&sandbox).await;
    sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
    (0..100).for_each(|number| zms.send_oneway("orders", numbered(number)));
    sandbox.topic("orders", 1, "a").await.unwrap();
    eventually("all are in flight", || zms.status().sends.held == 0).await;
    let clusters = zms.status().sends.pool.clusters;
    assert!(matches!(&clusters[..], [only] if only.cluster.is_some() && only.used > 0), "{clusters:?}");
}
