//! Timestamp starts, static members, broadcast, standalone consumers and assignment strategies on real brokers.

use std::time::Duration;

use tokio::time::timeout;
use zms_integration_tests::{
    deployment::{CLOSE_TIMEOUT, Deployment},
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{GroupName, Message, Subscriber, Subscription, TopicName, Zms};
use zms_sdk::{admin::Safety, consumer::ConsumeFrom};
use zms_sdk::{
    consumer::{AssignmentStrategy, SeekTo},
    status::Fault,
};

use crate::timestamps::YESTERDAY_MS;

async fn subscribe(seen: &Recorder, subscriber: Subscriber) -> Subscription {
    seen.attach(subscriber.workers(4)).await
}

async fn send(zms: &Zms, topic: &TopicName, partition: i32, numbers: std::ops::Range<i64>) {
    for number in numbers {
        // One second between two messages.
        let time = *YESTERDAY_MS + number * 1000;
        let message = Message::new(number.to_string()).partition(partition).timestamp_ms(time);
        zms.send(topic.as_str(), message).await.unwrap();
    }
}

fn numbers(range: std::ops::Range<usize>) -> Vec<usize> {
    range.collect()
}

async fn setup(partitions: i32) -> (Deployment, TopicName, GroupName, Zms) {
    let deployment = Deployment::shared().await;
    let topic = deployment.add_topic("modes", partitions).await;
    let group = deployment.add_group(&topic).await;
    let zms = deployment.open("service").await;
    (deployment, topic, group, zms)
}

#[tokio::test(flavor = "multi_thread")]
async fn new_group_starts_at_a_timestamp_and_seeks_by_timestamp() {
    let (deployment, topic, group, zms) = setup(2).await;
    send(&zms, &topic, 0, 0..20).await;
    send(&zms, &topic, 1, 0..5).await;
    let from = ConsumeFrom::Timestamp(*YESTERDAY_MS + 9_500);
    let change = |meta: &mut zms_sdk::admin::GroupMeta| meta.consume_from = from;
    deployment.admin().set_group(&group, Safety::Forced, change).await.unwrap();
    let seen = Recorder::new();
    let sub = subscribe(&seen, zms.subscribe(group.as_str())).await;
    eventually("later messages are handled", || seen.numbers_in(0).len() == 10).await;
    send(&zms, &topic, 1, 5..7).await;
    eventually("new messages are handled on the partition that had no later ones", || seen.count() == 12)
        .await;
    assert_eq!((seen.numbers_in(0), seen.numbers_in(1)), (numbers(10..20), numbers(5..7)));

    let back = SeekTo::Timestamp(*YESTERDAY_MS + 18_000);
    assert_eq!(sub.seek(0, back).await, Ok(18));
    eventually("messages are redelivered from that offset", || seen.numbers_in(0).len() == 12).await;
    assert_eq!(seen.numbers_in(0), [numbers(10..20), numbers(18..20)].concat());
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_instance_id_fences_the_first_member_for_good() {
    let (deployment, topic, group, zms) = setup(2).await;
    let other = deployment.open("other").await;
    let member = |zms: &Zms| zms.subscribe(group.as_str()).instance_id("pod-1");
    let seen = Recorder::new();
    let first = subscribe(&seen, member(&zms)).await;
    first.ready().await.unwrap();
    let second = subscribe(&seen, member(&other)).await;
    let ended = timeout(Duration::from_secs(60), first.ended()).await.unwrap();
    assert!(matches!(&ended, Err(Fault::Fenced { instance, .. }) if instance == "pod-1"), "{ended:?}");
    eventually("the second member has all partitions", || second.inspect().partitions.len() == 2).await;
    for partition in 0..2 {
        send(&zms, &topic, partition, 0..10).await;
    }
    eventually("the second member handles messages", || seen.count() == 20).await;
    let counts = second.inspect().counts;
    assert_eq!((counts.rebuilds, counts.losses), (0, 0), "the second member was not fenced");
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    other.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_static_member_keeps_its_partitions_without_a_rebalance() {
    let (deployment, topic, group, zms) = setup(2).await;
    let other = deployment.open("other").await;
    let member = |zms: &Zms, id: &str| {
        let subscriber = zms.subscribe(group.as_str()).instance_id(id);
        subscriber.property("session.timeout.ms", "120000").property("max.poll.interval.ms", "120000")
    };
    let seen = Recorder::new();
    let steady = subscribe(&seen, member(&other, "pod-0")).await;
    let first = subscribe(&seen, member(&zms, "pod-1")).await;
    eventually("each member has one partition", || {
        [&steady, &first].iter().all(|sub| sub.inspect().partitions.len() == 1)
    })
    .await;
    let partition_before = first.inspect().partitions[0].partition;
    // The rebalance can end with an empty assignment for the steady member, which is queued before this message.
    send(&zms, &topic, 1 - partition_before, 0..1).await;
    eventually("the steady member handles a message", || seen.count() == 1).await;
    let before = steady.inspect().counts;
    first.shutdown(CLOSE_TIMEOUT).await.unwrap();
    send(&zms, &topic, partition_before, 0..10).await;
    let again = subscribe(&seen, member(&zms, "pod-1")).await;
    eventually("the member has its partition again", || {
        again.inspect().partitions.first().is_some_and(|view| view.partition == partition_before)
    })
    .await;
    eventually("the backlog is handled", || seen.count() == 11).await;
    let after = steady.inspect().counts;
    assert_eq!((after.assignments, after.revocations), (before.assignments, before.revocations));
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    other.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn broadcast_instances_receive_every_message_and_named_ones_resume() {
    let (deployment, topic, group, zms) = setup(2).await;
    let change = |meta: &mut zms_sdk::admin::GroupMeta| meta.broadcast = true;
    deployment.admin().set_group(&group, Safety::Forced, change).await.unwrap();
    let other = deployment.open("other").await;
    let seen = [Recorder::new(), Recorder::new()];
    let named = subscribe(&seen[0], zms.subscribe(group.as_str()).instance_id("pod-1")).await;
    let unnamed = subscribe(&seen[1], other.subscribe(group.as_str())).await;
    for partition in 0..2 {
        send(&zms, &topic, partition, 0..10).await;
    }
    eventually("both handle all", || seen.iter().all(|seen| seen.count() == 20)).await;

    // After a restart, the named instance resumes at its offsets and the unnamed one starts from the beginning.
    named.shutdown(CLOSE_TIMEOUT).await.unwrap();
    unnamed.shutdown(CLOSE_TIMEOUT).await.unwrap();
    send(&zms, &topic, 0, 10..12).await;
    let _named = subscribe(&seen[0], zms.subscribe(group.as_str()).instance_id("pod-1")).await;
    let _unnamed = subscribe(&seen[1], other.subscribe(group.as_str())).await;
    eventually("both instances have caught up", || (seen[0].count(), seen[1].count()) == (22, 42)).await;
    assert_eq!(seen[0].numbers_in(0), numbers(0..12));
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    other.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn standalone_consumer_follows_its_topic() {
    let (deployment, topic, _, zms) = setup(2).await;
    send(&zms, &topic, 1, 0..10).await;
    let seen = Recorder::new();
    let reader = zms.standalone(topic.as_str()).partitions([1]).start_at("a", [(1, 5)]);
    let sub = subscribe(&seen, reader.switch_limit(Duration::from_secs(3600))).await;
    let all = Recorder::new();
    let second = subscribe(&all, zms.standalone(topic.as_str())).await;
    eventually("both consumers have caught up", || seen.count() == 5 && all.count() == 10).await;
    deployment.set_topic_cluster(&topic, "b").await;
    eventually("the consumer has the new route", || sub.inspect().route.as_str() == "b").await;
    let producer = zms.producer(topic.as_str()).await.unwrap();
    eventually("the producer has it too", || producer.cluster().is_some_and(|it| it.as_str() == "b")).await;
    send(&zms, &topic, 1, 10..13).await;
    eventually("both consumers read the new cluster", || seen.count() == 8 && all.count() == 13).await;
    assert_eq!(seen.numbers_in(1), numbers(5..13));
    assert_eq!((sub.inspect().cluster.as_str(), second.inspect().counts.forced_switches), ("b", 0));
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn eager_and_cooperative_rebalances_cause_no_duplicates() {
    for strategy in [AssignmentStrategy::RoundRobin, AssignmentStrategy::CooperativeSticky] {
        share(strategy).await;
    }
}

async fn share(strategy: AssignmentStrategy) {
    let (deployment, topic, group, zms) = setup(4).await;
    let other = deployment.open("other").await;
    let member = |zms: &Zms| {
        let subscriber = zms.subscribe(group.as_str()).assignment(strategy);
        // Only the commits during a rebalance count.
        subscriber.commit_interval(Duration::from_secs(3600))
    };
    let seen = Recorder::new();
    let first = subscribe(&seen, member(&zms)).await;
    first.ready().await.unwrap();
    for partition in 0..4 {
        send(&zms, &topic, partition, 0..10).await;
    }
    eventually("all is handled", || seen.count() == 40).await;
    let second = subscribe(&seen, member(&other)).await;
    let held = |sub: &Subscription| sub.inspect().partitions.len();
    eventually("the partitions are shared", || held(&first) == 2 && held(&second) == 2).await;
    for partition in 0..4 {
        send(&zms, &topic, partition, 10..20).await;
    }
    eventually("all is handled", || seen.count() == 80).await;
    other.close(CLOSE_TIMEOUT).await.unwrap();
    eventually("one member has all partitions", || held(&first) == 4).await;
    for partition in 0..4 {
        send(&zms, &topic, partition, 20..30).await;
    }
    eventually("all is handled", || seen.count() == 120).await;
    (0..4).for_each(|partition| assert_eq!(seen.numbers_in(partition), numbers(0..30), "{strategy:?}"));
    assert_eq!(first.inspect().counts.losses, 0);
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}

/// A member that does not leave properly stalls the group for its session timeout, which here exceeds the test's
/// timeout.
#[tokio::test(flavor = "multi_thread")]
async fn closed_member_without_partitions_does_not_stall_the_group() {
    for strategy in [AssignmentStrategy::RoundRobin, AssignmentStrategy::CooperativeSticky] {
        let (deployment, topic, group, zms) = setup(1).await;
        let seen = Recorder::new();
        let join = async |zms: &Zms| {
            let subscriber = zms.subscribe(group.as_str()).assignment(strategy);
            let joined = subscribe(&seen, subscriber.property("session.timeout.ms", "200000")).await;
            timeout(TIMEOUT, joined.ready()).await.expect("the rebalance completes").unwrap();
            joined
        };
        let holder = join(&zms).await;
        let idle = deployment.open("idle").await;
        assert!(join(&idle).await.inspect().partitions.is_empty() || holder.inspect().partitions.is_empty());
        idle.close(CLOSE_TIMEOUT).await.unwrap();
        let last = deployment.open("last").await;
        join(&last).await.shutdown(CLOSE_TIMEOUT).await.unwrap();
        send(&zms, &topic, 0, 0..1).await;
        eventually("the message is handled", || seen.count() == 1).await;
        for zms in [&zms, &last] {
            zms.close(CLOSE_TIMEOUT).await.unwrap();
        }
    }
}

/// A member that closes in the middle of the join protocol must still leave the group.
#[tokio::test(flavor = "multi_thread")]
async fn member_closed_while_joining_does_not_stall_the_group() {
    let (deployment, _, group, zms) = setup(4).await;
    let seen = Recorder::new();
    let join = async |zms: &Zms| {
        // A rebalance takes one heartbeat interval. A member that fails to leave would stall the group beyond the
        // test's timeout.
        let subscriber = zms.subscribe(group.as_str()).property("heartbeat.interval.ms", "200");
        subscribe(&seen, subscriber.property("session.timeout.ms", "200000")).await
    };
    let holder = join(&zms).await;
    timeout(TIMEOUT, holder.ready()).await.unwrap().unwrap();
    for delay_ms in (0..700).step_by(20) {
        let brief = deployment.open("brief").await;
        let _joining = join(&brief).await;
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        let closed = brief.close(CLOSE_TIMEOUT).await;
        assert!(closed.is_ok(), "ended after {delay_ms} ms: {closed:?}");
    }
    eventually("one member has all partitions", || holder.inspect().partitions.len() == 4).await;
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}
