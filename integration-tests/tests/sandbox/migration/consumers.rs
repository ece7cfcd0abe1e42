//! Consumers in migrations without faults.

use zms_integration_tests::wait::{TIMEOUT, eventually};

use super::{
    fixture::{Fixture, Migration},
    traffic::{PROGRESS, consume, group_workload, load},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_follows_its_topic_without_duplicates_or_reordering() {
    let fixture = Fixture::start(["billing"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let workload = group_workload(&fixture, "billing");
    let subscription = consume(&workload, zms.subscribe("billing")).await;
    subscription.ready().await.unwrap();
    let traffic = load(&workload).start(&[&zms]).await;
    traffic.until_progress(PROGRESS).await;
    let migration = Migration::new(1, "a", "b");
    fixture.prepare(migration).await;
    traffic.until_progress(PROGRESS).await;
    assert!(workload.recorder().deliveries().iter().all(|call| call.cluster().as_str() == "a"));
    fixture.fence_and_cut_over(migration).await;
    fixture.until_groups_switch(migration).await;
    traffic.until_progress(PROGRESS).await;
    fixture.close(migration).await;
    traffic.until_progress(PROGRESS).await;
    traffic.finish_without_failures().await;
    workload.assert_handled_once().await;
    println!("longest time without a call: {:?}", workload.handled().longest_gap());
    eventually("the switch is counted", || subscription.inspect().counts.switches > 0).await;
    let counts = subscription.inspect().counts;
    assert_eq!((counts.switches, counts.forced_switches), (1, 0));
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test long"]
async fn two_members_follow_three_round_trips() {
    let fixture = Fixture::start(["billing"]).await;
    let (one, two) = (fixture.sandbox.connect().await.unwrap(), fixture.sandbox.connect().await.unwrap());
    let workload = group_workload(&fixture, "billing");
    let members = [
        consume(&workload, one.subscribe("billing")).await,
        consume(&workload, two.subscribe("billing")).await,
    ];
    for member in &members {
        member.ready().await.unwrap();
    }
    eventually("they share the partitions", || {
        members.iter().all(|member| member.inspect().partitions.len() == 2)
    })
    .await;
    let traffic = load(&workload).start(&[&one]).await;
    for number in 1..=6 {
        let (from, to) = if number % 2 == 1 { ("a", "b") } else { ("b", "a") };
        traffic.until_progress(PROGRESS).await;
        fixture.migrate(Migration::new(number, from, to)).await;
    }
    traffic.finish_without_failures().await;
    workload.assert_handled_once().await;
    println!("longest time without a call: {:?}", workload.handled().longest_gap());
    one.close(TIMEOUT).await.unwrap();
    two.close(TIMEOUT).await.unwrap();
}
