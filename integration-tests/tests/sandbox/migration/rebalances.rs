//! Members that join and leave during a migration.

use std::collections::{BTreeMap, VecDeque};

use zms_integration_tests::{
    deployment::Workload,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{GroupName, Subscription, Zms, admin::Safety, testing::FAST_CONSUMER_PROTOCOL_PROPERTIES};

use super::{
    fixture::{Fixture, Migration, PARTITIONS},
    traffic::{PROGRESS, consume, group_workload, load},
};

/// A group's members, oldest first, each with its own handle.
struct Group<'a> {
    fixture: &'a Fixture,
    workload: &'a Workload,
    members: VecDeque<(Zms, Subscription)>,
}

impl Group<'_> {
    async fn add_member(&mut self) {
        let zms = self.fixture.sandbox.connect().await.unwrap();
        let subscriber = FAST_CONSUMER_PROTOCOL_PROPERTIES
            .iter()
            .fold(zms.subscribe("billing"), |subscriber, (name, value)| subscriber.property(*name, *value));
        let subscription = consume(self.workload, subscriber).await;
        self.members.push_back((zms, subscription));
    }

    /// Waits until the rebalance has ended on `clusters` clusters, so that the members may change again.
    ///
    /// librdkafka sends no `LeaveGroup` before its first response from the group, and would then count as a
    /// member until its session expires. Its mock also moves a partition without a revocation if the owner
    /// has not acknowledged it. An inspection lists a partition before that, but shows its log end only after
    /// a fetch.
    async fn until_assigned(&self, clusters: usize) {
        eventually(&format!("the members share the partitions of {clusters} clusters"), || {
            let mut shares = BTreeMap::<_, Vec<usize>>::new();
            let mut has_fetched = true;
            for (_, member) in &self.members {
                let seen = member.inspect();
                has_fetched &= seen.partitions.iter().all(|partition| partition.log_end.is_some());
                shares.entry(seen.cluster).or_default().push(seen.partitions.len());
                if let Some(beside) = seen.moving.and_then(|moving| moving.beside) {
                    shares.entry(beside.cluster).or_default().push(beside.partitions.len());
                }
            }
            has_fetched && shares.values().filter(|shares| self.is_balanced(shares)).count() == clusters
        })
        .await;
    }

    /// Returns `true` if these partition counts are an even split of the topic among all members.
    fn is_balanced(&self, shares: &[usize]) -> bool {
        let partitions = usize::try_from(PARTITIONS).unwrap();
        shares.len() == self.members.len()
            && shares.iter().sum::<usize>() == partitions
            && shares.iter().all(|share| *share >= partitions / shares.len())
    }

    async fn remove_oldest(&mut self) {
        let (zms, subscription) = self.members.pop_front().unwrap();
        subscription.shutdown(TIMEOUT).await.unwrap();
        zms.close(TIMEOUT).await.unwrap();
    }

    async fn replace_oldest(&mut self, clusters: usize) {
        self.add_member().await;
        self.until_assigned(clusters).await;
        self.remove_oldest().await;
        self.until_assigned(clusters).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebalances_in_every_phase_cause_no_loss_duplicates_or_reordering() {
    let fixture = Fixture::start(["billing"]).await;
    // Under the consumer protocol, rebalances are immediate and sessions last 30 seconds.
    let name = GroupName::new("billing").unwrap();
    fixture.sandbox.admin().set_group(&name, Safety::Checked, |meta| meta.consumer.clear()).await.unwrap();
    let sender = fixture.sandbox.connect().await.unwrap();
    let workload = group_workload(&fixture, "billing");
    let mut group = Group { fixture: &fixture, workload: &workload, members: VecDeque::new() };
    for _ in 0..2 {
        group.add_member().await;
        group.until_assigned(1).await;
    }
    let traffic = load(&workload).start(&[&sender]).await;
    for migration in [Migration::new(1, "a", "b"), Migration::new(2, "b", "a")] {
        group.replace_oldest(1).await;
        traffic.until_progress(PROGRESS).await;
        fixture.init(migration).await;
        group.replace_oldest(1).await;
        fixture.phase(migration, "prepare", 0).await;
        group.replace_oldest(2).await;
        fixture.until_prepared(migration).await;
        traffic.until_progress(PROGRESS).await;
        fixture.phase(migration, "fence", 1).await;
        group.replace_oldest(2).await;
        // Hold the handlers, so that the group cannot switch before a member has joined.
        workload.recorder().hold_all();
        fixture.cut_over(migration).await;
        group.add_member().await;
        workload.recorder().release_all();
        group.until_assigned(2).await;
        group.remove_oldest().await;
        fixture.until_groups_switch(migration).await;
        group.until_assigned(2).await;
        group.replace_oldest(2).await;
        fixture.phase(migration, "closing", 1).await;
        group.replace_oldest(2).await;
        fixture.end(migration).await;
    }
    traffic.until_progress(PROGRESS).await;
    traffic.finish_without_failures().await;
    workload.assert_handled_once().await;
    for (zms, _) in group.members {
        zms.close(TIMEOUT).await.unwrap();
    }
    sender.close(TIMEOUT).await.unwrap();
}
