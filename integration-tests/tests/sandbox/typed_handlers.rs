//! Handlers that borrow a state, and have a message type for each topic.

use std::sync::Arc;

use parking_lot::Mutex;
use zms_integration_tests::{sandbox::sandbox, wait::within};
use zms_sdk::{
    Delivery, Json, Message, RetryPolicy, Zms,
    consumer::{Decode, Exhausted, PermanentError},
};

type Ledger = Mutex<Vec<String>>;

struct Text(String);

impl Decode for Text {
    fn decode(delivery: &Delivery) -> Result<Self, PermanentError> {
        let text = str::from_utf8(delivery.payload().unwrap_or_default()).map_err(PermanentError::new)?;
        Ok(Self(text.to_owned()))
    }
}

async fn bill(ledger: &Ledger, cents: Json<u64>, delivery: Delivery) {
    tokio::task::yield_now().await;
    assert_eq!(delivery.topic(), "orders");
    ledger.lock().push(format!("order of {}", *cents));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_topic_has_its_handler_and_a_message_of_another_type_fails_at_once() {
    let sandbox = sandbox(1, &[("orders", "a"), ("notes", "a")]).await;
    let zms = Zms::builder().kafka(sandbox.cluster("a").unwrap().bootstrap()).connect().await.unwrap();
    for (topic, message) in [
        ("orders", Message::new("no JSON")),
        ("orders", Message::new("250")),
        ("notes", Message::new("fragile")),
        ("notes", Message::tombstone("key")),
    ] {
        zms.send(topic, message).await.unwrap();
    }
    let ledger = Arc::new(Ledger::default());
    let handlers = zms
        .subscribe("billing")
        .broadcast()
        .retry(RetryPolicy::new().attempts(u32::MAX).then(Exhausted::Skip))
        .state::<Ledger>(Arc::clone(&ledger))
        .on("orders", bill)
        .on("notes", async |ledger, note: Option<Text>, _| {
            ledger.lock().push(note.map_or_else(|| "no note".to_owned(), |note| note.0));
        });
    within("all are handled", handlers.start().await.unwrap().caught_up()).await.unwrap();
    ledger.lock().sort();
    assert_eq!(*ledger.lock(), ["fragile", "no note", "order of 250"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn handlers_that_do_not_fit_their_topics_are_refused() {
    let sandbox = sandbox(1, &[("orders", "a")]).await;
    sandbox.group("billing", "orders").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    let new = || zms.subscribe("billing").state(Ledger::default());
    for (starting, reason) in [
        (new().start(), "has no handler"),
        (new().on("orders", bill).on("orders", bill).start(), "has two handlers"),
        (new().on("orders", bill).handle(bill), "call `start` after `on`"),
        (new().on("ordres", bill).start(), "the group's entry has orders"),
    ] {
        let error = starting.await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}
