//! The outcomes of `run_until_signal` and `serve_until_signal`. The test of the axum example sends a real signal.

use std::{future::pending, io, time::Duration};

use zms_sdk::{
    Delivery, Message, RunError, SendError, Zms,
    consumer::{AssignmentChange, AssignmentKind},
    status::Fault,
    testing::{Api, BrokerError},
};

use crate::support::{TIMEOUT, orders_and_billing, until};

async fn assert_closed(zms: &Zms) {
    let refused = zms.send("orders", Message::new("late")).await;
    assert!(matches!(refused, Err(SendError::Closed { .. } | SendError::Unresolved { .. })), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fault_stops_the_server_first_and_is_returned() {
    let sandbox = orders_and_billing(1).await;
    let zms = sandbox.connect().await.unwrap();
    let billing = zms.subscribe("billing").instance_id("pod-0").handle(async |_: Delivery| ()).await.unwrap();
    billing.ready().await.unwrap();
    let mut has_sent = false;
    let result = zms.serve_until_signal(TIMEOUT, async |shutdown| {
        sandbox.cluster("a").unwrap().fail_requests(Api::Heartbeat, &[BrokerError::FencedInstanceId]);
        shutdown.await;
        zms.send("orders", Message::new("a request in progress")).await.map(|_| has_sent = true)
    });
    let result = result.await;
    assert!(matches!(result, Err(RunError::Subscription(Fault::Fenced { .. }))) && has_sent, "{result:?}");
    assert_closed(&zms).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_or_slow_server_is_an_error() {
    let sandbox = orders_and_billing(1).await;
    let zms = sandbox.connect().await.unwrap();
    let failed = zms.serve_until_signal(TIMEOUT, async |_| Err(io::Error::other("no socket"))).await;
    assert_eq!(failed.unwrap_err().to_string(), "the server failed: no socket");
    assert_closed(&zms).await;

    let slow = zms.serve_until_signal(Duration::from_millis(100), |_| pending::<io::Result<()>>()).await;
    assert!(matches!(slow, Err(RunError::ServerTimeout { .. })), "{slow:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_the_handle_ends_the_run() {
    let sandbox = orders_and_billing(1).await;
    let zms = sandbox.connect().await.unwrap();
    let run = tokio::spawn({
        let zms = zms.clone();
        async move { zms.run_until_signal(TIMEOUT).await }
    });
    zms.send("orders", Message::new("x")).await.unwrap();
    zms.close(TIMEOUT).await.unwrap();
    run.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_work_is_an_error() {
    let sandbox = orders_and_billing(1).await;
    let stop = async |zms: &Zms, timeout| zms.serve_until_signal(timeout, async |_| io::Result::Ok(())).await;

    let zms = sandbox.connect().await.unwrap();
    zms.send("orders", Message::new("x")).await.unwrap();
    let flush = async |change: AssignmentChange| assert_eq!(change.kind, AssignmentKind::Assigned);
    let billing = zms.subscribe("billing").on_assignment(flush).handle(async |_: Delivery| ()).await.unwrap();
    until("the message is handled", || billing.inspect().counts.handled == 1).await;
    let unflushed = stop(&zms, TIMEOUT).await;
    assert!(matches!(unflushed, Err(RunError::Uncommitted { .. })), "{unflushed:?}");

    sandbox.group("mail", "orders").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    let mail = zms
        .subscribe("mail")
        .commit_interval(Duration::from_secs(3600))
        .handle(async |_: Delivery| ())
        .await
        .unwrap();
    until("the message is handled", || mail.inspect().counts.handled == 1).await;
    sandbox.cluster("a").unwrap().fail_requests(Api::OffsetCommit, &[BrokerError::GroupDenied; 10]);
    let uncommitted = stop(&zms, TIMEOUT).await;
    assert!(matches!(uncommitted, Err(RunError::Uncommitted { .. })), "{uncommitted:?}");

    let zms = sandbox.connect().await.unwrap();
    let reader = zms.standalone("orders").handle(|_: Delivery| pending::<()>()).await.unwrap();
    let is_running = || {
        reader.inspect().partitions.iter().any(|it| it.oldest.as_ref().is_some_and(|it| it.worker.is_some()))
    };
    until("the handler runs", is_running).await;
    let stuck = stop(&zms, Duration::from_secs(1)).await;
    assert!(matches!(stuck, Err(RunError::Close(_))), "{stuck:?}");
}
