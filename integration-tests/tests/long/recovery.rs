//! Clients recover by themselves from outages and stalls, and only with their own cluster.

use std::time::{Duration, Instant};

use tokio::task::block_in_place;
use zms_integration_tests::{
    deployment::{Deployment, Workload},
    guarantees::Check,
    kafka::{PlainRecord, read_records, write_records},
    recorder::Recorder,
    services::{KafkaCluster, Shared},
    wait::{TIMEOUT, await_that, block_on, eventually, eventually_async},
};
use zms_sdk::{
    ClusterName, GroupName, Message, Subscriber, Zms,
    admin::ClusterMeta,
    migration::MigrationOptions,
    producer::ProducerOptions,
    status::{Health, PauseReason},
};
use zms_sdk_client::engine::{CommittedOffset, Engine as _, EngineError, Engines};
use zms_sdk_operator::migration::Migrator;

/// A rebalance that waits for a member's old id takes this long.
const SESSION: Duration = Duration::from_secs(20);
const RESUME_LIMIT: Duration = Duration::from_secs(10);
/// Long enough for the controller to fence a broker.
const STALL: Duration = Duration::from_secs(7);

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
    let cluster = block_in_place(|| KafkaCluster::builder().fences_stalls().start().unwrap());
    let deployment = deployment_on(&cluster).await;
    let topic = deployment.add_topic("outage", 2).await;
    let zms = deployment.open("service").await;
    let session = SESSION.as_millis().to_string();
    let mut members = Vec::new();
    for (name, value) in [
        ("partition.assignment.strategy", "cooperative-sticky"),
        ("partition.assignment.strategy", "range"),
        ("group.protocol", "consumer"),
    ] {
        let mut subscriber = zms.subscribe(deployment.add_group(&topic).await.as_str()).property(name, value);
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
    let cluster = block_in_place(|| KafkaCluster::builder().fences_stalls().start().unwrap());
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

/// Each of these lookups keeps an admin client of its own.
#[test]
fn barriers_manual_switches_and_alerts_continue_after_a_stall() {
    let cluster = KafkaCluster::builder().fences_stalls().start().unwrap();
    let fixture = Deployment::new(&cluster, Shared::get().b(), "");
    fixture.done("topic create $T-moved --partitions 1 --cluster a --register");
    fixture.done("topic create $T-moved --partitions 1 --cluster b");
    let builder = Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot();
    let zms = block_on(builder.connect()).unwrap();
    let [grown, moved] = ["$T", "$T-moved"].map(|name| {
        fixture.done(&format!("group add {name} --topic {name}"));
        let recorder = Recorder::new();
        let member = block_on(recorder.join(zms.subscribe(&fixture.expand(name))));
        member.pause_partitions(&[0]);
        await_that("the first partition is paused", || {
            member.inspect().partitions.iter().any(|it| it.paused == Some(PauseReason::Requested))
        });
        fixture.done(&format!("produce {name} 0 --partition 0"));
        (member, recorder)
    });
    fixture.done("topic grow $T --partitions 3");
    fixture.done("produce $T 1 --partition 2");
    await_that("the new partition waits at the barrier", || {
        grown.0.inspect().partitions.iter().any(|it| it.paused == Some(PauseReason::Barrier))
    });
    fixture.done("topic set $T-moved --cluster b --force");
    fixture.done("group set $T-moved --cluster b");
    fixture.done("produce $T-moved 1");
    let mut watch = fixture.background("watch --every 500ms --rule lag($T)>0 -o json");
    let mut alerts = watch.stdout_lines();
    alerts.await_containing("firing");

    cluster.pause().unwrap();
    let began = Instant::now();
    await_that("the broker has stalled", || began.elapsed() > STALL);
    cluster.resume().unwrap();
    for (member, recorder) in [&grown, &moved] {
        member.resume_partitions(&[0]);
        await_that("both messages are handled", || recorder.count() >= 2);
        assert_eq!(recorder.numbers(), [0, 1]);
    }
    alerts.await_containing("resolved");
    block_on(zms.close(TIMEOUT)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_client_neither_reads_nor_changes_another_cluster_at_its_address() {
    const SHORT: Duration = Duration::from_secs(5);
    let cluster = block_in_place(|| KafkaCluster::builder().proxied().start().unwrap());
    let deployment = deployment_on(&cluster).await;
    let other = Shared::get().b();
    let topic = deployment.add_topic("reused", 1).await;
    let group = GroupName::new(Shared::unique("group")).unwrap();
    let engines = Engines::default();
    let open = async |name: &str| {
        let name = ClusterName::new(name).unwrap();
        let spec = engines.resolve(&name, &deployment.admin().cluster(&name).await.unwrap()).unwrap();
        engines.open_admin(&spec).unwrap()
    };
    let [own, foreign] = [open("a").await, open("b").await];
    block_in_place(|| {
        write_records(other, topic.as_str(), 0, &[PlainRecord::text("key", "foreign")]);
        assert_eq!(foreign.committed(&group, &topic, TIMEOUT).unwrap(), []);
        own.topic(&topic, TIMEOUT).unwrap();

        let proxy = cluster.broker(0).proxy().unwrap();
        proxy.redirect(&other.direct_bootstrap());
        let offsets = [CommittedOffset { partition: 0, offset: 1, metadata: String::new() }];
        let results = [
            own.set_positions(&group, &topic, &offsets, SHORT),
            own.members(&group, &topic, SHORT).map(drop),
            own.has_messages(&topic, (0, 0..1), SHORT).map(drop),
        ];
        let names_cause = |error: &EngineError| error.reason.contains(other.id());
        assert!(results.iter().all(|result| result.as_ref().is_err_and(names_cause)), "{results:?}");
        assert_eq!(foreign.committed(&group, &topic, TIMEOUT).unwrap(), []);

        proxy.redirect_back();
        own.set_positions(&group, &topic, &offsets, TIMEOUT).unwrap();
        assert_eq!(own.committed(&group, &topic, TIMEOUT).unwrap(), offsets);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn running_clients_refuse_another_cluster_at_their_address() {
    let cluster = block_in_place(|| KafkaCluster::builder().proxied().start().unwrap());
    let deployment = deployment_on(&cluster).await;
    let other = Shared::get().b();
    let topic = deployment.add_topic("reused", 1).await;
    let options = ProducerOptions::new().property("message.timeout.ms", "12000");
    let zms = deployment.builder("service").producer(options).connect().await.unwrap();
    let recorder = Recorder::new();
    let member = recorder.join(zms.subscribe(deployment.add_group(&topic).await.as_str())).await;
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
