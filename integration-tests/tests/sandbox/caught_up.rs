//! The wait of a reader for the end of its topic.

use zms_integration_tests::{
    recorder::Recorder,
    sandbox::orders_and_billing,
    wait::{TIMEOUT, eventually, within},
};
use zms_sdk::{
    Message,
    status::{Cause, Health},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_ready_once_it_has_handled_its_last_message() {
    let sandbox = orders_and_billing(3).await;
    let (zms, table) = (sandbox.connect().await.unwrap(), Recorder::new());
    let empty = Recorder::new().attach(zms.standalone("orders")).await;
    within("an empty topic is read", empty.caught_up()).await.unwrap();
    for number in 0..50 {
        zms.send("orders", Message::new(number.to_string()).partition(1)).await.unwrap();
    }

    table.hold(1, 49);
    let reader = table.attach(zms.standalone("orders").ready_when_caught_up(true)).await;
    table.at_least(50).await;
    let is_catching_up =
        || matches!(reader.health(), Health::Starting { causes } if causes.contains(&Cause::CatchingUp));
    eventually("the health says why", is_catching_up).await;
    assert!(!zms.health().is_ready());
    table.release_all();
    within("the table is ready", reader.ready()).await.unwrap();
    assert_eq!(table.finished().len(), 50);
    eventually("the service is ready", || zms.health().is_ready()).await;

    // Each call reads the end offsets again.
    for count in 51..55 {
        zms.send("orders", Message::new("later")).await.unwrap();
        within("the table has caught up", reader.caught_up()).await.unwrap();
        assert_eq!(table.finished().len(), count);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_ends_the_wait_with_an_error() {
    let sandbox = orders_and_billing(1).await;
    let zms = sandbox.connect().await.unwrap();
    zms.send("orders", Message::new("0")).await.unwrap();
    let reader = Recorder::new().attach(zms.standalone("orders").delay(TIMEOUT * 10)).await;
    let (waited, _stopped) =
        within("both end", async { tokio::join!(reader.caught_up(), reader.shutdown(TIMEOUT)) }).await;
    waited.unwrap_err();
}
