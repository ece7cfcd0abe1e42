//! Clients recover by themselves from outages and stalls, and only with their own cluster.

use std::time::{Duration, Instant};

use tokio::task::block_in_place;
use zms_integration_tests::{
    deployment::{Deployment, Workload},
    guarantees::Check,
    kafka::{PlainRecord, read_records, write_records},
    recorder::Recorder,
    services::{KafkaCluster, Shared},
    wait::{eventually, eventually_async},
};
use zms_sdk::{
    ClusterName, Message, Subscriber,
    admin::ClusterMeta,
    consumer::Health,
    migration::{MigrationOptions, Migrator},
    producer::ProducerOptions,
};

/// A rebalance that waits for a member's old id takes this long.
const SESSION: Duration = Duration::from_secs(20);
const RESUME_LIMIT: Duration = Duration::from_secs(10);

/// Registers `own` as the cluster `a`, with its id, beside the shared cluster `b`.
async fn deployment_on(own: &KafkaCluster) -> Deployment {
    let shared = block_in_place(Shared::get);
    let deployment = Deployment::on(shared.zookeeper(), &[("a", own), ("b", shared.b())]).await;
    let identify = |meta: &mut ClusterMeta| meta.kafka_id = Some(own.id().to_owned());
    deployment.admin().set_cluster(&ClusterName::new("a").unwrap(), identify).await.unwrap();
    deployment
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_resume_soon_after_an_outage_that_outlasts_their_sessions() {
    let cluster = block_in_place(|| KafkaCluster::start(1).unwrap());
    let deployment = deployment_on(&cluster).await;
    let topic = deployment.topic("outage", 2).await;
    let zms = deployment.open("service").await;
    let session = SESSION.as_millis().to_string();
    let mut members = Vec::new();
    for (name, value) in [
        ("partition.assignment.strategy", "cooperative-sticky"),
        ("partition.assignment.strategy", "range"),
        ("group.protocol", "consumer"),
    ] {
        let mut subscriber = zms.subscribe(deployment.group(&topic).await.as_str()).property(name, value);
        if value != "consumer" {
            subscriber = subscriber.property("session.timeout.ms", &session);
        }
        let recorder = Recorder::new();
        members.push((value, recorder.join(subscriber).await, recorder));
    }
    let send_and_handle = async |text: &'static str| {
        zms.send(topic.as_str(), Message::new(text)).await.unwrap();
        let sent = Instant::now();
        for (name, _, recorder) in &members {
            let is_handled = || recorder.count_where(|it| it.payload() == Some(text.as_bytes())) > 0;
            eventually(&format!("{name} has handled `{text}`"), is_handled).await;
            assert!(sent.elapsed() < RESUME_LIMIT, "{name} has resumed after {:?}", sent.elapsed());
        }
    };
    send_and_handle("before").await;

    for (text, hangs) in [("after a crash", false), ("after a hang", true)] {
        if hangs {
            cluster.pause().unwrap();
        } else {
            cluster.kill();
        }
        let began = Instant::now();
        eventually("the sessions have expired", || began.elapsed() > SESSION + Duration::from_secs(3)).await;
        for (name, member, _) in members.iter().filter(|(name, ..)| *name != "consumer") {
            assert_ne!(member.health(), Health::Healthy, "{name}, {text}");
        }
        cluster.kill();
        block_in_place(|| cluster.restart().unwrap());
        send_and_handle(text).await;
        eventually("all are healthy", || members.iter().all(|it| it.1.health() == Health::Healthy)).await;
    }
}

/// The controller fences a broker that has stalled, which then lists no brokers for a moment.
#[tokio::test(flavor = "multi_thread")]
async fn every_client_works_after_stalls_of_the_only_broker() {
    const STALL: Duration = Duration::from_secs(7);
    let cluster = block_in_place(|| KafkaCluster::start(1).unwrap());
    let deployment = deployment_on(&cluster).await;
    let workload = Workload::start(&deployment, 4, &[Check::NoLoss, Check::PartitionOrder]).await;
    let zms = deployment.open("service").await;
    let _member = workload.member_with(&zms, |subscriber: Subscriber| subscriber.workers(2)).await;
    let producer = workload.producer("steady", &zms).await;
    let migrator = Migrator::new(deployment.registry().clone());
    let to_b = MigrationOptions::to(ClusterName::new("b").unwrap());
    let can_migrate =
        async || Box::pin(migrator.preflight(workload.topic(), &to_b)).await.unwrap().can_begin();
    for _ in 0..3 {
        let handled = workload.handled().on("a");
        eventually("messages are handled", || workload.handled().on("a") > handled + 100).await;
        eventually_async("the migrator's clients work", can_migrate).await;
        cluster.pause().unwrap();
        let began = Instant::now();
        // The requests that wait meanwhile are the first that the broker answers.
        eventually_async("the broker has stalled", async || !can_migrate().await && began.elapsed() > STALL)
            .await;
        cluster.resume().unwrap();
    }
    eventually_async("the migrator's clients work", can_migrate).await;
    assert_eq!(producer.finish().await.failed, [""; 0]);
    workload.until_all_handled().await;
    workload.assert_holds();
}

#[tokio::test(flavor = "multi_thread")]
async fn running_clients_refuse_another_cluster_at_their_address() {
    let cluster = block_in_place(|| KafkaCluster::builder().proxied().start().unwrap());
    let deployment = deployment_on(&cluster).await;
    let other = Shared::get().b();
    let topic = deployment.topic("reused", 1).await;
    let options = ProducerOptions::new().property("message.timeout.ms", "12000");
    let zms = deployment.builder("service").producer(options).connect().await.unwrap();
    let recorder = Recorder::new();
    let member = recorder.join(zms.subscribe(deployment.group(&topic).await.as_str())).await;
    zms.send(topic.as_str(), Message::new("before")).await.unwrap();
    recorder.at_least(1).await;
    let foreign = vec![PlainRecord::text("key", "foreign"); 3];
    block_in_place(|| write_records(other, topic.as_str(), 0, &foreign));

    let proxy = cluster.broker(0).proxy().unwrap();
    proxy.redirect(&other.direct_bootstrap());
    let error = zms.send(topic.as_str(), Message::new("misdirected")).await.unwrap_err().to_string();
    assert!(error.contains(other.id()), "{error}");
    eventually("the member names the cause", || format!("{:?}", member.health()).contains(other.id())).await;
    assert_eq!(block_in_place(|| read_records(other, topic.as_str(), 0)), foreign);

    proxy.redirect_back();
    zms.send(topic.as_str(), Message::new("after")).await.unwrap();
    let handled = recorder.at_least(2).await;
    let payloads: Vec<_> = handled.iter().filter_map(|delivery| delivery.payload()).collect();
    assert_eq!(payloads, [b"before".as_slice(), b"after"]);
}
