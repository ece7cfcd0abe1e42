//! Members and brokers crash under load.

use std::path::Path;
use std::time::Instant;

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment, RemoteMember, Workload};
use zms_integration_tests::guarantees::Check;
use zms_integration_tests::services::{KafkaCluster, Shared};
use zms_integration_tests::wait::{eventually, eventually_drained};
use zms_sdk::producer::ProducerOptions;

#[tokio::test(flavor = "multi_thread")]
async fn killed_member_causes_redelivery_of_uncommitted_messages_only() {
    let deployment = Deployment::shared().await;
    let guarantees = [Check::NoLoss, Check::AtLeastOnce, Check::NoCopies, Check::NoCommittedRedelivery];
    let workload = Workload::start_unwatched(&deployment, 8, &guarantees).await;
    let program = Path::new(env!("CARGO_BIN_EXE_member"));
    let mut victim = tokio::task::block_in_place(|| RemoteMember::start(program, &deployment, &workload));
    let zms = deployment.open("survivor").await;
    let producer = workload.producer("steady", &zms).await;
    let short_session =
        |subscriber: zms_sdk::Subscriber| subscriber.workers(4).property("session.timeout.ms", "10000");
    let survivor = workload.member_with(&zms, short_session).await;
    eventually("both members handle messages", || {
        let own = survivor.inspect().counts.handled;
        own > 200 && workload.handled().count() > own + 200
    })
    .await;

    tokio::task::block_in_place(|| victim.kill());
    let killed = Instant::now();
    for (partition, offset) in workload.committed("a").await {
        workload.guarantees().committed("a", partition, offset);
    }
    eventually("the survivor holds all partitions", || survivor.inspect().partitions.len() == 8).await;
    let taken = killed.elapsed();
    let target = producer.sent().acknowledged();
    eventually("the survivor catches up", || workload.handled().count() > target).await;

    let sent = producer.finish().await;
    workload.until_all_handled().await;
    assert_eq!(sent.failed, Vec::<String>::new());
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    let duplicates = workload.handled().count() - sent.acknowledged();
    println!(
        "partitions taken over {taken:?} after the kill; {duplicates} of {} handled again",
        sent.acknowledged()
    );
    for (partition, offset) in workload.committed("a").await {
        workload.guarantees().committed("a", partition, offset);
    }
    workload.assert_holds();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: ./dev test long"]
async fn broker_restart_causes_no_loss_or_reordering() {
    let (shared, cluster) =
        tokio::task::spawn_blocking(|| (Shared::get(), KafkaCluster::start(1).unwrap())).await.unwrap();
    let deployment = Deployment::on(shared.zookeeper(), &[("a", &cluster)]).await;
    let guarantees =
        [Check::NoLoss, Check::AtLeastOnce, Check::PartitionOrder, Check::KeyOrder, Check::NoCopies];
    let workload = Workload::start(&deployment, 8, &guarantees).await;
    // A broker starts slowly on a busy machine.
    let long_timeout = ProducerOptions::new().property("message.timeout.ms", "120000");
    let producer = deployment.builder("producer").producer(long_timeout).connect().await.unwrap();
    let handles = [deployment.open("member-1").await, deployment.open("member-2").await, producer];
    // If their sessions expired meanwhile, the restarted broker would wait another session timeout for the old members.
    let long_session = |it: zms_sdk::Subscriber| it.workers(4).property("session.timeout.ms", "120000");
    let members = [
        workload.member_with(&handles[0], long_session).await,
        workload.member_with(&handles[1], long_session).await,
    ];
    let producer = workload.producer("steady", &handles[2]).await;
    eventually("messages are handled", || workload.handled().count() > 200).await;

    let broker = cluster.clone();
    tokio::task::spawn_blocking(move || {
        broker.kill();
        broker.restart().unwrap();
    })
    .await
    .unwrap();
    let target = producer.sent().started + 200;
    let remaining = || target.saturating_sub(workload.handled().count());
    eventually_drained("messages are handled after the restart", remaining).await;

    let sent = producer.finish().await;
    workload.until_all_handled().await;
    assert_eq!(sent.failed, Vec::<String>::new());
    for zms in &handles {
        zms.close(CLOSE_TIMEOUT).await.unwrap();
    }
    let counts = members.map(|member| member.inspect().counts);
    let duplicates = workload.handled().count() - sent.acknowledged();
    println!(
        "longest send {:?}, longest time without a handler call {:?}, {duplicates} of {} handled again; {counts:?}",
        sent.longest,
        workload.handled().longest_gap(),
        sent.acknowledged()
    );
    workload.assert_holds();
}
