//! Broadcast and standalone consumers in a migration.

use std::collections::BTreeMap;

use zms_sdk::{GroupName, admin::Safety};

use super::{
    fixture::{Fixture, Migration, until},
    traffic::{Handled, Traffic},
};
use crate::support::TIMEOUT;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broadcast_instances_migrate_with_their_own_offsets() {
    let fixture = Fixture::start(["billing"]).await;
    let group = GroupName::new("billing").unwrap();
    fixture.sandbox.admin().set_group(&group, Safety::Checked, |meta| meta.broadcast = true).await.unwrap();
    let handles = [fixture.sandbox.connect().await.unwrap(), fixture.sandbox.connect().await.unwrap()];
    let (one, two) = (Handled::default(), Handled::default());
    let named = handles[0].subscribe("billing").instance_id("one");
    let _subscriptions = [one.handle(named).await, two.subscribe(&handles[1], "billing").await];
    let traffic = Traffic::start(&handles[0]);
    for (number, from, to) in [(1, "a", "b"), (2, "b", "a")] {
        traffic.until_progress().await;
        fixture.migrate(Migration::new(number, from, to)).await;
    }
    let sent = traffic.end().await;
    one.assert_all_once(&sent).await;
    two.assert_all_once(&sent).await;
    for zms in handles {
        zms.close(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_restarted_after_a_migration_drains_the_source_first() {
    let fixture = Fixture::start([]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let (here, before, later) = (Handled::default(), Handled::default(), Handled::default());
    let _reader = here.handle(zms.standalone("orders")).await;
    let first = before.handle(zms.standalone("orders")).await;
    let traffic = Traffic::start(&zms);
    until("some messages are read", || async { before.calls().len() > 100 }).await;
    first.shutdown(TIMEOUT).await.unwrap();
    traffic.until_progress().await;
    fixture.migrate(Migration::new(1, "a", "b")).await;
    traffic.until_progress().await;
    let sent = traffic.end().await;
    here.assert_all_once(&sent).await;
    let mut offsets = BTreeMap::new();
    for call in before.calls() {
        offsets.insert(call.partition, call.offset + 1);
    }
    let _second = later.handle(zms.standalone("orders").start_at("a", offsets)).await;
    before.and(&later).assert_all_once(&sent).await;
    zms.close(TIMEOUT).await.unwrap();
}
