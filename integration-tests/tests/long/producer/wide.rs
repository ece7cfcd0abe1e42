//! A producer with several connections to each broker, through the events that its guarantees must survive.

use std::time::Duration;

use tokio::task::spawn_blocking;
use zms_integration_tests::{
    deployment::{CLOSE_TIMEOUT, Deployment, Pace, Workload},
    guarantees::Check,
    migration::in_process::{cluster, migrator, run_to_end},
    proxy::ApiKey,
    resources::HEAVY,
    services::{KafkaCluster, Quota, Shared},
    wait::eventually,
};
use zms_sdk::{
    Zms,
    migration::{MigrationOptions, Mode},
    producer::ProducerOptions,
};

const CONNECTIONS: u64 = 4;
const INIT_PRODUCER_ID: ApiKey = ApiKey(22);
const ORDERED: &[Check] =
    &[Check::NoLoss, Check::AtLeastOnce, Check::PartitionOrder, Check::KeyOrder, Check::NoRedelivery];

async fn await_wide(cluster: &KafkaCluster, workload: &Workload, name: &str) {
    eventually("the producer is wide", || cluster.traffic().of(INIT_PRODUCER_ID).requests >= CONNECTIONS)
        .await;
    await_handled(workload, name).await;
}

async fn await_handled(workload: &Workload, name: &str) {
    let wanted = workload.handled().on(name) + 500;
    eventually("more messages are handled", || workload.handled().on(name) >= wanted).await;
}

async fn restart_each_broker(cluster: &KafkaCluster, workload: &Workload) {
    for at in 0..cluster.brokers().len() {
        let cluster = cluster.clone();
        spawn_blocking(move || cluster.broker(at).stop().and_then(|()| cluster.broker(at).restart()))
            .await
            .unwrap()
            .unwrap();
        await_handled(workload, "three").await;
    }
}

async fn open(deployment: &Deployment) -> Zms {
    let options = ProducerOptions::new().connections(CONNECTIONS.try_into().unwrap());
    deployment
        .builder("wide")
        .producer(options.property("message.timeout.ms", "120000"))
        .connect()
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wide_producer_survives_a_migration_a_rolling_restart_and_a_failover() {
    let _heavy = HEAVY.lock().await;
    let start = |brokers| {
        KafkaCluster::builder().brokers(brokers).round_trip(Duration::from_millis(20)).start().unwrap()
    };
    let (shared, one, three) = spawn_blocking(move || (Shared::get(), start(1), start(3))).await.unwrap();
    let deployment = Deployment::on(shared.zookeeper(), &[("one", &one), ("three", &three)]).await;
    let zms = open(&deployment).await;
    let ordered =
        Workload::start(&deployment, 24, ORDERED).await.with_copies_only_in_new_epochs("three", &three);
    let failing_over = Workload::start(&deployment, 24, &[Check::NoLoss, Check::AtLeastOnce]).await;
    let _members = [ordered.member(&zms).await, failing_over.member(&zms).await];
    let load = |workload: &Workload| workload.load("wide").keys(100).pace(Pace::PerSecond(200));

    let producer = load(&ordered).start(&[&zms]).await;
    await_wide(&one, &ordered, "one").await;
    run_to_end(migrator(&deployment).start(ordered.topic(), MigrationOptions::to(cluster("three")))).await;
    await_wide(&three, &ordered, "three").await;
    restart_each_broker(&three, &ordered).await;
    producer.finish_without_failures().await;
    ordered.until_all_handled().await;

    let producer = load(&failing_over).start(&[&zms]).await;
    await_wide(&one, &failing_over, "one").await;
    one.kill();
    let forced = MigrationOptions::to(cluster("three")).mode(Mode::Forced);
    let failover = migrator(&deployment).start(failing_over.topic(), forced);
    await_handled(&failing_over, "three").await;
    producer.finish_without_failures().await;
    spawn_blocking(move || one.restart()).await.unwrap().unwrap();
    run_to_end(failover).await;
    failing_over.until_all_handled().await;
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    ordered.assert_holds();
    failing_over.assert_holds();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_widens_by_itself_and_returns_to_one_connection_under_a_quota() {
    let _heavy = HEAVY.lock().await;
    let start = || KafkaCluster::builder().round_trip(Duration::from_millis(20)).start().unwrap();
    let (shared, cluster) = spawn_blocking(move || (Shared::get(), start())).await.unwrap();
    let deployment = Deployment::on(shared.zookeeper(), &[("one", &cluster)]).await;
    let zms = deployment.open("throttled").await;
    let workload = Workload::start_unwatched(&deployment, 100, Check::CLEAN).await;
    let connections = || cluster.broker(0).proxy().unwrap().connections();

    let producer = workload.load("wide").keys(1000).pace(Pace::PerSecond(1000)).start(&[&zms]).await;
    eventually("the trial has ended", || producer.sent().acknowledged() >= 5000).await;
    eventually("the producer has eight connections", || connections() == 8).await;
    let limited = cluster.clone();
    spawn_blocking(move || limited.set_quota("throttled", Quota::ProducerByteRate(80_000)))
        .await
        .unwrap()
        .unwrap();
    eventually("the producer has one connection", || connections() == 1).await;
    producer.finish_without_failures().await;

    let _member = workload.member(&zms).await;
    workload.until_all_handled().await;
    zms.close(CLOSE_TIMEOUT).await.unwrap();
    workload.assert_holds();
}
