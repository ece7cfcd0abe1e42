//! Migrations and failovers beside clients that die, restart or lack a network path.

use std::{
    io::Write as _,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use rdkafka::producer::{FutureProducer, FutureRecord};
use rustix::process::Signal;
use zms_core::migration::{Phase, Record};
use zms_integration_tests::{
    cli::{Background, Operator, Repeating, Server, assert_contains},
    deployment::Deployment,
    kafka::{client, read_topic},
    migration::{Sickness, migrate_fleet},
    proxy::Proxy,
    services::{KafkaCluster, Shared},
    wait::{TIMEOUT, await_that, block_on},
};

fn proxied() -> KafkaCluster {
    KafkaCluster::builder().proxied().start().unwrap()
}

/// Registers the clusters by the addresses of their proxies, and creates the topic.
fn behind_proxies<'a>(source: &'a KafkaCluster, target: &'a KafkaCluster) -> Deployment {
    let deployment = Deployment::between(Operator::new(), source, target);
    deployment.done(&format!("cluster add a --bootstrap {}", source.bootstrap()));
    deployment.done(&format!("cluster add b --bootstrap {}", target.bootstrap()));
    deployment.create(source, "--cluster a --register");
    deployment
}

/// Starts a producer that sends ten messages a second.
fn producer(deployment: &Deployment) -> (Background, Repeating) {
    let mut command = deployment.operator.command(&["produce", &deployment.topic]);
    let mut producer =
        Background::start(command.stdin(Stdio::piped()).env("RUST_LOG", "zms_sdk_client::routing=warn"));
    let mut input = producer.input();
    let traffic = Repeating::every(Duration::from_millis(100), move || drop(input.write_all(b"1\n")));
    await_that("the producer sends", || stored(deployment, deployment.source()) > 0);
    (producer, traffic)
}

fn stored(deployment: &Deployment, cluster: &KafkaCluster) -> usize {
    read_topic(cluster, &deployment.topic).values().map(Vec::len).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_sick_producer_pauses_the_others() {
    let [a, b] = tokio::task::block_in_place(|| [proxied(), proxied()]);
    let program = Path::new(env!("CARGO_BIN_EXE_migrations"));
    let report = migrate_fleet(program, [&a, &b], 4, 40, &Sickness::ALL.map(Some)).await;
    println!("{report}");
    report.verdict().unwrap();
    assert_eq!(report.failed.count + report.unknown.count, 0, "{report}");
}

#[test]
fn a_migration_names_a_producer_that_is_cut_off_and_ends_when_that_is_stopped() {
    let source = proxied();
    let deployment = behind_proxies(&source, Shared::get().b());
    let (mut sick, _traffic) = producer(&deployment);
    source.broker(0).proxy().unwrap().refuse(sick.pid());
    let migration = deployment.start("");
    await_that("the status has the remedy", || {
        let status = deployment.done("migrate status $T");
        ["has a send in flight for", "stop that instance", "delayed by zmsctl at"]
            .iter()
            .all(|it| status.contains(it))
    });
    let status = deployment.status();
    assert_eq!((&status["round"], &status["clients"][0]["answer"]), (&0.into(), &"awaited".into()));
    sick.kill();
    assert_contains(&migration.wait().expect(0).stdout, "delayed by         zmsctl at");
    assert_contains(&deployment.done("migrate history $T"), "zmsctl at");
}

#[test]
fn a_producer_that_has_lost_the_registry_causes_one_pause_and_is_then_awaited_without_any() {
    let deployment = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let _healthy = producer(&deployment);
    deployment.register("/zms/topic/$T/lost", r#"{"proto":5,"role":"producer"}"#);
    let migration = deployment.start("");
    deployment.await_status(|status| status["phase"] == "prepare");
    // To the coordinator, a producer whose session has expired is like one without the SDK.
    let lost: FutureProducer = client(deployment.source()).create().unwrap();
    let topic = deployment.topic.clone();
    let traffic = Repeating::every(Duration::from_millis(5), move || {
        lost.send_result(FutureRecord::to(&topic).key("lost").payload("1")).unwrap();
    });
    deployment.unregister("/zms/topic/$T/lost");
    let record = || {
        Record::parse("record", deployment.node("/zms/migration/$T").unwrap().as_bytes()).unwrap().unwrap()
    };
    await_that("an attempt has failed", || record().attempts() > 0 && record().phase == Phase::Prepare);
    let failed = record();
    await_that("three further checks have begun", || record().round >= failed.round + 3);
    assert_eq!(record().attempts(), failed.attempts());

    drop(traffic);
    assert_contains(&migration.wait().expect(0).stderr, "stop that producer");
}

/// Restarts a member every 1.4 s during `prepare`, and returns how long that phase lasts afterwards.
fn prepare_after_restarts(target: &KafkaCluster, signal: Signal, restarting: usize) -> Duration {
    let deployment = Deployment::new(Shared::get().a(), target, "");
    deployment.done("group add $T --topic $T");
    let mut members: Vec<_> = (0..3).map(|_| deployment.consume(&deployment.topic)).collect();
    deployment.register("/zms/topic/$T/late", r#"{"proto":5,"role":"producer"}"#);
    let _migration = deployment.start("");
    let is_preparing = || deployment.node("/zms/migration/$T").is_some_and(|it| it.contains("prepare"));
    await_that("the migration has started", is_preparing);
    let mut ending = Vec::new();
    for turn in 0..14 {
        let due = Instant::now() + Duration::from_millis(1400);
        let member = &mut members[turn % restarting];
        member.signal(signal);
        ending.push(std::mem::replace(member, deployment.background("consume $T")));
        await_that("the next restart is due", || Instant::now() >= due);
    }
    deployment.unregister("/zms/topic/$T/late");
    let settled = Instant::now();
    await_that("the members have joined the target", || !is_preparing());
    settled.elapsed()
}

#[test]
fn restarting_consumers_do_not_hold_a_migration_for_a_session() {
    let target =
        KafkaCluster::builder().property("group.initial.rebalance.delay.ms", "3000").start().unwrap();
    for (signal, restarting) in [(Signal::TERM, 3), (Signal::KILL, 1)] {
        let took = prepare_after_restarts(&target, signal, restarting);
        println!("{signal:?}: {took:?}");
        assert!(took < Duration::from_secs(45), "{signal:?}: {took:?}");
    }
}

#[test]
fn a_new_member_joins_a_target_that_refuses_short_sessions() {
    let target = KafkaCluster::builder().property("group.min.session.timeout.ms", "20000").start().unwrap();
    let deployment = Deployment::new(Shared::get().a(), &target, "");
    deployment.done("group add $T --topic $T");
    let _member = deployment.consume(&deployment.topic);
    deployment.migrate("").expect(0);
}

/// Waits until the page shows the topic in `state`, with `words` in the reason. Returns the reason.
fn await_state(server: &Server, state: &str, words: &str) -> String {
    let reason =
        |page: &serde_json::Value| page["rows"][0]["failoverReason"].as_str().unwrap_or("").to_owned();
    reason(&server.await_json("/api/topics", |page| {
        page["rows"][0]["failover"] == state && reason(page).contains(words)
    }))
}

#[test]
fn a_topic_does_not_fail_over_while_its_producer_cannot_reach_the_standby() {
    let [source, standby] = [proxied(), proxied()];
    let firewall = standby.broker(0).proxy().unwrap();
    let deployment = behind_proxies(&source, &standby);
    // The bootstrap server is open to everyone, but not the address that the broker advertises.
    let bootstrap = Proxy::start(firewall.port()).unwrap();
    deployment.done(&format!("cluster set b --force --bootstrap {}", bootstrap.address()));
    deployment.done("group add $T --topic $T");
    let member = deployment.consume(&deployment.topic);
    let (producer, _traffic) = producer(&deployment);
    firewall.refuse(member.pid());
    firewall.refuse(producer.pid());
    deployment.done("topic set $T --standby b");
    let server = Server::start(&deployment.operator);
    await_state(&server, "unprotected", &deployment.expand("of group $T, producer zmsctl at"));
    await_state(&server, "unprotected", "cannot reach the standby");
    assert_contains(&deployment.done("topic show $T --wait 60s"), "cannot reach the standby");
    assert_contains(
        &deployment.run("doctor --topic $T -o json --wait 60s").stdout,
        "cannot reach the standby",
    );

    source.kill();
    await_state(&server, "waiting", "cannot reach the standby");
    assert!(!deployment.node("/zms/migration/$T").unwrap_or_default().contains("forced"));
    firewall.admit(producer.pid());
    await_state(&server, "draining", "");
}

#[test]
fn a_trial_uses_the_credentials_of_the_client_and_leaves_no_connection() {
    let standby = KafkaCluster::builder().authorizer().proxied().start().unwrap();
    let deployment = Deployment::between(Operator::new(), Shared::get().a(), &standby);
    deployment.done(&format!("cluster add a --bootstrap {}", deployment.source().bootstrap()));
    standby.acls().add(&deployment.expand("allow $U Describe topic $T"));
    standby.create_topic(&deployment.topic, 2).unwrap();
    deployment.operator.add_cluster_as(deployment.user(), "b", &standby);
    deployment.create(deployment.source(), "--cluster a");
    let entry = deployment.expand("/zms/topic/$T");
    deployment.operator.create_nodes(&[(&entry, r#"{"schema":1,"cluster":"a","standbyCluster":"b"}"#)]);
    let _producer = producer(&deployment);
    let await_result = |result: &str| {
        await_that(result, || {
            let names = block_on(deployment.registry().children(&entry)).unwrap().unwrap();
            deployment.node(&format!("{entry}/{}", names[0])).unwrap().contains(result)
        });
    };
    await_result("denied");
    standby.acls().add(&deployment.expand("allow $U Write topic $T"));
    await_result("usable");
    await_that("the trial's client has closed", || standby.broker(0).proxy().unwrap().connections() == 0);
}

#[test]
fn a_standby_behind_the_acl_fence_passes_the_trial() {
    let former = KafkaCluster::builder().authorizer().start().unwrap();
    let deployment = Deployment::between(Operator::new(), &former, Shared::get().b());
    for resource in ["topic *", "group *", "cluster kafka-cluster"] {
        former.acls().add(&deployment.expand(&format!("allow $U All {resource}")));
    }
    deployment.operator.add_cluster_as(deployment.user(), "a", &former);
    deployment.done(&format!("cluster add b --bootstrap {}", deployment.target().bootstrap()));
    deployment.create(&former, "--cluster a --register");
    deployment.done("group add $T --topic $T");
    let _member = deployment.consume(&deployment.topic);
    let _producer = producer(&deployment);
    deployment.migrate("--fence acl").expect(0);
    deployment.done("topic set $T --standby a");
    // The cool-down after the migration alone lasts as long as the usual wait.
    let server = Server::start(&deployment.operator);
    server.await_json_within("/api/topics", 2 * TIMEOUT, |page| page["rows"][0]["failover"] == "protected");
}

#[test]
fn the_printed_command_undoes_a_failover_that_nobody_could_follow() {
    let [source, standby] = [proxied(), proxied()];
    let deployment = behind_proxies(&source, &standby);
    deployment.done("group add $T --topic $T");
    // The producer ends at its first failed send.
    deployment.done("topic set $T --producer delivery.timeout.ms=300000");
    let member = deployment.consume(&deployment.topic);
    let (producer, traffic) = producer(&deployment);
    let server = Server::start(&deployment.operator);
    deployment.done("topic set $T --standby b");
    await_state(&server, "protected", "");

    for client in [&member, &producer] {
        standby.broker(0).proxy().unwrap().refuse(client.pid());
    }
    source.broker(0).proxy().unwrap().cut();
    let reason = await_state(&server, "draining", "most producers cannot send to cluster b");
    source.broker(0).proxy().unwrap().restore().unwrap();
    let returned = Instant::now();
    deployment.await_status(|status| status["phase"] == "idle");
    let before = stored(&deployment, &source);
    let undone = deployment.paste(&reason);
    println!("{undone:?}\nthe topic is back after {:?}", returned.elapsed());
    undone.expect(0);
    await_that("sends succeed again", || stored(&deployment, &source) > before);

    drop(traffic);
    let sent = producer.wait().expect(0).stdout.lines().count();
    assert!(stored(&deployment, &source) >= sent);
    await_that("the group has handled every message", || {
        let lag = deployment.run("group lag $T -o json").expect(0).json();
        lag.as_array().unwrap().iter().all(|partition| partition["lag"] == 0)
    });
}
