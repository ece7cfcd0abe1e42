//! Members that come and go while their topic moves.

use std::collections::VecDeque;

use zms_sdk::{GroupName, Subscription, Zms, admin::Safety, testing::FAST_CONSUMER_PROTOCOL_PROPERTIES};

use super::{
    fixture::{Fixture, Move, TIMEOUT, until},
    traffic::{Flow, Handled},
};

/// The members of a group, the oldest first, each in a process of its own.
struct Crew<'a> {
    fixture: &'a Fixture,
    handled: &'a Handled,
    members: VecDeque<(Zms, Subscription)>,
}

impl Crew<'_> {
    async fn one_joins(&mut self) {
        let zms = self.fixture.sandbox.connect().await.unwrap();
        let subscriber = FAST_CONSUMER_PROTOCOL_PROPERTIES
            .iter()
            .fold(zms.subscribe("billing"), |subscriber, (name, value)| subscriber.property(*name, *value));
        let subscription = self.handled.handle(subscriber).await;
        self.members.push_back((zms, subscription));
    }

    /// Waits until everybody has a part of the topic on so many clusters. The client library says no farewell to a group
    /// that has not answered it yet, and is then taken for a member until its session ends.
    async fn is_settled(&self, clusters: usize) {
        until(&format!("all members are on {clusters} clusters"), || async {
            self.members.iter().all(|(_, member)| {
                let seen = member.inspect();
                let beside = seen.moving.and_then(|moving| moving.beside);
                let held = [seen.partitions.len(), beside.map_or(0, |there| there.partitions.len())];
                held.iter().filter(|count| **count > 0).count() == clusters
            })
        })
        .await;
    }

    async fn the_oldest_leaves(&mut self) {
        let (zms, subscription) = self.members.pop_front().unwrap();
        subscription.shutdown(TIMEOUT).await.unwrap();
        zms.close(TIMEOUT).await.unwrap();
    }

    async fn change(&mut self, clusters: usize) {
        self.one_joins().await;
        self.is_settled(clusters).await;
        self.the_oldest_leaves().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_come_and_go_in_every_phase_lose_repeat_and_reorder_nothing() {
    let fixture = Fixture::start(["billing"]).await;
    // Under the consumer protocol a group changes at once, and forgets nobody for 30 seconds.
    let group = GroupName::new("billing").unwrap();
    fixture.sandbox.admin().set_group(&group, Safety::Checked, |meta| meta.consumer.clear()).await.unwrap();
    let (sender, handled) = (fixture.sandbox.connect().await.unwrap(), Handled::default());
    let mut crew = Crew { fixture: &fixture, handled: &handled, members: VecDeque::new() };
    crew.one_joins().await;
    crew.one_joins().await;
    let flow = Flow::start(&sender);
    for by in [Move::new(1, "a", "b"), Move::new(2, "b", "a")] {
        crew.change(1).await;
        flow.goes_on().await;
        fixture.begin(by).await;
        crew.change(1).await;
        fixture.phase(by, "prepare", 0).await;
        crew.change(2).await;
        fixture.prepared(by).await;
        flow.goes_on().await;
        fixture.phase(by, "fence", 1).await;
        crew.change(2).await;
        // The group cannot go before one has joined.
        handled.hold(true);
        fixture.go_over(by).await;
        crew.one_joins().await;
        handled.hold(false);
        crew.is_settled(2).await;
        crew.the_oldest_leaves().await;
        fixture.groups_move(by).await;
        crew.change(2).await;
        fixture.phase(by, "closing", 1).await;
        crew.change(2).await;
        fixture.end(by).await;
    }
    flow.goes_on().await;
    handled.are_all(&flow.end().await).await;
    for (zms, _) in crew.members {
        zms.close(TIMEOUT).await.unwrap();
    }
    sender.close(TIMEOUT).await.unwrap();
}
