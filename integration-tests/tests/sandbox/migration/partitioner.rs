//! A custom partitioner in a migration.

use zms_core::migration::AckPhase;
use zms_integration_tests::wait::TIMEOUT;
use zms_sdk::{ClusterName, Message, TopicName, admin::Format};

use super::fixture::{Fixture, Migration};

#[tokio::test(flavor = "multi_thread")]
async fn a_held_message_is_partitioned_for_the_target() {
    const TOPIC: &str = "/zms/topic/wide";
    let fixture = Fixture::start([]).await;
    let sandbox = &fixture.sandbox;
    sandbox.cluster("a").unwrap().create_topic("wide", 2).unwrap();
    sandbox.cluster("b").unwrap().create_topic("wide", 6).unwrap();
    let (topic, source) = (TopicName::new("wide").unwrap(), ClusterName::new("a").unwrap());
    sandbox.admin().add_topic(&topic, Format::Json, &source, |_| ()).await.unwrap();
    let last = |_: &[u8], partitions| partitions - 1;
    let zms =
        sandbox.builder().tune_producer(|options| options.partitioner("wide", last)).connect().await.unwrap();
    let (producer, message) = (zms.producer("wide").await.unwrap(), Message::new("x").key("k"));
    assert_eq!(producer.send(message.clone()).await.unwrap().partition, 1);

    let migration = Migration::new(1, "a", "b");
    let record = |phase, round| ("/zms/migration/wide".to_owned(), migration.record(phase, round));
    fixture.write([record("prepare", 0)]).await;
    fixture.until_acknowledged(TOPIC, migration, AckPhase::Prepare, 0).await;
    fixture.write([record("fence", 1)]).await;
    fixture.until_acknowledged(TOPIC, migration, AckPhase::Fence, 1).await;
    let held = producer.try_send(message).unwrap();
    fixture.write([(TOPIC.to_owned(), r#"{"schema":1,"cluster":"b"}"#.to_owned()), record("drain", 1)]).await;
    let receipt = held.await.unwrap();
    assert_eq!((receipt.cluster.as_str(), receipt.partition), ("b", 5));
    zms.close(TIMEOUT).await.unwrap();
}
