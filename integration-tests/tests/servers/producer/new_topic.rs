//! A broker rejects writes to a new partition until it has created the log.

use std::collections::BTreeMap;

use zms_integration_tests::{cli::cluster_a, services::Shared, wait::TIMEOUT};
use zms_sdk::TopicName;
use zms_sdk_client::engine::NewTopic;

#[test]
#[ignore = "slow: ./dev test long"]
fn creating_a_topic_waits_for_the_logs_of_its_partitions() {
    let topic = TopicName::new(Shared::unique("new")).unwrap();
    let new = NewTopic { topic: topic.clone(), partitions: 8, replication: None, settings: BTreeMap::new() };
    let logs = Shared::get().a().broker(0).log_directory();
    cluster_a().create_topic(&new, TIMEOUT).unwrap();
    for partition in 0..new.partitions {
        assert!(logs.join(format!("{topic}-{partition}")).is_dir(), "partition {partition}");
    }
}
