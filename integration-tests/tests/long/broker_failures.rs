//! A group survives the loss of a partition leader and of its group coordinator.

use std::collections::BTreeSet;

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment, LoadProducer, Workload};
use zms_integration_tests::guarantees::Check;
use zms_integration_tests::kafka::leaders;
use zms_integration_tests::services::{Broker, KafkaCluster, ZooKeeperServer};
use zms_integration_tests::wait::eventually;
use zms_sdk::consumer::Ordering;
use zms_sdk::{Subscription, Zms};

/// One partition per broker.
const PARTITIONS: i32 = 3;
const CHECKS: [Check; 3] = [Check::NoLoss, Check::AtLeastOnce, Check::KeyOrder];
const OFFSETS: &str = "__consumer_offsets";

#[tokio::test(flavor = "multi_thread")]
async fn group_survives_the_loss_of_a_leader_and_of_its_coordinator() {
    let (zookeeper, cluster) =
        tokio::task::spawn_blocking(|| (ZooKeeperServer::start().unwrap(), KafkaCluster::start(3).unwrap()))
            .await
            .unwrap();
    let deployment = Deployment::on(&zookeeper, &[("a", &cluster)]).await;

    let group = Group::start(&deployment, &cluster).await;
    let coordinator = coordinator(&cluster, group.workload.group().as_str());
    let other = cluster.brokers().iter().find(|broker| broker.id() != coordinator).unwrap();
    let led = led_by(&cluster, group.workload.topic().as_str(), other.id());
    assert!(!led.is_empty(), "each broker leads a partition");
    group.survives(&cluster, other).await;
    group.finish("a leader died").await;

    let group = Group::start(&deployment, &cluster).await;
    let coordinator = self::coordinator(&cluster, group.workload.group().as_str());
    let broker = cluster.brokers().iter().find(|broker| broker.id() == coordinator).unwrap();
    group.survives(&cluster, broker).await;
    assert_ne!(self::coordinator(&cluster, group.workload.group().as_str()), coordinator);
    group.finish("the coordinator died").await;
}

/// A producer, and a key-ordered group of two members.
struct Group {
    workload: Workload,
    handles: Vec<Zms>,
    members: Vec<Subscription>,
    producer: LoadProducer,
}

impl Group {
    async fn start(deployment: &Deployment, cluster: &KafkaCluster) -> Self {
        let workload = Workload::start(deployment, PARTITIONS, &CHECKS).await;
        let workload = workload.with_copies_only_in_new_epochs("a", cluster);
        let (mut handles, mut members) = (Vec::new(), Vec::new());
        for name in ["member-1", "member-2", "producer"] {
            handles.push(deployment.open(name).await);
        }
        for zms in &handles[..2] {
            // Sessions must outlast the time that a new coordinator needs to load the group.
            let member = workload.member_with(zms, |subscriber| {
                subscriber.workers(8).ordering(Ordering::Key).property("session.timeout.ms", "60000")
            });
            members.push(member.await);
        }
        let producer = workload.producer("steady", &handles[2]).await;
        let group = Self { workload, handles, members, producer };
        group.until_progress("messages are handled and committed").await;
        group
    }

    /// Kills a broker, checks that the group continues without it, and restarts it.
    async fn survives(&self, cluster: &KafkaCluster, broker: &Broker) {
        broker.kill();
        let dead = broker.id();
        let topics = [self.workload.topic().as_str(), OFFSETS];
        eventually("its partitions have new leaders", || {
            topics.iter().all(|topic| led_by(cluster, topic, dead).is_empty())
        })
        .await;
        self.until_progress("messages are handled and committed without it").await;
        let (cluster, index) = (cluster.clone(), usize::try_from(dead - 1).unwrap());
        tokio::task::spawn_blocking(move || cluster.broker(index).restart().unwrap()).await.unwrap();
        self.until_progress("messages are handled and committed with it").await;
    }

    /// Waits until new messages are handled and the committed offset of every partition has advanced.
    async fn until_progress(&self, what: &str) {
        let target = self.workload.handled().count() + 300;
        let (before, after) = (self.committed(), || self.committed());
        let advanced = |before: &[i64], after: &[i64]| after.iter().zip(before).all(|(now, then)| now > then);
        eventually(what, || self.workload.handled().count() > target && advanced(&before, &after())).await;
    }

    /// Returns the members' committed offsets by partition, or -1 for an unassigned partition.
    fn committed(&self) -> Vec<i64> {
        let mut committed = vec![-1; usize::try_from(PARTITIONS).unwrap()];
        for view in self.members.iter().flat_map(|member| member.inspect().partitions) {
            committed[usize::try_from(view.partition).unwrap()] = view.committed.unwrap_or(-1);
        }
        committed
    }

    async fn finish(self, what: &str) {
        let sent = self.producer.finish().await;
        self.workload.until_all_handled().await;
        assert_eq!(sent.failed, Vec::<String>::new());
        for zms in &self.handles {
            zms.close(CLOSE_TIMEOUT).await.unwrap();
        }
        let counts: Vec<_> = self.members.iter().map(|member| member.inspect().counts).collect();
        println!(
            "{what}: {} messages, longest send {:?}, longest time without a handler call {:?}, {} handled again; {counts:?}",
            sent.acknowledged(),
            sent.longest,
            self.workload.handled().longest_gap(),
            self.workload.handled().count() - sent.acknowledged(),
        );
        self.workload.assert_holds();
    }
}

/// Returns the partitions of `topic` that `broker` leads.
fn led_by(cluster: &KafkaCluster, topic: &str, broker: i32) -> BTreeSet<i32> {
    leaders(cluster, topic).into_iter().filter(|(_, leader)| *leader == broker).map(|(p, _)| p).collect()
}

/// Returns the group's coordinator: the leader of its `__consumer_offsets` partition.
fn coordinator(cluster: &KafkaCluster, group: &str) -> i32 {
    let leaders = leaders(cluster, OFFSETS);
    // Java's `String.hashCode`.
    let hash = group.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    let count = i32::try_from(leaders.len()).unwrap();
    let partition = hash.checked_abs().unwrap_or(0) % count;
    leaders[&partition]
}
