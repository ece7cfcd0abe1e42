//! Moves in which everything goes as planned.

use super::{
    fixture::{Fixture, Move, TIMEOUT, until},
    traffic::{Flow, Handled},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_goes_along_with_its_topic_and_handles_each_message_once_and_in_order() {
    let fixture = Fixture::start(["billing"]).await;
    let zms = fixture.sandbox.connect().await.unwrap();
    let handled = Handled::default();
    let subscription = handled.subscribe(&zms, "billing").await;
    subscription.ready().await.unwrap();
    let flow = Flow::start(&zms);
    flow.goes_on().await;
    let by = Move::new(1, "a", "b");
    fixture.prepare(by).await;
    flow.goes_on().await;
    assert!(handled.calls().iter().all(|call| call.cluster == "a"));
    fixture.flip(by).await;
    fixture.groups_move(by).await;
    flow.goes_on().await;
    fixture.close(by).await;
    flow.goes_on().await;
    handled.are_all(&flow.end().await).await;
    println!("longest time without a call: {:?}", handled.longest_gap());
    let counts = subscription.inspect().counts;
    assert_eq!((counts.switches, counts.forced_switches), (1, 0));
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test full"]
async fn two_members_go_there_and_back_three_times_with_old_messages_on_both_sides() {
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
    let flow = Flow::start(&one);
    for number in 1..=6 {
        let (from, to) = if number % 2 == 1 { ("a", "b") } else { ("b", "a") };
        flow.goes_on().await;
        fixture.carry(Move::new(number, from, to)).await;
    }
    handled.are_all(&flow.end().await).await;
    println!("longest time without a call: {:?}", handled.longest_gap());
    one.close(TIMEOUT).await.unwrap();
    two.close(TIMEOUT).await.unwrap();
}
