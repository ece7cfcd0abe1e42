//! The assignment callback in a migration.

use std::sync::{Arc, Mutex};

use zms_integration_tests::wait::{TIMEOUT, eventually};
use zms_sdk::{Delivery, Message, consumer::AssignmentChange};

use super::fixture::{Fixture, Migration};

#[tokio::test(flavor = "multi_thread")]
async fn the_source_is_revoked_before_the_target_is_assigned() {
    let fixture = Fixture::start(["billing"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let events = Arc::<Mutex<Vec<String>>>::default();
    let (changes, messages) = (Arc::clone(&events), Arc::clone(&events));
    let callback = move |AssignmentChange { kind, cluster, topic, partitions, .. }| {
        changes.lock().unwrap().push(format!("{kind:?} {cluster} {topic} {partitions:?}"));
        async {}
    };
    let handler = move |it: Delivery| messages.lock().unwrap().push(format!("message {}", it.cluster()));
    let billing = zms.subscribe("billing").on_assignment(callback).handle_blocking(handler).await.unwrap();
    let send = async || drop(zms.send("orders", Message::new("x")).await.unwrap());
    send().await;
    let migration = Migration::new(1, "a", "b");
    fixture.prepare(migration).await;
    fixture.fence_and_cut_over(migration).await;
    send().await;
    fixture.until_groups_switch(migration).await;
    fixture.close(migration).await;
    eventually("both are handled", || billing.inspect().counts.handled == 2).await;
    zms.close(TIMEOUT).await.unwrap();
    assert_eq!(
        *events.lock().unwrap(),
        [
            "Assigned a orders [0, 1, 2, 3]",
            "message a",
            "Revoked a orders [0, 1, 2, 3]",
            "Assigned b orders [0, 1, 2, 3]",
            "message b",
            "Revoked b orders [0, 1, 2, 3]",
        ]
    );
}
