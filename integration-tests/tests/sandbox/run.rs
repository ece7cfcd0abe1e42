//! The outcomes of `run_until_signal` and `serve_until_signal`. The test of the axum example sends a real signal.

use std::{future::pending, io, time::Duration};

use futures_util::StreamExt;
use zms_integration_tests::{
    sandbox::orders_and_billing,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, Message, RunError, SendError, Zms,
    consumer::{AssignmentChange, AssignmentKind, AssignmentStrategy},
    status::Fault,
    testing::{Api, BrokerError},
};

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
    eventually("the message is handled", || billing.inspect().counts.handled == 1).await;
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
    eventually("the message is handled", || mail.inspect().counts.handled == 1).await;
    sandbox.cluster("a").unwrap().fail_requests(Api::OffsetCommit, &[BrokerError::GroupDenied; 10]);
    let uncommitted = stop(&zms, TIMEOUT).await;
    assert!(matches!(uncommitted, Err(RunError::Uncommitted { .. })), "{uncommitted:?}");

    let zms = sandbox.connect().await.unwrap();
    let reader = zms.standalone("orders").handle(|_: Delivery| pending::<()>()).await.unwrap();
    let is_running = || {
        reader.inspect().partitions.iter().any(|it| it.oldest.as_ref().is_some_and(|it| it.worker.is_some()))
    };
    eventually("the handler runs", is_running).await;
    let stuck = stop(&zms, Duration::from_secs(1)).await;
    assert!(matches!(stuck, Err(RunError::Close(_))), "{stuck:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_that_does_not_commit_during_the_shutdown_is_an_error() {
    for callback_fails in [true, false] {
        let sandbox = orders_and_billing(1).await;
        let (zms, other) = (sandbox.connect().await.unwrap(), sandbox.connect().await.unwrap());
        for _ in 0..2 {
            zms.send("orders", Message::new("x")).await.unwrap();
        }
        let member = |zms: &Zms| zms.subscribe("billing").assignment(AssignmentStrategy::Range);
        let flush = move |change: AssignmentChange| async move {
            if callback_fails && change.kind == AssignmentKind::Revoked { Err("no database") } else { Ok(()) }
        };
        let subscriber = member(&zms).on_assignment(flush).commit_interval(Duration::from_secs(3600));
        let (billing, mut orders) = subscriber.stream().await.unwrap();
        let (first, second) = (orders.next().await.unwrap(), orders.next().await.unwrap());
        let rebalance = async {
            second.cancelled().await;
            if !callback_fails {
                sandbox
                    .cluster("a")
                    .unwrap()
                    .fail_requests(Api::OffsetCommit, &[BrokerError::GroupDenied; 10]);
            }
            member(&other).handle(async |_: Delivery| ()).await.unwrap();
            eventually("the revocation has begun", || billing.inspect().counts.revocations > 0).await;
            first.ack();
            drop(second);
        };
        let (result, ()) =
            tokio::join!(zms.serve_until_signal(TIMEOUT, async |_| io::Result::Ok(())), rebalance);
        assert!(matches!(result, Err(RunError::Uncommitted { .. })), "{callback_fails}: {result:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn handlers_that_are_cut_off_while_the_server_stops_are_an_error() {
    let sandbox = orders_and_billing(1).await;
    let zms = sandbox.connect().await.unwrap();
    zms.send("orders", Message::new("x")).await.unwrap();
    let (billing, mut orders) = zms.subscribe("billing").stream().await.unwrap();
    let _held = orders.next().await.unwrap();
    let run = zms.serve_until_signal(TIMEOUT, async |_| billing.ended().await);
    let (result, _) = tokio::join!(run, zms.close(Duration::from_secs(4)));
    assert!(matches!(result, Err(RunError::Close(error)) if error.subscriptions == 1), "{result:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_is_dropped_without_a_shutdown_is_a_fault() {
    let sandbox = orders_and_billing(1).await;
    let zms = sandbox.connect().await.unwrap();
    let (billing, orders) = zms.subscribe("billing").stream().await.unwrap();
    billing.ready().await.unwrap();
    drop(orders);
    let fault = billing.ended().await.unwrap_err();
    assert!(fault.to_string().contains("stream was dropped"), "{fault}");
    assert!(!zms.health().is_ready() && !zms.health().is_alive());
    let result = zms.run_until_signal(TIMEOUT).await;
    assert!(matches!(&result, Err(RunError::Subscription(it)) if *it == fault), "{result:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_is_dropped_as_part_of_a_shutdown_is_no_fault() {
    let sandbox = orders_and_billing(1).await;
    let zms = sandbox.connect().await.unwrap();
    let (reader, orders) = zms.standalone("orders").stream().await.unwrap();
    reader.ready().await.unwrap();
    drop(orders);
    tokio::task::yield_now().await;
    reader.shutdown(TIMEOUT).await.unwrap();
    reader.ended().await.unwrap();
    eventually("it has ended", || zms.health().subscriptions.is_empty()).await;
    zms.serve_until_signal(TIMEOUT, async |_| io::Result::Ok(())).await.unwrap();
}
