//! Migrations that are aborted or delayed.

use std::time::Duration;

use zms_integration_tests::wait::{TIMEOUT, eventually, eventually_async, within};
use zms_sdk::{
    GroupName,
    admin::Safety,
    status::{Health, MigrationWait, State},
};

use super::{
    fixture::{Fixture, Migration},
    traffic::{PROGRESS, consume, group_workload, load},
};

const MIGRATION: Migration = Migration::new(1, "a", "b");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aborted_migration_does_not_affect_the_next_one() {
    let fixture = Fixture::start(["billing"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let workload = group_workload(&fixture, "billing");
    let subscription = consume(&workload, zms.subscribe("billing")).await;
    let traffic = load(&workload).start(&[&zms]).await;
    fixture.prepare(MIGRATION).await;
    traffic.until_progress(PROGRESS).await;
    fixture.abort(MIGRATION).await;
    eventually("the target is left", || subscription.inspect().moving.is_none()).await;
    traffic.until_progress(PROGRESS).await;
    fixture.migrate(Migration { number: 2, aborted: Some(1), ..MIGRATION }).await;
    traffic.until_progress(PROGRESS).await;
    traffic.finish_without_failures().await;
    workload.assert_handled_once().await;
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_expiry_causes_no_loss_or_reordering() {
    let fixture = Fixture::start(["billing"]).await;
    let (sender, (session, zms)) =
        (fixture.sandbox.connect().await.unwrap(), fixture.connect_with_session(TIMEOUT).await);
    let workload = group_workload(&fixture, "billing");
    let _subscription = consume(&workload, zms.subscribe("billing")).await;
    let traffic = load(&workload).start(&[&sender]).await;
    fixture.prepare(MIGRATION).await;
    session.expire_session();
    // Acknowledgements from the expired session are gone, so the member must write them again.
    fixture.until_prepared(MIGRATION).await;
    workload.recorder().hold_all();
    fixture.fence_and_cut_over(MIGRATION).await;
    session.expire_session();
    session.disconnect();
    workload.recorder().release_all();
    traffic.until_progress(PROGRESS).await;
    session.reconnect();
    fixture.until_groups_switch(MIGRATION).await;
    session.expire_session();
    fixture.close(MIGRATION).await;
    traffic.until_progress(PROGRESS).await;
    traffic.finish_without_failures().await;
    workload.assert_handled_once().await;
    sender.close(TIMEOUT).await.unwrap();
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_message_is_shown_and_the_group_switches_once_it_is_done() {
    let fixture = Fixture::start(["billing"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let workload = group_workload(&fixture, "billing");
    let subscription = consume(&workload, zms.subscribe("billing")).await;
    // The migration does not wait for the member to join the source.
    within("the first assignment", subscription.ready()).await.unwrap();
    let traffic = load(&workload).start(&[&zms]).await;
    traffic.until_progress(PROGRESS).await;
    fixture.prepare(MIGRATION).await;
    workload.recorder().hold_all();
    traffic.until_progress(PROGRESS).await;
    fixture.fence_and_cut_over(MIGRATION).await;
    eventually("the inspection shows what the member waits for", || {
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
    workload.recorder().release_all();
    fixture.until_groups_switch(MIGRATION).await;
    fixture.close(MIGRATION).await;
    traffic.finish_without_failures().await;
    workload.assert_handled_once().await;
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn suspended_group_delays_the_migration_but_not_other_groups() {
    let fixture = Fixture::start(["billing", "audit"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let billing = group_workload(&fixture, "billing");
    let audit = group_workload(&fixture, "audit");
    let _subscriptions =
        [consume(&billing, zms.subscribe("billing")).await, consume(&audit, zms.subscribe("audit")).await];
    let suspend = |suspend| {
        let (admin, group) = (fixture.sandbox.admin(), GroupName::new("audit").unwrap());
        async move { admin.set_group(&group, Safety::Checked, |meta| meta.suspend = suspend).await.unwrap() }
    };
    let traffic = load(&billing).also_for(&audit).start(&[&zms]).await;
    traffic.until_progress(PROGRESS).await;
    suspend(true).await;
    fixture.prepare(MIGRATION).await;
    traffic.until_progress(PROGRESS).await;
    fixture.fence_and_cut_over(MIGRATION).await;
    eventually_async("the other group switches", async || fixture.cluster_of("billing").await == "b").await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(fixture.cluster_of("audit").await, "a");
    suspend(false).await;
    fixture.until_groups_switch(MIGRATION).await;
    fixture.close(MIGRATION).await;
    traffic.finish_without_failures().await;
    billing.assert_handled_once().await;
    audit.assert_handled_once().await;
    zms.close(TIMEOUT).await.unwrap();
}
