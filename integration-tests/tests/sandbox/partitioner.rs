//! Custom partitioners.

use zms_integration_tests::{
    sandbox::sandbox,
    wait::{TIMEOUT, eventually, eventually_async},
};
use zms_sdk::{ConnectError, Message, Receipt, SendError, Zms, producer::ProducerOptions, testing::Sandbox};

/// Counts partitions from the last one, so that a result shows the partition count. Fails for some keys.
fn from_the_end(key: &[u8], partitions: i32) -> i32 {
    match key {
        b"high" => partitions,
        b"negative" => -1,
        b"panic" => panic!("no tenant"),
        _ => partitions - 1 - key.first().map_or(0, |byte| i32::from(*byte)),
    }
}

async fn connect(sandbox: &Sandbox, options: ProducerOptions) -> Zms {
    sandbox.builder().producer(options.partitioner("orders", from_the_end)).connect().await.unwrap()
}

fn keyed(key: u8) -> Message {
    Message::new("x").key(vec![key])
}

#[track_caller]
fn assert_rejected(result: Result<Receipt, SendError>, reason: &str) -> SendError {
    let error = result.unwrap_err();
    assert!(matches!(error, SendError::NotSent { .. }) && !error.is_retryable(), "{error}");
    assert!(error.to_string().contains(reason), "{error}");
    error
}

#[tokio::test(flavor = "multi_thread")]
async fn keyed_messages_keep_their_partition_in_a_block_with_keyless_ones() {
    let sandbox = sandbox(8, &[("orders", "a")]).await;
    let mut partitions_of_keys = Vec::new();
    // The second options select librdkafka's own partitioner.
    for options in
        [ProducerOptions::new(), ProducerOptions::new().property("sticky.partitioning.linger.ms", "10")]
    {
        let zms = sandbox.builder().producer(options).connect().await.unwrap();
        zms.send("orders", Message::new("x")).await.unwrap();
        let keys = (0..40).map(keyed).chain([Message::new("x").key("")]);
        let mixed: Vec<_> =
            keys.flat_map(|it| [Message::new("x"), it, Message::new("x").partition(3)]).collect();
        let sent = zms.producer("orders").await.unwrap().send_batch(mixed).await;
        let partitions: Vec<_> = sent.into_iter().map(|sent| sent.unwrap().partition).collect();
        assert!(partitions.chunks(3).all(|sent| sent[2] == 3), "{partitions:?}");
        partitions_of_keys.push(partitions.chunks(3).map(|sent| sent[1]).collect::<Vec<_>>());
        zms.close(TIMEOUT).await.unwrap();
    }
    assert_eq!(partitions_of_keys[0], partitions_of_keys[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_partitioner_decides_for_the_keyed_messages_of_its_topic() {
    let sandbox = sandbox(8, &[("orders", "a"), ("other", "a")]).await;
    for sticky in ["10", "0"] {
        let zms =
            connect(&sandbox, ProducerOptions::new().property("sticky.partitioning.linger.ms", sticky)).await;
        let partition = async |topic, message| zms.send(topic, message).await.unwrap().partition;
        assert_eq!(partition("orders", keyed(1)).await, 6);
        assert_eq!(partition("orders", keyed(2).header("h", "v")).await, 5);
        assert_eq!(partition("orders", Message::new("x").key("")).await, 7);
        assert_eq!(partition("orders", keyed(1).partition(0)).await, 0);
        assert_eq!(zms.send_json("orders", keyed(3), &1).await.unwrap().partition, 4);
        let batch =
            zms.producer("orders").await.unwrap().send_batch((0..8).map(keyed).collect::<Vec<_>>()).await;
        assert!(batch.into_iter().map(|sent| sent.unwrap().partition).eq((0..8).rev()));
        // The partitioner would choose 7 for every message without a key, and panic for this key.
        eventually_async("a message without a key gets another partition", async || {
            partition("orders", Message::new("x")).await != 7
        })
        .await;
        zms.send("other", Message::new("x").key("panic")).await.unwrap();
        zms.close(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_partitioner_fails_only_its_message() {
    let sandbox = sandbox(4, &[("orders", "a")]).await;
    let zms = connect(&sandbox, ProducerOptions::new()).await;
    for (key, reason) in [
        ("high", "the partitioner chose partition 4, but the topic has 4 partitions"),
        ("negative", "the partitioner chose partition -1"),
        ("panic", "the partitioner panicked: no tenant"),
    ] {
        let bad = Message::new("x").key(key);
        assert_rejected(zms.send("orders", bad.clone()).await, reason);
        assert_rejected(zms.send("orders", bad.clone().header("h", "v")).await, reason);
        let mut batch = zms.producer("orders").await.unwrap().send_batch(vec![keyed(0), bad, keyed(1)]).await;
        assert_rejected(batch.remove(1), reason);
        assert!(batch.into_iter().map(|sent| sent.unwrap().partition).eq([3, 2]));
    }
    zms.close(TIMEOUT).await.unwrap();
}

/// A batch is packed on any machine, whereas single sends are packed only at a high rate.
#[tokio::test(flavor = "multi_thread")]
async fn a_failing_partitioner_returns_its_message_from_a_packed_block() {
    let sandbox = sandbox(4, &[("orders", "a")]).await;
    let zms = connect(&sandbox, ProducerOptions::new()).await;
    let orders = zms.producer("orders").await.unwrap();
    orders.send(keyed(2)).await.unwrap();
    let idle_blocks = || zms.status().sends.pool.idle_blocks;
    assert_eq!(idle_blocks(), 0);

    let message = |number| Message::new(vec![0; 100]).key(if number == 900 { &b"high"[..] } else { &[2] });
    let mut sent = orders.send_batch((0..1_000).map(message).collect::<Vec<_>>()).await;
    assert_eq!(assert_rejected(sent.remove(900), "chose partition 4").into_message(), Some(message(900)));
    assert!(sent.into_iter().all(|sent| sent.unwrap().partition == 1));
    eventually("the buffer keeps a packed block for reuse", || idle_blocks() > 0).await;
    assert_eq!(orders.send(keyed(2)).await.unwrap().partition, 1);
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioner_for_an_invalid_topic_name_is_refused() {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    let refused =
        sandbox.builder().producer(ProducerOptions::new().partitioner("a b", from_the_end)).connect().await;
    assert!(
        matches!(&refused, Err(ConnectError::Producer(error)) if error.to_string().contains("a b")),
        "{refused:?}"
    );
}
