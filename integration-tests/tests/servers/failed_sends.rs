//! The sends of a subscription, on a broker that checks rights and sizes.

use zms_integration_tests::{
    deployment::Deployment,
    secrets,
    services::{KafkaCluster, Shared},
    wait::{TIMEOUT, await_that, block_on},
};
use zms_sdk::{Delivery, Message, RetryPolicy, Zms, consumer::Exhausted, status::Health};

#[test]
fn a_missing_right_shows_at_the_start_and_only_a_large_message_becomes_a_dead_letter() {
    let (fixture, cluster) = (Deployment::empty(), Shared::authorized());
    let allow = |acl: &str| cluster.acls().add(&fixture.expand(&format!("allow $U {acl}")));
    fixture.operator.add_cluster_as(fixture.user(), "a", cluster);
    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password, KafkaCluster::PASSWORD).unwrap();
    let path = password.path().display();
    fixture.done(&format!("cluster set a --force --property sasl.password=${{file:{path}}}"));
    for (topic, right) in [("$T", "All"), ("dlq.$T", "Describe"), ("out.$T", "Describe")] {
        cluster.create_topic_with(&fixture.expand(topic), 1, &[]).unwrap();
        allow(&format!("{right} topic {topic}"));
        let node = format!("/zms/topic/{}", fixture.expand(topic));
        fixture.operator.create_nodes(&[(&node, r#"{"schema":1,"cluster":"a"}"#)]);
    }
    allow("All group $T");
    fixture.done("group add $T --topic $T");

    let builder = secrets::allow(Zms::builder()).zookeeper(&fixture.operator.registry);
    let zms = block_on(builder.without_snapshot().connect()).unwrap();
    let (sender, output) = (zms.clone(), fixture.expand("out.$T"));
    // The large message below then exceeds the producer's size limit.
    let enlarged = |order: &Delivery| Message::new(order.payload().unwrap().repeat(10_000));
    let forward = move |order: Delivery| sender.send_blocking(&output, enlarged(&order));
    let policy = RetryPolicy::new().attempts(u32::MAX).then(Exhausted::DeadLetter);
    let member = block_on(zms.subscribe(&fixture.topic).retry(policy).handle_blocking(forward)).unwrap();
    await_that("the health names the right", || format!("{:?}", member.health()).contains("lacks Write"));
    allow("Write topic dlq.$T");
    await_that("the member is healthy", || member.health() == Health::Healthy);

    let counts = || member.inspect().counts;
    block_on(zms.send(&fixture.topic, Message::new("small"))).unwrap();
    await_that("the denied send is retried", || counts().failures > 1);
    allow("Write topic out.$T");
    await_that("it is forwarded", || counts().handled == 1);
    assert_eq!(counts().dead_lettered, 0);

    block_on(zms.send(&fixture.topic, Message::new(vec![0; 1_000]))).unwrap();
    await_that("the large one is a dead letter", || counts().dead_lettered == 1);
    block_on(zms.close(TIMEOUT)).unwrap();
}
