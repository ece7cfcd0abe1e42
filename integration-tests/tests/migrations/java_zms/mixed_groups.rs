//! Groups that SDK consumers share with other clients.

mod members;

use std::time::Duration;

use zms_integration_tests::{
    cli::{block_on, cluster_a},
    java::{ZmsConsole, ZmsService},
    services::{KafkaVersion, Shared},
    wait::{TIMEOUT, await_that, within},
};
use zms_sdk::{
    GroupName, Subscription, TopicName,
    consumer::AssignmentStrategy,
    status::{Health, PauseReason},
};

use self::members::{Group, stop};

const COOPERATIVE: &str = "cooperative-sticky";

fn await_partitions(member: &Subscription, count: usize) {
    await_that(&format!("the member has {count} partitions"), || member.inspect().partitions.len() == count);
}

/// Returns the reason that both `ready` and `health` give.
fn rejection(member: &Subscription) -> String {
    let ready = block_on(within("the member is rejected", member.ready()));
    let error = ready.unwrap_err().to_string();
    let health = member.health();
    assert!(matches!(&health, Health::Failed { failure } if error.contains(&failure.reason)), "{health:?}");
    error
}

fn doctor(group: &Group) -> String {
    group.fixture.run("doctor --wait 5s").stdout
}

#[track_caller]
fn remedy(text: &str) -> &str {
    let start = text.find("group set").unwrap_or_else(|| panic!("no remedy in {text}"));
    text[start..].split(['`', '\n']).next().unwrap()
}

#[test]
fn zms_and_sdk_members_join_in_either_order_and_stay_through_a_console_rewrite() {
    let group = Group::new(Shared::oldest(), "properties");
    let (registry, name) = (&group.fixture.operator.registry, &group.fixture.topic);
    let first = group.sdk();
    group.await_members(1, "range");
    let java = ZmsService::consumer(registry, name).start();
    await_partitions(&first, 2);
    // Java becomes the group leader.
    stop(&first);
    group.await_members(1, "range");
    let second = group.sdk();
    await_partitions(&second, 2);

    ZmsConsole::new(registry).save_group(name, name, "a");
    let producer = ZmsService::producer(registry, name).start();
    await_that("both members handle messages", || !java.handled().is_empty() && !group.handled().is_empty());
    producer.stop();
    await_that("every message is handled once", || {
        java.handled().len() + group.handled().len() == producer.acknowledged().len()
    });
    assert_eq!(second.inspect().counts.rebuilds, 0);
    stop(&second);
}

#[test]
fn plain_consumers_join_after_and_before_the_sdk() {
    let group = Group::new(Shared::get().a(), "properties");
    let first = group.sdk();
    group.await_members(1, "range");
    let java = [KafkaVersion::V2_2, KafkaVersion::Current].map(|version| group.java(version, None));
    let _rdkafka = group.rdkafka(None);
    group.await_members(4, "range");
    stop(&first);
    let second = group.sdk();
    await_partitions(&second, 1);
    stop(&second);
    for consumer in java {
        consumer.wait().expect(0);
    }
}

#[test]
fn a_json_group_keeps_the_assignor_of_plain_consumers_while_they_restart() {
    let group = Group::new(Shared::get().a(), "json");
    group.fixture.produce("one\n");
    let plain = group.rdkafka(None);
    let (cluster, name) = (cluster_a(), group.fixture.topic.as_str());
    await_that("the plain consumer has committed", || {
        let (group, topic) = (GroupName::new(name).unwrap(), TopicName::new(name).unwrap());
        cluster.committed(&group, &topic, TIMEOUT).is_ok_and(|offsets| !offsets.is_empty())
    });
    drop(plain);
    group.await_members(0, "");
    let member = group.sdk();
    group.await_members(1, "range");
    let _plain = group.rdkafka(None);
    await_partitions(&member, 2);
    stop(&member);
}

#[test]
fn a_member_that_is_rejected_during_a_rebalance_chooses_again() {
    for (cluster, format, live) in
        [(Shared::oldest(), "json", "roundrobin"), (Shared::get().a(), "properties", COOPERATIVE)]
    {
        let group = Group::new(cluster, format);
        let _plain = group.rdkafka(Some(live));
        // The coordinator reports no assignor during the initial rebalance delay.
        group.await_first_member();
        let member = group.sdk();
        group.await_members(2, live);
        stop(&member);
    }
}

#[test]
fn the_assignor_of_the_source_is_used_on_the_target() {
    let mut group = Group::new(Shared::get().a(), "json");
    let plain = group.rdkafka(None);
    group.await_members(1, "range");
    let member = group.sdk();
    group.await_members(2, "range");
    drop(plain);
    await_partitions(&member, 4);
    group.fixture.migrate("").expect(0);
    group.cluster = Shared::get().b();
    group.await_members(1, "range");
    stop(&member);
}

#[test]
fn a_conflicting_setting_wins_and_is_reported_with_its_remedy() {
    let group = Group::new(Shared::get().a(), "json");
    let _plain = group.rdkafka(None);
    group.await_members(1, "range");
    let in_code = group.sdk_with(|subscriber| subscriber.assignment(AssignmentStrategy::CooperativeSticky));
    assert!(rejection(&in_code).contains("use range, but this service sets cooperative-sticky; remove"));
    drop(in_code);

    group.fixture.done("group set $T --consumer partition.assignment.strategy=cooperative-sticky");
    let member = group.sdk();
    let reason = rejection(&member);
    assert_eq!(remedy(&group.fixture.run("consume $T").expect(5).stderr), remedy(&reason));
    assert_eq!(remedy(&doctor(&group)), remedy(&reason));
    group.fixture.done(remedy(&reason));
    await_that("the member is healthy", || member.health() == Health::Healthy);
    block_on(member.ready()).unwrap();
}

#[test]
fn an_assignor_that_librdkafka_lacks_is_reported_with_its_remedy() {
    const STICKY: &str = "org.apache.kafka.clients.consumer.StickyAssignor";
    let group = Group::new(Shared::oldest(), "json");
    let sticky = group.java(KafkaVersion::V2_2, Some(STICKY));
    group.await_members(1, "sticky");
    let member = group.sdk();
    assert!(rejection(&member).contains("use sticky, which this client does not support; add range"));
    assert!(doctor(&group).contains("add range to the members'"));
    let both = format!("{STICKY},org.apache.kafka.clients.consumer.RangeAssignor");
    let _restarted = group.java(KafkaVersion::V2_2, Some(&both));
    group.await_members(2, "sticky");
    sticky.wait().expect(0);
    await_that("the member is healthy", || member.health() == Health::Healthy);
    group.await_members(2, "range");
}

#[test]
fn doctor_reports_a_java_member_that_is_locked_out() {
    let group = Group::new(Shared::oldest(), "properties");
    group.fixture.done("group set $T --consumer partition.assignment.strategy=cooperative-sticky");
    let _member = group.sdk();
    group.await_members(1, COOPERATIVE);
    let _java = group.register("1.0.0", "");
    let report = doctor(&group);
    assert!(report.contains("cooperative-sticky, which ZMS's Java client does not offer"), "{report}");
    group.fixture.done(remedy(&report));
    group.await_members(1, "range");
}

#[test]
fn eager_rebalances_keep_order_and_suspension_and_repeat_nothing() {
    let group = Group::new(Shared::oldest(), "properties");
    // Progress is then committed on revocation and shutdown.
    let start = || group.sdk_with(|subscriber| subscriber.commit_interval(Duration::from_secs(60)));
    let await_progress = || {
        let before = group.handled().len();
        await_that("messages are handled", || group.handled().len() > before + 100);
    };
    let first = start();
    let producer =
        ZmsService::producer(&group.fixture.operator.registry, &group.fixture.topic).rate(500).start();
    await_progress();
    let second = start();
    group.await_members(2, "range");
    await_progress();
    stop(&first);
    await_partitions(&second, 4);

    group.fixture.done("group set $T --suspend true");
    await_that("the member is suspended", || {
        let state = second.inspect();
        state.buffered_messages == 0
            && state.partitions.iter().all(|it| it.paused == Some(PauseReason::Suspended))
    });
    let (before, third) = (group.handled().len(), start());
    await_partitions(&third, 2);
    await_partitions(&second, 2);
    producer.stop();
    assert_eq!(group.handled().len(), before);
    group.fixture.done("group set $T --suspend false");

    await_that("every message is handled", || group.handled().len() >= producer.acknowledged().len());
    [second, third].iter().for_each(stop);
    for partition in 0..4 {
        let offsets: Vec<_> = group.handled().iter().filter(|it| it.0 == partition).map(|it| it.1).collect();
        assert_eq!(offsets, (0..).take(offsets.len()).collect::<Vec<_>>());
    }
}
