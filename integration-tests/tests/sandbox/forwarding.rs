//! Forwarding a delivery to another topic.

use zms_integration_tests::{
    recorder::Recorder,
    sandbox::orders_and_billing,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{Delivery, Message};

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_messages_keep_key_payload_and_headers_through_a_migration() {
    let sandbox = orders_and_billing(4).await;
    sandbox.topic("audit", 1, "a").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    let audit = zms.producer("audit").await.unwrap();
    let forward = move |order: Delivery| {
        let audit = audit.clone();
        async move { audit.send(order.into()).await.map(drop) }
    };
    let _billing = zms.subscribe("billing").handle(forward).await.unwrap();
    let copies = Recorder::new();
    let _audit = copies.attach(zms.standalone("audit")).await;

    let key = String::from("borrowed");
    let originals = [
        Message::new(vec![0, 0xff])
            .key_copied(key.as_str())
            .header("h", "1")
            .null_header("n")
            .header("h", ""),
        Message::tombstone("k"),
        Message::new("").key(""),
        Message::default(),
        Message::new(vec![7; 100_000]).key_copied(&key),
    ];
    for (index, original) in originals.iter().enumerate() {
        if index == 3 {
            sandbox.migrate("orders", "b").await.unwrap();
        }
        zms.send("orders", original.clone().partition(3).timestamp_ms(1_000)).await.unwrap();
    }
    eventually("all are forwarded", || copies.count() == originals.len()).await;
    zms.close(TIMEOUT).await.unwrap();
    let copies = copies.deliveries();
    assert_eq!(copies.iter().map(Message::from).collect::<Vec<_>>(), originals);
    assert!(copies.iter().all(|copy| copy.timestamp_ms() > Some(1_000)));
}
