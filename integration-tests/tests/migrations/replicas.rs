//! Migrations between clusters of several brokers.

use zms_integration_tests::{
    cli::{REQUEST_TIMEOUT, admin, check},
    deployment::Deployment,
    services::{KafkaCluster, KafkaVersion, Shared},
    wait::await_that,
};

fn await_in_sync(fixture: &Deployment, cluster: &KafkaCluster, replicas: usize) {
    let admin = admin(cluster);
    await_that("the expected replicas are in sync", || {
        admin.inner().fetch_metadata(Some(&fixture.topic), REQUEST_TIMEOUT).is_ok_and(|metadata| {
            metadata.topics()[0].partitions().iter().filter(|it| it.isr().len() == replicas).count() == 2
        })
    });
}

fn a_follower_recovers_after_the_migration(version: KafkaVersion, fence: &str) {
    let source = KafkaCluster::builder().version(version).brokers(2).start().unwrap();
    let fixture = Deployment::new(&source, Shared::replicated(), "--replication 2");
    fixture.produce(&format!("{}\n", "record ".repeat(50)).repeat(20));
    let unmigrated = Deployment::new(&source, Shared::replicated(), "--replication 2");
    assert_eq!(fixture.migrate("--copy-history -o json").expect(0).json()["fence"], fence);
    assert_eq!(fixture.replicas(Shared::replicated()), [2, 2]);
    fixture.done("group add $T --topic $T");
    assert_eq!(fixture.done("consume $T --max 20").lines().count(), 20);

    let follower = source.broker(1);
    follower.stop().unwrap();
    await_in_sync(&fixture, &source, 1);
    await_in_sync(&unmigrated, &source, 1);
    check(&unmigrated.migrate("--plan -o json").expect(0).json(), "warn", "under-replicated");

    std::fs::remove_dir_all(follower.log_directory()).unwrap();
    follower.restart().unwrap();
    await_in_sync(&fixture, &source, 2);
}

#[test]
fn an_unfenced_source_on_kafka_2_5_keeps_replicating() {
    a_follower_recovers_after_the_migration(KafkaVersion::V2_5, "unfenced");
}

#[test]
fn a_fenced_source_on_kafka_2_8_keeps_replicating() {
    a_follower_recovers_after_the_migration(KafkaVersion::V2_8, "config");
}
