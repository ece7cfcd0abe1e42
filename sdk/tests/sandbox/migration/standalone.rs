//! Those who take their partitions themselves.

use std::collections::BTreeMap;

use zms_sdk::{GroupName, admin::Safety};

use super::{
    fixture::{Fixture, Move, TIMEOUT, until},
    traffic::{Flow, Handled},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_instance_of_a_broadcast_group_goes_along_with_its_own_positions() {
    let fixture = Fixture::start(["billing"]).await;
    let group = GroupName::new("billing").unwrap();
    fixture.sandbox.admin().set_group(&group, Safety::Checked, |meta| meta.broadcast = true).await.unwrap();
    let handles = [fixture.sandbox.connect().await.unwrap(), fixture.sandbox.connect().await.unwrap()];
    let (one, two) = (Handled::default(), Handled::default());
    let kept = handles[0].subscribe("billing").instance_id("one");
    let _subscriptions = [one.handle(kept).await, two.subscribe(&handles[1], "billing").await];
    let flow = Flow::start(&handles[0]);
    for (number, from, to) in [(1, "a", "b"), (2, "b", "a")] {
        flow.goes_on().await;
        fixture.carry(Move::new(number, from, to)).await;
    }
    let sent = flow.end().await;
    one.are_all(&sent).await;
    two.are_all(&sent).await;
    for zms in handles {
        zms.close(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_that_comes_after_a_move_finishes_the_cluster_that_it_was_on() {
    let fixture = Fixture::start([]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let (here, before, later) = (Handled::default(), Handled::default(), Handled::default());
    let _reader = here.handle(zms.standalone("orders")).await;
    let first = before.handle(zms.standalone("orders")).await;
    let flow = Flow::start(&zms);
    until("some messages are read", || async { before.calls().len() > 100 }).await;
    first.shutdown(TIMEOUT).await.unwrap();
    flow.goes_on().await;
    fixture.carry(Move::new(1, "a", "b")).await;
    flow.goes_on().await;
    let sent = flow.end().await;
    here.are_all(&sent).await;
    let mut positions = BTreeMap::new();
    for call in before.calls() {
        positions.insert(call.partition, call.offset + 1);
    }
    let _second = later.handle(zms.standalone("orders").start_at("a", positions)).await;
    before.and(&later).are_all(&sent).await;
    zms.close(TIMEOUT).await.unwrap();
}
