//! Members and brokers crash under load.

use std::path::Path;
use std::time::{Duration, Instant};

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment, Workload};
use zms_integration_tests::guarantees::Check;
use zms_integration_tests::multiprocess::{ProcessWorkload, Role};
use zms_integration_tests::services::{KafkaCluster, Shared};
use zms_integration_tests::wait::{eventually, eventually_drained};
use zms_sdk::producer::ProducerOptions;

#[tokio::test(flavor = "multi_thread")]
async fn killed_member_causes_redelivery_of_uncommitted_messages_only() {
    let deployment = Deployment::shared().await;
    let program = Path::new(env!("CARGO_BIN_EXE_migrations"));
    let workload = ProcessWorkload::new(program, &deployment, 8, 1).await;
    let group = &workload.groups()[0];
    let consume = Role::Consume { group: group.to_string(), handler_time: Duration::from_millis(5) };
    let mut victim = workload.start("victim", consume).await;
    let producer = workload.start("steady", Role::Produce { rate: 100 }).await;
    let zms = deployment.open("survivor").await;
    let survivor = workload.member(&zms, group, |subscriber| subscriber.workers(4)).await;
    eventually("both members handle messages", || {
        let own = survivor.inspect().counts.handled;
        own > 200 && workload.handled_on("a") > own + 200
    })
    .await;

    victim.kill();
    let killed = Instant::now();
    workload.until_commits_are_journaled().await;
    eventually("the survivor holds all partitions", || survivor.inspect().partitions.len() == 8).await;
    println!("partitions taken over {:?} after the kill", killed.elapsed());
    workload.until_handled(200, "a").await;

    producer.finish().await;
    workload.until_all_handled().await;
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    workload.until_commits_are_journaled().await;
    let report =
        workload.check(&[Check::NoLoss, Check::AtLeastOnce, Check::NoCopies, Check::NoCommittedRedelivery]);
    println!("{report}");
    assert_eq!(report.verdict(), Ok(()));
    assert_eq!(report.failed.count + report.unknown.count, 0, "{report}");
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
