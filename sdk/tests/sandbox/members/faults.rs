//! Moves in which something comes between.

use std::time::Duration;

use zms_sdk::{
    GroupName, Zms,
    admin::Safety,
    status::{Health, MigrationWait, State},
    testing::MemoryRegistry,
};

use super::{
    estate::{Estate, LIMIT, Move, until},
    flow::{Flow, Handled},
};

const BY: Move = Move { number: 1, from: "a", to: "b", aborted: None };

/// A handle whose session the test has in its hand.
async fn connect(estate: &Estate) -> (MemoryRegistry, Zms) {
    let session = estate.sandbox.registry().connect();
    let zms = Zms::builder().registry(session.shared()).resolve_timeout(LIMIT).connect().await.unwrap();
    (session, zms)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_that_was_aborted_leaves_nothing_behind_for_the_next_one() {
    let estate = Estate::start(["billing"]).await;
    let zms = estate.sandbox.connect().await.unwrap();
    let handled = Handled::default();
    let subscription = handled.subscribe(&zms, "billing").await;
    let flow = Flow::start(&zms);
    estate.prepare(BY).await;
    flow.goes_on().await;
    estate.abort(BY).await;
    until("the target is left", || async { subscription.inspect().moving.is_none() }).await;
    flow.goes_on().await;
    estate.carry(Move { number: 2, aborted: Some(1), ..BY }).await;
    flow.goes_on().await;
    handled.are_all(&flow.end().await).await;
    zms.close(LIMIT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_that_end_in_the_middle_cost_neither_messages_nor_order() {
    let estate = Estate::start(["billing"]).await;
    let (sender, (session, zms)) = (estate.sandbox.connect().await.unwrap(), connect(&estate).await);
    let handled = Handled::default();
    let _subscription = handled.subscribe(&zms, "billing").await;
    let flow = Flow::start(&sender);
    estate.prepare(BY).await;
    session.expire_session();
    // What was said in the session before counts for nothing; it is said again.
    estate.prepared(BY).await;
    handled.hold(true);
    estate.flip(BY).await;
    session.expire_session();
    session.disconnect();
    handled.hold(false);
    flow.goes_on().await;
    session.reconnect();
    estate.groups_move(BY).await;
    session.expire_session();
    estate.close(BY).await;
    flow.goes_on().await;
    handled.are_all(&flow.end().await).await;
    sender.close(LIMIT).await.unwrap();
    zms.close(LIMIT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_holds_a_move_up_is_named_and_the_group_goes_when_it_is_done() {
    let estate = Estate::start(["billing"]).await;
    let zms = estate.sandbox.connect().await.unwrap();
    let handled = Handled::default();
    let subscription = handled.subscribe(&zms, "billing").await;
    let flow = Flow::start(&zms);
    flow.goes_on().await;
    estate.prepare(BY).await;
    handled.hold(true);
    flow.goes_on().await;
    estate.flip(BY).await;
    until("what is waited for is shown", || async {
        let waits_for = subscription.inspect().moving.map(|moving| moving.waits_for);
        matches!(waits_for, Some(MigrationWait::Messages { partitions }) if partitions[0].position < partitions[0].mark)
    })
    .await;
    let seen = subscription.inspect();
    assert_eq!((seen.state, subscription.health()), (State::Running, Health::Healthy));
    let moving = seen.moving.unwrap();
    assert_eq!((moving.id.as_str(), moving.phase.as_str(), moving.to.as_str()), ("m1", "drain", "b"));
    assert_eq!(moving.beside.unwrap().partitions.len(), 4, "the target is joined");
    assert_eq!(estate.cluster_of("billing").await, "a");
    handled.hold(false);
    estate.groups_move(BY).await;
    estate.close(BY).await;
    handled.are_all(&flow.end().await).await;
    zms.close(LIMIT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspended_group_is_waited_for_and_others_go_before_it() {
    let estate = Estate::start(["billing", "audit"]).await;
    let zms = estate.sandbox.connect().await.unwrap();
    let (billing, audit) = (Handled::default(), Handled::default());
    let _subscriptions = [billing.subscribe(&zms, "billing").await, audit.subscribe(&zms, "audit").await];
    let suspend = |suspend| {
        let (admin, group) = (estate.sandbox.admin(), GroupName::new("audit").unwrap());
        async move { admin.set_group(&group, Safety::Checked, |meta| meta.suspend = suspend).await.unwrap() }
    };
    let flow = Flow::start(&zms);
    flow.goes_on().await;
    suspend(true).await;
    estate.prepare(BY).await;
    flow.goes_on().await;
    estate.flip(BY).await;
    until("the other group goes", || async { estate.cluster_of("billing").await == "b" }).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(estate.cluster_of("audit").await, "a");
    suspend(false).await;
    estate.groups_move(BY).await;
    estate.close(BY).await;
    let sent = flow.end().await;
    billing.are_all(&sent).await;
    audit.are_all(&sent).await;
    zms.close(LIMIT).await.unwrap();
}
