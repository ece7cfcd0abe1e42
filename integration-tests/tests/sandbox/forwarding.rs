//! Forwarding a delivery to another topic.

use zms_integration_tests::{
    recorder::Recorder,
    sandbox::orders_and_billing,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{Delivery, Message, testing::DeliveryBuilder};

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

#[test]
fn only_an_unchanged_message_keeps_the_id_of_its_original() {
    let order = DeliveryBuilder::new(Message::new("order").header("tenant", "7").id("order-1")).build();
    let id_of = |message: Message| DeliveryBuilder::new(message).build().id().map(str::to_owned);
    let forwarded = || Message::from(&order);
    assert_eq!(id_of(forwarded().timestamp_ms(1)).as_deref(), Some("order-1"));
    assert_eq!(id_of(forwarded().id("own").key("k")).as_deref(), Some("own"));

    assert_eq!(order.headers().len(), 1);
    let with_headers = order
        .headers()
        .iter()
        .fold(Message::new("item"), |item, header| item.header(header.name, header.value.unwrap().to_vec()));
    let changed = [
        forwarded().with_payload("item"),
        forwarded().key("k"),
        forwarded().tag("t"),
        forwarded().partition(1),
    ];
    assert!(changed.into_iter().chain([with_headers]).all(|message| id_of(message).is_none()));
}
