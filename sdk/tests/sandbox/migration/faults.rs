//! Moves in which something comes between.

use std::time::Duration;

use zms_sdk::{
    GroupName, Zms,
    admin::Safety,
    status::{Health, MigrationWait, State},
    testing::MemoryRegistry,
};

use super::{
    fixture::{Fixture, Move, TIMEOUT, until},
    traffic::{Flow, Handled},
};

const BY: Move = Move { number: 1, from: "a", to: "b", aborted: None };

/// A handle whose session the test has in its hand.
async fn connect(fixture: &Fixture) -> (MemoryRegistry, Zms) {
    let session = fixture.sandbox.registry().connect();
    let zms = Zms::builder().registry(session.shared()).resolve_timeout(TIMEOUT).connect().await.unwrap();
    (session, zms)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_that_was_aborted_leaves_nothing_behind_for_the_next_one() {
    let fixture = Fixture::start(["billing"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let handled = Handled::default();
    let subscription = handled.subscribe(&zms, "billing").await;
    let flow = Flow::start(&zms);
    fixture.prepare(BY).await;
    flow.goes_on().await;
    fixture.abort(BY).await;
    until("the target is left", || async { subscription.inspect().moving.is_none() }).await;
    flow.goes_on().await;
    fixture.carry(Move { number: 2, aborted: Some(1), ..BY }).await;
    flow.goes_on().await;
    handled.are_all(&flow.end().await).await;
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_that_end_in_the_middle_cost_neither_messages_nor_order() {
    let fixture = Fixture::start(["billing"]).await;
    let (sender, (session, zms)) = (fixture.sandbox.connect().await.unwrap(), connect(&fixture).await);
    let handled = Handled::default();
    let _subscription = handled.subscribe(&zms, "billing").await;
    let flow = Flow::start(&sender);
    fixture.prepare(BY).await;
    session.expire_session();
    // What was said in the session before counts for nothing; it is said again.
    fixture.prepared(BY).await;
    handled.hold(true);
    fixture.flip(BY).await;
    session.expire_session();
    session.disconnect();
    handled.hold(false);
    flow.goes_on().await;
    session.reconnect();
    fixture.groups_move(BY).await;
    session.expire_session();
    fixture.close(BY).await;
    flow.goes_on().await;
    handled.are_all(&flow.end().await).await;
    sender.close(TIMEOUT).await.unwrap();
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_holds_a_move_up_is_named_and_the_group_goes_when_it_is_done() {
    let fixture = Fixture::start(["billing"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let handled = Handled::default();
    let subscription = handled.subscribe(&zms, "billing").await;
    let flow = Flow::start(&zms);
    flow.goes_on().await;
    fixture.prepare(BY).await;
    handled.hold(true);
    flow.goes_on().await;
    fixture.flip(BY).await;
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
    assert_eq!(fixture.cluster_of("billing").await, "a");
    handled.hold(false);
    fixture.groups_move(BY).await;
    fixture.close(BY).await;
    handled.are_all(&flow.end().await).await;
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspended_group_is_waited_for_and_others_go_before_it() {
    let fixture = Fixture::start(["billing", "audit"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let (billing, audit) = (Handled::default(), Handled::default());
    let _subscriptions = [billing.subscribe(&zms, "billing").await, audit.subscribe(&zms, "audit").await];
    let suspend = |suspend| {
        let (admin, group) = (fixture.sandbox.admin(), GroupName::new("audit").unwrap());
        async move { admin.set_group(&group, Safety::Checked, |meta| meta.suspend = suspend).await.unwrap() }
    };
    let flow = Flow::start(&zms);
    flow.goes_on().await;
    suspend(true).await;
    fixture.prepare(BY).await;
    flow.goes_on().await;
    fixture.flip(BY).await;
    until("the other group goes", || async { fixture.cluster_of("billing").await == "b" }).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(fixture.cluster_of("audit").await, "a");
    suspend(false).await;
    fixture.groups_move(BY).await;
    fixture.close(BY).await;
    let sent = flow.end().await;
    billing.are_all(&sent).await;
    audit.are_all(&sent).await;
    zms.close(TIMEOUT).await.unwrap();
}
