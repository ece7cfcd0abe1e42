//! Brokers, name servers and members that are killed.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use rustix::process::Signal;
use zms_core::migration::failover::Writes;
use zms_integration_tests::{
    deployment::{Pace, Workload},
    guarantees::Check,
    recorder::Recorder,
    services::{KafkaCluster, RocketMqCluster, RocketMqVersion, Shared},
    wait::{TIMEOUT, await_that, eventually, within_limit},
};
use zms_sdk::{
    Message,
    producer::{FailureKind, SendOutcome},
};
use zms_sdk_client::engine::migration::MigrationEngine;

use crate::site::{Site, join, numbered, on_each_version, prepare, shared, spec_of};

#[test]
fn nothing_acknowledged_is_lost_when_a_broker_or_the_name_server_is_killed() {
    on_each_version(|version| {
        let cluster = RocketMqCluster::builder(version).brokers(2).start().unwrap();
        let site = Site::on(&cluster);
        // A key waits for its broker. Redeliveries are allowed.
        let workload = Workload::named(&[&site.name], &site.name, &[Check::NoLoss, Check::FixedPartition]);
        site.serve(async |zms| {
            let member = workload.member_with(zms, |it| it.commit_interval(Duration::from_millis(100)));
            let _subscription = within_limit(TIMEOUT * 2, "the group is joined", member).await;
            let pace = Pace::Pipelined { in_flight: 4, pause: Duration::from_millis(20) };
            let producer = workload.load("steady").pace(pace).start(&[zms]).await;
            let progress = async || {
                let before = workload.recorder().count();
                producer.until_progress(13).await;
                workload.recorder().at_least(before + 200).await;
            };
            progress().await;
            cluster.brokers()[0].kill();
            let info = || site.admin.topic(&site.topic(), TIMEOUT).unwrap().unwrap();
            eventually("the name server drops the broker", || info().leaderless == [0, 1, 2]).await;
            assert_eq!(info().partitions, 6);
            let mut keyless = join_all((0..50).map(|_| zms.send(&site.name, Message::new("0")))).await;
            keyless.extend(zms.send_batch(&site.name, vec![Message::new("0"); 64]).await);
            for result in keyless {
                assert!(
                    result
                        .as_ref()
                        .map_or_else(|it| it.outcome() != SendOutcome::NotSent, |it| it.partition >= 3),
                    "{result:?}"
                );
            }
            tokio::task::block_in_place(|| cluster.brokers()[0].restart().unwrap());
            progress().await;
            cluster.name_server().kill();
            progress().await;
            tokio::task::block_in_place(|| cluster.name_server().restart().unwrap());
            progress().await;
            producer.finish().await;
            workload.until_all_handled().await;
            workload.guarantees().assert_holds();
        });
    });
}

/// Kills the topic's cluster while it has a backlog, expects sends to reach the standby, and restarts the cluster.
fn assert_fails_over(site: &Site, (broker, standby): (&str, &str), kill: impl Fn(), restart: impl Fn()) {
    let operator = &site.operator;
    let name = &site.name;
    let handled = Recorder::new();
    operator.done(&["cluster", "add", "s", "--broker", broker, "--bootstrap", standby]);
    operator.done(&["topic", "set", name, "--producer", "deliveryTimeout=120s"]);
    operator.done(&["topic", "set", name, "--standby", "s", "--wait", "60s"]);
    let _controller = operator.background(&["serve", "--listen", "127.0.0.1:0", "--wait", "60s"]);
    site.serve(async |zms| {
        site.send(zms, 0..100).await;
        eventually("the producer has proved the standby", || {
            let shown = tokio::task::block_in_place(|| {
                operator.json(&["topic", "show", name, "-o", "json", "--wait", "60s"])
            });
            shown["failover"] == "protected"
        })
        .await;
        kill();
        // This one may be written to the connection before the client sees it close.
        if let Err(error) = zms.send(name, numbered(1000)).await {
            assert_eq!(error.outcome(), SendOutcome::Unknown, "{error}");
        }
        assert!(site.send(zms, 100..200).await.iter().all(|receipt| receipt.cluster.as_str() == "s"));
        let _subscription = join(&handled, zms.subscribe(name)).await;
        handled.at_least(100).await;
        tokio::task::block_in_place(restart);
        let is_complete =
            || (0..200).collect::<BTreeSet<_>>().is_subset(&handled.numbers().into_iter().collect());
        eventually("every acknowledged message is handled", is_complete).await;
    });
}

#[test]
fn a_topic_fails_over_to_kafka_and_its_backlog_is_handled_later() {
    on_each_version(|version| {
        let source = RocketMqCluster::builder(version).start().unwrap();
        let (broker, standby) = (&source.brokers()[0], Shared::get().a().bootstrap());
        assert_fails_over(
            &Site::on(&source),
            ("kafka", &standby),
            || broker.kill(),
            || broker.restart().unwrap(),
        );
    });
}

#[test]
fn a_topic_fails_over_from_kafka_and_its_backlog_is_handled_later() {
    prepare();
    // A standby must accept messages as large as the source does.
    let source = KafkaCluster::builder().property("message.max.bytes", "65536").start().unwrap();
    let standby = shared(RocketMqVersion::tested()[0]).bootstrap();
    let site = Site::new("kafka", &source.bootstrap());
    assert_fails_over(&site, ("rocketmq", &standby), || source.kill(), || source.restart().unwrap());
}

#[test]
fn a_cluster_is_up_while_a_master_responds() {
    prepare();
    let cluster = RocketMqCluster::builder(RocketMqVersion::tested()[0]).brokers(2).start().unwrap();
    let (engines, spec) = spec_of(&Site::on(&cluster).operator, "r");
    let client = engines.open_for_moves(&spec).unwrap();
    assert_eq!(client.ping(TIMEOUT).unwrap(), Some(()));
    cluster.name_server().kill();
    cluster.brokers()[0].kill();
    assert_eq!(client.ping(TIMEOUT).unwrap(), Some(()));
    cluster.brokers()[1].kill();
    assert_eq!(client.ping(TIMEOUT).unwrap_err().kind, FailureKind::Unreachable);
}

#[test]
fn a_topic_accepts_writes_only_while_each_of_its_masters_responds() {
    prepare();
    let cluster = RocketMqCluster::builder(RocketMqVersion::tested()[0]).brokers(2).start().unwrap();
    let site = Site::on(&cluster);
    let (engines, spec) = spec_of(&site.operator, "r");
    let client = engines.open_for_moves(&spec).unwrap();
    let writes = || {
        let survey = client.survey(&[(site.topic(), 1)].into(), TIMEOUT).unwrap().unwrap();
        survey.writes.get(&site.topic()).copied()
    };
    await_that("both masters accept writes", || writes() == Some(Writes::Accepted));
    cluster.brokers()[1].pause().unwrap();
    assert_ne!(writes(), Some(Writes::Accepted));
    await_that("the writes are interrupted", || writes() == Some(Writes::Interrupted));
    cluster.brokers()[1].resume().unwrap();
    await_that("both masters accept writes again", || writes() == Some(Writes::Accepted));
}

#[test]
fn a_killed_members_queues_are_taken_over_when_its_locks_expire() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        let handled = Recorder::new();
        let mut member = site.operator.background(&["consume", &site.name]);
        await_that("the member starts", || {
            site.admin.committed(&site.group(), &site.topic(), TIMEOUT).unwrap().len() == 6
        });
        // It cannot commit these, so all of them must be handled by its successor.
        member.signal(Signal::STOP);
        site.serve(async |zms| {
            site.send(zms, 0..500).await;
            member.signal(Signal::KILL);
            let _subscription = join(&handled, zms.subscribe(&site.name)).await;
            handled.at_least(500).await;
        });
        handled.assert_once(0..500);
        handled.assert_ordered();
    });
}
