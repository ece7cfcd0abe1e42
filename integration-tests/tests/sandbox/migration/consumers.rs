//! Consumers in migrations without faults.

use super::{
    fixture::{Fixture, Migration, until},
    traffic::{Handled, Traffic},
};
use crate::support::TIMEOUT;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_follows_its_topic_without_duplicates_or_reordering() {
    let fixture = Fixture::start(["billing"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let handled = Handled::default();
    let subscription = handled.subscribe(&zms, "billing").await;
    subscription.ready().await.unwrap();
    let traffic = Traffic::start(&zms);
    traffic.until_progress().await;
    let migration = Migration::new(1, "a", "b");
    fixture.prepare(migration).await;
    traffic.until_progress().await;
    assert!(handled.calls().iter().all(|call| call.cluster == "a"));
    fixture.fence_and_cut_over(migration).await;
    fixture.until_groups_switch(migration).await;
    traffic.until_progress().await;
    fixture.close(migration).await;
    traffic.until_progress().await;
    handled.assert_all_once(&traffic.end().await).await;
    println!("longest time without a call: {:?}", handled.longest_gap());
    until("the switch is counted", || async { subscription.inspect().counts.switches > 0 }).await;
    let counts = subscription.inspect().counts;
    assert_eq!((counts.switches, counts.forced_switches), (1, 0));
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test long"]
async fn two_members_follow_three_round_trips() {
    let fixture = Fixture::start(["billing"]).await;
    let (one, two) = (fixture.sandbox.connect().await.unwrap(), fixture.sandbox.connect().await.unwrap());
    let handled = Handled::default();
    let members = [handled.subscribe(&one, "billing").await, handled.subscribe(&two, "billing").await];
    for member in &members {
        member.ready().await.unwrap();
    }
    until("they share the partitions", || async {
        members.iter().all(|member| member.inspect().partitions.len() == 2)
    })
    .await;
    let traffic = Traffic::start(&one);
    for number in 1..=6 {
        let (from, to) = if number % 2 == 1 { ("a", "b") } else { ("b", "a") };
        traffic.until_progress().await;
        fixture.migrate(Migration::new(number, from, to)).await;
    }
    handled.assert_all_once(&traffic.end().await).await;
    println!("longest time without a call: {:?}", handled.longest_gap());
    one.close(TIMEOUT).await.unwrap();
    two.close(TIMEOUT).await.unwrap();
}
