//! The topic configs of the default broker, beside those that migrations and the deletion guard know.

use zms_integration_tests::{
    cli::{assert_contains, check, cluster_a, deployment, migrate_to},
    deployment::Deployment,
    services::{KafkaCluster, Shared},
    wait::TIMEOUT,
};
use zms_sdk_operator::migration::classified_settings;

#[test]
fn every_config_of_the_default_broker_is_classified() {
    let fixture = deployment("");
    let mut reported = cluster_a().topic_settings(&fixture.topic.parse().unwrap(), TIMEOUT).unwrap();
    assert!(reported.contains_key("retention.ms"), "{reported:?}");
    reported.retain(|name, _| classified_settings().all(|known| known != name));
    assert!(reported.is_empty(), "classify these in target/defaults.rs and config_effect.rs: {reported:?}");
}

#[test]
fn a_topic_with_the_dead_letters_of_share_groups_stays_on_its_cluster() {
    let fixture = deployment("--config errors.deadletterqueue.group.enable=true");
    let plan = fixture.run("topic migrate $T --to b --plan -o json").expect(5).json();
    assert!(check(&plan, "block", "themselves")["overrideFlag"].is_null());
    let standby = fixture.run("topic set $T --standby b").expect(5);
    assert_contains(&(standby.stdout + &standby.stderr), "themselves");
    fixture.done("topic remove $T");
    assert_contains(&fixture.done("cluster import a --match $T"), "an internal topic");
}

#[test]
fn the_target_accepts_a_record_of_any_decompressed_size_that_the_source_accepts() {
    const LIMIT: &str = "max.decompressed.message.bytes";
    let target = KafkaCluster::builder().property(LIMIT, "100000").start().unwrap();
    let fixture = Deployment::new(Shared::get().a(), &target, "");
    fixture.done("topic set $T --producer compression.type=lz4");
    migrate_to(&fixture, "b");
    fixture.produce(&"x".repeat(500_000));

    fixture.done("topic create $T-2 --cluster a --partitions 1 --register");
    fixture.done("topic create $T-2 --cluster b --partitions 1");
    let plan = fixture.run("topic migrate $T-2 --to b --plan -o json").expect(5).json();
    assert_eq!(check(&plan, "block", LIMIT)["overrideFlag"], "--accept-smaller-message-limit");
}
