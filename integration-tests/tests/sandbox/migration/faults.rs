//! Migrations that are aborted or delayed.

use std::time::Duration;

use zms_sdk::{
    GroupName,
    admin::Safety,
    status::{Health, MigrationWait, State},
};

use super::{
    fixture::{Fixture, Migration, until},
    traffic::{Handled, Traffic},
};
use crate::support::TIMEOUT;

const MIGRATION: Migration = Migration::new(1, "a", "b");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aborted_migration_does_not_affect_the_next_one() {
    let fixture = Fixture::start(["billing"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let handled = Handled::default();
    let subscription = handled.subscribe(&zms, "billing").await;
    let traffic = Traffic::start(&zms);
    fixture.prepare(MIGRATION).await;
    traffic.until_progress().await;
    fixture.abort(MIGRATION).await;
    until("the target is left", || async { subscription.inspect().moving.is_none() }).await;
    traffic.until_progress().await;
    fixture.migrate(Migration { number: 2, aborted: Some(1), ..MIGRATION }).await;
    traffic.until_progress().await;
    handled.assert_all_once(&traffic.end().await).await;
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_expiry_causes_no_loss_or_reordering() {
    let fixture = Fixture::start(["billing"]).await;
    let (sender, (session, zms)) =
        (fixture.sandbox.connect().await.unwrap(), fixture.connect_with_session(TIMEOUT).await);
    let handled = Handled::default();
    let _subscription = handled.subscribe(&zms, "billing").await;
    let traffic = Traffic::start(&sender);
    fixture.prepare(MIGRATION).await;
    session.expire_session();
    // Acknowledgements from the expired session are gone, so the member must write them again.
    fixture.until_prepared(MIGRATION).await;
    handled.hold(true);
    fixture.fence_and_cut_over(MIGRATION).await;
    session.expire_session();
    session.disconnect();
    handled.hold(false);
    traffic.until_progress().await;
    session.reconnect();
    fixture.until_groups_switch(MIGRATION).await;
    session.expire_session();
    fixture.close(MIGRATION).await;
    traffic.until_progress().await;
    handled.assert_all_once(&traffic.end().await).await;
    sender.close(TIMEOUT).await.unwrap();
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_message_is_shown_and_the_group_switches_once_it_is_done() {
    let fixture = Fixture::start(["billing"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let handled = Handled::default();
    let subscription = handled.subscribe(&zms, "billing").await;
    let traffic = Traffic::start(&zms);
    traffic.until_progress().await;
    fixture.prepare(MIGRATION).await;
    handled.hold(true);
    traffic.until_progress().await;
    fixture.fence_and_cut_over(MIGRATION).await;
    until("the inspection shows what the member waits for", || async {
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
    fixture.until_groups_switch(MIGRATION).await;
    fixture.close(MIGRATION).await;
    handled.assert_all_once(&traffic.end().await).await;
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn suspended_group_delays_the_migration_but_not_other_groups() {
    let fixture = Fixture::start(["billing", "audit"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let (billing, audit) = (Handled::default(), Handled::default());
    let _subscriptions = [billing.subscribe(&zms, "billing").await, audit.subscribe(&zms, "audit").await];
    let suspend = |suspend| {
        let (admin, group) = (fixture.sandbox.admin(), GroupName::new("audit").unwrap());
        async move { admin.set_group(&group, Safety::Checked, |meta| meta.suspend = suspend).await.unwrap() }
    };
    let traffic = Traffic::start(&zms);
    traffic.until_progress().await;
    suspend(true).await;
    fixture.prepare(MIGRATION).await;
    traffic.until_progress().await;
    fixture.fence_and_cut_over(MIGRATION).await;
    until("the other group switches", || async { fixture.cluster_of("billing").await == "b" }).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(fixture.cluster_of("audit").await, "a");
    suspend(false).await;
    fixture.until_groups_switch(MIGRATION).await;
    fixture.close(MIGRATION).await;
    let sent = traffic.end().await;
    billing.assert_all_once(&sent).await;
    audit.assert_all_once(&sent).await;
    zms.close(TIMEOUT).await.unwrap();
}
