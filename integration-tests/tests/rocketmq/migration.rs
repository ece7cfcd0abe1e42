//! Migrations between `RocketMQ` clusters, and between the engines.

use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{assert_contains, check},
    recorder::Recorder,
    services::{RocketMqCluster, RocketMqVersion, Shared},
    wait::{TIMEOUT, await_that, eventually},
};
use zms_sdk::migration::Mode;

use crate::site::{
    Site, add_rocketmq, join, migrate, migrate_in, numbered, on_each_version, prepare, send_with_properties,
    shared,
};

/// Sends to the first queue as a client does that ignores both the registry and the topic's permission.
fn send_directly(cluster: &RocketMqCluster, topic: &str, number: usize) -> Value {
    send_with_properties(cluster, topic, number, "")
}

#[test]
fn stray_and_delayed_messages_are_consumed_before_the_source_is_sealed() {
    prepare();
    let versions = RocketMqVersion::tested();
    for (index, version) in versions.iter().enumerate().filter(|_| versions.len() > 1) {
        let (source, target) = (shared(*version), shared(versions[(index + 1) % versions.len()]));
        let site = Site::on(source);
        let handled = Recorder::new();
        add_rocketmq(&site.operator, "s", target);
        site.serve(async |zms| {
            let _subscription = join(&handled, zms.subscribe(&site.name)).await;
            site.send(zms, 0..100).await;
            zms.send(&site.name, numbered(100).delay_level(3)).await.unwrap();
            let line = format!(
                "topic migrate {} --to s --replica-lag 1s --linger 1s --accept-smaller-message-limit",
                site.name
            );
            let migration = site.operator.background(&line.split(' ').collect::<Vec<_>>());
            let is_read_only = || {
                let route = source.name_server().request(105, &json!({ "topic": site.name }), &[]).unwrap().1;
                route.contains("\"perm\":4")
            };
            eventually("the source is read-only", is_read_only).await;
            // Either the brokers reject it, or the group handles it.
            let is_stored = send_directly(source, &site.name, 101)["code"] == 0;
            tokio::task::block_in_place(|| migration.wait().expect(0));
            handled.assert_once(0..101 + usize::from(is_stored));
            assert_ne!(send_directly(source, &site.name, 0)["code"], 0, "the source is sealed");

            assert_eq!(site.send(zms, 200..300).await[0].cluster.as_str(), "s");
            tokio::task::block_in_place(|| migrate(&site.operator, &site.topic(), "r"));
            assert_eq!(site.send(zms, 300..400).await[0].cluster.as_str(), "r");
            handled.at_least(301 + usize::from(is_stored)).await;
            handled.assert_once((0..101 + usize::from(is_stored)).chain(200..400));
        });
    }
}

#[test]
fn a_new_group_waits_for_a_sealed_copy_and_a_reader_that_has_finished_it_does_not() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        let (operator, name, late) = (&site.operator, &site.name, &format!("{}-late", site.name));
        operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
        let (member, alone, newcomer) = (Recorder::new(), Recorder::new(), Recorder::new());
        site.serve(async |zms| {
            let _member = join(&member, zms.subscribe(name)).await;
            let _reader = join(&alone, zms.standalone(name)).await;
            site.send(zms, 0..20).await;
            alone.at_least(20).await;
            tokio::task::block_in_place(|| migrate(operator, &site.topic(), "a"));
            site.send(zms, 20..25).await;
            alone.at_least(25).await;

            operator.done(&["group", "add", late, "--topic", name]);
            let reset = operator.run(&["group", "reset-offsets", late, "--to", "-1h"]);
            assert_contains(&reset.expect(5).stderr, "topic reopen");
            let subscription = newcomer.attach_blocking(zms.subscribe(late)).await;
            let names_remedy = || format!("{:?}", subscription.health()).contains("topic reopen");
            eventually("the health names the remedy", names_remedy).await;
            assert_contains(&operator.run(&["group", "lag", late]).stderr, "total lag 25");
            assert_eq!(newcomer.count(), 0);
            operator.done(&["topic", "reopen", name, "--cluster", "r"]);
            newcomer.at_least(25).await;
        });
        for handled in [member, alone, newcomer] {
            handled.assert_once(0..25);
            handled.assert_ordered();
        }
        operator.done(&["topic", "retire", name, "--cluster", "r", "--accept-auto-creation", "--yes"]);
    });
}

#[test]
fn timer_messages_are_awaited_until_the_operator_leaves_them_behind() {
    prepare();
    if !RocketMqVersion::tested().contains(&RocketMqVersion::Current) {
        return;
    }
    let source = RocketMqCluster::builder(RocketMqVersion::Current)
        .setting("timerWheelEnable", "true")
        .start()
        .unwrap();
    let site = Site::on(&source);
    let handled = Recorder::new();
    let (operator, name) = (&site.operator, &site.name);
    operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
    site.serve(async |zms| {
        let _subscription = join(&handled, zms.subscribe(name)).await;
        for (number, seconds) in [(0, 15), (1, 3600)] {
            let timer = format!("TIMER_DELAY_SEC\u{1}{seconds}\u{2}");
            assert_eq!(send_with_properties(&source, name, number, &timer)["code"], 0);
        }
        // If the first timer expires during the checks, it looks like an unregistered producer.
        let line =
            format!("topic migrate {name} --to a --replica-lag 1s --linger 1s --accept-stranded-producers");
        let migration = operator.background(&line.split(' ').collect::<Vec<_>>());
        handled.at_least(1).await;
        tokio::task::block_in_place(|| {
            await_that("the migration waits for the second timer", || {
                operator.run(&["migrate", "status", name]).stdout.contains("the timer wheel of broker-a")
            });
            operator.done(&["migrate", "finish", name, "--accept-stragglers"]);
            migration.wait().expect(0);
        });
        assert_eq!(site.send(zms, 2..3).await[0].cluster.as_str(), "a");
        handled.at_least(2).await;
    });
    handled.assert_once([0, 2]);
}

#[test]
fn the_rocksdb_timer_holds_up_a_migration_only_until_it_has_delivered_the_topics_messages() {
    prepare();
    let builder = RocketMqCluster::builder(RocketMqVersion::Current);
    let settings = ["timerWheelEnable", "timerRocksDBEnable", "timerStopEnqueue"];
    let source =
        settings.into_iter().fold(builder, |builder, name| builder.setting(name, "true")).start().unwrap();
    let site = Site::on(&source);
    let handled = Recorder::new();
    let (operator, name) = (&site.operator, &site.name);
    operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
    site.create("other", 1);
    let start = |topic: &str| {
        let line = format!("topic migrate {topic} --to a --replica-lag 1s --linger 1s");
        operator.background(&line.split(' ').collect::<Vec<_>>())
    };
    site.serve(async |zms| {
        let _subscription = join(&handled, zms.subscribe(name)).await;
        let in_seconds = |seconds| SystemTime::now() + Duration::from_secs(seconds);
        // In each topic, the last message that is sent is not the last one that is due.
        for (topic, number, seconds) in [("other", 8, 3600), ("other", 9, 3), (name, 0, 30), (name, 1, 3)] {
            zms.send(topic, numbered(number).deliver_at(in_seconds(seconds))).await.unwrap();
        }
        handled.at_least(1).await;
        tokio::task::block_in_place(|| {
            let (migration, held_up) = (start(name), start("other"));
            migration.wait_within(TIMEOUT * 2).expect(0);
            handled.assert_once(0..2);
            await_that("the other migration waits for its timer", || {
                operator
                    .run(&["migrate", "status", "other"])
                    .stdout
                    .contains("1 message in the timer of broker-a")
            });
            operator.done(&["migrate", "finish", "other", "--accept-stragglers"]);
            held_up.wait().expect(0);
        });
    });
}

#[test]
fn doctor_finds_the_records_of_a_broker_that_returns_after_its_removal() {
    prepare();
    let source = RocketMqCluster::builder(RocketMqVersion::tested()[0]).brokers(2).start().unwrap();
    let site = Site::on(&source);
    let (operator, name) = (&site.operator, &site.name);
    operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
    operator.done(&["produce", name, "--partition", "5", "left", "--count", "3"]);
    source.brokers()[1].kill();
    await_that("the name server drops the broker", || {
        site.admin.topic(&site.topic(), TIMEOUT).unwrap().unwrap().leaderless == [3, 4, 5]
    });
    let plan = operator.run_line(&format!("topic migrate {name} --to a --plan"));
    assert_ne!(plan.code, 0, "{plan:?}");
    await_that("a tail reports that it cannot start", || {
        operator.run_line(&format!("topic tail {name} --timeout 3s")).code == 8
    });

    operator.done(&["cluster", "forget-broker", "r", "broker-b"]);
    migrate(operator, &site.topic(), "a");

    source.brokers()[1].restart().unwrap();
    await_that("the name server lists the broker's queues", || {
        site.admin.topic(&site.topic(), TIMEOUT).unwrap().unwrap().partitions == 6
    });
    let doctor = operator.run(&["doctor", "--topic", name]);
    assert_contains(&doctor.stdout, &format!("has 3 unread records of topic {name} on cluster r"));
}

#[test]
fn a_seal_is_lifted_by_a_strict_return_and_by_reopen() {
    prepare();
    let site = Site::on(shared(RocketMqVersion::tested()[0]));
    let handled = Recorder::new();
    let (operator, name) = (&site.operator, &site.name);
    operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
    site.serve(async |zms| {
        let _subscription = join(&handled, zms.subscribe(name)).await;
        site.send(zms, 0..100).await;
        for (mode, to, first) in
            [(Mode::Ordered, "a", 100), (Mode::Strict, "r", 200), (Mode::Ordered, "a", 300)]
        {
            tokio::task::block_in_place(|| migrate_in(mode, operator, &site.topic(), to));
            assert_eq!(site.send(zms, first..first + 100).await[0].cluster.as_str(), to);
        }
        handled.at_least(400).await;
        handled.assert_once(0..400);
        handled.assert_ordered();
    });
    operator.done(&["topic", "set", name, "--cluster", "r", "--force"]);
    let doctor = operator.run(&["doctor", "--topic", name]);
    assert!(doctor.stdout.contains("the seal fence is in place"), "{doctor:?}");
    operator.done(&["topic", "reopen", name, "--cluster", "r"]);
    site.serve(async |zms| assert_eq!(site.send(zms, 0..1).await[0].cluster.as_str(), "r"));
}

#[test]
fn preflight_blocks_what_cannot_be_safe() {
    prepare();
    let cluster = shared(RocketMqVersion::tested()[0]);
    let site = Site::on(cluster);
    let (operator, name) = (&site.operator, &site.name);
    operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
    add_rocketmq(operator, "twin", cluster);
    let blocks = |arguments: &str, words: &str| {
        let plan = operator.run_line(&format!("topic migrate {arguments} --plan -o json"));
        assert_ne!(plan.code, 0, "{plan:?}");
        check(&plan.json(), "block", words);
    };
    operator.run_line(&format!("topic migrate {name} --to a --plan")).expect(0);
    blocks(&format!("{name} --to a --mode strict"), "only together with reads");
    blocks(&format!("{name} --to a --fence acl"), "cannot fence r");
    blocks(&format!("{name} --to a --copy-history"), "cannot copy");
    blocks(&format!("{name} --to twin"), "the same cluster");
    operator.create_nodes(&[(&format!("/zms/topic/{name}/10.0.0.7||app||1.0||2024-05-01 12:00:00||1"), "")]);
    blocks(&format!("{name} --to a --legacy"), "cannot change to another kind of broker");

    let (compacted, long) = (Shared::unique("compacted"), Shared::unique("long"));
    for (topic, setting) in [(&compacted, "cleanup.policy=compact"), (&long, "retention.ms=-1")] {
        operator
            .run_line(&format!(
                "topic create {topic} --cluster a --partitions 1 --config {setting} --register"
            ))
            .expect(0);
    }
    blocks(&format!("{compacted} --to r --accept-cleanup-policy --accept-history-loss"), "is compacted");
    blocks(&format!("{long} --to r"), "removes records sooner");
    operator.done(&["group", "add", "a group", "--topic", &long]);
    blocks(&format!("{long} --to r"), "does not accept the group name");
}
